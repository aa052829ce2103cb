//! The types that `proto/*.proto` define. `proto/generate` creates this code.

#![allow(missing_docs, clippy::all, clippy::pedantic)]

pub mod archive {
    include!("../proto/generated/quorate.archive.rs");
}
pub mod command {
    include!("core/proto/quorate.command.rs");
}
pub mod etcd {
    include!("../proto/generated/quorate.etcd.rs");
}
pub mod peer {
    include!("../proto/generated/quorate.peer.rs");

    /// Maximum length of [`LeaderStatus::refused_requests`]. If a number is dropped, the peer
    /// sends the request again.
    const REFUSED_REQUESTS_MAX: usize = 1 << 14;

    impl LeaderStatus {
        /// Replaces an older status that was not sent yet, and takes over its refused requests.
        pub(crate) fn merge_unsent(mut self, before: Option<Self>) -> Self {
            let same = |before: &Self| self.refused_requests.is_empty() || before.session == self.session;
            if let Some(before) = before.filter(|before| !before.refused_requests.is_empty()).filter(same) {
                self.session = before.session;
                self.refused_requests.extend(before.refused_requests);
                self.refused_requests.truncate(REFUSED_REQUESTS_MAX);
            }
            self
        }
    }
}
pub mod state {
    include!("core/proto/quorate.state.rs");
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
