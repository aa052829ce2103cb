//! Clients of the v3 API, on the same keys as those of v2. They use the JSON gateway.

mod gateway;
pub mod leases;
pub mod transactions;
pub mod watchers;
