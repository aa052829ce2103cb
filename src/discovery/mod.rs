//! The client of a discovery service, through which the members of a new cluster find each other.
//!
//! A discovery URL is the URL of a directory in the v2 keys API of a running server: a Quorate
//! member, an etcd member, or a service like discovery.etcd.io. The last part of the URL is the
//! token. In the directory, the key `_config/size` contains the initial size of the cluster. Each
//! member registers itself: it creates the key `<id>` with the value `<name>=<peer url>`. The first
//! `size` registrations, in the order of creation, form the cluster.
//!
//! With etcd's v3 discovery, the service is called with gRPC, and the token is a setting of its own. The
//! keys are `/_etcd/registry/<token>/_config/size` and `/_etcd/registry/<token>/members/<id>`, with the
//! same values.
//!
//! At a Quorate, machines first wait for each other in a `waiting_room`, so that one that vanishes keeps no
//! place. There, and with v3 discovery, the ID of a member is the fingerprint of a key that its data directory has
//! stored before. So only that directory has the place, and it can prove that at any address. Elsewhere, the ID is
//! derived from the peer URLs, as in etcd.
//!
//! Invariants:
//! - All successful calls of [`join`] with the same URL return the same members.
//! - A member does not register if the cluster is full or if another member has registered its
//!   name.
//! - [`join`] can be interrupted at any point and called again. A member recognizes its own
//!   registration by its stored ID, or by its derived ID and its value, and never overwrites the registration of another member.
//! - The size of each response and the time until the first response are limited. The time until
//!   the other members have registered is not limited.
//!
//! The server side is in `frontend`. `server` decides when to use discovery: a member with data uses
//! it to find members that have moved ([`exchange_addresses`]), and to lead newcomers to its cluster (`running`).
//! Everybody who knows a discovery URL can
//! register a member, so the URL is a secret.

mod addresses;
pub(crate) mod dns;
mod error;
mod founder;
mod join;
mod redact;
mod registrar;
mod registry;
mod response;
mod running;
mod service;
mod settings;
#[cfg(test)]
mod tests;
#[cfg(feature = "v3")]
mod v3;
mod waiting_room;

pub use addresses::exchange_addresses;
pub(crate) use addresses::hints;
pub use error::DiscoveryError;
pub use join::{DiscoveryRequest, join};
pub(crate) use join::{Founders, found};
pub use redact::redact;
pub(crate) use redact::{redact_arguments, redact_setting};
pub use registry::{FoundMember, parse_members};
pub(crate) use running::{
    RunningCluster, Unregistered, await_token, holder_of_token, read_token, register_cluster,
};
pub(crate) use service::parse_url;
pub use settings::{DiscoveryService, V3Settings};
pub(crate) use waiting_room::{ROOM_HEADER, ROOM_SUFFIX};
