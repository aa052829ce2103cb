//! The method `Alarm` of the service Maintenance.

use crate::frontend::shared::access::Permit;
use crate::frontend::v3::call::Call;
use crate::frontend::v3::error::{self, Result};
use crate::member::{Alarm, BackendError, Consistency, Status};
use crate::proto::v3::etcdserverpb as pb;
use crate::proto::v3::etcdserverpb::alarm_request::AlarmAction;
use crate::replica::{AlarmKind, RaisedAlarm};
use crate::store::ErrorCode;
use tonic::Code;

/// Maximum number of raised alarms, because they ignore the quota. Each of 64 members can have both kinds.
const RAISED_MAX: usize = 128;

/// The raised alarms, and those conditions of this member that etcd knows. A disk that is only nearly full
/// is none, because clients take a member with an alarm for unhealthy.
pub(super) fn active(status: &Status) -> Vec<pb::AlarmMember> {
    let mut alarms = status.raised.clone();
    for (kind, is_active) in [
        (AlarmKind::NoSpace, status.lacks_space()),
        (AlarmKind::Corrupt, status.alarms.contains(&Alarm::Corrupt)),
    ] {
        let own = RaisedAlarm { kind, member: status.id };
        if is_active && !alarms.contains(&own) {
            alarms.push(own);
        }
    }
    alarms.into_iter().map(render).collect()
}

fn render(alarm: RaisedAlarm) -> pb::AlarmMember {
    pb::AlarmMember { member_id: alarm.member, alarm: alarm.kind as i32 }
}

pub(crate) async fn alarm(call: Call, request: pb::AlarmRequest) -> Result<pb::AlarmResponse> {
    let named =
        AlarmKind::from_number(request.alarm).map(|kind| RaisedAlarm { kind, member: request.member_id });
    let alarms = match (AlarmAction::try_from(request.action), named) {
        (Err(_), _) => return Err(error::invalid("unknown alarm action")),
        (_, None) if request.alarm != 0 => return Err(error::invalid("unknown alarm type")),
        (Ok(AlarmAction::Get), _) => list(&call, request.alarm).await?,
        (Ok(_), None) => call.permit(Permit::is_root).await.map(|_| Vec::new())?,
        (Ok(AlarmAction::Activate), Some(alarm)) => raise(&call, alarm).await?,
        (Ok(AlarmAction::Deactivate), Some(alarm)) => disarm(&call, alarm).await?,
    };
    Ok(pb::AlarmResponse { header: call.current_header(), alarms })
}

/// Only the edition for etcd 3 asks for a user. A member without a quorum lists what it knows.
async fn list(call: &Call, kind: i32) -> Result<Vec<pb::AlarmMember>> {
    let member = &call.app.member;
    if call.app.config.apis.is_etcd3 {
        call.permit(Permit::is_user).await?;
    }
    if member.status().healthy {
        member.read(Consistency::FailFast).await.ok();
    }
    let mut alarms = active(&member.status());
    alarms.retain(|alarm| kind == 0 || alarm.alarm == kind);
    Ok(alarms)
}

async fn raise(call: &Call, alarm: RaisedAlarm) -> Result<Vec<pb::AlarmMember>> {
    let raised =
        call.read(Consistency::Linearizable, &Permit::is_root).await?.0.summary.raised_alarms.clone();
    if raised.len() >= RAISED_MAX && !raised.contains(&alarm) {
        return Err(error::etcd(Code::ResourceExhausted, "too many alarms, disarm some first"));
    }
    call.app.member.write(alarm.raise()).await?;
    Ok(vec![render(alarm)])
}

/// Returns the alarm if it was raised. One that has a cause ends only with its cause.
async fn disarm(call: &Call, alarm: RaisedAlarm) -> Result<Vec<pb::AlarmMember>> {
    call.read(Consistency::Linearizable, &Permit::is_root).await?;
    match call.app.member.write(alarm.disarm()).await {
        Ok(_) => Ok(vec![render(alarm)]),
        Err(BackendError::Store(error)) if error.code == ErrorCode::KeyNotFound => Ok(Vec::new()),
        Err(error) => Err(error.into()),
    }
}
