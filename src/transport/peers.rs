//! The peers that this member sends to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use arc_swap::{ArcSwap, Guard};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use super::demand::Demand;
use super::peer::{Lifecycle, Peer};
use super::shared::{Shared, lock};
use super::verify::Addresses;
use crate::system::supervisor;

/// All peers by member id.
pub(super) type PeerMap = BTreeMap<u64, Arc<Peer>>;

/// The current peers and the tasks that send to them.
pub(super) struct Peers {
    shared: Arc<Shared>,
    runtime: Handle,
    current: ArcSwap<PeerMap>,
    /// See [`Addresses::hints`].
    hints: Mutex<BTreeMap<u64, Vec<String>>>,
    /// Locked during a change. `None` after a shutdown.
    tasks: Mutex<Option<JoinSet<()>>>,
}

impl Peers {
    pub(super) fn new(shared: Arc<Shared>, runtime: Handle) -> Self {
        Self {
            shared,
            runtime,
            current: ArcSwap::default(),
            hints: Mutex::default(),
            tasks: Mutex::new(Some(JoinSet::new())),
        }
    }

    pub(super) fn current(&self) -> Guard<Arc<PeerMap>> {
        self.current.load()
    }

    /// Replaces the peers. `members` maps ids to URLs; the entry of this member is ignored. See
    /// [`Demand`] for the `optional` ones.
    pub(super) fn set(&self, members: BTreeMap<u64, Vec<String>>, optional: &BTreeSet<u64>) {
        let mut tasks = lock(&self.tasks);
        let Some(tasks) = tasks.as_mut() else { return };
        while tasks.try_join_next().is_some() {}
        let before = self.current.load_full();
        let mut after = PeerMap::new();
        for (id, listed) in members.into_iter().filter(|(id, _)| *id != self.shared.identity.member_id) {
            let peer = if let Some(peer) = before.get(&id) {
                peer.verifier.set_addresses(|addresses| addresses.listed = listed);
                peer.demand.set_optional(optional.contains(&id));
                peer.clone()
            } else {
                let hints = lock(&self.hints).get(&id).cloned().unwrap_or_default();
                let addresses = Addresses { listed, hints, ..Addresses::default() };
                let peer = Peer::new(self.shared.clone(), id, addresses, Demand::new(optional.contains(&id)));
                tasks.spawn_on(supervisor::task("peer", peer.clone().run()), &self.runtime);
                peer
            };
            after.insert(id, peer);
        }
        let removed = before.iter().filter(|(id, _)| !after.contains_key(id));
        removed.for_each(|(_, peer)| peer.end(Lifecycle::Stopped));
        self.current.store(Arc::new(after));
    }

    /// Sets further URLs at which peers may be, by member id.
    pub(super) fn set_hints(&self, urls: BTreeMap<u64, Vec<String>>) {
        *lock(&self.hints) = urls.clone();
        for (id, hints) in urls {
            if let Some(peer) = self.current.load().get(&id) {
                peer.verifier.set_addresses(|addresses| addresses.hints = hints);
            }
        }
    }

    /// Sets [`Addresses::introduced`] of the current peers.
    pub(super) fn set_introduced(&self, urls: &BTreeMap<u64, Vec<String>>) {
        for (id, peer) in self.current.load().iter() {
            let introduced = urls.get(id).cloned().unwrap_or_default();
            peer.verifier.set_addresses(|addresses| addresses.introduced = introduced);
        }
    }

    /// Removes all peers, and returns them and their tasks. The caller must end them. Returns
    /// `None` if this was called before.
    pub(super) fn close(&self) -> Option<(Vec<Arc<Peer>>, JoinSet<()>)> {
        let tasks = lock(&self.tasks).take()?;
        let peers = self.current.swap(Arc::default());
        Some((peers.values().cloned().collect(), tasks))
    }
}
