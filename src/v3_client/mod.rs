//! Connections and encoded calls of the v3 API.
//!
//! `embed`, `quorate ctl` and `discovery` share them. Each decides by itself which member it asks, and
//! what it sends again.

mod call;
mod endpoint;
mod link;

pub(crate) use call::{Call, Kind, LOGINS_MAX, Messages, decode, has_no_users, needs_login, token};
pub(crate) use endpoint::parse_endpoint;
pub(crate) use link::{Failure, Link, Unreachable, origin};
