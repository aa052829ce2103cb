//! The health service of gRPC, for probes and load balancers.

use crate::frontend::v3::call::Call;
use crate::frontend::v3::error::Result;
use crate::frontend::v3::messages::Messages;
use futures_util::{StreamExt as _, stream};
use std::future::{Ready, ready};
use std::time::Duration;
use tonic::Status;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

/// How often a stream looks for a change.
const INTERVAL: Duration = Duration::from_secs(1);

#[expect(clippy::needless_pass_by_value, reason = "the signature of all methods")]
pub(crate) fn check(call: Call, request: HealthCheckRequest) -> Ready<Result<HealthCheckResponse>> {
    ready(match status(&call, &request) {
        ServingStatus::ServiceUnknown => Err(Status::not_found("unknown service")),
        status => Ok(HealthCheckResponse { status: status.into() }),
    })
}

pub(crate) fn watch(call: Call, request: HealthCheckRequest) -> Ready<Result<Messages<HealthCheckResponse>>> {
    let changes = stream::unfold((call, request, None), |(call, request, sent)| async move {
        while sent == Some(status(&call, &request)) {
            tokio::time::sleep(INTERVAL).await;
        }
        let status = status(&call, &request);
        Some((Ok(HealthCheckResponse { status: status.into() }), (call, request, Some(status))))
    });
    ready(Ok(changes.boxed()))
}

/// As in etcd, a member without a leader counts as serving: it answers serializable reads.
fn status(call: &Call, request: &HealthCheckRequest) -> ServingStatus {
    let member = &call.app.member;
    if !request.service.is_empty() {
        ServingStatus::ServiceUnknown
    } else if member.refusal().is_none() && member.summary().revision != 0 {
        ServingStatus::Serving
    } else {
        ServingStatus::NotServing
    }
}
