//! Opens connections to peers, and checks which member answers.

use std::error::Error as _;
use std::io;
use std::iter::successors;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::Uri;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt as _, TryFutureExt as _};
use hyper_util::rt::TokioIo;
use prost::Message as _;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};
use tower::service_fn;

use super::config::TransportConfig;
use super::handshake::{self, status_text};
use super::inbox::PeerIdentity;
use super::keys::{Challenge, Purpose, signer};
use super::logging::{error_text, one_line};
use super::recovery_proofs;
use super::shared::{Shared, lock};
use crate::net::resolver;
use crate::net::tcp;
use crate::net::unix_socket;
use crate::net::url::HttpUrl;
use crate::proto::peer::peer_client::PeerClient;
use crate::proto::peer::{IdentifyRequest, IdentifyResponse, Identity, UNLISTED};
use crate::proto::state::Member;
use crate::tls::{SecureStream, TlsPort};

/// The largest answer, in bytes. It has space for 64 members with their URLs, and thousands of ids
/// of removed members.
const ANSWER_BYTES_MAX: usize = 1 << 20;

const PROXY_HINT: &str = "; if this repeats, a proxy without HTTP/2 is the likely cause: let it forward TCP instead. \
     Or that member still runs etcd, or has other settings for the cluster secret";

/// A connection to a member that has proved its identity.
pub(super) struct MemberConnection {
    pub(super) channel: Channel,
    pub(super) url: String,
    pub(super) incarnation: u64,
    /// What the member signed.
    pub(super) identity: Identity,
    /// The metadata of requests, which are valid on this connection only.
    handshake: MetadataMap,
}

impl MemberConnection {
    /// Creates a request for this connection.
    pub(super) fn request<T>(&self, message: T) -> Request<T> {
        Request::from_parts(self.handshake.clone(), tonic::Extensions::default(), message)
    }
}

/// Connects to a member at `url`, and verifies that it is the one. If `report` is set, also asks for its
/// view of the cluster.
///
/// # Errors
/// The reason why there is no connection, with the URL.
pub(super) async fn connect(
    shared: &Shared,
    to: u64,
    url: &str,
    report: bool,
) -> Result<MemberConnection, String> {
    let found = identify(shared, to, url, None, report).await?;
    check_member(shared, to, report, &found).map_err(|reason| format!("{url}: {reason}"))?;
    Ok(found)
}

/// Like [`connect`], but accepts whoever answers. `address` is one of those that the host of `url` has.
pub(super) async fn identify(
    shared: &Shared,
    to: u64,
    url: &str,
    address: Option<SocketAddr>,
    report: bool,
) -> Result<MemberConnection, String> {
    let (started, extra) = (Instant::now(), lock(&shared.extra_time).for_peer(to));
    let attempt = async {
        let channel =
            dial(url, address, &shared.config, extra).await.map_err(|DialError { reason, is_refused }| {
                if is_refused && to != UNLISTED {
                    shared.inbox.port_closed(to);
                }
                reason
            })?;
        let challenge: Challenge = rand::random();
        let question = IdentifyRequest {
            asker: shared.identity.member_id,
            challenge: challenge.to_vec().into(),
            report,
            cluster: shared.identity.cluster_id,
            member: to,
            incarnation: shared.inbox.known_incarnation(to),
            disputed: shared.inbox.disputed_recoveries(),
        };
        let mut client = PeerClient::new(channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX);
        let answer = client.identify(question).await.map_err(|status| no_answer(&status))?.into_inner();
        let (identity, incarnation) = check_signatures(shared.identity.member_id, &challenge, &answer)?;
        let handshake = handshake::write(&shared.identity, to, &identity.connection);
        Ok(MemberConnection { channel, url: url.to_owned(), incarnation, identity, handshake })
    };
    let result = timeout(shared.config.handshake_timeout + extra, attempt).await;
    if shared.config.tls.is_some() || shared.config.secret.is_some() {
        lock(&shared.extra_time).record(to, started.elapsed(), matches!(result, Ok(Ok(_))));
    }
    result
        .unwrap_or_else(|_| Err("the member does not answer".to_owned()))
        .map_err(|reason| format!("{url}: {reason}"))
}

/// Another process that has the key of this member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundCopy {
    /// Where it answers.
    pub url: String,
    /// Whether it has said that it started after this one.
    pub is_later: bool,
}

/// Asks at all these URLs at once for a copy of this member, which has run for `running_ns`.
pub(crate) async fn find_copy(
    own: &PeerIdentity,
    running_ns: u64,
    config: &TransportConfig,
    urls: &[String],
) -> Option<FoundCopy> {
    let ask = async |url: &String| {
        let channel = dial(url, None, config, Duration::ZERO).await.ok()?;
        let (asker, challenge) = (own.member_id, rand::random::<Challenge>());
        let question = IdentifyRequest {
            asker,
            challenge: challenge.to_vec().into(),
            cluster: own.cluster_id,
            member: asker,
            ..IdentifyRequest::default()
        };
        let answer = PeerClient::new(channel)
            .max_decoding_message_size(ANSWER_BYTES_MAX)
            .identify(question)
            .await
            .ok()?;
        let (identity, incarnation) = check_signatures(asker, &challenge, answer.get_ref()).ok()?;
        let is_copy =
            incarnation == own.key.fingerprint() && identity.process != own.process_key.fingerprint();
        // The other time was read later, so two copies never both take the other for the later one.
        is_copy
            .then(|| FoundCopy { url: url.clone(), is_later: (1..running_ns).contains(&identity.running_ns) })
    };
    let mut answers: FuturesUnordered<_> =
        urls.iter().map(|url| timeout(config.handshake_timeout, ask(url))).collect();
    while let Some(answer) = answers.next().await {
        if let Ok(Some(copy)) = answer {
            return Some(copy);
        }
    }
    None
}

/// Describes the failure of the first call on a new connection.
fn no_answer(status: &Status) -> String {
    // A status that a member has sent has no source.
    let hint = if status.source().is_some() { PROXY_HINT } else { "" };
    format!("{}{hint}", status_text(status))
}

/// Returns the signed answer to this challenge, and the fingerprint of its key.
fn check_signatures(
    asker: u64,
    challenge: &Challenge,
    answer: &IdentifyResponse,
) -> Result<(Identity, u64), String> {
    let IdentifyResponse { identity: signed, public_key, signature } = answer;
    let incarnation = signer(Purpose::Identify, public_key, signed, signature);
    let incarnation = incarnation.ok_or("the answer has no valid signature")?;
    let mut identity = Identity::decode(signed.clone()).map_err(|error| error.to_string())?;
    if identity.asker != asker || identity.challenge != challenge[..] {
        return Err("the answer is for another question".to_owned());
    }
    if let Some(recoveries) = identity.report.as_mut().and_then(|report| report.recoveries.as_mut()) {
        recovery_proofs::drop_invalid(recoveries);
    }
    Ok((identity, incarnation))
}

/// Checks that an answer comes from a member, and from the data directory that the cluster knows.
pub(super) fn check_member(
    shared: &Shared,
    to: u64,
    for_report: bool,
    found: &MemberConnection,
) -> Result<(), String> {
    let (own, identity, incarnation) = (&shared.identity, &found.identity, found.incarnation);
    let known = shared.inbox.known_incarnation(to);
    let membership = identity.report.as_ref().and_then(|report| report.membership.as_ref());
    // A wiped member lists the founders. If one of them was replaced at the same address, its successor
    // reports in its place.
    let is_successor = for_report
        && (known, shared.inbox.known_incarnation(identity.member)) == (0, 0)
        && membership.is_some_and(|membership| membership.removed.contains(&to));
    if identity.cluster != own.cluster_id || (identity.member != to && !is_successor) {
        let hint = if identity.cluster == own.cluster_id {
            ""
        } else {
            "; if both are new, compare their -initial-cluster and -initial-cluster-token, or their -discovery"
        };
        return Err(format!(
            "this is the address of member {:x} of cluster {:x}, not of member {to:x} of cluster {:x}{hint}",
            identity.member, identity.cluster, own.cluster_id
        ));
    }
    let is_retired = |member: &Member| shared.config.retired_incarnations.contains(&member.incarnation);
    if membership.is_some_and(|membership| membership.members.iter().any(is_retired)) {
        let reason =
            format!("member {to:x} was left out of `quorate swap back`, and has the data of that swap");
        if shared.left_out_log.allows() {
            tracing::warn!(
                "{reason}. It is ignored. Stop it, and replace it like a dead machine (deploy/members.md)"
            );
        }
        return Err(reason);
    }
    if known != 0 && known != incarnation {
        let mut members = membership.iter().flat_map(|membership| &membership.members);
        shared.inbox.replaced(to, members.any(|member| (member.id, member.incarnation) == (to, incarnation)));
        return Err(format!("member {to:x} has another data directory than the one that the cluster knows"));
    }
    Ok(())
}

/// Why there is no connection.
#[derive(Debug)]
pub(super) struct DialError {
    reason: String,
    /// The host has answered that nothing listens at the port.
    is_refused: bool,
}

impl From<String> for DialError {
    fn from(reason: String) -> Self {
        Self { reason, is_refused: false }
    }
}

/// Connects to `http://host:port`, `https://host:port` or a Unix socket. Resolves the host name each time, unless
/// it gets an `address`.
///
/// Only the TLS handshake gets the `extra` time. A busy host accepts a TCP connection at once, and
/// a longer wait for one would delay the reconnection after a partition.
pub(super) async fn dial(
    url: &str,
    address: Option<SocketAddr>,
    config: &TransportConfig,
    extra: Duration,
) -> Result<Channel, DialError> {
    let (path, target) = HttpUrl::socket_of(url).unzip();
    let target = target.map_or_else(|| url.to_owned(), String::from);
    let endpoint = Endpoint::from_shared(target).map_err(|error| format!("{url:?} is not a URL: {error}"))?;
    let endpoint = endpoint
        .connect_timeout(config.connect_timeout)
        .http2_keep_alive_interval(config.ping_interval)
        .keep_alive_timeout(config.ping_timeout)
        .keep_alive_while_idle(true);
    let scheme = endpoint.uri().scheme_str();
    let tls = if scheme == Some("https") { &config.tls } else { &config.secret };
    let place = match (path, address) {
        (Some(path), _) => Place::Socket(path),
        (None, Some(address)) => Place::Addresses(vec![address]),
        (None, None) => Place::resolve(endpoint.uri(), config.connect_timeout).await?,
    };
    let connected = match (scheme, tls) {
        (Some("http"), None) => {
            endpoint
                .connect_with_connector(service_fn(move |_: Uri| place.clone().open().map_ok(TokioIo::new)))
                .await
        }
        (Some("http" | "https"), Some(tls)) => {
            let (tls, limit) = (tls.clone(), config.connect_timeout);
            let connector = service_fn(move |url| connect_with_tls(tls.clone(), url, place.clone(), limit));
            endpoint.connect_timeout(limit + extra).connect_with_connector(connector).await
        }
        (Some("https"), None) => return Err("this member has no -peer-cert-file".to_owned().into()),
        _ => return Err(format!("{url:?} is neither an http:// nor an https:// URL").into()),
    };
    connected.map_err(|error| {
        let mut causes = successors(error.source(), |&cause| cause.source());
        let is_refused = causes.any(|cause| {
            cause.downcast_ref::<io::Error>().is_some_and(|io| io.kind() == io::ErrorKind::ConnectionRefused)
        });
        DialError { reason: error_text(&error), is_refused }
    })
}

/// Where a URL leads.
#[derive(Clone)]
enum Place {
    /// The path of a Unix socket. The host of the URL is only the name in the certificate.
    Socket(String),
    Addresses(Vec<SocketAddr>),
}

impl Place {
    async fn resolve(url: &Uri, patience: Duration) -> Result<Self, String> {
        let port = url.port_u16().unwrap_or(if url.scheme_str() == Some("https") { 443 } else { 80 });
        let addresses = resolver::resolve(host(url).unwrap_or_default(), port, patience).await;
        addresses.map(Self::Addresses).map_err(|error| one_line(&error.to_string()))
    }

    async fn open(self) -> io::Result<TcpStream> {
        let socket = match self {
            Self::Socket(path) => return unix_socket::connect(&path).await,
            Self::Addresses(addresses) => tcp::connect(&addresses).await?,
        };
        socket.set_nodelay(true)?;
        Ok(socket)
    }
}

async fn connect_with_tls(
    tls: Arc<TlsPort>,
    url: Uri,
    place: Place,
    tcp_timeout: Duration,
) -> io::Result<TokioIo<SecureStream>> {
    let socket = timeout(tcp_timeout, place.open()).await??;
    tls.connect(host(&url).unwrap_or_default(), socket).await.map(TokioIo::new)
}

/// Returns the host of a URL, without the brackets of an IPv6 address.
pub(super) fn host(url: &Uri) -> Option<&str> {
    url.host().map(|host| host.trim_matches(['[', ']']))
}
