//! The examples in the documentation of commit 2e5577c.

#![allow(unused, clippy::pedantic, reason = "the examples stay as they were")]

mod introduction {
    use quorate::{Client, Config, Server};
    use std::time::Duration;

    /// Works with an embedded member and with a cluster elsewhere.
    async fn register(client: &Client) -> Result<(), quorate::Error> {
        client.set("/services/web", "10.0.0.7:80").ttl(Duration::from_secs(60)).await?;
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir()?;
        let dir = dir.path();
        let config = Config::new("n1", dir).client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0));
        let server = Server::start(config).await?;
        register(&server.client()).await?;

        let elsewhere = Client::new(server.client_urls())?;
        assert_eq!(elsewhere.get("/services/web").await?.value, "10.0.0.7:80");
        Ok(())
    }
}

/// Only compiled.
mod certificates {
    fn main() -> Result<(), Box<dyn std::error::Error>> {
        use std::fs::read;

        // The files that `quorate cert client app` creates.
        let client = quorate::Client::builder()
            .ca_pem(read("certs/app/ca.crt")?)
            .identity_pem(read("certs/app/client.crt")?, read("certs/app/client.key")?)
            .build(["https://10.0.0.1:4001", "https://10.0.0.2:4001"])?;
        Ok(())
    }
}

mod election {
    use std::time::Duration;

    /// Does what only one process may do.
    async fn lead(token: u64) {
        // Send the token with each request, so that the storage can reject an old leader.
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir()?;
        let config = quorate::Config::new("n1", dir.path());
        let config = config.client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0));
        let server = quorate::Server::start(config).await?;
        let client = server.client();
        let leadership = client.campaign("/leader", "worker-1", Duration::from_secs(10)).await?;
        tokio::select! {
            () = lead(leadership.token()) => leadership.resign().await?,
            () = leadership.lost() => println!("another process may be the leader now"),
        }
        Ok(())
    }
}

mod registry {
    use std::collections::BTreeMap;
    use std::time::Duration;

    #[tokio::test(flavor = "multi_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir()?;
        let config = quorate::Config::new("n1", dir.path());
        let config = config.client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0));
        let server = quorate::Server::start(config).await?;
        let client = server.client();
        let ttl = Duration::from_secs(30);
        let first = client.keep_alive("/services/web/1", "10.0.0.1:80", ttl).await?;

        let found = client.list("/services/web").await?;
        let mut changes = client.watch("/services/web").after(found.index).await?;
        let mut addresses: BTreeMap<_, _> =
            found.nodes.into_iter().map(|node| (node.key, node.value)).collect();

        let second = client.keep_alive("/services/web/2", "10.0.0.2:80", ttl).await?;
        first.stop().await?;
        for _ in 0..2 {
            let change = changes.next().await.expect("the watch has not failed")?;
            if change.is_removal() {
                addresses.remove(&change.node.key);
            } else {
                addresses.insert(change.node.key, change.node.value);
            }
        }
        assert!(addresses.values().eq(["10.0.0.2:80"]));
        drop(second);
        Ok(())
    }
}

mod compare_and_swap {
    #[tokio::test(flavor = "multi_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir()?;
        let config = quorate::Config::new("n1", dir.path());
        let config = config.client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0));
        let server = quorate::Server::start(config).await?;
        let client = server.client();
        let seen = client.set("/count", "1").await?;
        client.set("/count", "2").if_index(seen.modified_index).await?;

        let late = client.set("/count", "3").if_index(seen.modified_index).await;
        assert!(matches!(late, Err(quorate::Error::CompareFailed(_))));
        Ok(())
    }
}

/// Only compiled.
mod settings {
    fn main() {
        use std::time::Duration;

        let mut config = quorate::Config::new("n1", "/var/lib/app").peer_url(("10.0.0.1", 7001));
        config.election_timeout = Duration::from_secs(5);
    }
}

mod initial_cluster {
    #[test]
    fn main() {
        use quorate::Config;

        let config = Config::new("n1", "/var/lib/app")
            .client_url(("10.0.0.1", 4001))
            .peer_url(("10.0.0.1", 7001))
            .initial_cluster([
                ("n1", ("10.0.0.1", 7001)),
                ("n2", ("10.0.0.2", 7001)),
                ("n3", ("10.0.0.3", 7001)),
            ]);
        assert_eq!(config.validate(), Ok(()));
    }
}

mod one_member {
    use quorate::{Config, Server};

    #[tokio::test(flavor = "multi_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir()?;
        let config = Config::new("test", dir.path())
            .client_url(("127.0.0.1", 0)) // any free port
            .peer_url(("127.0.0.1", 0));
        let server = Server::start(config).await?;
        let client = server.client();

        client.set("/services/web", "10.0.0.7:80").await?;
        assert_eq!(client.get("/services/web").await?.value, "10.0.0.7:80");

        server.shutdown().await?;
        Ok(())
    }
}

mod three_members {
    use quorate::{Config, Server};

    use crate::support::process::free_port;

    #[tokio::test(flavor = "multi_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir()?;
        let dir = dir.path();
        let ports = [free_port(), free_port(), free_port()];
        let cluster = [
            ("n1", ("127.0.0.1", ports[0])),
            ("n2", ("127.0.0.1", ports[1])),
            ("n3", ("127.0.0.1", ports[2])),
        ];
        let mut servers = Vec::new();
        for (name, peer_url) in cluster {
            let config = Config::new(name, dir.join(name))
                .client_url(("127.0.0.1", 0))
                .peer_url(peer_url)
                .initial_cluster(cluster);
            servers.push(Server::start(config).await?);
        }
        for server in &servers {
            server.ready().await?;
        }

        servers[0].client().set("/config/limit", "100").await?;
        let leaving = servers.remove(0);
        leaving.shutdown().await?;
        assert_eq!(servers[1].client().get("/config/limit").await?.value, "100");
        Ok(())
    }
}
