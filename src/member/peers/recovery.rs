//! Carries out what `replica::participation::recovery` has decided, and tells the operator.

use crate::member::driver::context::DriverContext;
use crate::member::notes::{self, Superseded};
use crate::member::{ServerError, StopCause};
use crate::replica::{LogPosition, Replica};
use crate::text::setting::Audience;
use crate::transport::Survey;

/// Whom this member must ask for reports.
pub(crate) fn survey(replica: &Replica) -> Survey {
    Survey { members: replica.surveyed(), asks_settings: replica.looks_for_recovery() }
}

/// Saves the recoveries that this member has made, can prove, or disputes.
pub(crate) fn save(replica: &Replica, context: &DriverContext) {
    if let Some(Err(error)) = context.with_data_dir(|dir| notes::save_recoveries(dir, replica.recoveries())) {
        tracing::error!(%error, "could not save what is known about a recovery: do not restart this member");
    }
}

/// Records that this member gives way, and returns the error with which it stops.
pub(super) fn give_way(replica: &Replica, context: &DriverContext) -> ServerError {
    let (successor, state) =
        (replica.successor().expect("a superseded member has a successor"), replica.state());
    let name = state.members.get(&successor.member).map(|info| info.name.clone());
    let superseded = Superseded {
        cluster: state.cluster_id,
        name: name.unwrap_or_else(|| format!("{:x}", successor.member)),
        peer_urls: successor.peer_urls,
        lost_entries: successor.lost_entries,
        // A member that has applied nothing does not know. Its settings decide.
        heals: state.healing.map_or(state.applied <= LogPosition::FOUNDING, |healing| healing.is_on),
    };
    match context.with_data_dir(|dir| notes::save_superseded(dir, &superseded)) {
        Some(Err(error)) => {
            ServerError::new(StopCause::Disk, format!("cannot give way to {}: {error}", superseded.name))
        }
        _ => ServerError::new(StopCause::Superseded, superseded.describe(context.audience)),
    }
}

impl Superseded {
    /// Says what has happened, and how the machine gets into the recovered cluster.
    pub(crate) fn describe(&self, audience: Audience) -> String {
        let loss = self.loss().map_or_default(|loss| format!(" This data directory {loss}."));
        let remedy = if self.heals {
            "With its token, or its list and secret, the next start moves the data aside and joins".to_owned()
        } else {
            format!(
                "To use this machine again, move its data directory away, add it with {}, and start it with {}",
                audience.add_member(),
                audience.join()
            )
        };
        format!("an operator has recovered the cluster from {}.{loss} {remedy}", self.name)
    }

    /// The end of a sentence about data that has newer entries than the recovered cluster.
    pub(crate) fn loss(&self) -> Option<String> {
        let entries = if self.lost_entries == 1 { "entry" } else { "entries" };
        (self.lost_entries > 0).then(|| {
            format!(
                "has {} log {entries} that the recovered cluster lacks, possibly with acknowledged writes",
                self.lost_entries
            )
        })
    }
}
