//! A service with a member inside. Its replicas share settings, find each other, and elect a leader.
//! `deploy/embed.md` explains it, and `service.yaml` runs it on Kubernetes.
//!
//! It serves HTTP on port 8080, keeps its data in `./data`, and reads these environment variables:
//!
//! - `SECRET_FILE`: the file with the secret of all replicas.
//! - `FOUNDERS`: the hosts that create the cluster, separated by commas. Or `DISCOVERY`: a discovery URL.
//! - `HOST`, optional: the name or address at which the other replicas reach port 7001 of this one.
//! - `ALL_REPLICAS`, optional: a DNS name for all hosts.
//! - `RESTORE`, optional: a backup for a new cluster.
//!
//! After a lost quorum, an operator runs `quorate recover data` beside a replica.

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use quorate::v3::{Client, Keys};
use quorate::{Config, Error, LeaveError, Server, ServerHandle};
use std::env;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

type Failure = Box<dyn std::error::Error>;

/// The status and the text of a failed request.
type Refusal = (StatusCode, String);

const PEER_PORT: u16 = 7001;
const TTL: Duration = Duration::from_secs(6);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    // A full pipe would block this subscriber and `println!`. A real service logs through a queue.
    tracing_subscriber::fmt::init();
    let config = config()?;
    let mut terminate = signal(SignalKind::terminate())?;
    // The first address covers IPv4 too. The second one is for a machine without IPv6.
    let everywhere: [SocketAddr; 2] =
        [(Ipv6Addr::UNSPECIFIED, 8080).into(), (Ipv4Addr::UNSPECIFIED, 8080).into()];
    let listener = TcpListener::bind(&everywhere[..]).await?;

    let (name, member) = (config.name.clone(), Server::spawn(config));
    tokio::spawn(axum::serve(listener, routes(member.clone())).into_future());
    let v3 = member.client().v3();
    // The calls last through outages and recoveries. They fail if the member stops for good.
    let work = async { tokio::try_join!(lead(&v3, &name), follow(&v3)) };
    let ended = tokio::select! {
        ended = work => ended.map(drop),
        _ = terminate.recv() => Ok(()),
        _ = tokio::signal::ctrl_c() => Ok(()),
    };

    // The work has dropped its registration and its leadership. `leave` removes both, and gives up the vote.
    // A service that keeps its disks and at least three replicas should call `shutdown` instead.
    match member.leave().await {
        Err(LeaveError::StillMember(reason)) => println!("keep the disk of this replica: {reason}"),
        left => left?,
    }
    Ok(ended?)
}

fn config() -> Result<Config, Failure> {
    let required = |name| env::var(name).map_err(|error| format!("{name}: {error}"));
    let secret_file = required("SECRET_FILE")?;
    let secret = std::fs::read_to_string(&secret_file).map_err(|error| format!("{secret_file}: {error}"))?;

    let config = match env::var("HOST") {
        Ok(host) => Config::new(&host, "data").peer_url((&host, PEER_PORT)),
        Err(_) => Config::for_host("data").auto_peer_url(PEER_PORT),
    };
    let mut config =
        config.cluster_secret(secret).keep_voters(3, Duration::from_mins(30)).memory_bytes(512 << 20);
    config.listen_peer_urls = vec![("::", PEER_PORT).into()];
    config.peers.extend(env::var("ALL_REPLICAS").map(|name| (name, PEER_PORT).into()));
    config.restore = env::var_os("RESTORE").map(Into::into);

    if let Ok(url) = env::var("DISCOVERY") {
        return Ok(config.discovery(url));
    }
    Ok(config.initial_cluster(required("FOUNDERS")?.split(',').map(|host| (host, (host, PEER_PORT)))))
}

async fn lead(v3: &Client, name: &str) -> Result<(), Error> {
    let _registration = v3.register(format!("/instances/{name}"), name, TTL).await?;
    loop {
        let leadership = v3.campaign("/leader", name, TTL).await?;
        println!("role: leader with the token {}", leadership.token());
        leadership.lost().await;
        println!("role: candidate");
    }
}

async fn follow(v3: &Client) -> Result<(), Error> {
    let mut view = v3.follow_allow_stale(Keys::prefix("/instances/")).await?;
    loop {
        let instances = view.current();
        let names: Vec<_> = instances.iter().map(|kv| String::from_utf8_lossy(&kv.value)).collect();
        println!("instances: {}{}", names.join(" "), if view.is_stale() { " (stale)" } else { "" });
        view.changed().await?;
    }
}

fn routes(member: ServerHandle) -> Router {
    Router::new()
        .route("/readyz", get(readiness))
        .route("/livez", get(liveness))
        .route("/metrics", get(async |State(member): State<ServerHandle>| member.metrics().await))
        .route("/settings/{name}", get(read_setting).put(write_setting).delete(delete_setting))
        .with_state(member)
}

/// Fails until the cluster can lose another replica, so that an update keeps the quorum.
async fn readiness(State(member): State<ServerHandle>) -> Result<(), Refusal> {
    match member.health() {
        // All replicas reach the quota together, and reads and deletes still work.
        Err(Error::NoSpace(_)) => Ok(()),
        health => health.map_err(unavailable),
    }
}

/// A restart helps only a member that has stopped.
async fn liveness(State(member): State<ServerHandle>) -> Result<(), Refusal> {
    match member.health() {
        Err(Error::Stopped(end)) => Err(unavailable(end)),
        _ => Ok(()),
    }
}

async fn read_setting(
    State(member): State<ServerHandle>,
    Path(name): Path<String>,
) -> Result<Vec<u8>, Refusal> {
    let found = member.client().v3().get(format!("/settings/{name}")).await.map_err(unavailable)?;
    found.map(|kv| kv.value.into()).ok_or((StatusCode::NOT_FOUND, "there is no such setting".to_owned()))
}

/// After an error, the caller can repeat the request, because the same value may be written twice.
async fn write_setting(
    State(member): State<ServerHandle>,
    Path(name): Path<String>,
    value: String,
) -> Result<(), Refusal> {
    member.client().v3().put(format!("/settings/{name}"), value).await.map(drop).map_err(unavailable)
}

/// Needs no lock and no leadership, because nobody gets those at the quota.
async fn delete_setting(State(member): State<ServerHandle>, Path(name): Path<String>) -> Result<(), Refusal> {
    member.client().v3().delete(format!("/settings/{name}")).await.map(drop).map_err(unavailable)
}

fn unavailable(reason: impl std::fmt::Display) -> Refusal {
    (StatusCode::SERVICE_UNAVAILABLE, reason.to_string())
}
