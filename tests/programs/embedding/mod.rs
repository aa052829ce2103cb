//! A member as the guest of a program, and the calls for services.

mod alike;
mod alone;
mod calls;
mod healing;
mod lifecycle;
mod outages;
mod recovery;
mod views;

use quorate::{Config, Server, View};
use std::path::Path;
use std::time::Duration;

/// No test waits for this TTL to end.
const LONG: Duration = Duration::from_secs(600);

fn config(dir: &Path) -> Config {
    Config::new("guest", dir.join("data")).client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0))
}

async fn start(config: Config) -> Server {
    let server = tokio::spawn(Server::start(config)).await.unwrap().unwrap();
    soon(server.ready()).await.unwrap();
    server
}

#[track_caller]
fn soon<T>(work: impl IntoFuture<Output = T>) -> impl Future<Output = T> {
    let (caller, work) = (std::panic::Location::caller(), Box::pin(work.into_future()));
    async move {
        tokio::time::timeout(Duration::from_secs(60), work).await.unwrap_or_else(|_| panic!("{caller} hangs"))
    }
}

#[track_caller]
fn until<T: Clone>(view: &mut View<T>, is_done: impl Fn(&View<T>) -> bool) -> impl Future<Output = ()> {
    soon(async move {
        while !is_done(view) {
            view.changed().await.unwrap();
        }
    })
}

#[track_caller]
fn eventually(is_done: impl AsyncFn() -> bool) -> impl Future<Output = ()> {
    soon(async move {
        while !is_done().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
}
