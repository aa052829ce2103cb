//! Why the core cannot start or continue.

/// An error after which the member must stop. The failure of a single request is a
/// [`Failure`](super::Failure).
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum FatalError {
    /// The log neither reaches the checkpoint nor continues after it.
    #[error("the checkpoint at {checkpoint} is outside the log, which holds {first} to {last}")]
    CheckpointOutsideLog {
        /// The applied index of the checkpoint.
        checkpoint: u64,
        /// The first index of the log.
        first: u64,
        /// The last index of the log.
        last: u64,
    },
    /// The log has lost committed entries.
    #[error("entries up to {commit} were committed, but the log ends at {last}")]
    CommitBeyondLog {
        /// The commit index on disk.
        commit: u64,
        /// The last index of the log.
        last: u64,
    },
    /// A newer program wrote the state.
    #[error(
        "the state needs command version {needs}, but this program supports only {supported}: \
         a newer program wrote it"
    )]
    NewerState {
        /// The command version of the state.
        needs: u32,
        /// The newest command version of this program.
        supported: u32,
    },
    /// An entry on disk is invalid, or a newer program wrote it.
    #[error("this program cannot read entry {index} of the log: {reason}")]
    UnreadableEntry {
        /// The index of the entry.
        index: u64,
        /// Why this program cannot read it.
        reason: String,
    },
    /// A committed entry is not a command of any version.
    #[error("entry {index} of the log cannot be decoded: {error}")]
    UndecodableEntry {
        /// The index of the entry.
        index: u64,
        /// The error of the decoder.
        error: prost::DecodeError,
    },
    /// A committed entry changes raft's configuration, but lacks a valid request.
    #[error("entry {index} of the log is not a valid membership change: {reason}")]
    InvalidChange {
        /// The index of the entry.
        index: u64,
        /// What is wrong with it.
        reason: String,
    },
    /// `raft` rejected a membership change that the state had accepted.
    #[error("entry {index} of the log cannot be applied: {error}")]
    RejectedChange {
        /// The index of the entry.
        index: u64,
        /// The error of `raft`.
        error: raft::Error,
    },
    /// `raft` installs a snapshot whose state this member does not have.
    #[error("raft installs a snapshot at index {index}, which this member did not receive")]
    MissingSnapshot {
        /// The index of the snapshot.
        index: u64,
    },
    /// `raft` rejected the configuration or the recovered log.
    #[error(transparent)]
    Raft(#[from] raft::Error),
}
