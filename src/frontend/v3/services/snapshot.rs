//! `Maintenance.Snapshot`: the whole state, in the format of etcd. It has the rules of `/v2/backup`.
//! Without a quorum, a member sends its own state, as etcd does: that is when operators need it most.

use crate::frontend::shared::access::Permit;
use crate::frontend::shared::download::{self, Sender, TooSlow};
use crate::frontend::v3::call::Call;
use crate::frontend::v3::error::Result;
use crate::frontend::v3::messages::Messages;
use crate::member::{BackendError, Consistency};
use crate::proto::v3::etcdserverpb as pb;
use crate::transfer::snapshot::{Snapshot, SnapshotPart};
use futures_util::StreamExt as _;
use tonic::Status;

pub(crate) async fn snapshot(call: Call, _: pb::SnapshotRequest) -> Result<Messages<pb::SnapshotResponse>> {
    let member = &call.app.member;
    if let Some(refusal) = member.refusal() {
        return Err(refusal.into());
    }
    // After this read, the state of this member has every acknowledged write.
    let has_quorum = match member.read(Consistency::FailFast).await {
        Ok(_) => true,
        Err(BackendError::NoLeader | BackendError::Timeout) => false,
        Err(error) => return Err(error.into()),
    };
    let (view, _) = call.read(Consistency::Local, &Permit::is_root).await?;
    let snapshot = Snapshot::new(&view, member);
    let encode = move |send: Sender<'_, SnapshotPart>| {
        snapshot.write(&mut |part| send(Some(part).filter(|part| !part.bytes.is_empty())))
    };
    let parts = download::start(&call.app, &view, Box::new(encode));
    let parts = parts.map_err(|error| Status::resource_exhausted(error.to_string()))?;
    let (users, roles) = (view.summary.auth.users.len(), view.summary.auth.roles.len());
    if !view.summary.auth.enabled && users + roles > 0 {
        tracing::warn!(
            users,
            roles,
            "a snapshot lacks the users and roles, because authentication is disabled"
        );
    }
    if !has_quorum {
        tracing::warn!(
            revision = view.store.revision(),
            "without a quorum, a snapshot has the state of this member; the last writes may be missing"
        );
    }
    let mut header = call.header(view.store.revision());
    let version = call.app.config.v3_version().cluster;
    let responses = parts.map(move |part| {
        let part = part.map_err(|TooSlow| Status::aborted("the snapshot was read too slowly"))?;
        Ok(pb::SnapshotResponse {
            header: header.take(),
            remaining_bytes: part.remaining,
            blob: part.bytes,
            version: version.to_owned(),
        })
    });
    Ok(responses.boxed())
}
