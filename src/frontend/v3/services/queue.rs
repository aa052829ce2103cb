//! The queue behind locks and elections.
//!
//! Each client has the key `NAME/LEASE`, and the oldest key is the owner. etcd's Go client uses the
//! same keys without these services, so both kinds of clients exclude each other.

use super::{lease, render};
use crate::api::{Backend, BackendError, Consistency, View};
use crate::auth::Access;
use crate::frontend::shared::access::Permit;
use crate::frontend::v3::blocking;
use crate::frontend::v3::call::Call;
use crate::frontend::v3::error::Result;
use crate::proto::v3::etcdserverpb::LeaseGrantRequest;
use crate::store::Node;
use crate::store::v3::{Command, Compare, Error, KeyRange, Op, OpResult, Put, Range, Relation, Target, Txn};
use bytes::Bytes;
use std::net::IpAddr;
use std::sync::Arc;
use tonic::Status;

/// The TTL for a client without a lease, in seconds, as in etcd.
const DEFAULT_TTL: i64 = 60;

#[derive(Clone)]
pub(super) struct Queue {
    pub(super) keys: KeyRange,
    client: IpAddr,
}

/// The key of a client in a queue.
#[derive(Clone)]
pub(super) struct Place {
    pub(super) key: Bytes,
    pub(super) create_revision: i64,
    pub(super) lease: i64,
}

impl Queue {
    pub(super) fn named<B>(call: &Call<B>, name: &[u8]) -> Self {
        Self { keys: KeyRange::prefix([name, b"/"].concat().into()), client: call.caller.address() }
    }

    pub(super) fn allows_read(&self, permit: &Permit) -> bool {
        permit.allows_range(Access::Read, self.keys.start(), self.keys.end().map_or(b"\0", |end| end))
    }

    pub(super) async fn owner(&self, view: &Arc<View>) -> Result<Option<Arc<Node>>> {
        let (keys, view) = (self.keys.clone(), Arc::clone(view));
        let oldest = move || Ok(view.store.pairs(&keys).min_by_key(|node| node.create_revision()).cloned());
        blocking::unless(self.client, false, oldest).await
    }

    async fn predecessor(&self, view: &Arc<View>, create_revision: i64) -> Result<Option<Arc<Node>>> {
        let (keys, view) = (self.keys.clone(), Arc::clone(view));
        blocking::unless(self.client, false, move || {
            let older = view.store.pairs(&keys).filter(|node| node.create_revision() < create_revision);
            Ok(older.max_by_key(|node| node.create_revision()).cloned())
        })
        .await
    }

    /// Waits until the client is the owner, and returns a revision at which it was. With a `value`,
    /// that of an existing key is replaced.
    pub(super) async fn acquire<B: Backend>(
        self,
        call: &Call<B>,
        mut lease: i64,
        value: Option<Bytes>,
    ) -> Result<(Place, i64)> {
        call.observed.key(self.keys.start());
        if lease == 0 {
            lease = lease::grant(call.clone(), LeaseGrantRequest { ttl: DEFAULT_TTL, id: 0 }).await?.id;
        }
        let place = self.enter(call, lease, value).await?;
        let mut waiter =
            Waiter { call: call.clone(), key: place.key.clone(), withdrawal: Some(self.withdrawal(&place)) };
        let revision = self.wait(call, &place).await?;
        waiter.withdrawal = None;
        Ok((place, revision))
    }

    async fn enter<B: Backend>(&self, call: &Call<B>, lease: i64, value: Option<Bytes>) -> Result<Place> {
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
        let is_allowed =
            |permit: &Permit| self.allows_read(permit) && permit.allows_range(Access::Write, &key, b"");
        let applied = call.write(Command::Txn(txn), &is_allowed).await?;
        let Some(OpResult::Range(found)) = applied.txn.results.last() else { return Err(render::mismatch()) };
        let create_revision = found.pairs.first().ok_or_else(render::mismatch)?.create_revision();
        Ok(Place { key, create_revision, lease })
    }

    async fn wait<B: Backend>(&self, call: &Call<B>, place: &Place) -> Result<i64> {
        // This member has just applied the client's write, so the first read needs no leader.
        let mut consistency = Consistency::Local;
        let (_, mut permit) = call.read(consistency, &|permit| self.allows_read(permit)).await?;
        loop {
            let mut changes = call.app.backend.watch_v3();
            let view = self.read_again(call, &mut permit, consistency).await?;
            if view.store.pair(&place.key).is_none_or(|node| node.create_revision() != place.create_revision)
            {
                return Err(Status::unknown("mutex: session is expired"));
            }
            let Some(predecessor) = self.predecessor(&view, place.create_revision).await? else {
                return Ok(view.store.revision());
            };
            changes.add(&view.store, 0, KeyRange::single(predecessor.key.to_bytes()), 0);
            changes.add(&view.store, 1, KeyRange::single(place.key.clone()), 0);
            drop(view);
            changes.next().await.ok_or(BackendError::Stopped)?;
            consistency = Consistency::Linearizable;
        }
    }

    /// Reads for a client that has waited. It needs its right, but its token may have expired meanwhile.
    pub(super) async fn read_again<B: Backend>(
        &self,
        call: &Call<B>,
        permit: &mut Permit,
        consistency: Consistency,
    ) -> Result<Arc<View>> {
        let view = call.app.backend.read_v3(consistency).await?;
        self.check_right(call, permit)?;
        Ok(view)
    }

    pub(super) fn check_right<B: Backend>(&self, call: &Call<B>, permit: &mut Permit) -> Result<()> {
        let is_allowed = permit.still(&call.app.backend, |permit| self.allows_read(permit));
        if is_allowed { Ok(()) } else { Err(Error::PermissionDenied.into()) }
    }

    /// Deletes a key, unless it has become the owner: the client may have repeated its call on another
    /// member, and been told that it has the lock.
    fn withdrawal(&self, place: &Place) -> Txn {
        let target = Target::Create(place.create_revision - 1);
        let is_owner = Compare { keys: self.keys.clone(), relation: Relation::Greater, target };
        let delete = place.if_present(Op::Delete(KeyRange::single(place.key.clone())));
        Txn { compare: vec![is_owner], success: Vec::new(), failure: vec![Op::Txn(delete)] }
    }
}

impl Place {
    /// Runs an operation unless the key was deleted in the meantime.
    pub(super) fn if_present(&self, op: Op) -> Txn {
        let (keys, target) = (KeyRange::single(self.key.clone()), Target::Create(self.create_revision));
        let compare = vec![Compare { keys, relation: Relation::Equal, target }];
        Txn { compare, success: vec![op], failure: Vec::new() }
    }
}

/// Takes a client out of the queue if its call ends early.
struct Waiter<B: Backend> {
    call: Call<B>,
    key: Bytes,
    withdrawal: Option<Txn>,
}

impl<B: Backend> Drop for Waiter<B> {
    fn drop(&mut self) {
        // After a shutdown, the client continues on another member and keeps its place.
        let Some(txn) = self.withdrawal.take().filter(|_| !self.call.app.shutdown.is_cancelled()) else {
            return;
        };
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let (call, key) = (self.call.clone(), self.key.clone());
        // If this fails, the key ends with its lease.
        runtime.spawn(async move {
            _ = call.write(Command::Txn(txn), &|permit| permit.allows_range(Access::Write, &key, b"")).await;
        });
    }
}
