//! The child process with three members of Quorate. It uses the system's allocator, as most programs do.

use crate::calls::{self, PREFIX};
use crate::failure::Failure;
use quorate::{Client, Config, Server};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// `etcd.go` has the same number.
const VALUE_BYTES: usize = 256;

#[tokio::main]
pub(crate) async fn serve(arguments: &[String]) -> Result<(), Failure> {
    let [a, b, c, dir, keys] = arguments else {
        return Err("expected three ports, a directory and a number of keys".into());
    };
    let keys: usize = keys.parse()?;
    let address = |port: &str| port.parse::<u16>().map(|port| ("127.0.0.1", port));
    let cluster = [("a", address(a)?), ("b", address(b)?), ("c", address(c)?)];
    let (started, mut servers) = (Instant::now(), Vec::new());
    for (name, url) in cluster {
        let config = Config::new(name, Path::new(dir).join(name)).peer_url(url).initial_cluster(cluster);
        servers.push(Server::start(config.without_client_port()).await?);
    }
    for server in &servers {
        server.ready().await?;
    }
    println!("{}", started.elapsed().as_secs_f64());

    // This blocks only the main thread, which runs no tasks.
    for line in std::io::stdin().lines() {
        let line = line?;
        let [work, tasks, seconds] = line.split(' ').collect::<Vec<_>>()[..] else {
            return Err(format!("invalid line: {line}").into());
        };
        let (tasks, end) = (tasks.parse()?, Instant::now() + Duration::try_from_secs_f64(seconds.parse()?)?);
        let mut callers = tokio::task::JoinSet::new();
        for task in 0..tasks {
            let client = servers[task % servers.len()].client();
            match work {
                "fill" => callers.spawn(fill(client, task, tasks, keys)),
                _ => callers.spawn(call_until(client, work.to_owned(), task, keys, dir.into(), end)),
            };
        }
        println!("{}", callers.join_all().await.into_iter().sum::<Result<u64, Failure>>()?);
    }
    for server in servers {
        server.shutdown().await?;
    }
    Ok(())
}

fn key(number: usize) -> String {
    format!("{PREFIX}k{number}")
}

/// Writes the part of the keys that belongs to one task.
async fn fill(client: Client, task: usize, tasks: usize, keys: usize) -> Result<u64, Failure> {
    let mut calls = 0;
    for number in (task..keys).step_by(tasks) {
        client.v3().put(key(number), [b'x'; VALUE_BYTES]).await?;
        calls += 1;
    }
    Ok(calls)
}

/// Calls random keys, and returns the number of calls.
async fn call_until(
    client: Client,
    work: String,
    task: usize,
    keys: usize,
    dir: PathBuf,
    end: Instant,
) -> Result<u64, Failure> {
    let (v3, value) = (client.v3(), "x".repeat(VALUE_BYTES));
    let own = format!("/{work}/{task}");
    let (mut random, mut calls) = (task as u64, 0);
    while Instant::now() < end {
        // Knuth's linear congruential generator.
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let key = key((random >> 33) as usize % keys);
        let is_right = match work.as_str() {
            "put" => v3.put(key, &value).await?.revision > 0,
            "get" => v3.get(key).await?.is_some(),
            "local-get" => v3.range(key).allow_stale().await?.count == 1,
            "v2-put" => client.set(key, &value).await?.modified_index > 0,
            "v2-get" => client.get(key).await?.value == value,
            "v2-local-get" => client.get(key).allow_stale().await?.value == value,
            _ => Box::pin(calls::call(&client, &work, &own, keys, &dir)).await?,
        };
        if !is_right {
            return Err(format!("{work} has a wrong result").into());
        }
        calls += 1;
    }
    Ok(calls)
}
