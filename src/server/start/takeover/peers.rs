//! Exchanges the answers of the [election](super::election) on the peer port.

use super::election::{Answer, Log, Wait};
use crate::member::handle::Handle;
use crate::server::StartError;
use crate::server::peer_routes::etcd_leader_routes;
use crate::server::start::peer_client::{PeerClient, read_json};
use crate::server::start::strangers::{TAKEOVER_PATH, WAITS_FOR_SWAP};
use crate::server::tls::TlsPorts;
use crate::storage::{DataDir, StorageError, TAKEOVER_NOTE};
use crate::system::supervisor;
use crate::text::root_cause;
use crate::tls::Listener;
use crate::transport::{TransportConfig, serve_routes};
use axum::Router;
use axum::routing::get;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// The pause between two requests to a member, and that while a ballot runs.
const ASK_INTERVAL: Duration = Duration::from_millis(100);
const BALLOT_INTERVAL: Duration = Duration::from_millis(10);

/// How long a member without the chosen data waits for a leader before it warns.
const FOUNDER_WAIT: Duration = Duration::from_secs(5);

/// The ID of a member, and one of its URLs.
type Address = (u64, String);

/// Asks each member again and again. One that hangs does not hold up the others.
pub(super) struct Peers<'a> {
    client: &'a PeerClient,
    own: Answer,
    known: BTreeSet<Address>,
    requests: FuturesUnordered<BoxFuture<'a, (Address, Result<Answer, String>)>>,
    results: BTreeMap<Address, Result<Answer, String>>,
}

impl<'a> Peers<'a> {
    pub(super) fn new(client: &'a PeerClient, own: &Answer) -> Self {
        let mut peers = Self {
            client,
            own: own.clone(),
            known: BTreeSet::new(),
            requests: FuturesUnordered::new(),
            results: BTreeMap::new(),
        };
        peers.meet(&own.log);
        peers
    }

    fn meet(&mut self, log: &Log) {
        for (id, seat) in &log.members {
            for address in seat.peer_urls.iter().map(|url| (*id, url.clone())) {
                if *id != self.own.log.member && self.known.insert(address.clone()) {
                    self.ask_after(Duration::ZERO, address);
                }
            }
        }
    }

    fn ask_after(&self, pause: Duration, address: Address) {
        let client = self.client;
        let (cluster, retired) = (self.own.cluster, self.own.retired.clone());
        let request = async move {
            sleep(pause).await;
            let result = ask(client, cluster, &retired, &address).await;
            (address, result)
        };
        self.requests.push(request.boxed());
    }

    /// Waits for the next answer or failure.
    pub(super) async fn hear(&mut self) {
        let Some((address, result)) = self.requests.next().await else { return sleep(ASK_INTERVAL).await };
        if let Ok(answer) = &result {
            answer.vote.iter().chain([&answer.log]).for_each(|log| self.meet(log));
        }
        let is_ballot =
            result.as_ref().is_ok_and(|answer| answer.promised.is_some() && answer.vote.is_none());
        self.ask_after(if is_ballot { BALLOT_INTERVAL } else { ASK_INTERVAL }, address.clone());
        self.results.insert(address, result);
    }

    pub(super) fn has_heard_all(&self) -> bool {
        self.results.len() == self.known.len()
    }

    pub(super) fn answers(&self) -> BTreeMap<u64, Answer> {
        self.results.iter().filter_map(|((id, _), result)| Some((*id, result.clone().ok()?))).collect()
    }

    pub(super) fn explain(&self, wait: &Wait) -> String {
        let failures = self
            .results
            .iter()
            .filter_map(|((id, url), result)| Some(format!("{id:x} ({url}: {})", result.as_ref().err()?)));
        let silent = failures.collect::<Vec<_>>().join(", ");
        match wait {
            Wait::Quorum => format!(
                "a majority of the voters must run Quorate. Swap the next member. Not answering: {silent}. If etcd has \
                 stopped during a change of its members, start it again, and let it finish that"
            ),
            Wait::Others => format!("the members are choosing their data. Not answering: {silent}"),
            Wait::Diverged(one, other) => format!(
                "the members {one:x} and {other:x} have diverged: the same entries have given them different keys. Swap \
                 another member, so that a majority agrees, or start etcd again. Not answering: {silent}"
            ),
            Wait::Outdated(id) => format!(
                "the member {id:x} has taken over already, but the log here is newer. If etcd has served since, or a \
                 snapshot was restored here, stop all members, run `quorate swap back` on each, and start them again. \
                 Otherwise, start all members that have taken over, or replace this one"
            ),
            Wait::Doubtful => format!(
                "this member can only take the data of another one: {}",
                crate::transfer::ImportError::Doubtful
            ),
            Wait::Removed => "the others have taken over, and etcd had removed this member before".to_owned(),
        }
    }
}

async fn ask(
    client: &PeerClient,
    cluster: u64,
    retired: &BTreeSet<u64>,
    (id, url): &Address,
) -> Result<Answer, String> {
    let response = client.get(url, TAKEOVER_PATH).await.map_err(|error| root_cause(&error))?;
    if !response.status().is_success() {
        return Err("it still runs etcd, or was started without the data of etcd".to_owned());
    }
    let answer: Answer = read_json(response).await?;
    if answer == Answer::default() {
        return Err("it is still reading its data".to_owned());
    }
    if (answer.cluster, answer.log.member) != (cluster, *id) {
        return Err("a member with other IDs answers".to_owned());
    }
    if answer.format != Answer::FORMAT && !answer.has_state {
        return Err("it has begun the swap with another release of Quorate".to_owned());
    }
    if !answer.incarnations.is_disjoint(retired) {
        return Err(
            "it continues a swap that `quorate swap back` has undone here. If a majority does so, replace \
                    this member"
                .to_owned(),
        );
    }
    Ok(answer)
}

/// Shows the newest answer until the result is dropped.
pub(super) fn serve(
    answer: watch::Receiver<Answer>,
    listeners: &[Listener],
    tls: &TlsPorts,
) -> Result<impl Send + use<>, StartError> {
    let listeners =
        listeners.iter().map(Listener::duplicate).collect::<Result<_, _>>().map_err(StartError::Thread)?;
    let version = serde_json::json!({"quorate": env!("CARGO_PKG_VERSION"), WAITS_FOR_SWAP: true}).to_string();
    let routes = etcd_leader_routes()
        .route(TAKEOVER_PATH, get(async move || json(&answer.borrow())))
        .route("/version", get(async move || version));
    Ok(serve_routes(
        listeners,
        routes,
        TransportConfig { tls: tls.members.clone(), ..TransportConfig::default() },
    ))
}

pub(super) fn save(dir: &DataDir, answer: &Answer) -> Result<(), StorageError> {
    dir.save_note(TAKEOVER_NOTE, json(answer).as_bytes())
}

pub(super) fn load(dir: &DataDir) -> Result<Option<Answer>, StorageError> {
    Ok(dir.note(TAKEOVER_NOTE)?.and_then(|note| serde_json::from_slice(&note).ok()))
}

/// The route on which a running member tells its vote to those that are late.
pub(crate) fn routes(dir: &DataDir, handle: Handle) -> Result<Router, StorageError> {
    let Some(answer) = load(dir)? else { return Ok(Router::new()) };
    if let Some(founder) = &answer.vote {
        tokio::spawn(supervisor::task("takeover", warn_without_state(handle.clone(), founder.member)));
    }
    let show = async move || {
        let summary = handle.summary();
        let incarnations = summary.member_infos.values().map(|info| info.incarnation).collect();
        json(&Answer { has_state: summary.revision > 0, incarnations, ..answer })
    };
    Ok(Router::new().route(TAKEOVER_PATH, get(show)))
}

/// The incarnations that this member had in swaps that were undone before its takeover.
pub(crate) fn retired_incarnations(dir: &DataDir) -> Result<BTreeSet<u64>, StorageError> {
    Ok(load(dir)?.unwrap_or_default().retired)
}

async fn warn_without_state(handle: Handle, founder: u64) {
    sleep(FOUNDER_WAIT).await;
    if handle.summary().raft_index == 0 && handle.status().condition.leader == 0 {
        tracing::warn!(
            "still waiting for the data of etcd from the member {founder:x}, which has the newest log; see its log. \
             Only if its data directory is lost, run `quorate swap back` on all others, and start them again"
        );
    }
}

fn json(answer: &Answer) -> String {
    serde_json::to_string(answer).expect("all keys are strings or numbers")
}
