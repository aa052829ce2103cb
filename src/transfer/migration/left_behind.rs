//! Finds out what the etcd has, but a migration does not copy.

use super::compare::NOT_COPIED;
use super::etcd::{Etcd, EtcdRequest, USERS_MISSING, read_body};
use crate::auth::{Auth, ROOT};
use crate::member::View;
use crate::store::Key;
use crate::transfer::report::{self, NAMES_SHOWN};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::timeout;

/// How long the etcd may take. `quorate import` waits for 5 s.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum size of a response, in bytes.
const BODY_BYTES_MAX: usize = 16 << 20;

const V3_KEYS: &str = "keys of the v3 API, which are not copied";

/// Returns one warning for each kind of data. `also` contains the keys that the operator has named.
pub(crate) async fn left_behind(etcd: &Etcd, view: &View, also: &[String]) -> Vec<String> {
    let store = view.store.clone();
    let replaced = tokio::task::spawn_blocking(move || report::replaced_bytes(&store));
    let missing = also.iter().filter(|key| !view.store.contains(&Key::parse(key.as_bytes())));
    let missing = report::list("keys in --also that were not found, and are not in the copy", missing);
    let (v3, own, users) = tokio::join!(
        or_unknown("keys of the v3 API", v3_keys(etcd)),
        or_unknown("keys in /_etcd", own_keys(etcd)),
        or_unknown("users and roles", users(etcd, &view.summary.auth)),
    );
    missing.into_iter().chain(replaced.await.ok().flatten()).chain(v3).chain(own).chain(users).collect()
}

/// `warnings` returns `None` if the etcd does not answer or refuses.
async fn or_unknown(what: &str, warnings: impl Future<Output = Option<Vec<String>>>) -> Vec<String> {
    let warnings = timeout(TIMEOUT, warnings).await.ok().flatten();
    warnings.unwrap_or_else(|| {
        vec![format!("{what} are not copied, and the etcd does not say whether it has any")]
    })
}

async fn fetch(etcd: &Etcd, request: &EtcdRequest) -> Option<Vec<u8>> {
    read_body(etcd.send(request).await.ok()?.error_for_status().ok()?, BODY_BYTES_MAX).await.ok()
}

async fn get(etcd: &Etcd, path: &str) -> Option<String> {
    String::from_utf8(fetch(etcd, &etcd.read_request(path.to_owned())).await?).ok()
}

async fn v3_keys(etcd: &Etcd) -> Option<Vec<String>> {
    if !get(etcd, "/version").await?.contains(r#""etcdserver":"3."#) {
        return Some(Vec::new());
    }
    let all = json!({"key": "AA==", "range_end": "AA==", "keys_only": true, "serializable": true, "limit": NAMES_SHOWN});
    for prefix in ["v3", "v3alpha"] {
        let request = etcd.read_request(format!("/{prefix}/kv/range"));
        let request = EtcdRequest {
            method: Method::POST,
            authorization: None,
            body: all.to_string().into(),
            ..request
        };
        let Some(body) = fetch(etcd, &request).await else { continue };
        let found: Value = serde_json::from_slice(&body).ok()?;
        let pairs = found["kvs"].as_array().into_iter().flatten();
        let keys: Vec<_> = pairs.filter_map(|pair| BASE64.decode(pair["key"].as_str()?).ok()).collect();
        let count = found["count"].as_str().and_then(|count| count.parse().ok()).unwrap_or(keys.len());
        return Some(Vec::from_iter(report::count(V3_KEYS, count, &keys)));
    }
    // The gateway may be off, or need a user of the v3 API.
    let metrics = get(etcd, "/metrics").await?;
    let count = metrics.lines().find_map(|line| line.strip_prefix("etcd_debugging_mvcc_keys_total "))?;
    let count: f64 = count.parse().ok()?;
    Some(Vec::from_iter((count > 0.0).then(|| format!("{V3_KEYS}: about {count}"))))
}

async fn own_keys(etcd: &Etcd) -> Option<Vec<String>> {
    let count = etcd.list(NOT_COPIED).await.ok()?.nodes.iter().filter(|node| !node.dir).count();
    // Their names contain discovery tokens.
    Some(Vec::from_iter((count > 0).then(|| format!("keys in {NOT_COPIED}, which are not copied: {count}"))))
}

/// `own` contains the users and roles of this cluster.
async fn users(etcd: &Etcd, own: &Auth) -> Option<Vec<String>> {
    let is_enabled = etcd.checks_rights().await.ok()?;
    if is_enabled && !own.enabled {
        return Some(vec![USERS_MISSING.to_owned()]);
    }
    let (Some(mut users), Some(mut roles)) = (names(etcd, "user").await, names(etcd, "role").await) else {
        // etcd 2.0 has no users. Later versions show them only to root.
        return (!is_enabled).then(Vec::new);
    };
    users.retain(|name| !own.users.contains_key(name));
    roles.retain(|name| name != ROOT && !own.roles.contains_key(name));
    let users = report::list("users of the etcd that the new cluster lacks", users);
    Some(
        users
            .into_iter()
            .chain(report::list("roles of the etcd that the new cluster lacks", roles))
            .collect(),
    )
}

/// `kind` is `user` or `role`. Old versions list names, and newer ones objects.
async fn names(etcd: &Etcd, kind: &str) -> Option<Vec<String>> {
    let found: Value = serde_json::from_str(&get(etcd, &format!("/v2/auth/{kind}s")).await?).ok()?;
    let items = found[format!("{kind}s")].as_array().into_iter().flatten();
    Some(items.filter_map(|item| item.as_str().or(item[kind].as_str())).map(str::to_owned).collect())
}
