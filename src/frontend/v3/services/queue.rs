//! The queue behind locks and elections.
//!
//! Each client has the key `NAME/LEASE`, and the oldest key is the owner. etcd's Go client uses the
//! same keys without these services, so both kinds of clients exclude each other.
//!
//! Joining a queue and a handover take the same time however long the queue is. A waiter that gives
//! up costs one pass over it.
//!
//! A call that ends early takes its key out of the queue. But the client may have repeated the call
//! with the same lease, also on another member, and may have been told that it has the lock:
//!
//! ```text
//!  call 1    creates the key ---- times out ------------------------- withdraws: too late
//!  call 2                         finds the key ---- confirms it ---- returns the lock
//! ```
//!
//! So only the call that created the key withdraws an owner, and only if the key is unchanged. Another
//! call changes the key before it reports success, unless it knows that the creator has succeeded.
//!
//! The leader of a v2 election has the key `NAME` itself, with a TTL. A client enters the queue only
//! while there is no such key. Its own key then makes `NAME` a directory, which keeps v2 candidates out.

use super::{lease, render};
use crate::auth::Access;
use crate::frontend::shared::access::{Permit, WaitingPermit};
use crate::frontend::shared::queue_order::{Order, SharedOrder};
use crate::frontend::v3::call::Call;
use crate::frontend::v3::error::{self, Result};
use crate::member::long_work::Work;
use crate::member::{BackendError, Consistency, View};
use crate::proto::v3::etcdserverpb::LeaseGrantRequest;
use crate::store::v3::{
    Applied, Command, Compare, Error, KeyRange, Op, OpResult, Put, Range, Relation, Target, Txn,
};
use crate::store::{Node, is_clean_path};
use bytes::Bytes;
use std::sync::Arc;
use tokio::task::JoinHandle;
use tonic::{Code, Status};

/// The TTL for a client without a lease, in seconds, as in etcd.
const DEFAULT_TTL: i64 = 60;

/// How often a withdrawal is tried. Without a leader, this takes about a minute.
const WITHDRAWAL_ATTEMPTS: usize = 8;

#[derive(Clone)]
pub(super) struct Queue {
    pub(super) keys: KeyRange,
    order: Arc<SharedOrder>,
}

/// Where the key of a client is.
enum Position {
    Owner {
        revision: i64,
    },
    /// Right after this key.
    Behind(Bytes),
    Gone,
}

/// The key of a client in a queue.
#[derive(Clone)]
pub(super) struct QueueKey {
    pub(super) key: Bytes,
    pub(super) create_revision: i64,
    pub(super) lease: i64,
}

impl Queue {
    pub(super) fn named(call: &Call, name: &[u8]) -> Self {
        let keys = KeyRange::prefix([name, b"/"].concat().into());
        Self { order: call.app.queue_orders.of(&keys), keys }
    }

    pub(super) fn allows_read(&self, permit: &Permit) -> bool {
        permit.allows_range(Access::Read, self.keys.start(), self.keys.end().map_or(b"\0", |end| end))
    }

    /// Returns the owner, and the revision at which it was read. That is at least the one of `view`.
    pub(super) async fn owner(&self, call: &Call, view: &Arc<View>) -> Result<(Option<Node>, i64)> {
        self.read_order(call, view, |order| (order.owner().cloned(), order.revision())).await
    }

    /// Finds a client in the queue, at the revision of `view` or a later one.
    async fn position(&self, call: &Call, view: &Arc<View>, queued: &QueueKey) -> Result<Position> {
        let QueueKey { key, create_revision, .. } = queued.clone();
        self.read_order(call, view, move |order| match order.predecessor(create_revision) {
            _ if !order.contains(&key, create_revision) => Position::Gone,
            Some(predecessor) => Position::Behind(predecessor.clone()),
            None => Position::Owner { revision: order.revision() },
        })
        .await
    }

    async fn read_order<T: Send + 'static>(
        &self,
        call: &Call,
        view: &Arc<View>,
        read: impl FnOnce(&Order) -> T + Send + 'static,
    ) -> Result<T> {
        let (order, view) = (Arc::clone(&self.order), Arc::clone(view));
        let (memory, client) = (Arc::clone(&call.app.client_memory), call.connection.user_id());
        let reserve = move |bytes| memory.try_reserve(client, bytes);
        call.compute(Work::Long, move |_| Ok(order.read(&view.store, reserve, read))).await
    }

    /// Waits until the client is the owner, and returns a revision at which it was. With a `value`,
    /// that of an existing key is replaced.
    pub(super) async fn acquire(
        self,
        call: &Call,
        mut lease: i64,
        value: Option<Bytes>,
    ) -> Result<(QueueKey, i64)> {
        call.count_key(self.keys.start());
        if lease == 0 {
            lease = lease::grant(call.clone(), LeaseGrantRequest { ttl: DEFAULT_TTL, id: 0 }).await?.id;
        }
        let mut has_lost_key = false;
        loop {
            let mut waiter = match self.join(call, lease, value.clone()).await {
                Err(error) if has_lost_key && error.code() == Code::NotFound => return Err(expired()),
                waiter => waiter?,
            };
            let revision = match self.wait(call, &waiter.queued).await? {
                Some(revision) if waiter.origin == Origin::Found => {
                    self.confirm(call, &waiter.queued, revision).await?
                }
                revision => revision,
            };
            waiter.withdraws = false;
            match revision {
                Some(revision) => {
                    call.app.granted.add(waiter.queued.create_revision);
                    return Ok((waiter.queued.clone(), revision));
                }
                None if waiter.origin == Origin::Created => return Err(expired()),
                // An earlier call may have withdrawn the key.
                None => has_lost_key = true,
            }
        }
    }

    /// Enters the queue. If this future is dropped, the key is withdrawn after its write.
    async fn join(&self, call: &Call, lease: i64, value: Option<Bytes>) -> Result<Waiter> {
        loop {
            // During an outage, the call waits here, where it can end without any effect.
            let no_new_leader = self.wait_for_v2_leader(call).await?;
            let (queue, call, value) = (self.clone(), call.clone(), value.clone());
            let entering: JoinHandle<Result<_>> = tokio::spawn(async move {
                let entered = queue.enter(&call, lease, value, no_new_leader).await?;
                Ok(entered.map(|(queued, origin)| Waiter { call, queue, queued, origin, withdraws: true }))
            });
            if let Some(waiter) = entering.await.map_err(|_| BackendError::Stopped)?? {
                return Ok(waiter);
            }
        }
    }

    /// Waits until no v2 election with this name has a leader. Returns the condition that this is still
    /// true, or `None` if the name is no path of v2.
    async fn wait_for_v2_leader(&self, call: &Call) -> Result<Option<Compare>> {
        let mut permit =
            call.read(Consistency::Linearizable, &|permit| self.allows_read(permit)).await?.1.into();
        let name = self.keys.start().strip_suffix(b"/").filter(|name| is_clean_path(name));
        let Some(name) = name.map(Bytes::copy_from_slice) else { return Ok(None) };
        let keys = KeyRange::single(name.clone());
        loop {
            let mut changes = call.app.member.watch_v3();
            let view = self.read_again(call, &mut permit, Consistency::Local).await?;
            // Programs also name a lock after the key that it protects.
            let node = view.store.pair(&name);
            if node.is_none_or(|node| node.is_leased() || node.deadline().is_none()) {
                let target = Target::Create(node.map_or(0, Node::create_revision));
                return Ok(Some(Compare { keys, relation: Relation::Equal, target }));
            }
            changes.add(&view.store, 0, keys.clone(), 0);
            drop(view);
            changes.next().await.ok_or(BackendError::Stopped)?;
        }
    }

    /// Writes the key of the client. Returns `None` if the `condition` is false.
    async fn enter(
        &self,
        call: &Call,
        lease: i64,
        value: Option<Bytes>,
        condition: Option<Compare>,
    ) -> Result<Option<(QueueKey, Origin)>> {
        let id = format!("{}{:x}", if lease < 0 { "-" } else { "" }, lease.unsigned_abs());
        let key = Bytes::from([self.keys.start(), id.as_bytes()].concat());
        let keys = KeyRange::single(key.clone());
        let is_present = match value.clone() {
            Some(value) => {
                Compare { keys: keys.clone(), relation: Relation::Equal, target: Target::Value(value) }
            }
            None => Compare { keys: keys.clone(), relation: Relation::Greater, target: Target::Create(0) },
        };
        let put =
            Op::Put(Put { key: key.clone(), value: value.unwrap_or_default(), lease, ..Put::default() });
        let get = Op::Range(Range { keys, ..Range::default() });
        let txn = Txn { compare: vec![is_present], success: vec![get.clone()], failure: vec![put, get] };
        let txn =
            Txn { compare: Vec::from_iter(condition), success: vec![Op::Txn(txn)], failure: Vec::new() };
        let is_allowed =
            |permit: &Permit| self.allows_read(permit) && permit.allows_range(Access::Write, &key, b"");
        let applied = call.write(Command::Txn(txn), &is_allowed).await?;
        let Some(OpResult::Txn(entered)) = applied.txn.results.last() else { return Ok(None) };
        let Some(OpResult::Range(found)) = entered.results.last() else { return Err(render::mismatch()) };
        let node = found.pairs.first().ok_or_else(render::mismatch)?;
        let create_revision = node.create_revision();
        let origin = match (node.mod_revision() == create_revision, entered.succeeded) {
            (true, false) => Origin::Created,
            (true, true) => Origin::Found,
            (false, _) => Origin::Changed,
        };
        Ok(Some((QueueKey { key, create_revision, lease }, origin)))
    }

    /// Protects a key from the withdrawal of its creator. Returns a revision at which the client was the
    /// owner, or `None` if the key is gone.
    async fn confirm(&self, call: &Call, queued: &QueueKey, revision: i64) -> Result<Option<i64>> {
        if call.app.granted.contains(queued.create_revision) {
            return Ok(Some(revision));
        }
        let put = Put { key: queued.key.clone(), ignore_value: true, ignore_lease: true, ..Put::default() };
        let applied = queued.write(call, queued.if_present(Op::Put(put))).await?;
        Ok(applied.txn.succeeded.then_some(applied.revision))
    }

    /// Returns a revision at which the client was the owner, or `None` if its key is gone.
    async fn wait(&self, call: &Call, queued: &QueueKey) -> Result<Option<i64>> {
        // This member has just applied the client's write, so the first read needs no leader.
        let mut consistency = Consistency::Local;
        let mut permit = call.read(consistency, &|permit| self.allows_read(permit)).await?.1.into();
        loop {
            let mut changes = call.app.member.watch_v3();
            let view = self.read_again(call, &mut permit, consistency).await?;
            let predecessor = match self.position(call, &view, queued).await? {
                Position::Owner { revision } => return Ok(Some(revision)),
                Position::Behind(predecessor) => predecessor,
                Position::Gone => return Ok(None),
            };
            changes.add(&view.store, 0, KeyRange::single(predecessor), 0);
            changes.add(&view.store, 1, KeyRange::single(queued.key.clone()), 0);
            drop(view);
            changes.next().await.ok_or(BackendError::Stopped)?;
            consistency = Consistency::Linearizable;
        }
    }

    /// Reads for a client that has waited. It needs its right, but its token may have expired meanwhile.
    pub(super) async fn read_again(
        &self,
        call: &Call,
        permit: &mut WaitingPermit,
        consistency: Consistency,
    ) -> Result<Arc<View>> {
        let view = call.app.member.read_v3(consistency).await?;
        self.check_right(call, permit)?;
        Ok(view)
    }

    pub(super) fn check_right(&self, call: &Call, permit: &mut WaitingPermit) -> Result<()> {
        let is_allowed = permit.still(&call.app.member, |permit| self.allows_read(permit));
        if is_allowed { Ok(()) } else { Err(error::of_store(Error::PermissionDenied)) }
    }

    /// Deletes a key, unless another call may have reported it as the owner.
    fn withdrawal(&self, queued: &QueueKey, origin: Origin) -> Txn {
        let keys = KeyRange::single(queued.key.clone());
        let delete = Op::Delete(keys.clone());
        let target = Target::Create(queued.create_revision - 1);
        let is_owner = Compare { keys: self.keys.clone(), relation: Relation::Greater, target };
        let failure = vec![Op::Txn(queued.if_present(delete.clone()))];
        let unless_owner = Txn { compare: vec![is_owner], success: Vec::new(), failure };
        if origin != Origin::Created {
            return unless_owner;
        }
        let is_unchanged =
            Compare { keys, relation: Relation::Equal, target: Target::Mod(queued.create_revision) };
        Txn { compare: vec![is_unchanged], success: vec![delete], failure: vec![Op::Txn(unless_owner)] }
    }
}

fn expired() -> Status {
    Status::unknown("mutex: session is expired")
}

impl QueueKey {
    /// Runs an operation unless the key was deleted in the meantime.
    pub(super) fn if_present(&self, op: Op) -> Txn {
        let (keys, target) = (KeyRange::single(self.key.clone()), Target::Create(self.create_revision));
        let compare = vec![Compare { keys, relation: Relation::Equal, target }];
        Txn { compare, success: vec![op], failure: Vec::new() }
    }

    async fn write(&self, call: &Call, txn: Txn) -> Result<Applied> {
        call.write(Command::Txn(txn), &|permit| permit.allows_range(Access::Write, &self.key, b"")).await
    }
}

/// How a call got its key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Created,
    /// Another call has created the key, and may still withdraw it.
    Found,
    /// The key has changed since its creation.
    Changed,
}

/// Takes a client out of the queue if its call ends early.
struct Waiter {
    call: Call,
    queue: Queue,
    queued: QueueKey,
    origin: Origin,
    withdraws: bool,
}

impl Drop for Waiter {
    fn drop(&mut self) {
        // After a shutdown, the client continues on another member and keeps its key.
        if !self.withdraws || self.call.app.shutdown.is_cancelled() {
            return;
        }
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let txn = self.queue.withdrawal(&self.queued, self.origin);
        let (call, queued) = (self.call.clone(), self.queued.clone());
        // If all attempts fail, the key ends with its lease.
        runtime.spawn(async move {
            for _ in 0..WITHDRAWAL_ATTEMPTS {
                let code = queued.write(&call, txn.clone()).await.err().map(|error| error.code());
                let is_transient = matches!(code, Some(Code::Unavailable | Code::ResourceExhausted));
                if !is_transient || call.app.shutdown.is_cancelled() {
                    return;
                }
                tokio::time::sleep(call.app.config.timeouts.election_timeout).await;
            }
        });
    }
}
