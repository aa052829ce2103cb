//! TTLs and leases.

pub(crate) mod clock;
pub(crate) mod late_keep_alives;
pub(crate) mod promises;
pub(crate) mod renewals;
pub(crate) mod shortest_ttl;
