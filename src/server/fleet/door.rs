//! Answers the machines that ask for a place on the peer port. [`Door`] decides.

use super::founder::Founder;
use super::proof::{NO_CLUSTER, PATH, PROOF_HEADER, ProofKey, Proved};
use crate::fleet::{Door, JoinAnswer, JoinRequest, Judgement, Verdict};
use crate::frontend::check_peer_urls;
use crate::member::handle::Handle;
use crate::member::{Alarm, Consistency, MembersError, Summary};
use crate::replica::BASELINE_VERSION;
use crate::replica::LogPosition;
use crate::server::config::Config;
use crate::transport::Certified;
use axum::body::{Body, to_bytes};
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Extension, Router};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::timeout;

/// How long a challenge is valid.
const CHALLENGE_TTL: Duration = Duration::from_secs(60);

/// Upper bound of a request, in bytes. It has space for the most and longest peer URLs.
const BODY_BYTES_MAX: usize = 32 << 10;

const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// The response to a caller that has not proved that it belongs here.
type Rejection = (StatusCode, &'static str);

struct Doorway {
    handle: Handle,
    /// `None` if the settings of this member have no token.
    token: Option<ProofKey>,
    /// With a list, the token is no secret, so callers need the cluster secret.
    has_list: bool,
    /// See [`Founder::of_member`].
    founder: Option<Founder>,
    /// Whether this member gives the first settings of self-healing to its cluster.
    has_first_settings: bool,
    /// Whether the entry of this member is up to date.
    announced: watch::Receiver<bool>,
    accepts_tunnels: bool,
    /// Signs the challenges, so that the member need not remember them.
    challenge_key: ProofKey,
    started: Instant,
}

pub(crate) fn routes(
    handle: Handle,
    config: &Config,
    founder: Option<Founder>,
    has_first_settings: bool,
    announced: watch::Receiver<bool>,
) -> Router {
    let (token, has_list) = (ProofKey::of_machine(config), config.has_list_for_token());
    let challenge_key = ProofKey::new(&rand::random::<[u8; 32]>());
    let door = Doorway {
        handle,
        token,
        has_list,
        founder,
        has_first_settings,
        announced,
        accepts_tunnels: config.accepts_tunnels(),
        challenge_key,
        started: Instant::now(),
    };
    Router::new().route(PATH, get(challenge).post(join)).with_state(Arc::new(door))
}

async fn challenge(State(door): State<Arc<Doorway>>) -> Result<(StatusCode, String), Rejection> {
    door.token()?;
    // A founder that has applied nothing knows no more than an empty machine.
    if let Some(founder) = &door.founder
        && door.handle.summary().raft_index == LogPosition::FOUNDING.index
    {
        return Ok((NO_CLUSTER, founder.text()));
    }
    let time = door.started.elapsed().as_secs().to_string();
    Ok((StatusCode::OK, format!("{time} {}", door.challenge_key.prove(Proved::Challenge(&time)))))
}

async fn join(
    State(door): State<Arc<Doorway>>,
    Extension(Certified(is_certified)): Extension<Certified>,
    headers: HeaderMap,
    body: Body,
) -> Result<impl IntoResponse, Rejection> {
    const INVALID: Rejection = (StatusCode::BAD_REQUEST, "the request is invalid");
    let token = door.token()?;
    if door.has_list && !is_certified {
        return Err((StatusCode::FORBIDDEN, "this member admits only machines with the cluster secret"));
    }
    let Ok(Ok(body)) = timeout(BODY_TIMEOUT, to_bytes(body, BODY_BYTES_MAX)).await else {
        return Err(INVALID);
    };
    let request_proof = headers.get(PROOF_HEADER).and_then(|proof| proof.to_str().ok()).unwrap_or_default();
    if !token.accepts(Proved::Request(&body), request_proof) {
        return Err((
            StatusCode::FORBIDDEN,
            if door.has_list {
                "this member has a list with another token"
            } else {
                "this member has another discovery token"
            },
        ));
    }
    let mut request: JoinRequest = serde_json::from_slice(&body).map_err(|_| INVALID)?;
    if !door.is_fresh(&request.challenge) {
        return Err((StatusCode::FORBIDDEN, "the challenge has expired"));
    }
    let cluster = door.handle.status().cluster_id;
    // Two clusters at one discovery token must report each other. The token of a list is no such sign.
    if request.cluster.is_some_and(|wanted| wanted != cluster) && (door.has_list || !request.leads) {
        return Err((StatusCode::FORBIDDEN, "this member belongs to another cluster"));
    }

    let verdict = match check_peer_urls(std::mem::take(&mut request.peer_urls)) {
        Ok(peer_urls) => {
            request.peer_urls = peer_urls;
            door.decide(&request, is_certified).await
        }
        Err(reason) => Verdict::Refused { reason },
    };
    if matches!(verdict, Verdict::Foreign { .. }) {
        door.handle.report_split(request.id);
    }
    let answer = door.with_door(is_certified, |door| door.answer(&request, verdict));
    let answer = JoinAnswer { accepts_tunnels: door.accepts_tunnels, ..answer };
    let body = serde_json::to_vec(&answer).map_err(|_| INVALID)?;
    Ok(([(PROOF_HEADER, token.prove(Proved::Answer { request_proof, body: &body }))], body))
}

impl Doorway {
    /// Status 404 tells a machine to add itself through a client port. That stays the only way into a cluster
    /// whose operator has not chosen self-healing, because its token may be easy to guess.
    fn token(&self) -> Result<&ProofKey, Rejection> {
        let summary = self.handle.summary();
        if summary.raft_index == 0 {
            return Err((StatusCode::SERVICE_UNAVAILABLE, "this member has no data yet"));
        }
        if summary.healing.is_none() && !self.has_first_settings && !self.has_list {
            return Err((StatusCode::NOT_FOUND, "this cluster does not heal itself"));
        }
        self.token.as_ref().ok_or((StatusCode::FORBIDDEN, "this member has no discovery token"))
    }

    fn is_fresh(&self, challenge: &str) -> bool {
        let (time, proof) = challenge.split_once(' ').unwrap_or_default();
        let is_recent =
            |seconds| self.started.elapsed().saturating_sub(Duration::from_secs(seconds)) < CHALLENGE_TTL;
        self.challenge_key.accepts(Proved::Challenge(time), proof) && time.parse().is_ok_and(is_recent)
    }

    /// Shows a function what this member knows now.
    fn with_door<T>(&self, is_certified: bool, decide: impl FnOnce(&Door) -> T) -> T {
        let (status, summary) = (self.handle.status(), self.handle.summary());
        decide(&Door {
            cluster: status.cluster_id,
            id: status.id,
            lineage: self.handle.lineage(),
            members: &summary.member_infos,
            removed: &self.handle.removed_members(),
            healing: summary.healing,
            enabled_version: summary.enabled_version.max(BASELINE_VERSION),
            has_users: summary.auth.enabled,
            applied: summary.raft_index,
            outlook: status.condition.outlook.as_deref(),
            is_current: status.healthy,
            is_unfit: status.condition.is_on_probation || status.has_failing_storage(),
            is_split: status.alarms.contains(&Alarm::Split),
            is_certified,
        })
    }

    async fn decide(&self, request: &JoinRequest, is_certified: bool) -> Verdict {
        if let Some(verdict) = self.with_door(is_certified, |door| door.answer_at_once(request)) {
            return verdict;
        }
        if let Err(error) = self.handle.read(Consistency::FailFast).await {
            return Verdict::Wait { reason: self.describe_failure(&error) };
        }
        let change = match self.with_door(is_certified, |door| door.judge(request)) {
            Judgement::Answer(verdict) => return verdict,
            Judgement::Propose(change) => change,
        };
        if self.handle.summary().has_one_voter() && !*self.announced.borrow() {
            return Verdict::Wait {
                reason: "the only voter is still starting, and may have moved".to_owned(),
            };
        }
        if let Some(name) = self.living_holder(&self.handle.summary(), &request.peer_urls) {
            return Verdict::Wait {
                reason: format!("the member {name:?} answers at the peer URL of this machine"),
            };
        }

        let result = match self.handle.change_members(change).await {
            Ok(_) => Ok(()),
            Err(MembersError::Refused(error)) => Err(error),
            Err(MembersError::Backend(error)) => {
                return Verdict::Wait { reason: self.describe_failure(&error) };
            }
        };
        self.with_door(is_certified, |door| door.conclude(request, &result))
    }

    fn describe_failure(&self, error: &impl ToString) -> String {
        match &self.handle.status().awaited_voters[..] {
            [] => error.to_string(),
            voters => format!("it has no quorum without {}", voters.join(", ")),
        }
    }

    /// Returns the name of a member that runs at one of these URLs. The machine could not be reached there.
    fn living_holder(&self, summary: &Summary, urls: &[String]) -> Option<String> {
        let (own, traffic) = (self.handle.status().id, self.handle.traffic());
        let lives = |id: u64| id == own || traffic.peers.get(&id).is_some_and(|peer| peer.connected);
        let mut members = summary.members.values();
        let holder =
            members.find(|member| lives(member.id) && member.peer_urls.iter().any(|url| urls.contains(url)));
        holder.map(|member| member.name.clone())
    }
}
