//! The client of the v3 API that `embed`, the tools and `discovery` share.
//!
//! A [`Client`] sends a [`Call`] until a member serves it, and learns of new members. `members` chooses the
//! member, `link` is the connection to it, and `session` logs in. `lease` keeps leases and the keys of
//! services. Each user of the client translates its failures into its own texts.

mod call;
mod client;
mod lease;
mod link;
mod members;
mod session;
mod settings;
mod v2_leader;

#[cfg(feature = "server")]
pub(crate) use call::Connection;
pub(crate) use call::{Call, Kind, Messages, Responses, decode};
pub(crate) use client::{Client, Failures};
pub(crate) use lease::{Caller, Lease, Lost, Registration};
pub(crate) use link::{Cause, Failure, origin, uses_tls};
pub(crate) use session::{Credentials, needs_login};
pub(crate) use settings::{Endpoint, PAUSE, RetryPolicy, Settings, Timeouts};
pub(crate) use v2_leader::NamedKey;
