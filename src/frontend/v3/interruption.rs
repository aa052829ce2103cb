//! The reasons for which a member ends a long call: its shutdown, `hasleader`, and being cut off.

use super::error;
use crate::frontend::shared::app::App;
use crate::frontend::shared::resuming;
use crate::frontend::shared::state::ConnectionState;
use crate::member::BackendError;
use hyper::HeaderMap;
use hyper::header::HeaderName;
use tonic::Status;

pub(super) const WATCH: &str = "/etcdserverpb.Watch/Watch";
const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

/// The names in gRPC and at the gateway.
static HAS_LEADER: [HeaderName; 2] =
    [HeaderName::from_static("hasleader"), HeaderName::from_static("grpc-metadata-hasleader")];

/// A call with `hasleader` ends after this number of election timeouts without a leader, as in etcd.
const LEADERLESS_TIMEOUTS: u32 = 3;

/// Why a member ends a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Interruption {
    Shutdown,
    NoLeader,
    /// The client should continue at another member. etcd would leave the call open.
    CutOff,
}

impl From<Interruption> for Status {
    fn from(interruption: Interruption) -> Self {
        match interruption {
            Interruption::Shutdown => BackendError::Stopped.into(),
            Interruption::NoLeader => BackendError::NoLeader.into(),
            // etcd's client would give a watch up after "no leader".
            Interruption::CutOff => error::cut_off(),
        }
    }
}

/// Which interruptions apply to a call.
#[derive(Clone, Copy)]
pub(super) struct Interruptions {
    pub(super) needs_leader: bool,
    /// Whether the call ends while this member is cut off, because its client continues elsewhere.
    pub(super) resumes: bool,
    /// See [`resuming::is_own_client`].
    pub(super) is_own_client: bool,
    is_watch: bool,
    /// Whether a call with `hasleader` continues elsewhere if this member stalls.
    moves_in_stall: bool,
}

impl Interruptions {
    pub(super) fn of(path: &str, headers: &HeaderMap) -> Self {
        let needs_leader =
            HAS_LEADER.iter().any(|name| headers.get(name).is_some_and(|value| value == "true"));
        let resumes = match path {
            WATCH => !needs_leader && resuming::resumes_streams(headers),
            KEEP_ALIVE => resuming::resumes_streams(headers),
            _ => false,
        };
        let is_watch = path == WATCH;
        let is_own_client = is_watch && resuming::is_own_client(headers);
        let moves_in_stall = !is_watch || resuming::resumes_streams(headers);
        Self { needs_leader, resumes, is_own_client, is_watch, moves_in_stall }
    }

    /// Waits for a reason to end the call.
    pub(super) async fn wait(self, app: &App, connection: &ConnectionState) -> Interruption {
        let leaderless = app.config.timeouts.election_timeout * LEADERLESS_TIMEOUTS;
        let cut_off = async {
            if self.is_watch {
                resuming::cut_off_with_back_off(app, connection).await;
            } else {
                // A keep-alive cannot succeed here, and its lease would end during a longer pause.
                resuming::cut_off(app).await;
            }
        };
        tokio::select! {
            () = app.shutdown.cancelled() => Interruption::Shutdown,
            () = leader_lost(app), if self.needs_leader => self.no_leader(app),
            // A member that can only receive still knows its leader.
            () = app.member.cut_off_for(leaderless), if self.needs_leader => self.no_leader(app),
            () = cut_off, if self.resumes => Interruption::CutOff,
        }
    }

    /// A stalled member cannot tell whether the cluster has a leader, so its clients should try another member.
    fn no_leader(self, app: &App) -> Interruption {
        if self.moves_in_stall && app.member.is_stalled() {
            Interruption::CutOff
        } else {
            Interruption::NoLeader
        }
    }
}

async fn leader_lost(app: &App) {
    let mut timeouts = 0;
    while timeouts < LEADERLESS_TIMEOUTS {
        tokio::time::sleep(app.config.timeouts.election_timeout).await;
        timeouts = if app.member.status().condition.leader == 0 { timeouts + 1 } else { 0 };
    }
}
