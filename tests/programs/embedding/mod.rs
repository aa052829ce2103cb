//! A member as the guest of a program, and the calls for services.

mod alike;
mod alone;
mod answers;
mod calls;
mod defaults;
mod handles;
mod healing;
mod lasting;
mod lifecycle;
mod outages;
mod recovery;
mod sorting;
mod stuck;
mod views;
mod watches;

use crate::client::{LONG, use_default_election_timeout};
use crate::support::process::LONG_ELECTION_TIMEOUT;
use crate::support::wait::wait_for;
use quorate::{Config, Server, View};
use std::path::Path;

fn config(dir: &Path) -> Config {
    let mut config = Config::new("guest", dir.join("data"));
    config.election_timeout = LONG_ELECTION_TIMEOUT;
    config.client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0))
}

fn with_default_timeout(mut config: Config) -> Config {
    use_default_election_timeout(&mut config);
    config
}

async fn start(config: Config) -> Server {
    let server = tokio::spawn(Server::start(config)).await.unwrap().unwrap();
    wait_for("readiness", server.ready()).await.unwrap();
    server
}

#[track_caller]
fn until<T: Clone>(view: &mut View<T>, is_done: impl Fn(&View<T>) -> bool) -> impl Future<Output = ()> {
    wait_for("the view", async move {
        while !is_done(view) {
            view.changed().await.unwrap();
        }
    })
}
