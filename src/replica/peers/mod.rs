//! Messages between this member and others.

pub(crate) mod receive;
pub(crate) mod send;
pub(crate) mod snapshot;
pub(crate) mod validate;
