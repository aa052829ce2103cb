//! A service with a member inside. Its replicas share settings, find each other, and elect a leader.
//! `deploy/embed.md` explains it, and `service.yaml` runs it on Kubernetes.
//!
//! It serves HTTP on port 8080, keeps its data in `./data`, and reads these environment variables:
//!
//! - `HOST`: the name or address at which the other replicas reach port 7001 of this one.
//! - `SECRET_FILE`: the file with the secret of all replicas.
//! - `FOUNDERS`: the hosts that create the cluster, separated by commas. Or `DISCOVERY`: a discovery URL.
//! - `ALL_REPLICAS`, optional: a DNS name for all hosts.
//! - `RESTORE`, optional: a backup for a new cluster.

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use quorate::v3::{Client, Keys};
use quorate::{Config, Error, LeaveError, Server};
use std::env;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::RwLock;

type Failure = Box<dyn std::error::Error>;

/// The status and the text of a failed request.
type Refusal = (StatusCode, String);

/// `None` while the member starts, and while it leaves.
type Member = Arc<RwLock<Option<Server>>>;

const PEER_PORT: u16 = 7001;
const TTL: Duration = Duration::from_secs(6);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    tracing_subscriber::fmt::init();
    let config = config()?;
    let mut terminate = signal(SignalKind::terminate())?;

    // The start may wait for the other founders, so the probes must be answered before it.
    let member = Member::default();
    // The first address covers IPv4 too. The second one is for a machine without IPv6.
    let everywhere: [SocketAddr; 2] =
        [(Ipv6Addr::UNSPECIFIED, 8080).into(), (Ipv4Addr::UNSPECIFIED, 8080).into()];
    let listener = TcpListener::bind(&everywhere[..]).await?;
    tokio::spawn(axum::serve(listener, routes(member.clone())).into_future());

    let ended = tokio::select! {
        ended = run(config, &member) => ended,
        _ = terminate.recv() => Ok(()),
        _ = tokio::signal::ctrl_c() => Ok(()),
    };

    // `run` has dropped its registration and its leadership. `leave` removes both, and gives up the vote.
    let Some(server) = member.write().await.take() else { return ended };
    match server.leave().await {
        Err(LeaveError::StillMember(reason)) => println!("keep the disk of this replica: {reason}"),
        left => left?,
    }
    ended
}

fn config() -> Result<Config, Failure> {
    let required = |name| env::var(name).map_err(|error| format!("{name}: {error}"));
    let (host, secret_file) = (required("HOST")?, required("SECRET_FILE")?);
    let secret = std::fs::read_to_string(&secret_file).map_err(|error| format!("{secret_file}: {error}"))?;

    let mut config = Config::new(&host, "data")
        .peer_url((&host, PEER_PORT))
        .cluster_secret(secret)
        .keep_voters(3, Duration::from_secs(30 * 60))
        .memory_bytes(512 << 20);
    config.listen_peer_urls = vec![("::", PEER_PORT).into()];
    if let Ok(name) = env::var("ALL_REPLICAS") {
        config.peers = vec![(name, PEER_PORT).into()];
    }
    config.restore = env::var_os("RESTORE").map(Into::into);

    if let Ok(url) = env::var("DISCOVERY") {
        return Ok(config.discovery(url));
    }
    Ok(config.initial_cluster(required("FOUNDERS")?.split(',').map(|host| (host, (host, PEER_PORT)))))
}

/// Runs through outages, and fails when the member has stopped, for example because of its disk.
async fn run(config: Config, member: &Member) -> Result<(), Failure> {
    let host = config.name.clone();
    let server = Server::start(config).await?;
    let v3 = server.client().v3();
    *member.write().await = Some(server);

    let _registration = loop {
        match v3.register(format!("/instances/{host}"), &host, TTL).await {
            Err(error) if error.is_transient() && is_alive(member).await => tokio::time::sleep(TTL / 6).await,
            registered => break registered?,
        }
    };
    tokio::try_join!(follow(&v3), lead(&v3, &host))?;
    Ok(())
}

async fn follow(v3: &Client) -> Result<(), Error> {
    let mut view = v3.follow_allow_stale(Keys::prefix("/instances/")).await?;
    loop {
        let instances = view.current();
        let hosts: Vec<_> = instances.iter().map(|kv| String::from_utf8_lossy(&kv.value)).collect();
        println!("instances: {}{}", hosts.join(" "), if view.is_stale() { " (stale)" } else { "" });
        view.changed().await?;
    }
}

async fn lead(v3: &Client, host: &str) -> Result<(), Error> {
    loop {
        let leadership = v3.campaign("/leader", host, TTL).await?;
        println!("role: leader with the token {}", leadership.token());
        leadership.lost().await;
        println!("role: candidate");
    }
}

fn routes(member: Member) -> Router {
    Router::new()
        .route("/readyz", get(readiness))
        .route("/livez", get(liveness))
        .route("/metrics", get(metrics))
        .route("/settings/{name}", get(read_setting).put(write_setting))
        .with_state(member)
}

/// Fails until the cluster can lose another replica, so that an update keeps the quorum.
async fn readiness(State(member): State<Member>) -> Result<(), Refusal> {
    match member.read().await.as_ref().ok_or_else(no_member)?.health() {
        // All replicas reach the quota together, and reads and deletes still work.
        Ok(()) | Err(Error::NoSpace(_)) => Ok(()),
        Err(error) => Err(unavailable(error)),
    }
}

async fn liveness(State(member): State<Member>) -> StatusCode {
    if is_alive(&member).await { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}

/// A restart helps only a member that has stopped.
async fn is_alive(member: &Member) -> bool {
    !matches!(member.read().await.as_ref().map(Server::health), Some(Err(Error::Stopped(_))))
}

async fn metrics(State(member): State<Member>) -> Result<String, Refusal> {
    Ok(member.read().await.as_ref().ok_or_else(no_member)?.metrics().await)
}

async fn read_setting(State(member): State<Member>, Path(name): Path<String>) -> Result<Vec<u8>, Refusal> {
    let found = client(&member).await?.get(format!("/settings/{name}")).await.map_err(unavailable)?;
    found.map(|kv| kv.value.into()).ok_or((StatusCode::NOT_FOUND, "there is no such setting".to_owned()))
}

/// After an error, the caller can repeat the request, because the same value may be written twice.
async fn write_setting(
    State(member): State<Member>,
    Path(name): Path<String>,
    value: String,
) -> Result<(), Refusal> {
    client(&member).await?.put(format!("/settings/{name}"), value).await.map(drop).map_err(unavailable)
}

async fn client(member: &Member) -> Result<Client, Refusal> {
    Ok(member.read().await.as_ref().ok_or_else(no_member)?.client().v3())
}

fn no_member() -> Refusal {
    unavailable("the member is starting or leaving")
}

fn unavailable(reason: impl std::fmt::Display) -> Refusal {
    (StatusCode::SERVICE_UNAVAILABLE, reason.to_string())
}
