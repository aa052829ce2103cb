//! `/v2/undo`: finds the old versions of keys, and writes them again. See [`crate::transfer::undo`].

use super::parameters::{Failure, Parameters};
use crate::auth::{self, Access};
use crate::frontend::http::incoming::Incoming;
use crate::frontend::http::request_body;
use crate::frontend::http::response::{self, Content, Response};
use crate::frontend::shared::access::{Caller, Permit, Refusal};
use crate::frontend::shared::app::App;
use crate::frontend::shared::gate;
use crate::frontend::shared::state::ConnectionState;
use crate::member::shares::ClientId;
use crate::member::{BackendError, Consistency, V3Error, View};
use crate::proto::undo::{Outcome, Page, Results, StepResult, Steps};
use crate::store::v3::Error;
use crate::store::{ClusterTime, ErrorCode, Store};
use crate::transfer::point::now_ms;
use crate::transfer::undo::{BATCH_BYTES, BATCH_STEPS, Past, Verdict, Write, judge, page};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hyper::{Method, Request, StatusCode};
use prost::Message as _;
use std::sync::Arc;

/// Writes of one request that are replicated at the same time.
const WRITES_MAX: usize = 128;

/// `GET` sends a page of old versions. `POST` previews or makes steps.
pub(crate) async fn handle(
    app: &App,
    request: &mut Request<Incoming>,
    connection: &ConnectionState,
) -> Response {
    let (caller, client) = (Caller::of(request, connection), connection.id());
    if let Some(refusal) = gate::refuse_flood(app, &caller, gate::Cost::Request) {
        return Failure::new(StatusCode::TOO_MANY_REQUESTS, refusal.await).respond();
    }
    let encoded = if request.method() == Method::GET {
        old_versions(app, &caller, client, request.uri().query()).await.map(|page| page.encode_to_vec())
    } else {
        // A batch is larger than `BATCH_BYTES` only if it has a single step.
        let limit = app.config.limits.max_body_bytes.saturating_add(2 * BATCH_BYTES);
        match request_body::read_in_turn(app, request, limit, client).await {
            Ok(body) => make_steps(app, &caller, client, body).await.map(|results| results.encode_to_vec()),
            Err(error) => return error.finish(Failure::new(error.status(), error).respond()),
        }
    };
    encoded.map_or_else(Failure::respond, |bytes| response::octets(Content::Full(bytes.into())))
}

/// The user must be allowed to read and to write the whole prefix. Such a user can also list its hidden keys with v2.
async fn read(app: &App, caller: &Caller, prefix: &[u8]) -> Result<(Arc<View>, Permit), Failure> {
    let keys = auth::KeyRange::prefix(prefix);
    let is_allowed = |permit: &Permit| {
        let allows = |access| permit.allows_range(access, &keys.start, keys.range_end());
        permit.is_root() || (allows(Access::Read) && allows(Access::Write))
    };
    let (view, permit) = gate::read(app, caller, Consistency::Linearizable, is_allowed).await?;
    if view.store.revision() == 0 {
        return Err(Failure::new(StatusCode::CONFLICT, Error::NotStarted));
    }
    Ok((view, permit))
}

/// The state of `ms` milliseconds ago.
fn time_before(app: &App, ms: u64) -> Past {
    // If the clock of this member is behind that of the leader, the wall clock alone would undo too much.
    let at_least = app.member.clock().cluster.0.checked_sub(ms).map(ClusterTime);
    Past::Time { wall_ms: now_ms().saturating_sub(ms), cluster: cluster_time_before(app, ms), at_least }
}

/// The state at a time, which the clock of the leader has shown.
fn time_at(app: &App, store: &Store, wall_ms: u64) -> Result<Past, Failure> {
    let (now, newest) = (now_ms(), store.revisions().wall_ms(store.revision()).unwrap_or(0));
    if wall_ms > now.max(newest) {
        return Err(Failure::invalid("this time is in the future"));
    }
    Ok(Past::Time { wall_ms, cluster: cluster_time_before(app, now.saturating_sub(wall_ms)), at_least: None })
}

/// Cluster time stands still while all members are down. So it only counts since this one has started.
fn cluster_time_before(app: &App, ms: u64) -> Option<ClusterTime> {
    let was_running = app.started.elapsed().is_ok_and(|uptime| uptime.as_millis() >= ms.into());
    app.member.clock().cluster.0.checked_sub(ms).filter(|_| was_running).map(ClusterTime)
}

async fn old_versions(
    app: &App,
    caller: &Caller,
    client: ClientId,
    query: Option<&str>,
) -> Result<Page, Failure> {
    // `hidden` changes nothing. The command of 0.10.0 sends it.
    let given =
        Parameters::parse(query, &["prefix", "from", "revision", "time", "ago", "without", "hidden"])?;
    let [prefix, from] = ["prefix", "from"].map(|name| Bytes::copy_from_slice(given.bytes(name)));
    let thread = app.member.long_work().thread(client).await;
    let (view, _) = read(app, caller, &prefix).await?;
    let past = match (given.get("revision")?, given.get("time")?, given.get("ago")?, given.get("without")?) {
        (Some(revision), None, None, None) => Past::Revision(revision),
        (None, Some(ms), None, None) => time_at(app, &view.store, ms)?,
        (None, None, Some(ms), None) => time_before(app, ms),
        (None, None, None, Some(revision)) => Past::Without(revision),
        (None, None, None, None) => Past::Empty,
        _ => return Err(Failure::invalid("give only one of revision, time, ago and without")),
    };
    let now = app.member.clock().cluster;
    let page = thread.run(move |_| page(&view.store, now, (&prefix, &from), past)).await?;
    let page = page.map_err(|error| Failure::new(StatusCode::CONFLICT, error))?;
    let foundings = app.member.foundings().iter().map(|founding| founding.value).collect();
    Ok(Page { cluster_id: app.ids().0, foundings, time_ms: now.0, ..page })
}

async fn make_steps(app: &App, caller: &Caller, client: ClientId, body: Bytes) -> Result<Results, Failure> {
    // Decoding first would let a small body of empty steps take much memory.
    if count_steps(&body) > BATCH_STEPS {
        return Err(Failure::invalid(format!("a request may have at most {BATCH_STEPS} steps")));
    }
    let steps = Steps::decode(body).map_err(Failure::invalid)?;
    if steps.steps.iter().any(|step| step.key.is_empty() || !step.key.starts_with(&steps.prefix)) {
        return Err(Failure::invalid("a key does not begin with the prefix"));
    }
    let thread = app.member.long_work().thread(client).await;
    let (view, permit) = read(app, caller, &steps.prefix).await?;
    let (cluster_id, revision, is_preview) = (app.ids().0, view.store.revision(), steps.is_preview);
    if steps.cluster_id != cluster_id {
        let text = format!("it is in cluster {cluster_id:x}, but the plan is for {:x}", steps.cluster_id);
        return Err(Failure::new(StatusCode::CONFLICT, text));
    }
    if steps.founding != 0 && app.member.foundings().iter().all(|own| own.value != steps.founding) {
        let text = "the cluster was wiped or restored after the plan was made, so the plan no longer fits. Run \
                    `quorate undo --from` with a backup instead";
        return Err(Failure::new(StatusCode::CONFLICT, text));
    }
    let (now, rights, bytes_max) =
        (app.member.clock().cluster, permit.clone(), app.config.limits.max_body_bytes);
    let (verdicts, is_history_short) = thread
        .run(move |_| {
            judge(&view.store, now, &steps, bytes_max, &|lease| may_use_lease(&rights, &view.store, lease))
        })
        .await?;
    let results = stream::iter(verdicts).map(|Verdict { result, write }| {
        let write = write.filter(|_| !is_preview);
        execute(app, caller, &permit, client, write, result)
    });
    let results = results.buffered(WRITES_MAX).try_collect().await?;
    Ok(Results { cluster_id, revision, results, is_history_short })
}

/// Counts the fields of an encoded [`Steps`] that are steps.
fn count_steps(mut body: &[u8]) -> usize {
    use prost::encoding::{DecodeContext, decode_key, skip_field};
    const STEPS_TAG: u32 = 3;
    let tags = std::iter::from_fn(|| {
        let (tag, kind) = decode_key(&mut body).ok()?;
        skip_field(kind, tag, &mut body, DecodeContext::default()).ok().map(|()| tag)
    });
    tags.filter(|tag| *tag == STEPS_TAG).count()
}

/// As for a put, the user must be allowed to write all keys of the lease.
fn may_use_lease(permit: &Permit, store: &Store, lease: i64) -> bool {
    permit.is_root()
        || store.lease_keys(lease).all(|node| permit.allows_range(Access::Write, node.key(), b""))
}

/// Returns `planned` if the write succeeds. Fails if the client should send the step again.
async fn execute(
    app: &App,
    caller: &Caller,
    permit: &Permit,
    client: ClientId,
    write: Option<(Write, usize)>,
    planned: StepResult,
) -> Result<StepResult, BackendError> {
    let Some((write, bytes)) = write else { return Ok(planned) };
    if let Some(delay) = gate::delay_flood(app, caller, gate::Cost::Bytes(bytes)) {
        tokio::time::sleep(delay).await;
    }
    let _turn = app.write_turns.take(client, bytes, 0).await?;
    let (outcome, reason) = match write {
        Write::V3(txn) => match gate::write_txn(app, permit, txn).await {
            Ok(applied) if applied.txn.succeeded => return Ok(planned),
            Ok(_) => (Outcome::Conflict, String::new()),
            Err(V3Error::Store(Error::LeaseNotFound)) => (Outcome::Ended, String::new()),
            Err(V3Error::Store(error)) => (Outcome::Failed, error.to_string()),
            Err(V3Error::Backend(error)) => return Err(error),
        },
        Write::V2(command) => match gate::write(app, caller, command).await {
            Ok(_) => return Ok(planned),
            Err(Refusal::Backend(BackendError::Store(error))) => match error.code {
                ErrorCode::NodeExist | ErrorCode::TestFailed | ErrorCode::KeyNotFound => {
                    (Outcome::Conflict, String::new())
                }
                _ => (Outcome::Failed, error.to_string()),
            },
            Err(Refusal::Backend(error)) => return Err(error),
            Err(refusal) => (Outcome::Failed, refusal.describe().1),
        },
    };
    Ok(StepResult { outcome: outcome.into(), reason, ..planned })
}

#[cfg(test)]
#[test]
fn steps_are_counted_without_decoding_them() {
    let steps = Steps {
        cluster_id: 7,
        prefix: "/a".into(),
        steps: vec![crate::proto::undo::Step::default(); 5],
        ..Steps::default()
    };
    assert_eq!(count_steps(&steps.encode_to_vec()), 5);
}
