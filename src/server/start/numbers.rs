//! Tells the operator what a recovery does to revisions and indexes, and what that costs.
//!
//! `replica::state::renumbering` chooses the numbers.

use crate::proto::state::Renumbering;
use crate::replica::State;
use crate::server::config::Config;
use crate::transfer::point::now_ms;

const JUMP: &str = "the revision and the v2 index jump to 13 digits or more, so that clients never see them fall. \
    Clients that keep them in 32 bits will fail. -small-revisions avoids the jump, and `quorate restore \
    --lower-revisions` undoes it (deploy/backup.md)";

const SMALL_STEP: &str = "the revision and the v2 index rise by at most 10 million, to suit clients that keep them \
    in 32 bits. If more writes were lost, or if this data was recovered before, clients may have seen higher numbers: \
    restart them, and reset stored fencing tokens. -small-revisions=false avoids this risk (deploy/backup.md)";

/// The warning for a recovery with these settings.
pub(crate) fn renumbering_warning(config: &Config) -> &'static str {
    if config.small_revisions { SMALL_STEP } else { JUMP }
}

/// Raises the numbers of a member that continues alone. `cause` begins the line in the log.
pub(super) fn renumber_alone(state: &mut State, config: &Config, cause: &str) {
    if config.small_revisions {
        state.renumber_by_small_step(Renumbering::IndexAndRevision);
    } else {
        state.renumber(Renumbering::IndexAndRevision, now_ms());
    }
    // During a migration, the etcd assigns the numbers.
    if !state.is_migrating() {
        let (revision, v2_index) = (state.store.revision(), state.store.index());
        tracing::warn!(revision, v2_index, "{cause}: {}", renumbering_warning(config));
    }
}
