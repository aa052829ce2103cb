//! Parts of the HTTP server for benchmarks and fuzz targets.

use super::http::route::{Route, route};
use super::v2::keys::params::{self, KeysMethod};
use super::v2::keys::render;
use crate::member::ClockReading;
use crate::store::Event;
use bytes::Bytes;
use hyper::Method;
use std::time::SystemTime;

/// Serves the requests in `data` without a socket, and checks the responses. See `pipeline_tests`.
#[cfg(feature = "fuzzing")]
pub fn run_requests(data: &[u8]) {
    super::pipeline_tests::run(data);
}

/// Renders an event at a fixed time. For benchmarks.
#[must_use]
pub fn render(event: &Event) -> Bytes {
    let clock = ClockReading { cluster: event.time, wall: SystemTime::UNIX_EPOCH };
    render::event(event, &clock, false).into_bytes()
}

/// Parses a PUT of a form, and returns whether it is valid. For benchmarks.
#[must_use]
pub fn parse_put(path: &str, form: &Bytes) -> bool {
    match route(&Method::PUT, path, None) {
        Ok(Route::Keys(key)) => params::parse(KeysMethod::Put, key, "", form).is_ok(),
        _ => false,
    }
}
