//! Slots for connections, whose number is limited.
//!
//! Clients may open connections in advance and use them much later. Such a connection keeps its
//! slot until all slots are taken. Then a new client gets the slot of the one that has been
//! unused for the longest time. If all are in use, the server closes the newest connection of the
//! address with the most connections. It refuses new clients from an address that has the same number.
//! So a host that has several addresses cannot lock out the others.
//!
//! A connection on which a user has logged in moves to a group for that user and address, which counts like an address
//! of its own. So the programs of one machine cannot lock each other out either.
//!
//! One address, such as that of a proxy, may use all slots that nobody else needs. Beyond a configured
//! limit, a new connection replaces an unused one of the same address.

use crate::member::shares::Group;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SetOnce, oneshot};
use tokio::time::Instant;

/// The slot of a connection. It is free again when this is dropped.
#[derive(Debug)]
pub(super) struct Slot {
    slots: Arc<Slots>,
    id: ConnectionId,
    lost: oneshot::Receiver<()>,
}

/// The group of a connection, whether the connection has sent something, and its number. Numbers are in the
/// order of the age.
type ConnectionId = (Group, bool, u64);

/// Why there is no slot for a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Full {
    /// All slots are taken.
    Server,
    /// The client's address has taken its part of the slots.
    Address,
}

/// All slots of a server.
#[derive(Debug)]
pub(super) struct Slots {
    free: Arc<Semaphore>,
    count: u32,
    /// How many slots an address can take.
    max_per_address: u32,
    /// How long a new connection may be unused before another one can take its slot.
    grace: Duration,
    taken: Mutex<Taken>,
}

/// The connections that have a slot.
#[derive(Debug, Default)]
struct Taken {
    /// Dropping a value closes the connection.
    connections: BTreeMap<ConnectionId, oneshot::Sender<()>>,
    /// Connections that have not sent anything yet, by number.
    unused: BTreeMap<u64, (Group, Instant)>,
    /// Number of connections of each group.
    counts: HashMap<Group, u32>,
    by_count: BTreeSet<(u32, Group)>,
    next_number: u64,
}

impl Taken {
    fn insert(&mut self, group: Group) -> (ConnectionId, oneshot::Receiver<()>) {
        let (keep, lost) = oneshot::channel();
        let id = (group, false, self.next_number);
        self.next_number += 1;
        self.connections.insert(id, keep);
        self.unused.insert(id.2, (group, Instant::now()));
        self.set_count(group, self.count(group) + 1);
        (id, lost)
    }

    /// Returns whether the connection had a slot.
    fn remove(&mut self, id: ConnectionId) -> bool {
        let (group, _, number) = id;
        let had_slot = self.connections.remove(&id).is_some();
        if had_slot {
            self.unused.remove(&number);
            self.set_count(group, self.count(group) - 1);
        }
        had_slot
    }

    /// Returns the new id of a connection that is used for the first time.
    fn set_used(&mut self, id: ConnectionId) -> ConnectionId {
        let used = (id.0, true, id.2);
        if let Some(keep) = self.connections.remove(&id) {
            self.connections.insert(used, keep);
            self.unused.remove(&id.2);
        }
        used
    }

    /// Returns the new id of a used connection that moves to another group.
    fn move_to(&mut self, id: ConnectionId, group: Group) -> ConnectionId {
        let moved = (group, id.1, id.2);
        if let Some(keep) = self.connections.remove(&id) {
            self.connections.insert(moved, keep);
            self.set_count(id.0, self.count(id.0) - 1);
            self.set_count(group, self.count(group) + 1);
        }
        moved
    }

    fn count(&self, group: Group) -> u32 {
        self.counts.get(&group).copied().unwrap_or_default()
    }

    fn set_count(&mut self, group: Group, count: u32) {
        let previous = if count == 0 { self.counts.remove(&group) } else { self.counts.insert(group, count) };
        if let Some(previous) = previous {
            self.by_count.remove(&(previous, group));
        }
        if count > 0 {
            self.by_count.insert((count, group));
        }
    }

    /// The connection that has been unused for the longest time, of all groups or of one, if this was
    /// longer than `grace`.
    fn oldest_unused(&self, group: Option<Group>, grace: Duration) -> Option<ConnectionId> {
        let number = match group {
            None => *self.unused.keys().next()?,
            Some(group) => self.connections.range((group, false, 0)..(group, true, 0)).next()?.0.2,
        };
        let (group, since) = self.unused[&number];
        (since.elapsed() >= grace).then_some((group, false, number))
    }

    /// The newest connection of the group with the most connections. `None` if `newcomer` would then have
    /// more than this group.
    fn newest_of_busiest(&self, newcomer: Group) -> Option<ConnectionId> {
        let (count, busiest) = *self.by_count.last()?;
        let mut connections = self.connections.range((busiest, false, 0)..=(busiest, true, u64::MAX));
        let newest = *connections.next_back()?.0;
        (count > self.count(newcomer) + 1).then_some(newest)
    }
}

impl Slots {
    pub(super) fn new(count: u32, max_per_address: u32, grace: Duration) -> Self {
        let free = Arc::new(Semaphore::new(count as usize));
        Self { free, count, max_per_address, grace, taken: Mutex::default() }
    }

    /// Returns a slot for a new connection from `address`, if necessary that of another one, which is closed.
    pub(super) fn take(self: &Arc<Self>, address: IpAddr) -> Result<Slot, Full> {
        let group = Group::new(address);
        let mut taken = self.lock();
        let replaced = if taken.count(group) >= self.max_per_address {
            Some(taken.oldest_unused(Some(group), self.grace).ok_or(Full::Address)?)
        } else if let Ok(permit) = self.free.try_acquire() {
            permit.forget(); // dropping the slot returns it
            None
        } else {
            let unused = taken.oldest_unused(None, self.grace);
            Some(unused.or_else(|| taken.newest_of_busiest(group)).ok_or(Full::Server)?)
        };
        if let Some(replaced) = replaced {
            taken.remove(replaced);
        }
        let (id, lost) = taken.insert(group);
        Ok(Slot { slots: Arc::clone(self), id, lost })
    }

    /// Closes all connections.
    pub(super) fn close_all(&self) {
        let mut taken = self.lock();
        let closed = taken.connections.len();
        *taken = Taken { next_number: taken.next_number, ..Taken::default() };
        self.free.add_permits(closed);
    }

    /// Waits until all connections are closed.
    pub(super) async fn all_free(&self) {
        _ = self.free.acquire_many(self.count).await;
    }

    /// Number of open connections.
    pub(super) fn taken(&self) -> usize {
        self.count as usize - self.free.available_permits()
    }

    fn lock(&self) -> MutexGuard<'_, Taken> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Slot {
    /// Waits for the first use of the connection. Returns `false` if the connection has lost its slot.
    pub(super) async fn first_use(&mut self, used: impl Future<Output = ()>) -> bool {
        tokio::select! {
            () = used => {
                self.id = self.slots.lock().set_used(self.id);
                true
            }
            () = self.lost() => false,
        }
    }

    /// Takes another slot, for the second descriptor of a connection that is passed on.
    pub(super) fn second(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.slots.free).try_acquire_owned().ok()
    }

    /// Waits until the connection must be closed, because another one has its slot.
    pub(super) async fn lost(&mut self) {
        _ = (&mut self.lost).await;
    }

    /// Like [`Self::lost`], and moves the connection to the group of its user. Also returns if that group is full.
    pub(super) async fn lost_as(&mut self, user_group: &SetOnce<Group>) {
        let group = tokio::select! {
            group = user_group.wait() => *group,
            () = self.lost() => return,
        };
        let has_room = {
            let mut taken = self.slots.lock();
            self.id = taken.move_to(self.id, group);
            taken.count(group) <= self.slots.max_per_address
        };
        if has_room {
            self.lost().await;
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if self.slots.lock().remove(self.id) {
            self.slots.free.add_permits(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};

    fn take(slots: &Arc<Slots>, address: &str) -> Result<Slot, Full> {
        slots.take(address.parse().unwrap())
    }

    async fn used(slots: &Arc<Slots>, address: &str) -> Slot {
        let mut slot = take(slots, address).unwrap();
        assert!(slot.first_use(ready(())).await);
        slot
    }

    fn is_lost(slot: &mut Slot) -> bool {
        slot.lost.try_recv() == Err(oneshot::error::TryRecvError::Closed)
    }

    #[test]
    fn an_address_gets_a_part_of_the_slots() {
        let slots = Arc::new(Slots::new(4, 2, Duration::MAX));
        let mut first = vec![take(&slots, "10.0.0.1").unwrap(), take(&slots, "::ffff:10.0.0.1").unwrap()];
        assert_eq!(take(&slots, "10.0.0.1").unwrap_err(), Full::Address);
        let _others = [take(&slots, "2001:db8::1").unwrap(), take(&slots, "2001:db8::2").unwrap()];
        assert_eq!(take(&slots, "2001:db8::3").unwrap_err(), Full::Address);
        first.pop();
        assert!(take(&slots, "10.0.0.1").is_ok());
    }

    #[tokio::test]
    async fn a_new_connection_replaces_an_unused_one() {
        let slots = Arc::new(Slots::new(4, 2, Duration::ZERO));
        let mut oldest = take(&slots, "10.0.0.1").unwrap();
        let mut own = take(&slots, "10.0.0.2").unwrap();
        let _used = used(&slots, "10.0.0.2").await;
        let _second = used(&slots, "10.0.0.2").await;
        assert!(is_lost(&mut own), "it is from the same address");
        assert_eq!(take(&slots, "10.0.0.2").unwrap_err(), Full::Address);

        let _third = used(&slots, "10.0.0.3").await;
        assert!(!is_lost(&mut oldest), "there was a free slot");
        let _fourth = used(&slots, "10.0.0.3").await;
        assert!(!oldest.first_use(pending()).await, "all slots were taken");
    }

    #[tokio::test]
    async fn a_new_connection_may_be_unused_for_a_moment() {
        let slots = Arc::new(Slots::new(4, 1, Duration::from_secs(60)));
        let _unused = take(&slots, "10.0.0.1").unwrap();
        assert_eq!(take(&slots, "10.0.0.1").unwrap_err(), Full::Address);
    }

    #[tokio::test]
    async fn a_user_cannot_lock_out_the_others_at_its_address() {
        use futures_util::FutureExt as _;
        let slots = Arc::new(Slots::new(4, 4, Duration::MAX));
        let user = SetOnce::new_with(Some(Group::new([127, 0, 0, 1].into()).of_user("a")));
        let mut leaked = Vec::new();
        for _ in 0..4 {
            let mut slot = used(&slots, "127.0.0.1").await;
            assert_eq!(slot.lost_as(&user).now_or_never(), None);
            leaked.push(slot);
        }
        let other = used(&slots, "127.0.0.1").await;
        assert_eq!(leaked.iter_mut().map(is_lost).collect::<Vec<_>>(), [false, false, false, true]);
        drop((leaked, other));
        assert!(slots.lock().by_count.is_empty() && slots.taken() == 0);
    }

    #[tokio::test]
    async fn a_host_with_several_addresses_cannot_lock_out_others() {
        let slots = Arc::new(Slots::new(8, 4, Duration::from_secs(60)));
        let mut flood = Vec::new();
        for at in 0..8 {
            flood.push(used(&slots, ["10.0.0.1", "2001:db8::1"][at % 2]).await);
        }
        let mut others = Vec::new();
        for address in ["10.0.0.2", "10.0.0.2", "10.0.0.3", "10.0.0.3"] {
            others.push(used(&slots, address).await);
        }
        assert_eq!(take(&slots, "10.0.0.2").unwrap_err(), Full::Server, "each address has two slots");
        let lost: Vec<bool> = flood.iter_mut().map(is_lost).collect();
        assert_eq!(lost, [false, false, false, false, true, true, true, true]);
        assert!(!others.iter_mut().any(is_lost));
        assert_eq!(slots.taken(), 8);
        drop((flood, others));
        let taken = slots.lock();
        assert!(taken.connections.is_empty() && taken.by_count.is_empty());
        assert!(taken.counts.is_empty() && taken.unused.is_empty() && slots.taken() == 0);
    }
}
