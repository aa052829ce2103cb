//! The service Lock.

use super::queue::Queue;
use crate::auth::Access;
use crate::frontend::v3::call::Call;
use crate::frontend::v3::error::Result;
use crate::frontend::v3::validate;
use crate::proto::v3::v3lockpb as pb;
use crate::store::v3::{Command, Op, Txn};
use bytes::Bytes;

pub(crate) async fn lock(call: Call, request: pb::LockRequest) -> Result<pb::LockResponse> {
    validate::write_size(&request, &call.app.config)?;
    let (queued, revision) = Queue::named(&call, &request.name).acquire(&call, request.lease, None).await?;
    Ok(pb::LockResponse { header: call.header(revision), key: queued.key })
}

pub(crate) async fn unlock(call: Call, request: pb::UnlockRequest) -> Result<pb::UnlockResponse> {
    let command = Command::Txn(Txn::of(Op::Delete(validate::keys(&request.key, &Bytes::new())?)));
    validate::write_size(&request, &call.app.config)?;
    call.count_key(&request.key);
    let applied =
        call.write(command, &|permit| permit.allows_range(Access::Write, &request.key, b"")).await?;
    Ok(pb::UnlockResponse { header: call.header(applied.revision) })
}
