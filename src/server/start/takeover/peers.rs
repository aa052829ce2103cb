//! Exchanges the answers of the [election](super::election) on the peer port.

use super::election::{Answer, Log, Wait, best, decide};
use crate::member::handle::Handle;
use crate::server::StartError;
use crate::server::start::join::{PeerClient, read_json};
use crate::server::tls::TlsPorts;
use crate::storage::{DataDir, StorageError};
use crate::text::root_cause;
use crate::tls::Listener;
use crate::transport::{TransportConfig, serve_routes};
use axum::Router;
use axum::routing::get;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::AsFd as _;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

const PATH: &str = "/etcd-takeover";

/// Name of the note with the answer of a member that has voted.
const NOTE: &str = "etcd-takeover";

const ASK_INTERVAL: Duration = Duration::from_millis(200);

/// How often a waiting member repeats its reason in the log.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

/// How long a member that has voted waits for a leader before it warns.
const FOUNDER_WAIT: Duration = Duration::from_secs(5);

/// Answers and asks the other members until this one can decide. Returns the log of the founder.
pub(super) async fn elect(
    own: &Answer,
    listeners: &[Listener],
    tls: &TlsPorts,
    phase: &watch::Sender<String>,
) -> Result<Log, StartError> {
    if let Ok(founder) = decide(own, &[]) {
        return Ok(founder.clone());
    }
    let listeners = listeners.iter().map(duplicate).collect::<Result<_, _>>().map_err(StartError::Thread)?;
    let config = TransportConfig { tls: tls.members.clone(), ..TransportConfig::default() };
    let _serving = serve_routes(listeners, answering(own.clone(), || false), config);
    let client = PeerClient::new(tls.members.as_deref())?;
    let (mut newest, mut logged) = (own.log.clone(), None::<(Wait, Instant)>);
    loop {
        let (others, failures) = ask_all(&client, own, &newest).await;
        let wait = match decide(own, &others) {
            Ok(founder) => {
                if own.log.end() == founder.end() && own.log.revision != founder.revision {
                    tracing::warn!(
                        "the members have equal logs, but different data; the highest revision wins"
                    );
                }
                return Ok(founder.clone());
            }
            Err(wait) => wait,
        };
        newest = best(own, &others).unwrap_or(&own.log).clone();
        if logged.as_ref().is_none_or(|(last, at)| *last != wait || at.elapsed() >= REPEAT_INTERVAL) {
            tracing::warn!("waiting to take over from etcd: {}", explain(&wait, &failures));
            phase.send_replace("waiting for the other members, to take over from etcd".to_owned());
            logged = Some((wait, Instant::now()));
        }
        sleep(ASK_INTERVAL).await;
    }
}

/// Saves the answer that [`routes`] serves.
pub(super) fn save(dir: &DataDir, answer: &Answer) -> Result<(), StorageError> {
    dir.save_note(NOTE, json(answer).as_bytes())
}

/// The route on which a running member tells its vote to those that are late.
pub(crate) fn routes(dir: &DataDir, handle: Handle) -> Result<Router, StorageError> {
    let answer = dir.note(NOTE)?.and_then(|note| serde_json::from_slice::<Answer>(&note).ok());
    let Some(answer) = answer else { return Ok(Router::new()) };
    if let Some(founder) = answer.vote.as_ref().filter(|_| handle.summary().raft_index == 0) {
        tokio::spawn(warn_without_state(handle.clone(), founder.member));
    }
    Ok(answering(answer, move || handle.summary().revision > 0))
}

async fn warn_without_state(handle: Handle, founder: u64) {
    sleep(FOUNDER_WAIT).await;
    if handle.summary().raft_index == 0 && handle.status().leader == 0 {
        tracing::warn!(
            "still waiting for the data of etcd from the member {founder:x}, which has the newest log. It may \
             need minutes to write its files; see its log. Only if its data directory was emptied, go back to etcd on the \
             other members as the manual describes, and replace it there"
        );
    }
}

fn answering(answer: Answer, has_state: impl Fn() -> bool + Clone + Send + Sync + 'static) -> Router {
    Router::new().route(PATH, get(async move || json(&Answer { has_state: has_state(), ..answer })))
}

fn json(answer: &Answer) -> String {
    serde_json::to_string(answer).expect("all keys are strings or numbers")
}

/// The port stays open when the duplicate is closed.
fn duplicate(listener: &Listener) -> std::io::Result<Listener> {
    let socket = TcpListener::from_std(listener.socket.as_fd().try_clone_to_owned()?.into())?;
    Ok(Listener { socket, tls: listener.tls.clone() })
}

/// Asks the members that the own or the newest log lists. Also returns why some have not answered.
async fn ask_all(client: &PeerClient, own: &Answer, newest: &Log) -> (Vec<Answer>, BTreeMap<u64, String>) {
    let seats = own.log.members.iter().chain(&newest.members).filter(|(id, _)| **id != own.log.member);
    let urls: BTreeSet<(u64, &String)> =
        seats.flat_map(|(id, seat)| seat.peer_urls.iter().map(|url| (*id, url))).collect();
    let asking: Vec<_> = urls.iter().map(|(id, url)| ask(client, own.cluster, *id, url)).collect();
    let (mut answers, mut failures) = (BTreeMap::new(), BTreeMap::new());
    for ((id, url), result) in urls.iter().zip(join_all(asking).await) {
        match result {
            Ok(answer) => _ = answers.insert(*id, answer),
            Err(reason) => _ = failures.insert(*id, format!("{url}: {reason}")),
        }
    }
    (answers.into_values().collect(), failures)
}

async fn ask(client: &PeerClient, cluster: u64, id: u64, url: &str) -> Result<Answer, String> {
    let response = client.get(url, PATH).await.map_err(|error| root_cause(&error))?;
    if !response.status().is_success() {
        return Err("it still runs etcd, or was started without the data of etcd".to_owned());
    }
    let answer: Answer = read_json(response).await?;
    let is_expected = (answer.cluster, answer.log.member) == (cluster, id);
    is_expected.then_some(answer).ok_or_else(|| "a member with other IDs answers".to_owned())
}

fn explain(wait: &Wait, failures: &BTreeMap<u64, String>) -> String {
    let names = |ids: &[u64]| {
        let name = |id| failures.get(id).map_or_else(|| format!("{id:x}"), |why| format!("{id:x} ({why})"));
        ids.iter().map(name).collect::<Vec<_>>().join(", ")
    };
    match wait {
        Wait::Answers(ids) => format!(
            "any voter may have the last writes, and these have not answered: {}. Stop their etcd, and start Quorate \
             with the same flags. If one is lost, start etcd again and remove that member first; this directory is \
             unchanged",
            names(ids)
        ),
        Wait::Votes(ids) => format!("this member has the newest log, and needs the votes of {}", names(ids)),
        Wait::NoVoter => {
            "this member is a learner, which joins after the voters, or it was removed".to_owned()
        }
        Wait::Leaving(id) => {
            format!(
                "etcd has stopped while it removed the member {id:x}. Start etcd again, and let it finish that"
            )
        }
        Wait::OtherVote(id) => format!(
            "the member {id:x} has chosen data that is no longer the newest. Stop it, delete the files of Quorate in \
             its data directory as the manual describes, and start it again"
        ),
        Wait::Founded(id) => format!(
            "the member {id:x} has taken over already, so the data of etcd here is outdated. Remove this member from \
             the cluster, and add it again with an empty directory. If you are restoring a snapshot, stop and restore \
             all members"
        ),
    }
}
