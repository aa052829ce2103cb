//! Divides something scarce among clients: memory, threads, or the time of the core.
//!
//! A [`Budget`] has three limits: for a connection, for all connections of an address, and for all
//! clients. So neither a connection nor a host can take everything. An amount above the limit of a
//! connection or an address counts as that limit, so it is granted when its client has nothing else.
//!
//! A client that gets no [`Share`] can wait for it. Small amounts overtake large ones, but only until
//! the large ones would have been served with an equal part of the budget. So nobody starves.
//!
//! Clients can keep their shares for a long time, for example by reading slowly. A budget with a *reserve*
//! still serves the others: each connection can take one moderate amount from it.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;

/// The connections that share the limits of an address. Each user at an address can have its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Group {
    network: IpAddr,
    /// 0 without a login.
    user: u32,
}

impl Group {
    pub(crate) fn new(address: IpAddr) -> Self {
        Self { network: crate::limits::network(address), user: 0 }
    }

    /// The group of a user at the same address.
    pub(crate) fn of_user(self, name: &str) -> Self {
        Self { user: xxhash_rust::xxh3::xxh3_64(name.as_bytes()) as u32 | 1, ..self }
    }
}

/// A connection, and its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ClientId {
    group: Group,
    connection: usize,
}

impl ClientId {
    /// `connection` must be unique among the open connections.
    pub(crate) fn new(address: IpAddr, connection: usize) -> Self {
        Self { group: Group::new(address), connection }
    }

    pub(crate) fn in_group(self, group: Group) -> Self {
        Self { group, ..self }
    }
}

/// The limits of a budget, in its unit. Each is at least as large as the one before.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) connection: usize,
    pub(crate) address: usize,
    pub(crate) all: usize,
}

/// Something that clients share.
#[derive(Debug)]
pub(crate) struct Budget {
    limits: Limits,
    /// Contains only pools that are in use.
    pools: Mutex<Pools>,
    reserve: Option<Arc<Self>>,
}

type Pools = HashMap<Owner, Pool>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Owner {
    Connection(usize),
    Group(Group),
    All,
}

/// What a share needs from one pool.
#[derive(Clone, Copy)]
struct Claim {
    owner: Owner,
    amount: usize,
    limit: usize,
}

/// The place of a waiter: the value of [`Pool::served`] at which it is due, and its number.
type Ticket = (u64, u64);

#[derive(Debug, Default)]
struct Pool {
    used: usize,
    /// What each waiter would have got so far, if all got equal parts.
    served: u64,
    last_number: u64,
    queue: BTreeMap<Ticket, (usize, oneshot::Sender<()>)>,
}

impl Pool {
    fn has_room(&self, claim: Claim) -> bool {
        self.queue.is_empty() && self.used + claim.amount <= claim.limit
    }

    fn grant_waiters(&mut self, limit: usize) {
        while self.queue.first_key_value().is_some_and(|(_, (amount, _))| self.used + amount <= limit)
            && let Some((_, (amount, waiter))) = self.queue.pop_first()
        {
            self.used += amount;
            self.served += amount.div_ceil(self.queue.len() + 1) as u64;
            _ = waiter.send(());
        }
    }
}

/// A part of a budget, until this is dropped.
#[derive(Debug)]
pub(crate) struct Share {
    budget: Arc<Budget>,
    client: ClientId,
    amount: usize,
    /// The number of claims that were made. If there is a ticket, the last one may still wait.
    claimed: u8,
    ticket: Option<Box<Ticket>>,
}

impl Budget {
    pub(crate) fn new(limits: Limits) -> Arc<Self> {
        Arc::new(Self { limits, pools: Mutex::default(), reserve: None })
    }

    /// Adds a reserve of this size. An address can take half of it, and a connection one amount of up to a
    /// quarter.
    pub(crate) fn with_reserve(limits: Limits, size: usize) -> Arc<Self> {
        let reserve = Self::new(Limits { connection: 1, address: size / 2, all: size });
        Arc::new(Self { limits, pools: Mutex::default(), reserve: Some(reserve) })
    }

    fn reserve_for(&self, amount: usize) -> Option<&Arc<Self>> {
        self.reserve.as_ref().filter(|reserve| amount <= reserve.limits.all / 4)
    }

    /// Returns `None` if the client would have to wait.
    pub(crate) fn try_take(self: &Arc<Self>, client: ClientId, amount: usize) -> Option<Share> {
        self.try_claim(client, amount).or_else(|| self.reserve_for(amount)?.try_claim(client, amount))
    }

    fn try_claim(self: &Arc<Self>, client: ClientId, amount: usize) -> Option<Share> {
        let claims = self.claims(client, amount);
        let mut pools = self.pools();
        if !claims.iter().all(|claim| pools.get(&claim.owner).is_none_or(|pool| pool.has_room(*claim))) {
            return None;
        }
        for claim in claims {
            pools.entry(claim.owner).or_default().used += claim.amount;
        }
        Some(Share { budget: Arc::clone(self), client, amount, claimed: claims.len() as u8, ticket: None })
    }

    /// Waits for a share. A caller that has one of this budget must not wait for another.
    pub(crate) async fn take(self: &Arc<Self>, client: ClientId, amount: usize) -> Share {
        if let Some(share) = self.try_take(client, amount) {
            return share;
        }
        let Some(reserve) = self.reserve_for(amount) else { return self.claim(client, amount).await };
        tokio::select! {
            biased;
            share = self.claim(client, amount) => share,
            share = reserve.claim(client, amount) => share,
        }
    }

    async fn claim(self: &Arc<Self>, client: ClientId, amount: usize) -> Share {
        let mut share = Share { budget: Arc::clone(self), client, amount, claimed: 0, ticket: None };
        while let Some(granted) = share.claim_next() {
            _ = granted.await;
        }
        share
    }

    /// Whether a connection has a share, or waits for one.
    pub(crate) fn is_used_by(&self, client: ClientId) -> bool {
        self.pools().contains_key(&Owner::Connection(client.connection))
            || self.reserve.as_ref().is_some_and(|reserve| reserve.is_used_by(client))
    }

    /// Whether somebody waits for what this client shares with other connections.
    pub(crate) fn is_contended(&self, client: ClientId) -> bool {
        let pools = self.pools();
        let has_waiters = |owner| pools.get(&owner).is_some_and(|pool| !pool.queue.is_empty());
        has_waiters(Owner::Group(client.group)) || has_waiters(Owner::All)
    }

    fn claims(&self, client: ClientId, amount: usize) -> [Claim; 3] {
        let Limits { connection, address, all } = self.limits;
        let claim =
            |owner, limit: usize| Claim { owner, amount: amount.min(limit.min(address)).max(1), limit };
        [
            claim(Owner::Connection(client.connection), connection.max(1)),
            claim(Owner::Group(client.group), address.max(1)),
            claim(Owner::All, all.max(1)),
        ]
    }

    fn pools(&self) -> MutexGuard<'_, Pools> {
        self.pools.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Share {
    /// The amount that the client has asked for.
    pub(crate) fn amount(&self) -> usize {
        self.amount
    }

    /// Joins the queue of the next pool. Returns `None` after the last one.
    fn claim_next(&mut self) -> Option<oneshot::Receiver<()>> {
        self.ticket = None;
        let claim = *self.budget.claims(self.client, self.amount).get(usize::from(self.claimed))?;
        let (waiter, granted) = oneshot::channel();
        let mut pools = self.budget.pools();
        let pool = pools.entry(claim.owner).or_default();
        pool.last_number += 1;
        let ticket = (pool.served + claim.amount as u64, pool.last_number);
        pool.queue.insert(ticket, (claim.amount, waiter));
        pool.grant_waiters(claim.limit);
        (self.claimed, self.ticket) = (self.claimed + 1, Some(Box::new(ticket)));
        Some(granted)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let claims = self.budget.claims(self.client, self.amount);
        let mut pools = self.budget.pools();
        for claim in claims[..usize::from(self.claimed)].iter().rev() {
            let Some(pool) = pools.get_mut(&claim.owner) else { continue };
            if self.ticket.take().and_then(|ticket| pool.queue.remove(&ticket)).is_none() {
                pool.used -= claim.amount;
            }
            pool.grant_waiters(claim.limit);
            if pool.used == 0 {
                pools.remove(&claim.owner);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    fn client(host: u8, connection: usize) -> ClientId {
        ClientId::new(IpAddr::from([192, 0, 2, host]), connection)
    }

    fn budget() -> Arc<Budget> {
        Budget::new(Limits { connection: 40, address: 60, all: 100 })
    }

    #[test]
    fn a_connection_and_an_address_leave_something_for_the_others() {
        let budget = budget();
        let all_of = |client| std::iter::from_fn(|| budget.try_take(client, 10)).collect::<Vec<_>>();
        let shares = [client(1, 1), client(1, 2), client(1, 3), client(2, 4), client(3, 5)].map(all_of);
        assert_eq!(shares.each_ref().map(Vec::len), [4, 2, 0, 4, 0]);
        drop(shares);
        assert!(budget.pools().is_empty());
    }

    #[test]
    fn an_amount_beyond_the_limits_waits_until_its_address_has_nothing_else() {
        let budget = budget();
        let small = budget.try_take(client(1, 1), 1);
        let mut large = Box::pin(budget.take(client(1, 2), 1000));
        assert!((&mut large).now_or_never().is_none());
        drop(small);
        let _large = large.now_or_never().unwrap();
        assert!(budget.try_take(client(1, 1), 1).is_none());
        assert!(budget.try_take(client(2, 3), 40).is_some());
    }

    #[test]
    fn small_amounts_overtake_a_large_one_for_some_time() {
        let budget = budget();
        let mut held = budget.try_take(client(1, 1), 10).unwrap();
        let mut large = Box::pin(budget.take(client(1, 2), 60));
        assert!((&mut large).now_or_never().is_none());
        let mut overtaken = 0;
        while let Some(next) = budget.take(client(1, 1), 10).now_or_never() {
            held = next;
            overtaken += 1;
            assert!(overtaken < 100, "the large amount starves");
        }
        assert!(overtaken > 1);
        drop(held);
        assert!(large.now_or_never().is_some());
    }

    #[test]
    fn each_connection_gets_one_moderate_amount_from_the_reserve() {
        let budget = Budget::with_reserve(Limits { connection: 40, address: 60, all: 100 }, 40);
        let _kept =
            [(1, 60), (2, 40)].map(|(host, amount)| budget.try_take(client(host, host.into()), amount));
        assert!(budget.try_take(client(3, 3), 11).is_none());
        let first = budget.try_take(client(1, 4), 10).unwrap();
        let mut second = Box::pin(budget.take(client(1, 4), 1));
        assert!((&mut second).now_or_never().is_none());
        assert!(budget.is_contended(client(1, 1)) && !budget.is_contended(client(2, 2)));
        let _other = budget.try_take(client(1, 5), 10).unwrap();
        assert!(budget.try_take(client(1, 6), 1).is_none(), "the address has its half");
        assert!(budget.try_take(client(3, 3), 10).is_some());
        drop(first);
        assert!(second.now_or_never().is_some());
    }

    #[test]
    fn a_waiter_that_gives_up_keeps_nothing() {
        let budget = budget();
        for is_granted in [false, true] {
            let mut held = budget.try_take(client(1, 1), 40);
            let mut waiter = Box::pin(budget.take(client(1, 2), 40));
            assert!((&mut waiter).now_or_never().is_none());
            held.take_if(|_| is_granted);
            drop((waiter, held));
            assert!(budget.pools().is_empty());
        }
    }
}
