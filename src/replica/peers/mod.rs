//! Messages between this member and others.

pub(crate) mod disk_reports;
pub(crate) mod links;
pub(crate) mod validate;
