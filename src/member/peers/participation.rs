//! Raises alarms and stops watches when this member can no longer fully take part in its cluster:
//! it was removed, its state is wrong, or it cannot read the log.
//!
//! `replica::participation` decides this. This module also logs the answers of the other members,
//! and what an operator can do.

use crate::member::driver::context::DriverContext;
use crate::member::notes;
use crate::member::peers::connections::PeerList;
use crate::member::watch::AppliedBatch;
use crate::member::{ServerError, StopCause};
use crate::replica::{
    LogPosition, Participation, ParticipationChange, Problem, Replica, Split, SplitSign, Unreadable,
};
use crate::storage::StorageError;
use crate::text::setting::Audience;
use std::sync::atomic::Ordering;

/// Advice for a member that may have the only copy of the data.
pub(super) const RECOVERY: &str = "If a majority of the members have lost their data, keep this data directory, \
    and run `quorate recover` where `quorate status` says (deploy/repair.md)";

fn describe(problem: Problem) -> &'static str {
    match problem {
        Problem::Removed => "it was removed from the cluster",
        Problem::Replaced => "its data directory is not the one that they know",
        Problem::Diverged => "its state differs from theirs",
        Problem::Conflict => "it has committed other log entries than they have",
        Problem::Superseded => "its cluster was recovered from another member",
    }
}

/// Formats the answer of each member.
fn describe_answers(change: &ParticipationChange) -> String {
    let answer = |(id, problem): &(u64, Option<Problem>)| {
        format!("{id:x}: {}", problem.map_or("it is a member", describe))
    };
    change.answers.iter().map(answer).collect::<Vec<_>>().join("; ")
}

/// Reacts to a change of this member's participation.
///
/// # Errors
/// Fails if the member must stop.
pub(crate) fn on_change(
    change: &ParticipationChange,
    replica: &Replica,
    context: &DriverContext,
) -> Result<(), ServerError> {
    let applied = replica.state().applied;
    let suspended = matches!(change.now, Participation::Suspended(_));
    context.alarms.suspended.store(suspended, Ordering::SeqCst);
    // A restart must not end a suspension; see `restore_notes`.
    context.with_data_dir(|dir| notes::save_objectors(dir, applied.index, &change.objectors));

    let answers = describe_answers(change);
    match change.now {
        Participation::Full => {
            tracing::warn!(answers, "this member takes part in its cluster again");
        }
        Participation::Suspended(problem) => log_suspension(problem, change, &answers, applied, context),
        Participation::Ended(Problem::Removed) => leave(&answers, context),
        Participation::Ended(Problem::Replaced) => {
            let id = context.status.load().id;
            return Err(ServerError::new(StopCause::LostData, replaced_message(id, context.audience)));
        }
        Participation::Ended(Problem::Superseded) => return Err(super::recovery::give_way(replica, context)),
        Participation::Ended(Problem::Diverged | Problem::Conflict) => {
            stop_serving_diverged_state(&answers, applied, context);
        }
    }

    // Watches end unless the member takes part, so that their clients go to another one.
    let open = Some(change.now == Participation::Full);
    let batch =
        AppliedBatch { outcomes: Vec::new(), clock: context.clock.read(), gap: false, open, revisions: None };
    context.watches.send(&context.watch_batches, batch);
    Ok(())
}

/// Says why this member is suspended, and what its operator can do.
fn log_suspension(
    problem: Problem,
    change: &ParticipationChange,
    answers: &str,
    applied: LogPosition,
    context: &DriverContext,
) {
    match problem {
        _ if change.objectors.contains(&context.status.load().id) => tracing::error!(
            answers,
            "this member was removed from its cluster before this start. It does not vote or serve clients, and \
             stops when the others confirm the removal again (deploy/repair.md)"
        ),
        _ if !change.objectors.is_empty() => tracing::error!(
            objectors = change.objectors.iter().map(|id| format!("{id:x}")).collect::<Vec<_>>().join(","),
            "this member is suspended, because members with older data report that {}. It does not vote or \
             serve clients, also after a restart. If their data is obsolete, as when `quorate swap back` has left \
             them out, stop them, and start this member once with -accept-state-at {}. Otherwise, save its keys with \
             `quorate backup --data-dir`. Put its old data directory back, or add it to their cluster as a new \
             member (deploy/repair.md)",
            describe(problem),
            applied.index
        ),
        Problem::Conflict => tracing::error!(
            answers,
            "this member is suspended, because too many voters have another history. It may have the only \
             copy of acknowledged writes: stop it, and save them with `quorate backup --data-dir`. Then replace \
             this member, or stop all others, start it again, and run `quorate recover` (deploy/repair.md)"
        ),
        _ => tracing::error!(
            answers,
            "this member is suspended, because other members report that {}. It keeps its data, but does \
             not vote or serve clients until a majority confirms this or a member contradicts it",
            describe(problem)
        ),
    }
}

fn leave(answers: &str, context: &DriverContext) {
    crash_point!("leave.noticed");
    context.alarms.removed.store(true, Ordering::SeqCst);
    context.peers.set_peers(PeerList::default());
    tracing::error!(
        answers,
        // The words of etcd, for which Bitnami's scripts wait.
        error = "the member has been permanently removed from the cluster",
        "this member was removed from its cluster, and stops. To let this machine join again, move its data \
         directory away, add it with `quorate ctl member add`, and start it with -initial-cluster-state existing. \
         If the cluster heals itself, move the directory away, and start it with the token"
    );
    context.alarms.left.cancel();
}

/// Tells a starting member about its recoveries, and suspends it if others objected to it before it stopped.
///
/// # Errors
/// A note cannot be read.
pub(crate) fn restore_notes(replica: &mut Replica, context: &DriverContext) -> Result<(), ServerError> {
    if let Some((recoveries, objectors)) =
        context.with_data_dir(|dir| (notes::recoveries(dir), notes::objectors(dir)))
    {
        let failed = |error: StorageError| ServerError::new(StopCause::Disk, error.to_string());
        replica.restore_recoveries(recoveries.map_err(failed)?);
        replica.suspend_for(context.clock.now(), objectors.map_err(failed)?);
    }
    Ok(())
}

/// Raises or ends the alarm about a second cluster.
pub(crate) fn on_split(split: Option<Split>, context: &DriverContext) {
    context.alarms.split.store(split.is_some(), Ordering::SeqCst);
    let Some(Split { member, sign }) = split else {
        return tracing::info!("there are no more signs of a second cluster");
    };
    let sign = match sign {
        SplitSign::Entries => "The log of another member conflicts with committed entries of this one",
        SplitSign::State => "The state of the leader differs from the state of this member",
        SplitSign::DataDirectory => "Another member has lost its data, and has begun a new history",
        SplitSign::Call => {
            "A caller reports an older cluster of this member, whose data directory may have been emptied or \
             restored from a copy"
        }
        SplitSign::Founding => {
            "A member with the same token or list comes from another bootstrap or recovery"
        }
        SplitSign::Recovery => "A member was recovered, but its old cluster still has a quorum",
    };
    tracing::warn!(
        member = format_args!("{member:x}"),
        "ALARM: there seem to be two clusters with the same ID. {sign}. Delete no data directory before you \
         have compared them: see SPLIT in deploy/repair.md"
    );
}

fn stop_serving_diverged_state(answers: &str, applied: LogPosition, context: &DriverContext) {
    context.alarms.diverged.store(true, Ordering::SeqCst);
    context.with_data_dir(|dir| notes::save_diverged(dir, applied.index));
    tracing::error!(
        index = applied.index,
        term = applied.term,
        answers,
        "ALARM: the state of this member differs from the state of the other members. It no longer votes \
         or serves clients. Remove it from the cluster, keep its data directory for a bug report, and let \
         it join again with an empty one"
    );
}

/// Called when this member notices that it lacks log entries that it acknowledged (`missing`), and
/// when it has received them again.
pub(crate) fn on_missing_entries(missing: bool, context: &DriverContext) {
    context.with_data_dir(|dir| notes::save_entries_missing(dir, missing));
    if missing {
        tracing::warn!(
            "this member lacks log entries that it acknowledged: its disk was restored from an older copy. It \
             does not vote until it has caught up with a leader"
        );
    } else {
        tracing::info!("this member has caught up and votes again");
    }
}

/// Called when the log contains an entry that this version of Quorate does not understand.
pub(crate) fn on_unreadable_entry(entry: &Unreadable, context: &DriverContext) {
    if !context.alarms.outdated.swap(true, Ordering::SeqCst) {
        tracing::error!(
            index = entry.index,
            reason = entry.reason,
            "this member cannot read an entry of its leader's log, and falls behind: upgrade it"
        );
    }
}

/// Why a member that has lost its log stops, and what the operator can do.
pub(crate) fn replaced_message(id: u64, audience: Audience) -> String {
    let remove =
        audience.choose(format!("`quorate ctl member remove {id:x}`"), "`Client::remove_member`".to_owned());
    let (add, join) = (audience.add_member(), audience.join());
    let recover = audience.choose("`quorate recover`", "`Server::recover`");
    format!(
        "the other members know member {id:x} with another data directory. Log entries that the member acknowledged are \
         missing in this one, so it must not vote. Put the old data directory back. If that member runs elsewhere, give this machine \
         another peer address. If its data is lost, remove it with \
         {remove}, add it again with {add}, and start it with an empty data directory and {join}. If the others have no \
         leader, first use {recover} on one that has its data"
    )
}
