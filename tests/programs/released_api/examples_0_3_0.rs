//! The examples that the documentation of 0.3.0 has added or changed.

#![allow(unused, clippy::pedantic, reason = "the examples stay as they were")]

mod keep_alive {
    use std::time::Duration;

    #[tokio::test(flavor = "multi_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir()?;
        let config = quorate::Config::new("n1", dir.path());
        let config = config.client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0));
        let server = quorate::Server::start(config).await?;
        let client = server.client();
        let mut web = client.follow("/services/web").await?;
        let own = client.keep_alive("/services/web/1", "10.0.0.1:80", Duration::from_secs(30)).await?;
        while web.current().is_empty() {
            web.changed().await?;
        }
        assert!(web.current().iter().map(|node| &node.value).eq(["10.0.0.1:80"]));
        own.stop().await?;
        Ok(())
    }
}

/// Only compiled.
mod follow {
    async fn example(v3: quorate::v3::Client) -> Result<(), quorate::Error> {
        let mut web = v3.follow(quorate::v3::Keys::prefix("/services/web/")).await?;
        loop {
            println!("{} instances, stale: {}", web.current().len(), web.is_stale());
            web.changed().await?;
        }
    }
}

/// Only compiled.
mod lock {
    async fn example(v3: quorate::v3::Client) -> Result<(), quorate::Error> {
        let lock = v3.lock("/locks/report", std::time::Duration::from_secs(30)).await?;
        let written = v3.txn().when(lock.is_owner()).then(v3.put("/report", "done")).await?;
        if !written.succeeded {
            println!("the lock was lost");
        }
        lock.release().await
    }
}
