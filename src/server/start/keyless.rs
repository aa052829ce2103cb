//! Converts the data of the first release, whose members had no keys and no command versions.
//!
//! There, the incarnation of a member was a random number, which all members recorded. Now it is the
//! fingerprint of a key. The key is derived from the old number, so each member can compute the new
//! incarnations of the others, and still recognizes one that has lost its data.
//!
//! Checkpoints and entries are converted in memory at each start, in the same way on all members.
//! The only write replaces the identity atomically, so a crash cannot leave a partial conversion.

use crate::proto::command::Entry as Commands;
use crate::proto::command::request::Body;
use crate::replica::{LogPosition, Recovered, State};
use crate::storage::{DataDir, Identity, PrivateKey, StorageError};
use crate::transport::MemberKey;
use prost::Message as _;
use raft::eraftpb::{Entry, EntryType};
use std::sync::Arc;

/// The command version that contains all commands of that release.
const VERSION: u32 = 1;

/// Converts the state of a checkpoint, unless a later release wrote it.
pub(super) fn convert_state(state: &mut State) {
    if state.command_version == 0 {
        (state.command_version, state.enabled_version) = (VERSION, VERSION);
        for (id, info) in Arc::make_mut(&mut state.members) {
            convert_member(*id, &mut info.incarnation, &mut info.command_version);
        }
    }
}

/// Converts the announcements in an entry, unless a later release wrote them.
pub(super) fn convert_entry(entry: &mut Entry) {
    if entry.get_entry_type() != EntryType::EntryNormal {
        return;
    }
    let Ok(mut commands) = Commands::decode(entry.data.clone()) else { return };
    let mut changed = false;
    for request in commands.batches.iter_mut().flat_map(|batch| &mut batch.requests) {
        if let Some(Body::Announce(announce)) = &mut request.body {
            changed |=
                convert_member(announce.member, &mut announce.incarnation, &mut announce.command_version);
        }
    }
    if changed {
        entry.data = commands.encode_to_vec().into();
    }
}

/// Returns whether the member was announced without a key.
fn convert_member(id: u64, incarnation: &mut u64, command_version: &mut u32) -> bool {
    let is_keyless = *incarnation != 0 && *command_version == 0;
    if is_keyless {
        *incarnation = MemberKey::new(&PrivateKey::of_keyless(id, *incarnation).0).fingerprint();
        *command_version = VERSION;
    }
    is_keyless
}

/// Makes sure that a founding member that was never started gets a snapshot. If it applied the log
/// to its own founding state, which is not converted, it could enable another command version.
pub(super) fn forget_first_entry(recovered: &mut Recovered) {
    if recovered.base == LogPosition::FOUNDING && recovered.state.applied != recovered.base {
        recovered.base = LogPosition::of(&recovered.entries.remove(0));
    }
}

/// Converts entries that were read from the disk for a follower. Returns false if the follower needs a
/// snapshot instead, see [`forget_first_entry`].
pub(crate) fn convert_for_follower(after: LogPosition, entries: &mut [Entry]) -> bool {
    entries.iter_mut().for_each(convert_entry);
    after != LogPosition::FOUNDING
}

/// Saves the key, if that was not done before. Older programs then refuse the directory.
pub(super) fn convert_identity(dir: &DataDir, identity: &mut Identity) -> Result<(), StorageError> {
    if identity.format == Identity::KEYLESS {
        identity.format = Identity::CONVERTED;
        identity.incarnation = MemberKey::new(&identity.key.0).fingerprint();
        dir.replace_identity(identity)?;
        tracing::warn!(
            "converted a data directory of the first release. Members of that release cannot talk to this one: \
             stop all of them, and start them with this program"
        );
    }
    Ok(())
}
