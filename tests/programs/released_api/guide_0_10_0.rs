//! The examples in the guide of 0.10.0. The complete programs run, and the other ones are only compiled.

#![allow(dead_code, clippy::pedantic, reason = "the examples stay as they were")]

mod one_member {
    use quorate::{Config, Server};

    #[tokio::test(flavor = "multi_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir()?;
        let config = Config::new("n1", dir.path()).peer_url(("127.0.0.1", 0)).without_client_port();
        let server = Server::start(config).await?;
        server.ready().await?;

        let v3 = server.client().v3();
        v3.put("/settings/limit", "100").await?;
        assert_eq!(v3.get("/settings/limit").await?.unwrap().value, "100");
        Ok(server.shutdown().await?)
    }
}

mod several_replicas {
    use quorate::Config;
    use std::time::Duration;

    fn config(host: &str, secret: &str) -> Config {
        let founders = ["app-0.app-peers", "app-1.app-peers", "app-2.app-peers"];
        let mut config = Config::new(host, "/var/lib/app/data")
            .peer_url((host, 7001))
            .initial_cluster(founders.map(|founder| (founder, (founder, 7001))))
            .cluster_secret(secret)
            .keep_voters(3, Duration::from_secs(30 * 60))
            .memory_bytes(512 << 20);
        config.listen_peer_urls = vec![("::", 7001).into()]; // all addresses of IPv4 and IPv6
        config.peers = vec![("app-peers", 7001).into()]; // a DNS name for all replicas
        config
    }
}

mod repeated_write {
    use quorate::Error;
    use quorate::v3::{Client, Compare, LeaseId};
    use std::time::Duration;

    async fn submit_once(v3: &Client, id: &str, job: &str, expiry: LeaseId) -> Result<(), Error> {
        let (seen, waiting) = (format!("/seen/{id}"), format!("/waiting/{id}"));
        let submit = v3
            .txn()
            .when(Compare::absent(&seen))
            .then(v3.put(&seen, "").lease(expiry))
            .then(v3.put(waiting, job));
        for _ in 0..10 {
            match submit.clone().await {
                Err(error) if error.is_transient() && !v3.is_stopped() => {
                    tokio::time::sleep(Duration::from_secs(1)).await
                }
                ended => return ended.map(drop),
            }
        }
        submit.await.map(drop)
    }
}

mod three_members {
    use quorate::{Config, Server};

    #[tokio::test(flavor = "multi_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir()?;
        let free = ("127.0.0.1", 0);
        let config = |name| Config::new(name, dir.path().join(name)).peer_url(free).client_url(free);
        let registry = Server::start(config("registry")).await?;
        let token = registry.client().new_discovery_url(3).await?;
        let start = |name| Server::start(config(name).discovery(&token));
        let (a, b, c) = tokio::try_join!(start("a"), start("b"), start("c"))?;
        tokio::try_join!(a.ready(), b.ready(), c.ready())?;

        a.client().v3().put("/greeting", "hello").await?;
        assert!(b.client().v3().get("/greeting").await?.is_some());
        Ok(())
    }
}
