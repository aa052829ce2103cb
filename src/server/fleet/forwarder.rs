//! Lets a daemon that has found its cluster full forward its clients, until the cluster has a place for it.

use crate::server::StartError;
use crate::server::config::{Config, HttpUrl};
use crate::server::fleet::client::Applicant;
use crate::server::fleet::proof::{JoinAnswer, JoinRequest, Verdict};
use crate::server::relay::Relay;
use crate::server::running::Server;
use crate::server::start::listen::{listen, listen_on_sockets};
use crate::server::tls::TlsPorts;
use crate::unix_socket::Acceptor;
use rand::seq::SliceRandom as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The phase of the start while the daemon forwards.
pub(crate) const FORWARDING: &str =
    "the cluster is full: forwarding clients to its members until it has a place";

/// The pause after a question that no member has decided.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// How long a member that has refused a connection is only tried after all others.
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// Starts the member. While its cluster is full, forwards its clients instead.
///
/// `returning` is the request of a member with data that has just found its cluster full.
pub(crate) async fn launch_when_admitted(
    config: &Config,
    mut warnings: Vec<String>,
    returning: Option<JoinRequest>,
    phase: watch::Sender<String>,
    tasks: &mut JoinSet<()>,
) -> Result<Server, StartError> {
    if returning.is_some() {
        Box::pin(forward_until_admitted(config, returning, &phase, tasks)).await?;
    }
    loop {
        // The tasks of the last attempt have the ports.
        tasks.shutdown().await;
        let launch = Server::launch(config.clone(), std::mem::take(&mut warnings), phase.clone(), tasks);
        match Box::pin(launch).await {
            Err(StartError::Full { .. }) if config.standby => {}
            launched => return launched,
        }
        tasks.shutdown().await;
        Box::pin(forward_until_admitted(config, None, &phase, tasks)).await?;
    }
}

/// The place that the cluster has given is listed with the peer URLs, so the next start finds it.
async fn forward_until_admitted(
    config: &Config,
    returning: Option<JoinRequest>,
    phase: &watch::Sender<String>,
    tasks: &mut JoinSet<()>,
) -> Result<(), StartError> {
    let service = config.discovery_service().expect("only a start with a token finds a cluster full");
    let tls = TlsPorts::open(config)?;
    let mut applicant = Applicant::new(config, service, &tls)?;
    if let Some(request) = returning {
        applicant.request = request;
    }
    let relays =
        Relays { plain: Relay::new(RETRY_DELAY, log_reach), encrypted: Relay::new(RETRY_DELAY, log_reach) };
    tasks.spawn(tls.clone().follow_files());

    let mut known_urls = Vec::new();
    loop {
        let mut pause = RETRY_INTERVAL;
        match applicant.ask_cluster(&known_urls).await {
            Ok(JoinAnswer { verdict: Verdict::Admitted { .. }, .. }) => return Ok(()),
            // A member without a quorum may have an old list.
            Err(_) | Ok(JoinAnswer { verdict: Verdict::Wait { .. }, .. }) => {}
            // It also goes on if the cluster has been closed, or has got users.
            Ok(answer) => {
                relays.set_members(config, &answer);
                if known_urls.is_empty() {
                    relays.listen(config, &tls, tasks).await?;
                    tracing::info!("{FORWARDING}");
                    phase.send_replace(FORWARDING.to_owned());
                }
                known_urls = answer.peer_urls();
                applicant.request.cluster = Some(answer.cluster);
                if let Verdict::Full { sync_interval_ms } = answer.verdict {
                    pause = Duration::from_millis(sync_interval_ms);
                }
            }
        }
        sleep(pause).await;
    }
}

/// TLS passes through, so a client needs a member with its own scheme.
struct Relays {
    plain: Arc<Relay>,
    encrypted: Arc<Relay>,
}

impl Relays {
    fn of(&self, uses_tls: bool) -> Arc<Relay> {
        Arc::clone(if uses_tls { &self.encrypted } else { &self.plain })
    }

    fn set_members(&self, config: &Config, answer: &JoinAnswer) {
        // A member may announce a loopback address, or may have had the address of this machine.
        let own = [&config.listen_client_urls[..], &config.advertise_client_urls[..]].concat();
        let is_own = |url: &HttpUrl| {
            own.iter().any(|own| {
                own.port() == url.port()
                    && (own.host() == url.host()
                        || url.is_unspecified()
                        || (url.is_loopback() && (own.is_unspecified() || own.is_loopback())))
            })
        };
        let urls = answer.members.iter().flat_map(|member| &member.client_urls);
        let mut urls: Vec<HttpUrl> =
            urls.filter_map(|url| url.parse().ok()).filter(|url| !is_own(url)).collect();
        urls.shuffle(&mut rand::rng());
        for uses_tls in [false, true] {
            let fitting = urls.iter().filter(|url| url.is_https() == uses_tls);
            self.of(uses_tls).set_members(fitting.map(HttpUrl::listen_address).collect());
        }
    }

    async fn listen(
        &self,
        config: &Config,
        tls: &TlsPorts,
        tasks: &mut JoinSet<()>,
    ) -> Result<(), StartError> {
        let (urls, tls) = (config.clone().client_sockets(), tls.clients.as_ref());
        for listener in listen(&urls, config.client_listen_fallback, tls, "clients").await? {
            tasks.spawn(self.of(listener.tls.is_some()).serve(Acceptor::Tcp(listener.socket)));
        }
        for (socket, tls) in listen_on_sockets(&config.listen_client_sockets, tls, !urls.is_empty()).await? {
            tasks.spawn(self.of(tls.is_some()).serve(Acceptor::Unix(socket)));
        }
        Ok(())
    }
}

fn log_reach(address: &str, is_reachable: bool) {
    if is_reachable {
        tracing::info!(address, "a member can be reached again");
    } else {
        tracing::warn!(address, "a member cannot be reached: forwarding clients to the others");
    }
}
