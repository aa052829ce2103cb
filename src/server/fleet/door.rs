//! Answers the machines that ask for a place on the peer port; see `fleet::proof`.

use super::description::awaits_first_settings;
use crate::frontend::check_peer_urls;
use crate::member::handle::Handle;
use crate::member::{Consistency, MembersError, Summary};
use crate::replica::{ChangeError, MemberChange, MemberInfo, Newcomer, Presence};
use crate::server::fleet::proof::{
    AnsweredMember, JoinAnswer, JoinRequest, PATH, PROOF_HEADER, Proved, Secret, Verdict,
};
use crate::server::start::join::same_urls;
use crate::transport::Certified;
use axum::body::{Body, to_bytes};
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Extension, Router};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// How long a challenge is valid.
const CHALLENGE_TTL: Duration = Duration::from_secs(60);

/// Upper bound of a request, in bytes. It has space for the most and longest peer URLs.
const BODY_BYTES_MAX: usize = 32 << 10;

const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// The response to a caller that has not proved that it belongs here.
type Rejection = (StatusCode, &'static str);

struct Door {
    handle: Handle,
    /// `None` if the settings of this member have no token.
    token: Option<Secret>,
    /// Whether this member gives the first settings of self-healing to its cluster.
    has_first_settings: bool,
    /// Signs the challenges, so that the member need not remember them.
    own_secret: Secret,
    started: Instant,
}

pub(crate) fn routes(handle: Handle, token: Option<Secret>, has_first_settings: bool) -> Router {
    let own_secret = Secret::new(&rand::random::<[u8; 32]>());
    let door = Door { handle, token, has_first_settings, own_secret, started: Instant::now() };
    Router::new().route(PATH, get(challenge).post(join)).with_state(Arc::new(door))
}

async fn challenge(State(door): State<Arc<Door>>) -> Result<String, Rejection> {
    door.token()?;
    let time = door.started.elapsed().as_secs().to_string();
    Ok(format!("{time} {}", door.own_secret.prove(Proved::Challenge(&time))))
}

async fn join(
    State(door): State<Arc<Door>>,
    Extension(Certified(is_certified)): Extension<Certified>,
    headers: HeaderMap,
    body: Body,
) -> Result<impl IntoResponse, Rejection> {
    const INVALID: Rejection = (StatusCode::BAD_REQUEST, "the request is invalid");
    let token = door.token()?;
    let Ok(Ok(body)) = timeout(BODY_TIMEOUT, to_bytes(body, BODY_BYTES_MAX)).await else {
        return Err(INVALID);
    };
    let request_proof = headers.get(PROOF_HEADER).and_then(|proof| proof.to_str().ok()).unwrap_or_default();
    if !token.accepts(Proved::Request(&body), request_proof) {
        return Err((StatusCode::FORBIDDEN, "this member has another discovery token"));
    }
    let mut request: JoinRequest = serde_json::from_slice(&body).map_err(|_| INVALID)?;
    if !door.is_fresh(&request.challenge) {
        return Err((StatusCode::FORBIDDEN, "the challenge has expired"));
    }
    let cluster = door.handle.status().cluster_id;
    if request.cluster.is_some_and(|wanted| wanted != cluster) {
        return Err((StatusCode::FORBIDDEN, "this member belongs to another cluster"));
    }

    let verdict = match check_peer_urls(std::mem::take(&mut request.peer_urls)) {
        Ok(peer_urls) => door.decide(&JoinRequest { peer_urls, ..request }, is_certified).await,
        Err(reason) => Verdict::Refused { reason },
    };
    let body = serde_json::to_vec(&answer(cluster, &door.handle.summary(), verdict)).map_err(|_| INVALID)?;
    Ok(([(PROOF_HEADER, token.prove(Proved::Answer { request_proof, body: &body }))], body))
}

fn answer(cluster: u64, summary: &Summary, verdict: Verdict) -> JoinAnswer {
    let member = |(id, info): (&u64, &MemberInfo)| {
        let stops = matches!(info.description.presence(), Presence::Stopping | Presence::Leaving);
        let client_urls = if stops { Vec::new() } else { info.client_urls.clone() };
        AnsweredMember { id: *id, name: info.name.clone(), peer_urls: info.peer_urls.clone(), client_urls }
    };
    let members = summary.member_infos.iter().map(member).collect();
    JoinAnswer { cluster, heals: summary.healing_settings().is_on, members, verdict }
}

impl Door {
    /// Status 404 tells a machine to add itself through a client port. That stays the only way into a cluster
    /// whose operator has not chosen self-healing, because its token may be easy to guess.
    fn token(&self) -> Result<&Secret, Rejection> {
        let summary = self.handle.summary();
        if summary.raft_index == 0 {
            return Err((StatusCode::SERVICE_UNAVAILABLE, "this member has no data yet"));
        }
        if summary.healing.is_none() && !(self.has_first_settings && awaits_first_settings(&summary)) {
            return Err((StatusCode::NOT_FOUND, "this cluster does not heal itself"));
        }
        self.token.as_ref().ok_or((StatusCode::FORBIDDEN, "this member has no discovery token"))
    }

    fn is_fresh(&self, challenge: &str) -> bool {
        let (time, proof) = challenge.split_once(' ').unwrap_or_default();
        let is_recent =
            |seconds| self.started.elapsed().saturating_sub(Duration::from_secs(seconds)) < CHALLENGE_TTL;
        self.own_secret.accepts(Proved::Challenge(time), proof) && time.parse().is_ok_and(is_recent)
    }

    async fn decide(&self, request: &JoinRequest, is_certified: bool) -> Verdict {
        // Many machines may wait for a place, and a read costs a message to every member.
        if let Err(full @ Verdict::Full { .. }) = judge(&self.handle.summary(), request, is_certified)
            && self.handle.status().healthy
        {
            return full;
        }
        let summary = match self.handle.read(Consistency::FailFast).await {
            Ok(view) => Arc::clone(&view.summary),
            Err(error) => return Verdict::Wait { reason: self.describe_failure(&error) },
        };
        let change = match judge(&summary, request, is_certified) {
            Ok(change) => change,
            Err(verdict) => return verdict,
        };
        if let Some(name) = self.living_holder(&summary, &request.peer_urls) {
            return Verdict::Wait {
                reason: format!("the member {name:?} answers at the peer URL of this machine"),
            };
        }

        match self.handle.change_members(change).await {
            Ok(_) | Err(MembersError::Refused(ChangeError::IdExists))
                if self.handle.summary().members.contains_key(&request.id) =>
            {
                Verdict::Admitted { id: request.id }
            }
            Ok(_) => Verdict::Wait { reason: "it has dropped this machine again".to_owned() },
            Err(MembersError::Refused(error)) => refusal(&summary, &error),
            Err(MembersError::Backend(error)) => Verdict::Wait { reason: self.describe_failure(&error) },
        }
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

/// Returns the change that admits a machine, or the verdict if no change is needed or allowed.
fn judge(summary: &Summary, request: &JoinRequest, is_certified: bool) -> Result<MemberChange, Verdict> {
    let JoinRequest { id, incarnation, declines_vote, .. } = *request;
    let (members, healing) = (&summary.member_infos, summary.healing_settings());
    let refused = |reason: &str| Err(Verdict::Refused { reason: reason.to_owned() });
    if request.command_version < summary.enabled_version {
        return refused("its program is too old for this cluster: upgrade it");
    }
    if let Some(info) = members.get(&id) {
        let is_same = [0, incarnation].contains(&info.incarnation);
        return Err(if is_same { Verdict::Admitted { id } } else { Verdict::Replaced { id } });
    }
    if summary.healing.is_none() {
        return Err(Verdict::Wait { reason: "it is still forming".to_owned() });
    }
    if incarnation == 0 {
        judge_empty_machine(summary, request)?;
    }

    let newcomer = Newcomer { incarnation, declines_vote, is_certified };
    healing
        .check_token_suffices(summary.auth.enabled, is_certified)
        .map_err(|error| refusal(summary, &error))?;
    if !healing.has_place(members, &newcomer) {
        return Err(refusal(summary, &ChangeError::TooMany));
    }
    Ok(MemberChange::Join { id, peer_urls: request.peer_urls.clone(), newcomer })
}

/// Looks for members with the address or the name of a machine that has no data.
fn judge_empty_machine(summary: &Summary, request: &JoinRequest) -> Result<(), Verdict> {
    let same_place =
        || summary.member_infos.iter().filter(|(_, info)| same_urls(&info.peer_urls, &request.peer_urls));
    // An operator or an interrupted start has added it, or it is a founder that has never run.
    if let Some((id, _)) = same_place().find(|(_, info)| info.incarnation == 0) {
        return Err(Verdict::Admitted { id: *id });
    }

    // Without self-healing, nothing would clear the earlier member of this machine away.
    let refused = |reason: String| Err(Verdict::Refused { reason });
    if !summary.healing_settings().is_on {
        if let Some((id, _)) = same_place().next() {
            return Err(Verdict::Replaced { id: *id });
        }
        if summary.member_infos.values().any(|info| info.name == request.name) {
            return refused(format!(
                "another member has the name {:?}: choose another name, or remove that member",
                request.name
            ));
        }
    }
    if !request.may_be_standby {
        return refused("it could only become a standby, which -discovery-fallback exit forbids".to_owned());
    }
    Ok(())
}

fn refusal(summary: &Summary, error: &ChangeError) -> Verdict {
    let reason = match error {
        ChangeError::TooMany => {
            let sync_interval_ms = summary.healing_settings().sync_interval.as_millis() as u64;
            return Verdict::Full { sync_interval_ms };
        }
        ChangeError::NotCertified => return Verdict::NotCertified,
        ChangeError::Closed => {
            "it is closed to newcomers: run `quorate healing --newcomers guarded` as root".to_owned()
        }
        ChangeError::Removed => {
            "an operator has removed this member: it can join again with an empty data directory".to_owned()
        }
        other => other.to_string(),
    };
    Verdict::Refused { reason }
}
