//! The v3 form of a key with a TTL. Both functions return `None` if the result is unknown.

use super::gateway::{call, number, put};
use crate::cluster::api::{Api, Bug};
use serde_json::json;

pub async fn create(api: &Api, member: usize, id: u64, seconds: u64, key: &str, value: u64) -> Option<bool> {
    call(api, member, "lease/grant", json!({"ID": id, "TTL": seconds})).await.ok()?;
    call(api, member, "kv/txn", json!({"success": [put(key, value, id)]})).await.ok()?;
    Some(true)
}

pub async fn renew(api: &Api, member: usize, id: u64, seconds: u64) -> Option<bool> {
    if api.bug == Some(Bug::LostRenewal) {
        return Some(true);
    }
    let sent = api.history.now();
    let response = call(api, member, "lease/keepalive", json!({"ID": id})).await;
    api.history.note_keep_alive(sent);
    let response = response.ok()?;
    // A shorter TTL is the time that is left without this renewal, which may still be applied.
    let ttl = number(&response.body["result"]["TTL"]);
    (ttl == 0 || ttl == seconds).then_some(ttl > 0)
}
