//! The service Maintenance, except for alarms and snapshots.

use super::cluster::wait_until;
use crate::auth::GUEST;
use crate::frontend::shared::access::Permit;
use crate::frontend::shared::config::EtcdVersion;
use crate::frontend::shared::gate;
use crate::frontend::v3::call::Call;
use crate::frontend::v3::error::{self, Result};
use crate::member::long_work::Work;
use crate::member::{BackendError, Consistency};
use crate::proto::v3::etcdserverpb as pb;
use crate::store::v3::{KeyRange, Range};
use tonic::Status;
use xxhash_rust::xxh3::Xxh3;

pub(crate) async fn status(call: Call, _: pb::StatusRequest) -> Result<pb::StatusResponse> {
    // Some clients, such as RabbitMQ, ask before they log in. etcd 3.4 answers them, and etcd 3.7 does not.
    if call.app.config.apis.is_etcd3 {
        call.permit(|permit| permit.is_user() || permit.auth.roles.contains_key(GUEST)).await?;
    }
    let (status, summary) = (call.app.member.status(), call.app.member.summary());
    let problems = (status.condition.leader == 0)
        .then_some(BackendError::NoLeader)
        .into_iter()
        .chain(call.app.member.refusal());
    let alarms = super::alarm::active(&status).into_iter().map(|alarm| match alarm.member_id {
        0 => format!("alarm:{} ", alarm.alarm().as_str_name()),
        id => format!("memberID:{id} alarm:{} ", alarm.alarm().as_str_name()),
    });
    // etcdctl divides by the size.
    let size = summary.memory_bytes.max(1).cast_signed();
    // Clients refuse versions that they find too old, but none chooses its API by this one.
    let version = EtcdVersion::EDITION;
    // An entry of etcd has one write at most. So scripts take its index for an upper bound of the revision.
    let index_min = if call.app.config.apis.is_etcd3 { summary.revision.unsigned_abs() } else { 0 };
    Ok(pb::StatusResponse {
        header: call.header(summary.revision),
        version: version.server.to_owned(),
        storage_version: version.cluster.to_owned(),
        db_size_quota: call.app.member.quota_bytes().map_or(-1, u64::cast_signed),
        db_size: size,
        db_size_in_use: size,
        leader: status.condition.leader,
        raft_index: status.condition.committed.max(index_min),
        raft_term: status.condition.term,
        raft_applied_index: status.condition.applied.max(index_min),
        errors: problems.map(|problem| problem.to_string()).chain(alarms).collect(),
        is_learner: summary.members.get(&status.id).is_some_and(|member| member.learner),
        downgrade_info: Some(pb::DowngradeInfo::default()),
    })
}

/// Has nothing to do, because each checkpoint is a new file. etcd's response has no header.
pub(crate) async fn defragment(call: Call, _: pb::DefragmentRequest) -> Result<pb::DefragmentResponse> {
    call.permit(Permit::is_root).await?;
    Ok(pb::DefragmentResponse { header: call.current_header().filter(|_| !call.app.config.apis.is_etcd3) })
}

/// Always fails, because the data directory has no format of etcd. Invalid requests get the errors of etcd.
pub(crate) async fn downgrade(call: Call, request: pb::DowngradeRequest) -> Result<pb::DowngradeResponse> {
    call.permit(Permit::is_root).await?;
    if request.action() == pb::downgrade_request::DowngradeAction::Cancel {
        return Err(error::precondition("no inflight downgrade job"));
    }
    Err(downgrade_error(call.app.config.v3_version().cluster, &request.version))
}

/// etcd can go back by exactly one minor version.
fn downgrade_error(current: &str, target: &str) -> Status {
    let Some((major, minor)) = major_and_minor(target) else {
        return error::invalid("wrong downgrade target version format");
    };
    if major_and_minor(current) != Some((major, minor.saturating_add(1))) {
        return error::invalid("invalid downgrade target version");
    }
    Status::unimplemented(
        "a downgrade is not supported: this is Quorate; restore a snapshot to go back to etcd",
    )
}

/// Reads `MAJOR.MINOR` or `MAJOR.MINOR.PATCH`, which may have a suffix such as `-rc.1`.
fn major_and_minor(version: &str) -> Option<(u64, u64)> {
    let numbers = version.split(['-', '+']).next()?.split('.').map(|number| number.parse().ok());
    match numbers.collect::<Option<Vec<u64>>>()?[..] {
        [major, minor] | [major, minor, _] => Some((major, minor)),
        _ => None,
    }
}

/// Returns a part of the digest that the members compare.
pub(crate) async fn hash(call: Call, _: pb::HashRequest) -> Result<pb::HashResponse> {
    let (view, _) = call.read(Consistency::Local, &Permit::is_root).await?;
    Ok(pb::HashResponse { header: call.header(view.store.revision()), hash: view.store.digest() as u32 })
}

/// Hashes the keys at a revision, without their history, because members keep different amounts of it.
pub(crate) async fn hash_kv(call: Call, request: pb::HashKvRequest) -> Result<pb::HashKvResponse> {
    let (view, _) = call.read(Consistency::Local, &Permit::is_root).await?;
    let header = call.header(view.store.revision());
    let revision = if request.revision > 0 { request.revision } else { view.store.revision() };
    call.compute(Work::Long, move |stop| {
        let mut hash = Xxh3::new();
        for pair in view
            .store
            .range_until(&Range { keys: KeyRange::all(), revision, ..Range::default() }, stop)
            .map_err(error::of_store)?
            .pairs
        {
            for bytes in [pair.key(), pair.value().unwrap_or_default()] {
                hash.update(&(bytes.len() as u64).to_le_bytes());
                hash.update(bytes);
            }
            for number in [pair.create_revision(), pair.mod_revision(), pair.version(), pair.lease()] {
                hash.update(&number.to_le_bytes());
            }
        }
        Ok(pb::HashKvResponse {
            header,
            hash: hash.digest() as u32,
            compact_revision: view.store.compacted(),
            hash_revision: revision,
        })
    })
    .await
}

pub(crate) async fn move_leader(
    call: Call,
    request: pb::MoveLeaderRequest,
) -> Result<pb::MoveLeaderResponse> {
    gate::root(&call.app, &call.caller).await?;
    let (member, target) = (&call.app.member, request.target_id);
    let status = member.status();
    if status.condition.leader != status.id {
        return Err(error::precondition("not leader"));
    }
    if member.summary().members.get(&target).is_none_or(|member| member.learner) {
        return Err(error::precondition("bad leader transferee"));
    }
    member.move_leader(target)?;
    if !wait_until(&call, |member| member.status().condition.leader == target).await {
        return Err(BackendError::Timeout.into());
    }
    Ok(pb::MoveLeaderResponse { header: call.current_header() })
}

#[cfg(test)]
#[test]
fn only_the_previous_minor_version_is_a_valid_target_of_a_downgrade() {
    for (targets, words) in [
        (&["3.6", "3.6.4", "3.6.0-rc.1"][..], "not supported"),
        (&["3.0", "3.7", "3.8.0", "2.6"], "invalid downgrade target"),
        (&["", "3", "v3.6", "3.6.0.0"], "version format"),
    ] {
        for target in targets {
            assert!(downgrade_error("3.7.0", target).message().contains(words), "{target}");
        }
    }
}
