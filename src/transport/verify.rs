//! Finds the process of a peer: at its listed address or, if it has moved, at another one.
//!
//! A caller has already proved that it has the key of the member. But a copy of the data directory
//! contains the same key, and two copies would vote twice. So only the process that answers at the
//! listed address is accepted. If none answers there as this member, the caller may name another
//! address, where it must answer.
//!
//! A member may move before the cluster has recorded its key. If its ID is the fingerprint of that key, the ID
//! takes the place of the record. Otherwise, only an address from this member's own `-initial-cluster` counts,
//! or one that the cluster has listed since. A new member knows no keys until it gets its first entries.
//!
//! As long as no key is recorded for a member, any host can claim to be it. False claims must be cheap,
//! and must not lock out the real member. Therefore, only [`WAITING_MAX`] callers can wait at a time, the
//! member is asked at most [`QUESTIONS_PER_SECOND`] times per second, and its answer is reused for later
//! callers.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::http::Uri;
use futures_util::future::select_ok;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, Semaphore, watch};
use tokio::time::sleep;

use super::dial::{MemberConnection, connect, host};
use super::handshake::Caller;
use super::shared::{Shared, lock};
use crate::tls::RemoteCertificate;

/// Part of each error about a member whose own peer URLs are not the listed ones. `quorate status` looks for it.
pub(crate) const OTHER_ADDRESS: &str = "the member has another address than the cluster lists";

/// Part of the error for a caller that does not answer at its own address. `quorate status` looks for it.
pub(crate) const ONE_WAY: &str = "a firewall may be open in only one direction";

/// How often this member asks the same peer because of callers.
const QUESTIONS_PER_SECOND: u32 = 10;

/// How many callers may wait for the answer of the same peer. Further callers are rejected and must
/// retry.
const WAITING_MAX: usize = 4;

/// How often the listed address is tried while there is a connection to another one.
const LISTED_ADDRESS_INTERVAL: Duration = Duration::from_secs(2);

/// The URLs at which a peer may answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Addresses {
    /// The URLs that the cluster lists.
    pub(super) listed: Vec<String>,
    /// The URLs that another member lists. Its state may be newer.
    pub(super) introduced: Vec<String>,
    /// The URLs at which the peer answered when it no longer did at the listed ones.
    pub(super) moved_to: Vec<String>,
    /// URLs from the configuration of this member, or from a discovery service. They may be wrong.
    pub(super) hints: Vec<String>,
}

impl Addresses {
    /// Returns all URLs, in the order in which they should be tried.
    fn all(&self) -> Vec<String> {
        let mut all = self.listed.clone();
        for url in self.moved_to.iter().chain(&self.introduced).chain(&self.hints) {
            if !all.contains(url) {
                all.push(url.clone());
            }
        }
        all
    }
}

/// Identifies the process of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Process {
    incarnation: u64,
    id: u64,
}

/// Finds one peer, and verifies callers that claim to be it.
pub(super) struct Verifier {
    shared: Arc<Shared>,
    peer: u64,
    pub(super) addresses: watch::Sender<Addresses>,
    /// The process that was found last.
    found: Mutex<Option<Process>>,
    /// When the peer was last asked because of a caller. Locked while it is being asked.
    last_asked: Arc<AsyncMutex<Option<Instant>>>,
    waiting: Semaphore,
}

impl Verifier {
    pub(super) fn new(shared: Arc<Shared>, peer: u64, addresses: Addresses) -> Arc<Self> {
        let (found, last_asked) = Default::default();
        let (addresses, waiting) = (watch::Sender::new(addresses), Semaphore::new(WAITING_MAX));
        Arc::new(Self { shared, peer, addresses, found, last_asked, waiting })
    }

    /// Returns the URLs at which to call the peer, in the order in which they should be tried.
    pub(super) fn urls(&self) -> Vec<String> {
        self.addresses.borrow().all()
    }

    /// Returns the listed URLs, and the other ones.
    pub(super) fn urls_by_source(&self) -> (Vec<String>, Vec<String>) {
        // A statement of its own releases the lock, which `urls` takes again.
        let listed = self.addresses.borrow().listed.clone();
        self.urls().into_iter().partition(|url| listed.contains(url))
    }

    /// Returns whether a process with this key counts as the peer at a URL that is not listed. The callers have
    /// compared the key with the recorded one.
    fn may_move_to(&self, incarnation: u64, url: &str) -> bool {
        let is_configured = || {
            self.addresses.borrow().hints.iter().any(|hint| hint == url)
                && self.shared.config.configured_urls.iter().any(|configured| configured.as_str() == url)
        };
        let is_introduced = || self.addresses.borrow().introduced.iter().any(|introduced| introduced == url);
        incarnation == self.peer
            || self.shared.inbox.known_incarnation(self.peer) != 0
            || is_configured()
            || is_introduced()
    }

    /// Returns whether a certificate is for the host of a listed URL. A member that has moved is also
    /// recognized by the URLs that it names, if it may move there.
    fn is_certified(&self, caller: &Caller, certificate: &RemoteCertificate) -> bool {
        let mut urls = self.addresses.borrow().listed.clone();
        urls.extend(caller.urls.iter().filter(|url| self.may_move_to(caller.incarnation, url)).cloned());
        let urls: Vec<Uri> = urls.iter().filter_map(|url| url.parse().ok()).collect();
        certificate.fits_caller(urls.iter().filter_map(host))
    }

    /// Returns when `url` is no longer an address of the peer.
    pub(super) async fn abandoned(&self, url: &str) {
        let mut addresses = self.addresses.subscribe();
        let _ = addresses.wait_for(|addresses| addresses.all().iter().all(|known| known != url)).await;
    }

    /// Checks that a caller is the process of this peer. `certificate` is `None` if the connection is not
    /// encrypted.
    ///
    /// # Errors
    /// The reason why the caller could not be verified.
    pub(super) async fn verify(
        self: &Arc<Self>,
        caller: &Caller,
        certificate: Option<&RemoteCertificate>,
    ) -> Result<(), String> {
        if certificate.is_some_and(|certificate| !self.is_certified(caller, certificate)) {
            return Err("its certificate is for another host than its peer URLs".to_owned());
        }
        let process = Process { incarnation: caller.incarnation, id: caller.process };
        if *lock(&self.found) == Some(process) {
            return Ok(());
        }
        let Ok(_permit) = self.waiting.try_acquire() else {
            return Err("too many callers claim to be this member".to_owned());
        };
        let last_asked = self.last_asked.clone().lock_owned().await;
        if *lock(&self.found) == Some(process) {
            return Ok(());
        }
        // A separate task, so that it completes even if this caller disconnects. Otherwise, callers
        // that disconnect early could prevent the verification of the real member.
        let search =
            tokio::spawn(self.clone().find_rate_limited(last_asked, caller.incarnation, caller.urls.clone()));
        let found = search.await.unwrap_or_else(|error| Err(error.to_string()))?;
        let answered = Process { incarnation: found.incarnation, id: found.identity.process };
        if answered == process {
            Ok(())
        } else if answered.incarnation == process.incarnation {
            Err(format!(
                "another process with the same data answers at {}: two members use copies of one data directory",
                found.url
            ))
        } else {
            Err(format!("the member at {} did not make this call", found.url))
        }
    }

    async fn find_rate_limited(
        self: Arc<Self>,
        mut last_asked: OwnedMutexGuard<Option<Instant>>,
        incarnation: u64,
        named: Vec<String>,
    ) -> Result<MemberConnection, String> {
        if let Some(last) = *last_asked {
            sleep((Duration::from_secs(1) / QUESTIONS_PER_SECOND).saturating_sub(last.elapsed())).await;
        }
        *last_asked = Some(Instant::now());
        let found = self.find(incarnation, named).await?;
        let process = Process { incarnation: found.incarnation, id: found.identity.process };
        *lock(&self.found) = Some(process);
        Ok(found)
    }

    /// Finds the peer at a listed address, or at one that a caller with its key named.
    async fn find(&self, incarnation: u64, named: Vec<String>) -> Result<MemberConnection, String> {
        let listed = self.addresses.borrow().listed.clone();
        let reason = match self.ask(&listed, false).await {
            Ok(found) => return Ok(found),
            Err(reason) => format!("the member does not answer at its listed address ({reason})"),
        };
        if named == listed {
            return Err(format!("{ONE_WAY}: {reason}"));
        }
        let disagreement = format!("{OTHER_ADDRESS}, {}: {reason}", named.join(","));
        if !named.iter().all(|url| self.may_move_to(incarnation, url)) {
            return Err(format!(
                "{disagreement}. It has never reached the cluster, so nothing proves that it has moved. Start it at \
                 the listed address, correct -initial-cluster on all machines, or empty its data directory"
            ));
        }
        let found = self.ask(&named, false).await;
        let found = found.map_err(|error| format!("{disagreement}, nor at that one ({error})"))?;
        self.addresses.send_modify(|addresses| addresses.moved_to = named);
        Ok(found)
    }

    /// Connects to the peer at a URL.
    ///
    /// Another host could forward the answer of the peer, and later change the messages. So if the cluster
    /// does not list the URL, the peer must confirm that it is one of its own.
    ///
    /// # Errors
    /// The reason why there is no connection, with the URL.
    pub(super) async fn connect(&self, url: &str, report: bool) -> Result<MemberConnection, String> {
        let found = connect(&self.shared, self.peer, url, report).await?;
        let own = &found.identity.peer_urls;
        if self.addresses.borrow().listed.iter().any(|listed| listed == url) {
            return Ok(found);
        }
        if !own.iter().any(|own| own == url) {
            return Err(format!("{url}: the member there has other peer URLs: {}", own.join(",")));
        }
        if !self.may_move_to(found.incarnation, url) {
            return Err(format!(
                "{url}: {OTHER_ADDRESS}, and has never reached the cluster at the listed one"
            ));
        }
        Ok(found)
    }

    /// Asks at all URLs at the same time and returns the first valid answer, because some of them may be
    /// unreachable from here.
    pub(super) async fn ask(&self, urls: &[String], report: bool) -> Result<MemberConnection, String> {
        if urls.is_empty() {
            return Err("there is no address".to_owned());
        }
        let answers = urls.iter().map(|url| Box::pin(self.connect(url, report)));
        select_ok(answers).await.map(|(answer, _)| answer)
    }

    /// Changes the addresses.
    pub(super) fn set_addresses(&self, change: impl FnOnce(&mut Addresses)) {
        self.addresses.send_if_modified(|addresses| {
            let before = addresses.clone();
            change(addresses);
            *addresses != before
        });
    }

    /// Follows a peer to which there is a connection at `url`. While the cluster lists other URLs, and the
    /// peer does not answer there, tells this member where it is. Returns when the peer answers at a listed
    /// URL again.
    pub(super) async fn follow(&self, url: &str) {
        let mut addresses = self.addresses.subscribe();
        let mut logged = Vec::new();
        loop {
            let moved = |addresses: &Addresses| !addresses.listed.iter().any(|listed| listed == url);
            if addresses.wait_for(moved).await.is_err() {
                return;
            }
            sleep(LISTED_ADDRESS_INTERVAL).await;
            let Addresses { listed, moved_to, .. } = addresses.borrow().clone();
            if listed.iter().any(|listed| listed == url) {
                // The cluster has stored the move meanwhile.
                continue;
            }
            if self.ask(&listed, false).await.is_ok() {
                return;
            }
            if moved_to.is_empty() {
                continue;
            }
            if logged != moved_to {
                let (peer, urls) = (format_args!("{:x}", self.peer), moved_to.join(","));
                tracing::info!(peer, urls, "a member has moved: updating its peer URLs");
                logged.clone_from(&moved_to);
            }
            self.shared.inbox.moved(self.peer, moved_to);
        }
    }
}
