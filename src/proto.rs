//! The types that `proto/*.proto` define. `proto/generate` creates this code.

#![allow(missing_docs, clippy::all, clippy::pedantic)]

pub use quorate_core::proto::{command, state};

pub mod archive {
    include!("../proto/generated/quorate.archive.rs");
}
pub mod etcd {
    include!("../proto/generated/quorate.etcd.rs");
}
pub mod peer {
    pub use quorate_core::proto::peer::*;

    include!("../proto/generated/quorate.peer.rs");
}
pub mod undo {
    include!("../proto/generated/quorate.undo.rs");
}

/// The messages of the etcd v3 API.
#[cfg(feature = "v3")]
pub mod v3 {
    /// A `FileDescriptorSet` with all messages and services.
    pub const DESCRIPTORS: &[u8] = include_bytes!("../proto/generated/v3.binpb");

    pub mod authpb {
        include!("../proto/generated/authpb.rs");
    }
    pub mod etcdserverpb {
        include!("../proto/generated/etcdserverpb.rs");
    }
    pub mod mvccpb {
        include!("../proto/generated/mvccpb.rs");
    }
    pub mod v3electionpb {
        include!("../proto/generated/v3electionpb.rs");
    }
    pub mod v3lockpb {
        include!("../proto/generated/v3lockpb.rs");
    }
}
