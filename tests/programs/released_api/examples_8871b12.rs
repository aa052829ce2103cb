//! The examples in the documentation of commit 8871b12. It also had all those of the release before.

#![allow(unused, clippy::pedantic, reason = "the examples stay as they were")]

mod introduction {
    use quorate::v3::{Compare, Keys};
    use std::time::Duration;

    #[tokio::test(flavor = "multi_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir()?;
        let config = quorate::Config::new("n1", dir.path());
        let config = config.client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0));
        let server = quorate::Server::start(config).await?;
        let v3 = server.client().v3(); // or `quorate::Client::new(urls)?.v3()`

        // Register a service, unless its name is taken.
        let lease = v3.grant(Duration::from_secs(60)).await?;
        let register = v3.put("/services/web", "10.0.0.7:80").lease(lease.id);
        let registered = v3.txn().when(Compare::absent("/services/web")).then(register).await?;
        assert!(registered.succeeded);

        // Find all services, and follow their changes from there on.
        let found = v3.range(Keys::prefix("/services/")).await?;
        assert_eq!(found.kvs[0].value, "10.0.0.7:80");
        let mut changes = v3.watch(Keys::prefix("/services/")).after(found.revision).await?;

        v3.revoke(lease.id).await?;
        let change = changes.next().await.expect("the watch has not failed")?;
        assert!(change.is_removal() && change.kv.key == "/services/web");
        Ok(())
    }
}

mod transaction {
    use quorate::v3::{Compare, Is};

    #[tokio::test(flavor = "multi_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir()?;
        let config = quorate::Config::new("n1", dir.path());
        let config = config.client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0));
        let server = quorate::Server::start(config).await?;
        let v3 = server.client().v3();
        let seen = v3.put("/jobs/waiting/7", "resize").await?;
        let take = v3
            .txn()
            .when(Compare::mod_revision("/jobs/waiting/7", Is::Equal(seen.revision)))
            .then(v3.delete("/jobs/waiting/7"))
            .then(v3.put("/jobs/running/7", "resize"));

        assert!(take.clone().await?.succeeded);
        assert!(!take.await?.succeeded, "only one worker gets the job");
        Ok(())
    }
}

/// Only compiled.
mod keep_alive {
    async fn serve() {}
    async fn example(v3: quorate::v3::Client) -> Result<(), quorate::Error> {
        let lease = v3.grant(std::time::Duration::from_secs(30)).await?;
        v3.put("/services/web", "10.0.0.7:80").lease(lease.id).await?;
        tokio::select! {
            lost = v3.keep_alive(lease) => Err(lost),
            () = serve() => v3.revoke(lease.id).await,
        }
    }
}

/// Only compiled.
mod pages {
    async fn example(v3: quorate::v3::Client) -> Result<(), quorate::Error> {
        let mut pages = v3.range(quorate::v3::Keys::prefix("/pods/")).pages(500);
        while let Some(page) = pages.next().await? {
            println!("{} keys at revision {}", page.kvs.len(), page.revision);
        }
        Ok(())
    }
}
