//! The events of a watch that outlasts outages.

use crate::net::backoff::Backoff;
use crate::tools::cli::failure::{Failure, SERVER_ERROR, print_stderr};
use crate::v2_client::{Client, Error, Response, WatchOptions, Watcher};

pub(super) struct Events {
    watcher: Watcher,
    /// Whether the watch waits for the end of an outage, instead of failing.
    is_lasting: bool,
    is_interrupted: bool,
}

impl Events {
    pub(super) fn new(client: &Client, key: &str, options: &WatchOptions, is_lasting: bool) -> Self {
        Self { watcher: client.watcher(key, options), is_lasting, is_interrupted: false }
    }

    /// Waits for the next event. Fails if no member has ever accepted the watch, because the endpoints may
    /// be wrong.
    pub(super) async fn next(&mut self) -> Result<Response, Failure> {
        loop {
            let error = match self.watcher.next().await {
                Ok(event) => {
                    self.is_interrupted = false;
                    return Ok(event);
                }
                Err(error) => error,
            };
            let (true, Error::Cluster(_), Some(seen)) = (self.is_lasting, &error, self.watcher.seen_index())
            else {
                return Err(error.into());
            };
            if !std::mem::replace(&mut self.is_interrupted, true) {
                print_stderr("Warning: no member serves the watch; still trying");
            }

            // The watch would silently skip the events of a cluster that has started afresh.
            if self.wait_for_cluster().await? < seen {
                let text = format!("the cluster has lost the changes up to index {seen}");
                return Err(Failure::error(SERVER_ERROR, text));
            }
        }
    }

    /// Waits until the cluster has a quorum. Returns its index.
    async fn wait_for_cluster(&self) -> Result<u64, Failure> {
        let mut backoff = Backoff::OUTAGE;
        loop {
            tokio::time::sleep(backoff.pause()).await;
            match self.watcher.current_index().await {
                Ok(index) => return Ok(index),
                Err(Error::Cluster(_) | Error::Timeout) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}
