//! Requests to the gateway, and the fields of its responses.

use crate::cluster::api::{Api, NoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;

pub const TIMEOUT: Duration = Duration::from_secs(2);

pub fn b64(text: &str) -> String {
    BASE64_STANDARD.encode(text)
}

pub fn text(field: &Value) -> String {
    String::from_utf8(BASE64_STANDARD.decode(field.as_str().unwrap_or_default()).unwrap()).unwrap()
}

pub fn number(field: &Value) -> u64 {
    field.as_str().map_or(0, |text| text.parse().unwrap())
}

pub fn value(pair: &Value) -> Option<u64> {
    text(&pair["value"]).parse().ok()
}

/// The keys below a directory.
pub fn below(directory: &str) -> Value {
    json!({"key": b64(&format!("{directory}/")), "range_end": b64(&format!("{directory}0"))})
}

pub fn put(key: &str, value: u64, lease: u64) -> Value {
    json!({"request_put": {"key": b64(key), "value": b64(&value.to_string()), "lease": lease}})
}

/// Returns only successful responses.
pub async fn call(api: &Api, member: usize, path: &str, request: Value) -> Result<Response, NoResponse> {
    let response =
        api.request(Method::POST, member, &format!("/v3/{path}"), &request.to_string(), TIMEOUT).await?;
    match response.status {
        200 => return Ok(response),
        // The lease has expired, or the disks are full.
        404 | 429 => {}
        status => api.history.violation(format!("{path} {request}: {status} {}", response.body)),
    }
    Err(NoResponse::Unknown)
}
