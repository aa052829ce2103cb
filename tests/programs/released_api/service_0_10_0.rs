//! The complete service in the documentation of 0.10.0. Only compiled.

#![allow(unused, clippy::pedantic, reason = "the example stays as it was")]

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use quorate::v3::{Client, Keys};
use quorate::{Config, Error, LeaveError, Server, StopCause};
use std::convert::Infallible;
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

/// `None` while the member starts, and while it leaves. A recovery holds the write lock.
type Member = Arc<RwLock<Option<Server>>>;

const PEER_PORT: u16 = 7001;
const TTL: Duration = Duration::from_secs(6);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    // A full pipe would block this subscriber and `println!`. A real service logs through a queue.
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
    // The clients of the service must not be able to start a recovery.
    let local = [SocketAddr::from((Ipv4Addr::LOCALHOST, 8081))];
    let admin = Router::new().route("/recovery", get(plan_recovery).put(recover)).with_state(member.clone());
    tokio::spawn(axum::serve(TcpListener::bind(&local[..]).await?, admin).into_future());

    let ended = tokio::select! {
        ended = run(config, &member) => ended,
        _ = terminate.recv() => Ok(()),
        _ = tokio::signal::ctrl_c() => Ok(()),
    };

    // `run` has dropped its registration and its leadership. `leave` removes both, and gives up the vote.
    // A service that keeps its disks and at least three replicas should call `shutdown` instead.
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
        .keep_voters(3, Duration::from_mins(30))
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

/// Runs through outages and recoveries. Fails if the member stops for another reason, such as its disk.
async fn run(config: Config, member: &Member) -> Result<(), Failure> {
    let host = &config.name;
    loop {
        let Ok(v3) = client(member).await else {
            let server = Server::start(config.clone()).await?;
            *member.write().await = Some(server);
            continue;
        };
        let Err(error) = tokio::try_join!(register(&v3, host), follow(&v3), lead(&v3, host));
        println!("role: none");

        let mut member = member.write().await;
        match member.as_ref().map(Server::health) {
            // Another replica was recovered. The next start moves the data aside, and joins it.
            Some(Err(Error::Stopped(end))) if end.cause() == StopCause::Superseded => {
                if let Some(server) = member.take() {
                    _ = server.shutdown().await;
                }
            }
            Some(Err(Error::Stopped(end))) => return Err(end.into()),
            // This replica was recovered, so it has a new member.
            _ if v3.is_stopped() => {}
            _ => return Err(error.into()),
        }
    }
}

/// Waits before a retry. At the quota, the replica must keep running, so that somebody can delete settings.
async fn pause_or_fail(v3: &Client, error: Error) -> Result<(), Error> {
    if v3.is_stopped() || !(error.is_transient() || matches!(error, Error::NoSpace(_))) {
        return Err(error);
    }
    println!("retrying: {error}");
    tokio::time::sleep(TTL / 6).await;
    Ok(())
}

async fn register(v3: &Client, host: &str) -> Result<Infallible, Error> {
    loop {
        match v3.register(format!("/instances/{host}"), host, TTL).await {
            Ok(_registration) => return std::future::pending().await,
            Err(error) => pause_or_fail(v3, error).await?,
        }
    }
}

async fn follow(v3: &Client) -> Result<(), Error> {
    let mut view = loop {
        match v3.follow_allow_stale(Keys::prefix("/instances/")).await {
            Ok(view) => break view,
            Err(error) => pause_or_fail(v3, error).await?,
        }
    };
    loop {
        let instances = view.current();
        let hosts: Vec<_> = instances.iter().map(|kv| String::from_utf8_lossy(&kv.value)).collect();
        println!("instances: {}{}", hosts.join(" "), if view.is_stale() { " (stale)" } else { "" });
        view.changed().await?;
    }
}

async fn lead(v3: &Client, host: &str) -> Result<(), Error> {
    loop {
        match v3.campaign("/leader", host, TTL).await {
            Ok(leadership) => {
                println!("role: leader with the token {}", leadership.token());
                leadership.lost().await;
                println!("role: candidate");
            }
            Err(error) => pause_or_fail(v3, error).await?,
        }
    }
}

fn routes(member: Member) -> Router {
    Router::new()
        .route("/readyz", get(readiness))
        .route("/livez", get(liveness))
        .route("/metrics", get(metrics))
        .route("/settings/{name}", get(read_setting).put(write_setting).delete(delete_setting))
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

/// A restart helps only a member that has stopped. This probe must not wait for a recovery.
async fn liveness(State(member): State<Member>) -> Result<(), Refusal> {
    match member.try_read().ok().and_then(|member| member.as_ref().map(Server::health)) {
        Some(Err(Error::Stopped(end))) if end.cause() != StopCause::Superseded => Err(unavailable(end)),
        _ => Ok(()),
    }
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

/// Needs no lock and no leadership, because nobody gets those at the quota.
async fn delete_setting(State(member): State<Member>, Path(name): Path<String>) -> Result<(), Refusal> {
    client(&member).await?.delete(format!("/settings/{name}")).await.map(drop).map_err(unavailable)
}

async fn plan_recovery(State(member): State<Member>) -> Result<String, Refusal> {
    let plan = member.read().await.as_ref().ok_or_else(no_member)?.plan_recovery().await;
    Ok(plan.map_err(unavailable)?.to_string())
}

async fn recover(State(member): State<Member>, confirmed: String) -> Result<(), Refusal> {
    // A route is cancelled if its caller hangs up, which would leave the member stopped.
    let task = tokio::spawn(async move {
        let mut member = member.write().await;
        let server = member.as_mut().ok_or_else(no_member)?;
        let plan = server.plan_recovery().await.map_err(unavailable)?;
        if plan.to_string() != confirmed.trim() {
            return Err((StatusCode::CONFLICT, "this is not the current plan".to_owned()));
        }
        server.recover(&plan).await.map_err(unavailable)
    });
    task.await.map_err(unavailable)?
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
