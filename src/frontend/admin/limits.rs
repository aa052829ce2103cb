//! `/v2/limits`: shows and sets the quotas of prefixes and the rates of users.

use super::parameters::{Failure, Parameters};
use crate::frontend::http::response::{self, Response};
use crate::frontend::shared::app::App;
use crate::member::{Consistency, Metrics, View};
use crate::proto::command::limit_change::Limit;
use crate::proto::command::{LimitChange, Quota};
use crate::replica::{LIMITS_MAX, UserLimit};
use crate::store::Usage;
use hyper::{Method, StatusCode};
use serde_json::json;
use std::time::Duration;

/// Maximum length of a prefix, in bytes.
const PREFIX_BYTES_MAX: usize = 1024;

/// How long `/metrics` waits for the keys. It must also respond while the core is stuck.
const METRICS_WAIT: Duration = Duration::from_secs(1);

/// A quota and its use.
pub(super) struct UsedQuota {
    prefix: String,
    limit: Usage,
    used: Usage,
}

/// Lists the limits. A `PUT` changes one first.
pub(crate) async fn handle(app: &App, method: &Method, query: Option<&str>) -> Response {
    serve(app, method, query).await.unwrap_or_else(Failure::respond)
}

async fn serve(app: &App, method: &Method, query: Option<&str>) -> Result<Response, Failure> {
    if method == Method::PUT {
        let limit = parse(&*app.member.read(Consistency::Linearizable).await?, query)?;
        if !app.member.change_limit(LimitChange { limit: Some(limit.clone()) }).await? {
            let text = format!("there can be at most {LIMITS_MAX} quotas and {LIMITS_MAX} rates");
            return Err(Failure::new(StatusCode::CONFLICT, text));
        }
        tracing::info!(?limit, "an operator has changed a limit");
    }
    let view = app.member.read(Consistency::Linearizable).await?;
    let quotas = quotas(&view).into_iter().map(|UsedQuota { prefix, limit, used }| {
        json!({"prefix": prefix, "bytes": limit.bytes, "keys": limit.keys, "usedBytes": used.bytes, "usedKeys": used.keys})
    });
    let rates = view.summary.limits.users.iter().map(|(user, limit)| {
        let mut shown = json!({"user": user, "rate": limit.per_second});
        if limit.bytes_per_second > 0 {
            shown["byteRate"] = limit.bytes_per_second.into();
        }
        if limit.leases > 0 {
            shown["leases"] = limit.leases.into();
            shown["usedLeases"] = view.store.leases_of(user).into();
        }
        shown
    });
    let limits = json!({
        "quotas": quotas.collect::<Vec<_>>(),
        "rates": rates.collect::<Vec<_>>(),
        "authEnabled": view.summary.auth.enabled,
    });
    Ok(response::json(StatusCode::OK, format!("{limits}\n").into()))
}

/// Refuses the removal of a limit that does not exist, and a rate for an unknown user.
fn parse(view: &View, query: Option<&str>) -> Result<Limit, Failure> {
    let given = Parameters::parse(query, &["prefix", "bytes", "keys", "user", "rate", "byteRate", "leases"])?;
    let (bytes, keys, rate) = (given.get("bytes")?, given.get("keys")?, given.get::<u32>("rate")?);
    let byte_rate = given.get("byteRate")?;
    let leases = given.get("leases")?;
    let is_for_user = rate.is_some() || byte_rate.or(leases).is_some();
    let (limits, missing) = (&view.summary.limits, |text| Err(Failure::new(StatusCode::CONFLICT, text)));
    match (given.get::<String>("prefix")?, given.get::<String>("user")?, bytes.or(keys), is_for_user) {
        (Some(prefix), None, Some(_), false) => {
            let (bytes, keys) = (bytes.unwrap_or(0), keys.unwrap_or(0));
            if !(1..=PREFIX_BYTES_MAX).contains(&prefix.len()) {
                return Err(Failure::invalid(format!("a prefix must have 1 to {PREFIX_BYTES_MAX} bytes")));
            }
            if (bytes, keys) == (0, 0) && !limits.quotas.contains_key(prefix.as_bytes()) {
                return missing(format!("the prefix {prefix:?} has no quota"));
            }
            Ok(Limit::Quota(Quota { prefix: prefix.into(), bytes, keys }))
        }
        (None, Some(user), None, true) => {
            let old = limits.users.get(&user).copied().unwrap_or_default();
            let new = UserLimit {
                per_second: rate.unwrap_or(old.per_second),
                bytes_per_second: byte_rate.unwrap_or(old.bytes_per_second),
                leases: leases.unwrap_or(old.leases),
            };
            if new == UserLimit::default() && new == old {
                missing(format!("the user {user:?} has no rate"))
            } else if new != UserLimit::default() && !view.summary.auth.users.contains_key(&user) {
                missing(format!("there is no user {user:?}"))
            } else {
                Ok(new.for_user(user))
            }
        }
        _ => Err(Failure::invalid(
            "give a prefix with bytes or keys, or a user with a rate, byteRate or leases",
        )),
    }
}

fn quotas(view: &View) -> Vec<UsedQuota> {
    let quotas = view.summary.limits.quotas.iter().map(|(prefix, limit)| UsedQuota {
        prefix: String::from_utf8_lossy(prefix).into_owned(),
        limit: *limit,
        used: view.store.usage(prefix),
    });
    quotas.collect()
}

/// Empty if this member cannot read its keys now.
pub(super) async fn quotas_for_metrics(app: &App) -> Vec<UsedQuota> {
    if app.member.summary().limits.quotas.is_empty() {
        return Vec::new();
    }
    match tokio::time::timeout(METRICS_WAIT, app.member.read(Consistency::Local)).await {
        Ok(Ok(view)) => quotas(&view),
        _ => Vec::new(),
    }
}

pub(super) fn write_metrics(metrics: &mut Metrics, app: &App, quotas: &[UsedQuota]) {
    let samples = |number: fn(&UsedQuota) -> Option<u64>| {
        quotas
            .iter()
            .filter_map(move |quota| Some((vec![("prefix", quota.prefix.clone())], number(quota)? as f64)))
    };
    metrics.gauges(
        "quorate_prefix_bytes",
        "Size of the keys and values of a prefix that has a quota.",
        samples(|quota| Some(quota.used.bytes)),
    );
    metrics.gauges(
        "quorate_prefix_keys",
        "Number of keys of a prefix that has a quota.",
        samples(|quota| Some(quota.used.keys)),
    );
    metrics.gauges(
        "quorate_prefix_quota_bytes",
        "The quota of a prefix, if it limits the bytes.",
        samples(|quota| Some(quota.limit.bytes).filter(|limit| *limit > 0)),
    );
    metrics.gauges(
        "quorate_prefix_quota_keys",
        "The quota of a prefix, if it limits the keys.",
        samples(|quota| Some(quota.limit.keys).filter(|limit| *limit > 0)),
    );
    app.rates.write_metrics(metrics, &app.member.summary().limits.users);
}
