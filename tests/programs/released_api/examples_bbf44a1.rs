//! The examples in the documentation of commit bbf44a1. Only their addresses and one `use` line differ.

#![allow(unused, clippy::pedantic, reason = "the examples stay as they were")]

use crate::support::process::free_port;
use crate::support::single::{Product, Single};

#[test]
fn embedded_member() -> Result<(), Box<dyn std::error::Error>> {
    let scratch = tempfile::tempdir()?;
    let (client_port, peer_port) = (free_port(), free_port());
    use quorate::legacy::{Backend as _, Config, Node, Watch as _, WatchItem};
    use std::time::Duration;

    let runtime = tokio::runtime::Runtime::new()?;
    runtime.block_on(async {
        let mut config = Config { data_dir: Some(scratch.path().join("n1")), ..Config::default() };
        config.set_addresses(&format!("127.0.0.1:{client_port}"), &format!("127.0.0.1:{peer_port}"))?;
        let node = Node::start(config).await?;
        let handle = node.handle();

        let mut watch = handle.watch_all("/services", 0)?;
        handle.set("/services/web", "10.0.0.7:80", Some(Duration::from_secs(60))).await?;
        let found = handle.get("/services/web").await?;
        assert_eq!(found.value.as_deref(), Some(&b"10.0.0.7:80"[..]));
        let Some(WatchItem::Event(news)) = watch.next().await else { panic!("no event") };
        assert_eq!(news.event.node.key.as_bytes(), b"/services/web");

        node.shutdown().await?;
        Ok(())
    })
}

mod announce {
    use quorate::client::{Client, GetOptions, SetOptions, WatchOptions};

    pub async fn example(endpoints: [&str; 1]) -> Result<(), quorate::client::Error> {
        let client = Client::new(endpoints)?;

        // Announce a service for a minute.
        let options = SetOptions { ttl: Some(60), ..SetOptions::default() };
        client.set("/announce/services/apache80", "104.131.15.192:80", &options).await?;

        // Find it.
        let answer = client.get("/announce/services/apache80", &GetOptions::default()).await?;
        println!("{}", answer.node.value.unwrap_or_default());

        // Hear of every change after that answer, without a gap.
        let options = WatchOptions { after_index: answer.etcd_index, recursive: true };
        let mut watcher = client.watcher("/announce/services", &options);
        loop {
            let event = watcher.next().await?;
            println!("{} {}", event.action, event.node.key);
        }
    }
}

mod lock {
    use quorate::client::{Client, Condition, Error};

    pub async fn example(client: Client) -> Result<(), Error> {
        match client.create("/lock", "me", Some(30)).await {
            Ok(mine) => {
                let still_mine = Condition::index(mine.node.modified_index);
                client.compare_and_delete("/lock", &still_mine).await?;
            }
            Err(Error::Api(error)) if error.code == 105 => println!("somebody has it: {}", error.cause),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

mod settings {
    use quorate::client::{Client, Error};
    use std::time::Duration;

    #[test]
    fn example() -> Result<(), Error> {
        let client = Client::builder().timeout(Duration::from_secs(1)).build(["10.0.0.1:4001"])?;
        Ok(())
    }
}

#[tokio::test]
async fn http_client() {
    let server = Single::start(Product::Quorate, &[]);
    let mut events = quorate::Client::new([&server.client_url]).unwrap().watch("/").await.unwrap();
    tokio::select! {
        ended = announce::example([&server.client_url]) => panic!("{ended:?}"),
        event = events.next() => assert_eq!(event.unwrap().unwrap().node.key, "/announce/services/apache80"),
    }
    lock::example(quorate::client::Client::new([&server.client_url]).unwrap()).await.unwrap();
    for action in [quorate::Action::Create, quorate::Action::CompareAndDelete] {
        assert_eq!(events.next().await.unwrap().unwrap().action, action);
    }
}
