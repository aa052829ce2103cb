//! Finds clients that no longer answer, for example because their process is stopped.

use super::rewritten::Turn;
use crate::frontend::shared::config::ServeConfig;
use h2::{Ping, PingPong};
use std::future::{pending, poll_fn};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The minimum of etcd.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Sends pings, and returns when the client is dead.
///
/// A ping may wait behind a large response on a slow network. So any bytes from the client prove that
/// it is alive, not only the answer.
pub(super) async fn until_dead(pings: Option<PingPong>, turn: &Turn, config: &ServeConfig) {
    let is_on = !config.timeouts.ping_interval.is_zero() && !config.timeouts.ping_timeout.is_zero();
    let Some(mut pings) = pings.filter(|_| is_on) else { return pending().await };
    loop {
        sleep(config.timeouts.ping_interval.max(INTERVAL_MIN)).await;
        turn.take_has_read();
        _ = pings.send_ping(Ping::opaque()); // fails only if the connection has ended
        while timeout(config.timeouts.ping_timeout, poll_fn(|context| pings.poll_pong(context)))
            .await
            .is_err()
        {
            if !turn.take_has_read() {
                return;
            }
        }
    }
}
