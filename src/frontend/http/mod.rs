//! What all handlers need of HTTP: routes, request bodies and responses.

pub(super) mod chunks;
pub(super) mod compat;
pub(super) mod cross_site;
pub(super) mod headers;
pub(super) mod incoming;
pub(super) mod request_body;
pub(super) mod response;
pub(super) mod route;
