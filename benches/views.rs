//! Measures the time from a registration to its appearance in the views at the two other members.
//!
//!     cargo bench --bench views
//!
//! The three members run in this process. All services are renewed meanwhile.

#![allow(unreachable_pub, dead_code, reason = "the tests use more of these modules")]

#[path = "../tests/support/process.rs"]
mod process;
mod support;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use quorate::v3::Keys;
use quorate::{Client, Config, Error, KeepAlive, Server, View};
use std::time::{Duration, Instant};

const TTL: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    support::refuse_unoptimized_build();
    let is_test = std::env::args().len() == 1 || std::env::args().any(|argument| argument == "--test");
    let (sizes, samples) = if is_test { ([10, 100], 10) } else { ([1_000, 10_000], 1_000) };
    let dir = tempfile::tempdir()?;
    let cluster = ["a", "b", "c"].map(|name| (name, ("127.0.0.1", process::free_port())));
    let mut servers = Vec::new();
    for (name, url) in cluster {
        let config = Config::new(name, dir.path().join(name)).peer_url(url).initial_cluster(cluster);
        servers.push(Server::start(config.without_client_port()).await?);
    }
    for server in &servers {
        server.ready().await?;
    }
    let clients: Vec<Client> = servers.iter().map(Server::client).collect();
    println!("| API | services | median | p99 |\n| --- | ---: | ---: | ---: |");
    for size in sizes {
        let views = [clients[1].follow("/s").await?, clients[2].follow("/s").await?];
        let register = async |key: String| clients[0].keep_alive(key, "10.0.0.7:80", TTL).await;
        println!("| v2 | {size} | {} |", measure(size, samples, register, views).await?);

        let keys = Keys::prefix("/s/");
        let views = [clients[1].v3().follow(keys.clone()).await?, clients[2].v3().follow(keys).await?];
        let register = async |key: String| clients[0].v3().register(key, "10.0.0.7:80", TTL).await;
        println!("| v3 | {size} | {} |", measure(size, samples, register, views).await?);
    }
    for server in servers {
        server.shutdown().await?;
    }
    Ok(())
}

async fn measure<T: Clone>(
    size: usize,
    samples: usize,
    register: impl AsyncFn(String) -> Result<KeepAlive, Error>,
    mut views: [View<T>; 2],
) -> Result<String, Error> {
    let services = stream::iter(0..size).map(|number| register(format!("/s/{number}")));
    let services: Vec<KeepAlive> = services.buffer_unordered(256).try_collect().await?;
    let mut times = Vec::new();
    for number in 0..samples {
        let (key, started) = (format!("/s/{number}-new"), Instant::now());
        let service = register(key.clone()).await?;
        for view in &mut views {
            while view.current().get(&key).is_none() {
                view.changed().await?;
            }
        }
        times.push(started.elapsed());
        service.stop().await?;
    }
    stream::iter(services).map(KeepAlive::stop).buffer_unordered(256).try_collect::<()>().await?;
    times.sort_unstable();
    Ok(format!("{:.1?} | {:.1?}", times[samples / 2], times[samples * 99 / 100]))
}
