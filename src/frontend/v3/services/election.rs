//! The service Election: a lock whose owner publishes a value.

use super::queue::{Queue, QueueKey};
use super::render;
use crate::auth::Access;
use crate::frontend::shared::access::{Permit, WaitingPermit};
use crate::frontend::v3::call::Call;
use crate::frontend::v3::error::{self, Result};
use crate::frontend::v3::messages::Messages;
use crate::frontend::v3::validate;
use crate::member::{BackendError, Consistency, WatchStream};
use crate::proto::v3::v3electionpb as pb;
use crate::store::Node;
use crate::store::v3::{Applied, Command, Error, KeyRange, Op, Put, WatchItem};
use futures_util::{StreamExt as _, stream};
use std::collections::VecDeque;
use tonic::Status;

pub(crate) async fn campaign(call: Call, request: pb::CampaignRequest) -> Result<pb::CampaignResponse> {
    validate::write_size(&request, &call.app.config)?;
    let pb::CampaignRequest { name, lease, value } = request;
    let (queued, revision) = Queue::named(&call, &name).acquire(&call, lease, Some(value)).await?;
    let leader = pb::LeaderKey { name, key: queued.key, rev: queued.create_revision, lease: queued.lease };
    Ok(pb::CampaignResponse { header: call.header(revision), leader: Some(leader) })
}

pub(crate) async fn proclaim(call: Call, request: pb::ProclaimRequest) -> Result<pb::ProclaimResponse> {
    validate::write_size(&request, &call.app.config)?;
    let queued = queue_key(request.leader)?;
    let (key, lease) = (queued.key.clone(), queued.lease);
    let put = Put { key, value: request.value, lease, ignore_lease: lease == 0, ignore_value: false };
    let applied = change(&call, &queued, Op::Put(put)).await?;
    if !applied.txn.succeeded {
        return Err(Status::unknown("election: not leader"));
    }
    Ok(pb::ProclaimResponse { header: call.header(applied.revision) })
}

pub(crate) async fn resign(call: Call, request: pb::ResignRequest) -> Result<pb::ResignResponse> {
    validate::write_size(&request, &call.app.config)?;
    let queued = queue_key(request.leader)?;
    let applied = change(&call, &queued, Op::Delete(KeyRange::single(queued.key.clone()))).await?;
    Ok(pb::ResignResponse { header: call.header(applied.revision) })
}

fn queue_key(leader: Option<pb::LeaderKey>) -> Result<QueueKey> {
    let leader = leader.ok_or_else(|| Status::unknown("\"leader\" field must be provided"))?;
    if leader.key.is_empty() {
        return Err(error::of_store(Error::EmptyKey));
    }
    Ok(QueueKey { key: leader.key, create_revision: leader.rev, lease: leader.lease })
}

async fn change(call: &Call, queued: &QueueKey, op: Op) -> Result<Applied> {
    call.count_key(&queued.key);
    let is_allowed = |permit: &Permit| {
        permit.allows_range(Access::Read, &queued.key, b"")
            && permit.allows_range(Access::Write, &queued.key, b"")
    };
    call.write(Command::Txn(queued.if_present(op)), &is_allowed).await
}

pub(crate) async fn leader(call: Call, request: pb::LeaderRequest) -> Result<pb::LeaderResponse> {
    let queue = Queue::named(&call, &request.name);
    let (view, _) = call.read(Consistency::Linearizable, &|permit| queue.allows_read(permit)).await?;
    let (leader, revision) = queue.owner(&call, &view).await?;
    Ok(response(&call, revision, &leader.ok_or_else(|| Status::unknown("election: no leader"))?))
}

fn response(call: &Call, revision: i64, leader: &Node) -> pb::LeaderResponse {
    pb::LeaderResponse { header: call.header(revision), kv: Some(render::pair(leader)) }
}

pub(crate) async fn observe(call: Call, request: pb::LeaderRequest) -> Result<Messages<pb::LeaderResponse>> {
    let queue = Queue::named(&call, &request.name);
    let (_, permit) = call.read(Consistency::Linearizable, &|permit| queue.allows_read(permit)).await?;
    let permit = permit.into();
    let observer = Observer { call, queue, permit, changes: None, leader: None, unsent: VecDeque::new() };
    Ok(stream::unfold(observer, |mut observer| async { Some((observer.next().await, observer)) }).boxed())
}

/// Follows the values of a leader until its key is deleted, and then looks for the next leader.
struct Observer {
    call: Call,
    queue: Queue,
    permit: WaitingPermit,
    /// The changes of the leader, or of a queue that was empty. `None` if the leader must be read.
    changes: Option<WatchStream>,
    leader: Option<bytes::Bytes>,
    unsent: VecDeque<pb::LeaderResponse>,
}

impl Observer {
    async fn next(&mut self) -> Result<pb::LeaderResponse> {
        loop {
            if let Some(response) = self.unsent.pop_front() {
                return self.queue.check_right(&self.call, &mut self.permit).map(|()| response);
            }
            match &mut self.changes {
                Some(changes) => {
                    let item = changes.next().await.ok_or(BackendError::Stopped)?;
                    self.follow(&item);
                }
                None => self.read_leader().await?,
            }
        }
    }

    async fn read_leader(&mut self) -> Result<()> {
        let mut changes = self.call.app.member.watch_v3();
        let view = self.queue.read_again(&self.call, &mut self.permit, Consistency::Local).await?;
        let (leader, revision) = self.queue.owner(&self.call, &view).await?;
        self.unsent.extend(leader.as_ref().map(|leader| response(&self.call, revision, leader)));
        self.leader = leader.map(|leader| leader.to_key().to_bytes());
        // While there is a leader, new candidates need not wake the observers.
        let keys = self.leader.clone().map_or_else(|| self.queue.keys.clone(), KeyRange::single);
        changes.add(&view.store, 0, keys, revision + 1);
        self.changes = Some(changes);
        Ok(())
    }

    fn follow(&mut self, item: &WatchItem) {
        let WatchItem::Events { batch, .. } = item else {
            self.changes = None;
            return;
        };
        for event in batch.events() {
            // The first key of an empty queue is the leader.
            let node = event.node();
            if self.leader.get_or_insert_with(|| node.to_key().to_bytes()) != node.key() {
                continue;
            }
            let Some(leader) = event.after else {
                self.changes = None;
                return;
            };
            self.unsent.push_back(response(&self.call, event.revision, leader));
        }
    }
}
