//! Messages between this member and others.

pub(crate) mod links;
pub(crate) mod probes;
pub(crate) mod receive;
pub(crate) mod send;
mod signals;
pub(crate) mod snapshot;
pub(crate) mod validate;
