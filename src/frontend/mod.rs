//! The front end for clients (port 4001). Imports point down this list:
//!
//! | module | job |
//! | --- | --- |
//! | `front` | what the server and an embedding program use of all this |
//! | `port` | accepts connections, and passes each request to its handler |
//! | `v2`, `v3`, `admin` | the handlers. They do not import each other |
//! | `http` | routes, request bodies and responses |
//! | `shared` | the rules and limits for every client, whichever protocol it speaks |
//!
//! A [`Handle`](crate::member::Handle) of the member serves the requests. The port uses hyper without a web
//! framework, because it needs only one table of routes, and a framework would make each request
//! slower.
//!
//! The server protects itself against slow and faulty clients:
//! - Every wait for a client has a timeout: for the head and the body of a request, for the next
//!   request, and for a write without progress. A watch may last forever, but TCP keep-alive
//!   detects unreachable clients.
//! - Heads, bodies and the number of connections are limited. Large responses are rendered while
//!   they are sent.
//! - When a client disconnects, its watcher is removed.
//! - Invalid requests get an error response, and change nothing.

mod admin;
mod front;
mod http;
#[cfg(any(test, feature = "fuzzing"))]
mod pipeline_tests;
mod port;
mod shared;
#[doc(hidden)]
pub mod testing;
mod v2;
#[cfg(feature = "v3")]
mod v3;

pub(crate) use admin::advice;
#[cfg(feature = "server")]
pub(crate) use admin::status_document;
pub(crate) use front::Front;
pub use port::serve;
pub use shared::access::jwt::Jwt;
#[cfg(feature = "server")]
pub(crate) use shared::access::passwords::hash_new as hash_password;
pub use shared::config::{Apis, Browsers, EtcdVersion, Limits, Listeners, Logins, ServeConfig, Timeouts};
pub use shared::diversion::Diversion;
pub use shared::diverted::Diverted;
pub(crate) use shared::peer_urls::check as check_peer_urls;
#[cfg(test)]
pub(crate) use shared::registry::judge_write as judge_registry_write;
pub(crate) use shared::registry::parse_size as parse_cluster_size;
pub use v2::legacy::{config_json, machines_json};
#[cfg(feature = "v3")]
pub(crate) use v3::{
    error as v3_error,
    in_process::{InProcess, KvRequest},
};
