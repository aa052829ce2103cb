//! Connections, logins and encoded calls of the v3 API.
//!
//! `embed`, `quorate ctl` and `discovery` share them. Each decides by itself which member it asks, and
//! what it sends again.

mod call;
mod link;
mod session;

pub(crate) use call::{Call, Kind, Messages, decode};
pub(crate) use link::{Failure, Link, Unreachable, connector, origin};
pub(crate) use session::{Credentials, Session, needs_login};
