//! The first Rust API of this crate, as wrappers around the current one.
//!
//! Six names have another meaning at the root of the crate now. A program that uses them changes its `use`
//! line from `quorate::` to `quorate::legacy::`. All other names, and the module [`client`], are in both places.
//!
//! | here | in new programs |
//! | --- | --- |
//! | [`Node`] | [`Server`](crate::Server) |
//! | [`Config`] | [`Config::new`](crate::Config::new) |
//! | [`StartError`] | [`StartError`](crate::StartError) |
//! | [`Client`] | [`Client`](crate::Client), which also replaces [`Handle`] and [`Backend`] |
//! | [`Watch`] | [`Watch`](crate::Watch) |
//! | [`Event`] | [`Event`](crate::Event) |
//!
//! The enums and structs of this API are exhaustive, so this module has its own copies of those that have
//! grown. The inner modules, such as `store` and `replica`, were never stable. [`unstable`] has those of
//! their types that occur in the signatures here.

mod backend;
pub mod client;
mod config;
mod node;
mod stored_node;
mod watch;

pub use crate::store::{Action, Command, Key, StoreError};
pub use backend::{Backend, BackendError, Consistency, Handle, MembersError, Written};
pub use client::Client;
pub use config::{Config, InitialMember};
pub use node::{Node, StartError};
pub use watch::{Event, NodeWatch, Notice, Watch, WatchItem, WatchRequest};

/// Types of inner modules. They may change in any release.
pub mod unstable {
    #[doc(hidden)]
    pub use crate::{
        member::{Alarm, ClockReading, Status, Summary, Traffic, View},
        replica::{ChangeError, MemberChange},
        server::config::Bootstrap,
        store::{ClusterTime, Compare, ErrorCode},
    };

    #[doc(hidden)]
    pub use super::stored_node::Node;
}
