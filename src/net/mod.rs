//! Networking that clients and servers share: URLs, name resolution, sockets and retries.

pub(crate) mod backoff;
pub(crate) mod body;
pub(crate) mod bootstrap;
pub(crate) mod http;
pub(crate) mod local_addresses;
pub(crate) mod named_listener;
pub(crate) mod password;
pub(crate) mod resolver;
pub(crate) mod target_member;
pub(crate) mod tcp;
pub(crate) mod unix_socket;
pub(crate) mod url;
pub(crate) mod watch_position;
