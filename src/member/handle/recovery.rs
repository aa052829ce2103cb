//! What a member tells an operator who recovers its cluster, before and afterwards.

use super::Handle;
use crate::member::driver::input::DriverInput;
use crate::member::error::BackendError;
use crate::replica::{Input, Obstacle, Survivors};
use tokio::sync::oneshot;

/// What is left of earlier recoveries.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leftovers {
    /// This start and the one before it had `-force-new-cluster`.
    pub has_flag: bool,
    /// One sentence for each directory that was moved aside, and has entries that the cluster lacks.
    pub lost_writes: Vec<String>,
}

/// What the members have answered before a recovery.
pub(crate) struct Assessment {
    pub verdict: Result<Survivors, Obstacle>,
    /// The peer URLs of this member in its own list of members, and in that of each member that has answered.
    pub listed_urls: Vec<Vec<String>>,
}

impl Handle {
    /// Asks all other members, and decides whether this one may continue alone.
    pub(crate) async fn assess_recovery(&self) -> Result<Assessment, BackendError> {
        let (reply, asked) = oneshot::channel();
        self.send(DriverInput::Surveyed { reply })?;
        let asked = self.answer(asked).await?;
        let running = self.running()?;
        let reports =
            running.alarms.stall.limit(running.peers.reports(&asked)).await?.ok_or(BackendError::Stopped)?;

        let id = self.status().id;
        let own = self.summary().members.get(&id).map(|member| member.peer_urls.clone());
        let listed = reports.iter().flat_map(|(_, report)| &report.membership).flat_map(|it| &it.members);
        let by_others = listed.filter(|member| member.id == id).map(|member| member.peer_urls.clone());
        let listed_urls = own.into_iter().chain(by_others).collect();

        let (reply, verdict) = oneshot::channel();
        self.send(DriverInput::Assess { reports, reply })?;
        Ok(Assessment { verdict: self.answer(verdict).await?, listed_urls })
    }

    /// Raises the alarm `SPLIT` for some time, because this member belongs to another founding.
    pub(crate) fn report_split(&self, peer: u64) {
        // If the queue is full, the next meeting raises it.
        _ = self.send(DriverInput::Replica(Input::OtherFounding { peer }));
    }

    /// Tells the member that its cluster does not take it back.
    pub(crate) fn report_refusal(&self) {
        // If the queue is full, the next refusal does.
        _ = self.send(DriverInput::Replica(Input::Refused));
    }

    pub(crate) fn set_leftovers(&self, leftovers: Leftovers) {
        self.0.leftovers.store(leftovers.into());
    }

    pub(crate) fn leftovers(&self) -> Leftovers {
        Leftovers::clone(&self.0.leftovers.load())
    }
}
