//! Asks the members of a running cluster for a place; see `join_protocol`.

use super::proof::{JoinAnswer, JoinRequest, PATH, PROOF_HEADER, Proved, Secret, Verdict};
use crate::discovery::{self, DiscoveryService};
use crate::member::ids;
use crate::replica::COMMAND_VERSION;
use crate::server::StartError;
use crate::server::config::{Config, HttpUrl};
use crate::server::start::peer_client::{PeerClient, REQUEST_TIMEOUT, read_body};
use crate::server::tls::TlsPorts;
use crate::text::{error_chain, printable};
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use rand::seq::SliceRandom as _;
use reqwest::StatusCode;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::time::timeout;

/// The next member is asked after this time without an answer. Many addresses may belong to dead machines.
const NEXT_AFTER: Duration = Duration::from_millis(500);

/// The longest text of an error response that a message repeats, in characters.
const EXCERPT_MAX: usize = 200;

/// A peer URL, and which of the addresses of its host to use.
type Contact = (String, Option<SocketAddr>);

/// Why no member has answered.
#[derive(Debug, Default)]
pub(crate) struct NoAnswer {
    pub reasons: Vec<String>,
    /// The peer URLs of members that do not offer this protocol.
    pub older: Vec<String>,
}

/// A machine that asks for a place.
pub(crate) struct Applicant {
    /// Has a random id, unless the caller sets that of a member with data.
    pub request: JoinRequest,
    /// Whether the members have certificates from an authority of their own.
    pub checks_certificates: bool,
    pub(crate) client: PeerClient,
    service: DiscoveryService,
    secret: Secret,
    /// See [`Config::peers`].
    peers: Vec<HttpUrl>,
    timeout: Duration,
}

impl Applicant {
    pub(crate) fn new(
        config: &Config,
        service: DiscoveryService,
        tls: &TlsPorts,
    ) -> Result<Self, StartError> {
        let own_urls = &config.initial_advertise_peer_urls;
        let request = JoinRequest {
            id: rand::random_range(1..=u64::MAX),
            name: config.name.clone(),
            peer_urls: own_urls.iter().map(ToString::to_string).collect(),
            command_version: COMMAND_VERSION,
            declines_vote: !config.may_vote,
            may_be_standby: config.standby,
            ..JoinRequest::default()
        };
        // `-peers` has no scheme in etcd 0.4.
        let uses_tls = own_urls.iter().all(HttpUrl::is_https);
        let peers = config.peers.iter().map(|url| if uses_tls { url.to_https() } else { url.clone() });
        Ok(Self {
            request,
            checks_certificates: uses_tls && config.peer_tls.trusted_ca.is_some(),
            client: PeerClient::new(tls.members.as_deref())?,
            secret: Secret::of(&service),
            service,
            peers: peers.collect(),
            // The member needs a read and a write for its answer.
            timeout: 2 * config.request_timeout(),
        })
    }

    /// Asks the members at these URLs. If none of them decides, asks those that the discovery service lists.
    pub(crate) async fn ask_cluster(&self, known_urls: &[String]) -> Result<JoinAnswer, NoAnswer> {
        let first = self.ask_any(known_urls).await;
        if first.as_ref().is_ok_and(is_decision) {
            return first;
        }
        let owner = discovery::try_find_owner(&self.service, ids::cluster_id).await.ok().flatten();
        let mut further = owner.map(|owner| owner.peer_urls()).unwrap_or_default();
        further.retain(|url| !known_urls.contains(url));
        self.ask_in_turn(self.others(&further)).await.or(first)
    }

    /// Asks the members at these URLs and at [`Config::peers`], until one decides.
    pub(crate) async fn ask_any(&self, urls: &[String]) -> Result<JoinAnswer, NoAnswer> {
        let mut contacts = self.others(urls);
        contacts.extend(join_all(self.peers.iter().map(resolve)).await.into_iter().flatten());
        self.ask_in_turn(contacts).await
    }

    fn others(&self, urls: &[String]) -> Vec<Contact> {
        urls.iter()
            .filter(|url| !self.request.peer_urls.contains(url))
            .map(|url| (url.clone(), None))
            .collect()
    }

    /// Returns the first decision. Without one, returns the answer of a member that cannot decide now.
    async fn ask_in_turn(&self, mut contacts: Vec<Contact>) -> Result<JoinAnswer, NoAnswer> {
        contacts.shuffle(&mut rand::rng());
        let (mut undecided, mut failures) = (None, NoAnswer::default());
        let mut asked = FuturesUnordered::new();
        loop {
            asked.extend(contacts.pop().map(|contact| async move { (self.ask(&contact).await, contact.0) }));
            match timeout(NEXT_AFTER, asked.next()).await {
                Ok(Some((Ok(Some(answer)), _))) if is_decision(&answer) => return Ok(answer),
                Ok(Some((Ok(Some(answer)), _))) => {
                    undecided = undecided.filter(|known: &JoinAnswer| known.heals).or(Some(answer));
                }
                Ok(Some((Ok(None), url))) => failures.older.push(url),
                Ok(Some((Err(reason), url))) => failures.reasons.push(format!("{url}: {reason}")),
                Ok(None) => return undecided.ok_or(failures),
                Err(_) => {}
            }
        }
    }

    /// Returns `None` if the member does not offer the protocol.
    async fn ask(&self, (peer, address): &Contact) -> Result<Option<JoinAnswer>, String> {
        let failed = |error: reqwest::Error| error_chain(&error.without_url());
        let (client, base) = self.client.for_peer(peer, *address).map_err(failed)?;
        let url = format!("{base}{PATH}");
        let response = client.get(&url).send().await.map_err(failed)?;
        if response.status() == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        let challenge = String::from_utf8_lossy(&read_success(response).await?).into_owned();

        let request = JoinRequest { challenge, nonce: rand::random(), ..self.request.clone() };
        let body = serde_json::to_vec(&request).map_err(|error| error.to_string())?;
        let request_proof = &self.secret.prove(Proved::Request(&body));
        let post = client.post(url).header(PROOF_HEADER, request_proof).timeout(self.timeout).body(body);
        let response = post.send().await.map_err(failed)?;

        let proof = response.headers().get(PROOF_HEADER).and_then(|proof| proof.to_str().ok());
        let proof = proof.unwrap_or_default().to_owned();
        let body = &read_success(response).await?;
        if !self.secret.accepts(Proved::Answer { request_proof, body }, &proof) {
            return Err("it does not know the discovery token".to_owned());
        }
        serde_json::from_slice(body).map(Some).map_err(|error| error.to_string())
    }
}

fn is_decision(answer: &JoinAnswer) -> bool {
    !matches!(answer.verdict, Verdict::Wait { .. })
}

/// Returns one contact for each address of the host. If the lookup fails, the request reports why.
async fn resolve(url: &HttpUrl) -> Vec<Contact> {
    match timeout(REQUEST_TIMEOUT, lookup_host(url.listen_address())).await {
        Ok(Ok(addresses)) => addresses.map(|address| (url.to_string(), Some(address))).collect(),
        _ => vec![(url.to_string(), None)],
    }
}

async fn read_success(response: reqwest::Response) -> Result<Vec<u8>, String> {
    let status = response.status();
    let body = read_body(response).await?;
    if status.is_success() {
        return Ok(body);
    }
    let excerpt: String = String::from_utf8_lossy(&body).trim().chars().take(EXCERPT_MAX).collect();
    Err(format!("{status}: {}", printable(&excerpt)))
}
