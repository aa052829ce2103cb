//! The v3 API, over gRPC and the JSON gateway.

mod bad_input;
mod both_apis;
pub mod client;
mod conformance;
mod ended_watches;
mod locks;
mod members;
mod metrics;
mod port;
mod rust_client;
mod silent_clients;
mod streams;
mod users;
mod wire;
