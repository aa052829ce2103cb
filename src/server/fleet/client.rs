//! Asks the members of a running cluster on their peer ports, with the proofs of `proof`.

use super::founder::Founder;
use super::proof::{CALLER_HEADER, NO_CLUSTER, PATH, PROOF_HEADER, ProofKey, Proved};
use crate::fleet::{Event, JoinAnswer, JoinRequest, NoAnswer, Question};
use crate::net::resolver;
use crate::server::config::{Config, HttpUrl};
use crate::server::start::peer_client::{PeerClient, REQUEST_TIMEOUT, read_body};
use crate::server::tls::TlsPorts;
use crate::text::printable;
use arc_swap::ArcSwapOption;
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use rand::seq::SliceRandom as _;
use reqwest::StatusCode;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The next member is asked after this time without an answer. Many addresses may belong to dead machines.
const NEXT_AFTER: Duration = Duration::from_millis(500);

/// The longest text of an error response that a message repeats, in characters.
const EXCERPT_MAX: usize = 200;

/// A peer URL, and which of the addresses of its host to use.
type Contact = (String, Option<SocketAddr>);

pub(super) struct JoinClient {
    /// Whether the members have certificates from an authority of their own.
    pub(super) checks_certificates: bool,
    pub(super) http: PeerClient,
    proof_key: ProofKey,
    founder: Founder,
    /// See [`Config::peers`].
    peers: Vec<HttpUrl>,
    timeout: Duration,
    /// The last challenge that a member has accepted. It saves a round trip for each check of a forwarder.
    challenge: ArcSwapOption<(Contact, String)>,
}

/// What one machine has said.
enum Reply {
    Answer(JoinAnswer),
    /// It is a member, but admits machines only through its client port.
    NoProtocol,
    NoCluster,
    /// It is a member, but does not accept the token or the list, for this reason.
    Refused(String),
}

/// What the members have said so far.
#[derive(Default)]
struct Answers {
    best: Option<(String, JoinAnswer)>,
    failures: NoAnswer,
    /// Why a name in `peers` was not asked. Its first look-up has not ended.
    unasked: Option<String>,
}

impl JoinClient {
    pub(super) fn new(config: &Config, proof_key: ProofKey, tls: &TlsPorts) -> Self {
        Self {
            checks_certificates: config.checks_peer_certificates(),
            http: PeerClient::new(tls),
            proof_key,
            founder: Founder::new(config),
            peers: config.peer_urls_to_ask(),
            // The member needs a read and a write for its answer.
            timeout: 2 * config.request_timeout(),
            challenge: ArcSwapOption::empty(),
        }
    }

    /// Returns the first decision. Without one, returns the answer of a member that cannot decide now.
    pub(super) async fn ask(&self, question: Question) -> Event {
        let mut answers = Answers::default();
        let limit = question.limit.unwrap_or(Duration::MAX);
        _ = timeout(limit, Box::pin(self.ask_in_turn(&question, &mut answers))).await;
        // That name may lead to the machines with the data, so the others must not found a cluster yet.
        if let Some(reason) = &answers.unasked {
            let failures = &mut answers.failures;
            for url in std::mem::take(&mut failures.empty) {
                failures.reasons.retain(|known| !known.starts_with(&format!("{url}: ")));
                failures.reasons.push(format!("{url}: it has no cluster yet, but {reason}"));
            }
        }
        let Some((url, answer)) = answers.best else { return Event::Unanswered(answers.failures) };
        Event::Answered { url, answer: Box::new(answer), paths: BTreeMap::new() }
    }

    async fn ask_in_turn(&self, question: &Question, answers: &mut Answers) {
        let mut contacts: Vec<Contact> = question.urls.iter().map(|url| (url.clone(), None)).collect();
        if question.with_peers {
            let resolve = |url| resolver::resolve(HttpUrl::host(url), HttpUrl::port(url), NEXT_AFTER);
            for (url, found) in self.peers.iter().zip(join_all(self.peers.iter().map(resolve)).await) {
                match found {
                    Ok(found) => {
                        contacts.extend(found.into_iter().map(|address| (url.to_string(), Some(address))));
                    }
                    Err(error) => {
                        answers.failures.reasons.push(format!("{url}: {error}"));
                        if error.kind() == io::ErrorKind::TimedOut {
                            answers.unasked = Some(error.to_string());
                        }
                    }
                }
            }
        }
        contacts.shuffle(&mut rand::rng());

        let ask = |contact: Contact| async move { (self.ask_one(&contact, question).await, contact.0) };
        let mut asked = FuturesUnordered::new();
        if question.at_once {
            asked.extend(contacts.drain(..).map(ask));
        }
        loop {
            asked.extend(contacts.pop().map(ask));
            match timeout(NEXT_AFTER, asked.next()).await {
                // Each member of a second cluster must get the question, because that raises its alarm.
                Ok(Some((Ok(Reply::Answer(answer)), url))) if question.request.leads => {
                    answers.best =
                        answers.best.take().filter(|(_, known)| known.is_foreign()).or(Some((url, answer)));
                }
                Ok(Some((Ok(Reply::Answer(answer)), url))) if answer.is_decision() => {
                    return answers.best = Some((url, answer));
                }
                Ok(Some((Ok(Reply::Answer(answer)), url))) => {
                    answers.best =
                        answers.best.take().filter(|(_, known)| known.heals).or(Some((url, answer)));
                }
                Ok(Some((Ok(Reply::NoProtocol), url))) => answers.failures.without_healing.push(url),
                Ok(Some((Ok(Reply::NoCluster), url))) => {
                    answers.failures.reasons.push(format!("{url}: it has no cluster yet"));
                    answers.failures.empty.push(url);
                }
                Ok(Some((Ok(Reply::Refused(reason)), url))) => {
                    answers.failures.reasons.push(format!("{url}: {reason}"));
                    answers.failures.refusing.push(url);
                }
                Ok(Some((Err(reason), url))) => answers.failures.reasons.push(format!("{url}: {reason}")),
                Ok(None) => return,
                Err(_) => {}
            }
        }
    }

    async fn ask_one(&self, contact: &Contact, question: &Question) -> Result<Reply, String> {
        let request = &question.request;
        let describe = |error| self.http.describe(error);
        let (client, base) = self.http.for_peer(&contact.0, contact.1).map_err(describe)?;
        let url = format!("{base}{PATH}");
        // The challenge may have expired, or the member may have restarted.
        if let Some(known) =
            self.challenge.load_full().filter(|known| request.only_checks && known.0 == *contact)
            && let Ok(reply @ Reply::Answer(_)) = self.post(&client, &url, request, known.1.clone()).await
        {
            return Ok(reply);
        }

        // If the question has a limit, that limit ends the wait first.
        let time = REQUEST_TIMEOUT + question.limit.unwrap_or_default();
        let mut get = client.get(&url).timeout(time);
        if request.leads {
            get = get.header(CALLER_HEADER, self.founder.call());
        }
        let response = get.send().await.map_err(describe)?;
        if response.status() == StatusCode::NOT_FOUND {
            return Ok(Reply::NoProtocol);
        }
        if response.status() == StatusCode::FORBIDDEN {
            return Ok(Reply::Refused(describe_error(response).await?));
        }
        if response.status() == NO_CLUSTER {
            let text = read_body(response).await?;
            return self
                .founder
                .compare(&contact.0, &String::from_utf8_lossy(&text))
                .map(|()| Reply::NoCluster);
        }
        let challenge = String::from_utf8_lossy(&read_success(response).await?).into_owned();
        let reply = self.post(&client, &url, request, challenge.clone()).await?;
        if let Reply::Answer(_) = reply {
            self.challenge.store(Some(Arc::new((contact.clone(), challenge))));
        }
        Ok(reply)
    }

    async fn post(
        &self,
        client: &reqwest::Client,
        url: &str,
        request: &JoinRequest,
        challenge: String,
    ) -> Result<Reply, String> {
        let request = JoinRequest { challenge, nonce: rand::random(), ..request.clone() };
        let body = serde_json::to_vec(&request).map_err(|error| error.to_string())?;
        let request_proof = &self.proof_key.prove(Proved::Request(&body));
        let post = client.post(url).header(PROOF_HEADER, request_proof).timeout(self.timeout).body(body);
        let response = post.send().await.map_err(|error| self.http.describe(error))?;
        if response.status() == StatusCode::FORBIDDEN {
            return Ok(Reply::Refused(describe_error(response).await?));
        }

        let proof = response.headers().get(PROOF_HEADER).and_then(|proof| proof.to_str().ok());
        let proof = proof.unwrap_or_default().to_owned();
        let body = &read_success(response).await?;
        if !self.proof_key.accepts(Proved::Answer { request_proof, body }, &proof) {
            return Err("it does not know the discovery token".to_owned());
        }
        serde_json::from_slice(body).map(Reply::Answer).map_err(|error| error.to_string())
    }
}

async fn read_success(response: reqwest::Response) -> Result<Vec<u8>, String> {
    if response.status().is_success() {
        read_body(response).await
    } else {
        Err(describe_error(response).await?)
    }
}

async fn describe_error(response: reqwest::Response) -> Result<String, String> {
    let status = response.status();
    let body = read_body(response).await?;
    let excerpt: String = String::from_utf8_lossy(&body).trim().chars().take(EXCERPT_MAX).collect();
    Ok(format!("{status}: {}", printable(&excerpt)))
}
