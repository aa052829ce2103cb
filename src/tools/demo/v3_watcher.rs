//! A client of the v3 API that watches the services, which announce themselves with v2.

use super::clients::SERVICES;
use super::state::SharedState;
use super::watch_log::V3Change;
use crate::embed::v3::Keys;
use crate::embed::{Client, Error};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Delay between two attempts to start the watch.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Watches at the first of these members. The client continues at another one by itself.
pub(super) async fn watch(urls: Vec<String>, shared: Arc<SharedState>) {
    let Err(error) = record_changes(&urls, &shared).await;
    shared.fail(format!("the v3 client failed: {error}"));
}

async fn record_changes(urls: &[String], shared: &SharedState) -> Result<Infallible, Error> {
    let prefix = format!("{SERVICES}/");
    let request = Client::new(urls)?.v3().watch(Keys::prefix(&prefix));
    let mut watch = loop {
        match request.clone().await {
            // A new cluster serves v3 when all its members have announced themselves.
            Err(error) if error.is_transient() => tokio::time::sleep(RETRY_DELAY).await,
            started => break started?,
        }
    };
    shared.lock().v3_changes = Some(Vec::new());
    loop {
        let event = watch.next().await.ok_or_else(|| Error::Unavailable("the watch has ended".into()))??;
        let (key, value) = (String::from_utf8_lossy(&event.kv.key), String::from_utf8_lossy(&event.kv.value));
        let revision = event.kv.mod_revision;
        // There are too many refreshes to print.
        if event.is_removal() {
            shared.log(format!("v3 client: DELETE {key} [revision {revision}]"));
        } else if event.kv.version == 1 {
            shared.log(format!("v3 client: PUT {key} = {value} [revision {revision}]"));
        }
        let change = V3Change {
            service: key.strip_prefix(&prefix).unwrap_or(&key).to_owned(),
            address: (!event.is_removal()).then(|| value.to_string()),
            version: event.kv.version,
            received: Instant::now(),
        };
        shared.lock().v3_changes.get_or_insert_default().push(change);
    }
}
