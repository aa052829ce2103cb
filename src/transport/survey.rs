//! Asks the other members for their views of the cluster.
//!
//! After a recovery, the machines run members with new ids. Their reports count too, but only for the proofs
//! in them, and only at a listed address or at one from the settings.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use rand::seq::SliceRandom as _;
use tokio::sync::mpsc::{self, UnboundedSender};
use tokio::time::timeout;

use super::dial::{MemberConnection, check_member, identify};
use super::peer::Peer;
use super::shared::Shared;
use crate::net::resolver;
use crate::net::url::HttpUrl;
use crate::proto::peer::{Identity, Report, UNLISTED};

/// How long a survey waits for all peers before it passes on the first reports. A peer that is down may take
/// seconds to time out.
const FIRST_REPORTS_TIMEOUT: Duration = Duration::from_millis(250);

/// How many addresses of one name a survey asks. The next one chooses others.
const ADDRESSES_MAX: usize = 64;

/// Whom a survey asks.
#[derive(Clone, Debug)]
pub struct Survey {
    /// The ids of peers.
    pub members: BTreeSet<u64>,
    /// Whether it also asks at [`TransportConfig::configured_urls`](super::TransportConfig::configured_urls).
    pub asks_settings: bool,
}

/// See [`Transport::request_reports`](super::Transport::request_reports).
pub(super) async fn run(
    shared: Arc<Shared>,
    peers: Vec<Arc<Peer>>,
    asks_settings: bool,
    on_reports: impl Fn(Vec<(u64, Report)>, bool),
) {
    let (own, (sender, mut answers)) = (shared.identity.member_id, mpsc::unbounded_channel());
    let collect = async move {
        let mut reports: Vec<(u64, Report)> = Vec::new();
        let all = async {
            while let Some(answer) = answers.recv().await {
                reports.push(answer);
            }
        };
        if timeout(FIRST_REPORTS_TIMEOUT, all).await.is_err() {
            on_reports(reports.clone(), false);
            while let Some((from, report)) = answers.recv().await {
                // This member may vote before the slowest peer has failed.
                let may_show_recovery = report.recoveries.is_some() && !report.lists(own);
                reports.push((from, report));
                if may_show_recovery {
                    on_reports(reports.clone(), false);
                }
            }
        }
        on_reports(reports, true);
    };
    tokio::join!(Asker { shared, answers: sender }.ask_all(&peers, asks_settings), collect);
}

struct Asker {
    shared: Arc<Shared>,
    /// Gets at most one answer for each address.
    answers: UnboundedSender<(u64, Report)>,
}

impl Asker {
    async fn ask_all(self, peers: &[Arc<Peer>], asks_settings: bool) {
        let mut known = self.shared.identity.peer_urls.clone();
        known.extend(peers.iter().flat_map(|peer| peer.verifier.urls_by_source().0));
        let configured = if asks_settings { &self.shared.config.configured_urls[..] } else { &[] };
        let further = join_all(configured.iter().map(|url| self.ask_anybody(url, &known)));
        tokio::join!(join_all(peers.iter().map(|peer| self.ask_peer(peer))), further);
    }

    async fn ask_peer(&self, peer: &Peer) {
        let (listed, others) = peer.verifier.urls_by_source();
        let mut asked: FuturesUnordered<_> =
            listed.iter().map(|url| identify(&self.shared, peer.id, url, None, true)).collect();
        while let Some(answer) = asked.next().await {
            let Ok(found) = answer else { continue };
            if check_member(&self.shared, peer.id, true, &found).is_ok() {
                return self.pass(peer.id, found.identity.report);
            }
            self.pass_proofs(found);
        }

        // A recovery does not count at other addresses, because an operator may rehearse one on a copy.
        let mut report = peer.verifier.ask(&others, true).await.ok().and_then(|found| found.identity.report);
        if let Some(recoveries) = report.as_mut().and_then(|report| report.recoveries.as_mut()) {
            recoveries.own.iter_mut().for_each(|recovery| recovery.invites = false);
            recoveries.proofs.clear();
        }
        self.pass(peer.id, report);
    }

    /// Asks at each address of a URL that is not `known`. One name may stand for a whole fleet.
    async fn ask_anybody(&self, url: &HttpUrl, known: &[String]) {
        if known.iter().any(|known| known == url.as_str()) {
            return;
        }
        let found = resolver::resolve(url.host(), url.port(), self.shared.config.connect_timeout).await;
        let mut addresses = found.unwrap_or_default();
        addresses.retain(|address| !known.iter().any(|known| known.ends_with(&format!("//{address}"))));
        addresses.shuffle(&mut rand::rng());
        join_all(addresses.into_iter().take(ADDRESSES_MAX).map(|address| self.ask_at(url, address))).await;
    }

    async fn ask_at(&self, url: &HttpUrl, address: SocketAddr) {
        if let Ok(found) = identify(&self.shared, UNLISTED, url.as_str(), Some(address), true).await {
            self.pass_proofs(found);
        }
    }

    fn pass_proofs(&self, found: MemberConnection) {
        let Identity { cluster, member, mut report, .. } = found.identity;
        let Some(recoveries) = report.as_mut().and_then(|report| report.recoveries.as_mut()) else { return };
        // The recovered member itself counts only at its listed address: a clone of its machine claims the same URLs.
        recoveries.proofs.retain(|proof| proof.member != member);
        if cluster == self.shared.identity.cluster_id && !recoveries.proofs.is_empty() {
            self.pass(UNLISTED, report);
        }
    }

    fn pass(&self, from: u64, report: Option<Report>) {
        if let Some(report) = report {
            _ = self.answers.send((from, report));
        }
    }
}
