//! Publishes the applied state, the members and the status of this member after each batch.

use super::context::{DriverContext, KnownStatus};
use super::view::{log_members, log_promotions, members_of, summary_of};
use super::waiters::ReadReply;
use crate::logging::set_names;
use crate::member::alarms::{log_raised, log_refusal};
use crate::member::peers::connections::PeerList;
use crate::member::{BackendError, Member, Summary, View};
use crate::replica::{Condition, DiskHealth, LowSpace, MemberInfo, Replica, Roster, State};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// A leader that has been silent for this many ticks before an election has not transferred its leadership.
const SILENT_TICKS: u32 = 5;

/// The last published state, members and roster.
#[derive(Default)]
pub(crate) struct Publisher {
    summary: Arc<Summary>,
    /// `None` if it was withdrawn, see [`super::published`].
    view: Option<Arc<View>>,
    /// Readers that found no published state.
    readers: Vec<ReadReply>,
    /// The members that the transport knows.
    roster: Option<Roster>,
    /// The members in the replicated state. `members` was computed from them.
    member_infos: Option<Arc<BTreeMap<u64, MemberInfo>>>,
    members: Arc<BTreeMap<u64, Member>>,
}

impl Publisher {
    /// Adds a reader that found no published state. [`Self::answer_readers`] answers it.
    pub(crate) fn add_reader(&mut self, reply: ReadReply) {
        self.readers.push(reply);
    }

    /// Withdraws the published state if nobody has read it and entries will be applied, so that the
    /// replica can change it in place. Must be called before the state changes.
    pub(crate) fn reclaim_view(&mut self, replica: &Replica, context: &DriverContext) {
        if !context.published.take_was_read() && replica.has_entries_to_apply() {
            context.published.set_view(None);
            self.view = None;
        }
    }

    /// Withdraws the state of a replica that has dropped its keys.
    pub(crate) fn withdraw(&mut self, replica: &Replica, context: &DriverContext) {
        context.published.withdraw(replica.state().store.replaced_bytes());
        self.view = None;
    }

    /// Returns the state that belongs to the published summary, and publishes it again if it was
    /// withdrawn.
    pub(crate) fn view(&mut self, replica: &Replica, context: &DriverContext) -> Arc<View> {
        let view = self.view.get_or_insert_with(|| {
            let store = replica.state().store.clone();
            let view = Arc::new(View { store, summary: Arc::clone(&self.summary) });
            context.published.set_view(Some(Arc::clone(&view)));
            view
        });
        Arc::clone(view)
    }

    /// Publishes the state again if it was withdrawn, and sends it to the readers that wait for it.
    pub(crate) fn answer_readers(&mut self, replica: &Replica, context: &DriverContext) {
        let view = replica.has_keys().then(|| self.view(replica, context));
        for reply in self.readers.drain(..) {
            let _ = reply.send(view.clone().ok_or(BackendError::LoadingSnapshot));
        }
    }

    /// Publishes the state, and updates the transport if the members have changed.
    pub(crate) fn publish(&mut self, replica: &Replica, context: &DriverContext) {
        // A member that has dropped its keys still needs its peers, which send it the snapshot.
        self.publish_roster(replica, context);
        if !replica.has_keys() {
            return;
        }

        let state = replica.state();
        self.update_members(state);
        let summary = summary_of(state, replica.status().term, Arc::clone(&self.members));
        let before = std::mem::replace(&mut self.summary, Arc::new(summary));
        log_raised(&before.raised_alarms, &self.summary.raised_alarms);
        let view = Arc::new(View { store: state.store.clone(), summary: Arc::clone(&self.summary) });
        context.published.set_past(state);
        context.published.publish(Arc::clone(&view));
        self.view = Some(view);

        let own = state.members.get(&context.status.load().id);
        // A member without a client port announces no URLs.
        let is_announced = own.is_some_and(|own| !own.client_urls.is_empty() || own.command_version != 0);
        // Only now, because the clients that wait for it read the published state.
        context.client_urls_known.send_if_modified(|known| is_announced && !std::mem::replace(known, true));
    }

    fn publish_roster(&mut self, replica: &Replica, context: &DriverContext) {
        let roster = replica.roster();
        let same_roster = self.roster.as_ref().is_some_and(|known| {
            Arc::ptr_eq(&known.members, &roster.members)
                && Arc::ptr_eq(&known.introduced, &roster.introduced)
                && known.command_version == roster.command_version
                && known.disputed == roster.disputed
        });
        if !same_roster {
            let own_id = context.status.load().id;
            let others = roster.introduced.iter().filter(|(id, _)| !roster.removed.contains(id));
            let others = others.chain(&*roster.members).filter(|(id, _)| **id != own_id);
            let urls = others.map(|(id, info)| (*id, info.peer_urls.clone())).collect();
            // Stores the roster first: `set_peers` uses it to decide which connections to close.
            context.roster.store(Arc::new(roster.clone()));
            context.peers.set_peers(PeerList { urls, optional: replica.fellow_standbys() });
            self.roster = Some(roster);
        }
    }

    /// Computes the list of members again if it has changed, and logs the changes.
    fn update_members(&mut self, state: &State) {
        if !self.member_infos.as_ref().is_some_and(|known| Arc::ptr_eq(known, &state.members)) {
            let infos = Arc::clone(&state.members);
            log_members(self.member_infos.as_deref(), state);
            let before = std::mem::replace(&mut self.members, Arc::new(members_of(state)));
            log_promotions(&before, &self.members);
            set_names(self.members.values().map(|member| (member.id, &*member.name)));
            self.member_infos = Some(infos);
        }
    }
}

/// Updates the published status of this member, and logs changes. `expired` is the number of keys
/// that expired since the last call.
pub(crate) fn update_status(replica: &Replica, context: &DriverContext, tick: Duration, expired: u64) {
    let (known, now) = (context.status.load(), replica.condition());
    let before = &known.condition;
    // This runs after every batch, and many batches change nothing.
    if now == *before && expired == 0 {
        return;
    }

    // At the quota, each expiry and each new key may change it.
    context.alarms.quota.store(now.low_space == Some(LowSpace::Quota), Ordering::Relaxed);
    if before.low_space != now.low_space && context.refusal_log.allows() {
        log_refusal(&now, &replica.state().store);
    }
    if before.disk != now.disk && context.disk_log.allows() {
        log_disk(now.disk);
    }
    let leader_changed = (before.term, before.leader) != (now.term, now.leader);
    let has_new_leader = leader_changed && now.leader != 0;
    if leader_changed {
        // A transfer leads straight to the next term. After a failure, a member first gives up its leader.
        let was_silent = context.clock.since_leader_contact().is_some_and(|time| time >= tick * SILENT_TICKS);
        let is_lost = before.leader != 0 && (before.term == now.term || was_silent);
        log_leader(before, &now, is_lost);
        context.stats.leader_losses.fetch_add(is_lost.into(), Ordering::Relaxed);
        context.stats.leader_changes.fetch_add(has_new_leader.into(), Ordering::Relaxed);
    }

    // The next leader sends its own snapshots.
    if before.leads && !now.leads {
        context.peers.stop_snapshots();
    }

    let next = KnownStatus {
        name: Arc::clone(&known.name),
        condition: now,
        leader_since: if leader_changed { Instant::now() } else { known.leader_since },
        expired: known.expired + expired,
        ..**known
    };
    drop(known);
    context.status.store(Arc::new(next));
    // Only now, because the clients that wait for it read the status.
    if has_new_leader {
        _ = context.alarms.found_leader.set(());
    }
}

fn log_disk(disk: DiskHealth) {
    match disk {
        DiskHealth::Normal => tracing::info!("the disk of this member is fast again"),
        DiskHealth::Slow => {
            tracing::warn!("the disk of this member is slow: writes of the log take more than 100 ms");
        }
        DiskHealth::Stalled => tracing::error!(
            "the disk of this member has stalled: a write of the log takes more than an election timeout. \
             Check the disk, and what else uses it"
        ),
    }
}

fn log_leader(before: &Condition, now: &Condition, is_lost: bool) {
    if now.leads {
        tracing::info!(term = now.term, "this member became the leader");
    } else if now.leader != 0 {
        tracing::info!(
            term = now.term,
            leader = format_args!("{:x}", now.leader),
            "the cluster has a leader"
        );
    } else if is_lost {
        tracing::warn!(term = now.term, "there is no leader any more; an election follows");
    } else if before.leader != 0 {
        tracing::info!(term = now.term, "an election has begun");
    }
}
