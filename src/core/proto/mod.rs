//! The entries of the log, the records of a checkpoint, and the messages between members.
//!
//! `proto/generate` in the repository creates this code from the `.proto` files.

#![allow(missing_docs, clippy::all, clippy::pedantic)]

pub mod command {
    include!("quorate.command.rs");
}
pub mod peer {
    include!("quorate.peer.rs");

    /// Maximum length of [`LeaderStatus::refused_requests`]. If a number is dropped, the peer
    /// sends the request again.
    const REFUSED_REQUESTS_MAX: usize = 1 << 14;

    /// Number of recoveries, of proofs and of disputes that a member remembers. A call has space for that many.
    pub const RECOVERIES_MAX: usize = 16;

    /// Stands for the sender of a report that is not the member that was asked. Only its proofs count.
    pub const UNLISTED: u64 = 0;

    impl Report {
        /// Whether the sender lists this member.
        pub fn lists(&self, id: u64) -> bool {
            self.membership.as_ref().is_some_and(|it| it.members.iter().any(|member| member.id == id))
        }
    }

    impl LeaderStatus {
        /// Replaces an older status that was not sent yet, and takes over its refused requests.
        pub fn merge_unsent(mut self, before: Option<Self>) -> Self {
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
    include!("quorate.state.rs");
}
