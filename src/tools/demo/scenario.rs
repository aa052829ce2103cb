//! The six steps of the demonstration. Each step waits for its result, and measures how long this
//! takes.

use super::api;
use super::clients::{self, SERVICES, TTL, service_key};
use super::cluster::Cluster;
use super::error::Failure;
use super::process::Process;
use super::setup::free_ports;
use super::state::{MemberState, ServiceState, State};
use super::wait::Wait;
use super::watch_log::WatchLog;
use crate::embed::Client;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Names and addresses of the services.
const SERVICE_LIST: [(&str, &str); 4] = [
    ("apache80", "10.0.0.11:80"),
    ("apache81", "10.0.0.12:81"),
    ("redis6379", "10.0.0.13:6379"),
    ("mail25", "10.0.0.14:25"),
];
/// The name of the task that watches with the v3 API.
const V3_CLIENT: &str = "the v3 client";
/// The service that stops in step 3.
pub(super) const STOPPED_SERVICE: &str = SERVICE_LIST[SERVICE_LIST.len() - 1].0;

#[derive(Clone, Debug, Default)]
pub(super) struct Measurements {
    /// From the start of the first member until all members knew the leader.
    pub(super) formed: Duration,
    /// From the last refresh of the stopped service until its key expired, as seen by each watcher.
    pub(super) expired: Vec<Duration>,
    /// The names of the killed leader and of its successor.
    pub(super) leaders: [String; 2],
    /// From the kill until there was a new leader.
    pub(super) elected: Duration,
    /// The longest time without an acknowledged write around the kill.
    pub(super) write_pause: Duration,
    /// From the restart of the killed member until it had applied `caught_up_to`.
    pub(super) caught_up: Duration,
    /// A position in the log.
    pub(super) caught_up_to: u64,
    /// From the loss of a machine until the cluster had three working voters again.
    pub(super) healed: Duration,
}

/// Runs all steps.
pub(super) async fn run(cluster: &mut Cluster) -> Result<Measurements, Failure> {
    let formed = form_cluster(cluster).await?;
    let stop = register_services(cluster).await?;
    let expired = stop_service(cluster, &stop).await?;
    let Failover { killed, leaders, elected, write_pause } = kill_leader(cluster).await?;
    let (caught_up, caught_up_to) = restart_member(cluster, killed).await?;
    let healed = replace_machine(cluster).await?;
    stop_clients(cluster).await?;
    Ok(Measurements { formed, expired, leaders, elected, write_pause, caught_up, caught_up_to, healed })
}

/// Step 1: three members form a cluster.
async fn form_cluster(cluster: &mut Cluster) -> Result<Duration, Failure> {
    let state = Arc::clone(&cluster.state);
    state.begin_step(
        "Three machines find each other",
        "Each member only gets a discovery URL, as with `quorate -discovery URL` on three machines.",
    );
    let mut service = Process::new("discovery", free_ports()?, None, &cluster.dir);
    let service_url = service.ports.client_url();
    service.start()?;
    cluster.discovery = Some(service);
    let discovery_url = new_discovery_url(cluster, &service_url).await?;
    state.log(format!("a fourth member is the discovery service: GET {service_url}/new?size=3"));
    state.log(format!("-> {discovery_url}"));
    let started = Instant::now();
    for i in 0..cluster.members.len() {
        let process = &cluster.members[i];
        cluster.members[i] =
            Process::new(&process.name, process.ports, Some(discovery_url.clone()), &cluster.dir);
        cluster.start_member(i)?;
        let process = &cluster.members[i];
        let (pid, ports) = (process.pid().unwrap_or(0), process.ports);
        state.log(format!(
            "{} starts: process {pid}, clients {}, peers {}",
            process.name, ports.client, ports.peer
        ));
        cluster.clients.start(
            format!("the status poll of m{}", i + 1),
            clients::poll_status(cluster.api.clone(), Arc::clone(&state), i),
        );
    }
    let leader = cluster.wait_until("the members form a cluster", common_leader).await?;
    let formed = started.elapsed();
    state.log(format!(
        "the cluster has a leader, m{}, {} after the first start",
        leader + 1,
        seconds(formed)
    ));
    state.log("the discovery service keeps running, because new machines need it to find the cluster");
    if let Some(url) = cluster.web_page() {
        state.log(format!("open {url} in a browser to watch the next steps"));
    }
    Ok(formed)
}

async fn new_discovery_url(cluster: &mut Cluster, service_url: &str) -> Result<String, Failure> {
    let service = Client::over_http(api::connect(service_url)?);
    let mut wait = Wait::until("the discovery service returns a token");
    loop {
        match service.new_discovery_url(cluster.members.len() as u32).await {
            Ok(url) => return Ok(url),
            Err(error) => wait.not_yet(&cluster.state).map_err(|hang| Failure(format!("{hang}: {error}")))?,
        }
        cluster.wait(Duration::from_millis(50)).await?;
    }
}

/// The leader, if all members know it.
fn common_leader(state: &State) -> Option<usize> {
    let leader = leader(state)?;
    let id = &state.members[leader].status.as_ref()?.id;
    let agrees = |member: &MemberState| member.status.as_ref().is_some_and(|status| status.lead == *id);
    state.members.iter().all(agrees).then_some(leader)
}

/// The leader. If two members are leaders, the one with the higher term.
fn leader(state: &State) -> Option<usize> {
    let leaders = state.members.iter().enumerate().filter(|(_, member)| member.is_leader());
    leaders.max_by_key(|(_, member)| member.status.as_ref().map(|status| status.term)).map(|(i, _)| i)
}

/// Step 2: services register themselves, and clients read and watch them. Notify the result to stop
/// [`STOPPED_SERVICE`].
async fn register_services(cluster: &mut Cluster) -> Result<Arc<Notify>, Failure> {
    let state = Arc::clone(&cluster.state);
    state.begin_step(
        "Services announce themselves",
        "Each service sets a key with a TTL of 3 s and renews it every second (in production: 60 s and 45 s). Two \
         clients watch the keys.",
    );
    let leader = cluster.wait_until("there is a leader", leader).await?;
    let members = cluster.members.len();
    let follower = (leader + 1) % members;
    for (watcher, member) in [follower, leader].into_iter().enumerate() {
        state.lock().watchers.push(WatchLog::new(member));
        state.log(format!(
            "watcher {} at m{} ({}): GET /v2/keys{}?wait=true&recursive=true",
            watcher + 1,
            member + 1,
            if member == leader { "the leader" } else { "a follower" },
            clients::ROOT,
        ));
        let watch = clients::watch(cluster.api.clone(), Arc::clone(&state), watcher, member);
        cluster.clients.start(format!("watcher {}", watcher + 1), watch);
    }
    #[cfg(feature = "v3")]
    start_v3_client(cluster, leader).await?;
    let stop = Arc::new(Notify::new());
    state.log(format!(
        "{} services: PUT /v2/keys{SERVICES}/NAME -d value=ADDRESS -d ttl={TTL}",
        SERVICE_LIST.len()
    ));
    for (i, (name, address)) in SERVICE_LIST.into_iter().enumerate() {
        // The stopped service uses a follower, so that killing the leader does not affect its
        // measurement.
        let home = if name == STOPPED_SERVICE { follower } else { (leader + i) % members };
        state.lock().services.insert(name, ServiceState::new(address, home));
        let stop = if name == STOPPED_SERVICE { Arc::clone(&stop) } else { Arc::new(Notify::new()) };
        let service = clients::register(cluster.api.clone(), Arc::clone(&state), name, home, stop);
        cluster.clients.start(format!("the service {name}"), service);
    }
    let registered =
        |state: &State| state.services.values().all(|service| !service.refreshes.is_empty()).then_some(());
    cluster.wait_until("the services are registered", registered).await?;
    for (name, linearizable) in [("the linearizable reader", true), ("the local reader", false)] {
        let reader = clients::read(cluster.api.clone(), Arc::clone(&state), linearizable);
        cluster.clients.start(name, reader);
    }
    cluster.clients.start("the writer", clients::write(cluster.api.clone(), Arc::clone(&state)));
    state.log(
        "from now on, clients read the services (linearizable and with quorum=false) and write a counter",
    );
    let refreshed_and_watched = |state: &State| {
        let watched = state.watchers.iter().all(|log| log.last() > 0);
        (watched && state.services.values().all(|service| service.refreshes.len() > 1)).then_some(())
    };
    cluster.wait_until("every service is refreshed and watched", refreshed_and_watched).await?;
    let refreshes: usize = state.lock().services.values().map(|service| service.refreshes.len()).sum();
    state.log(format!("{refreshes} registrations so far, and clients find all services"));
    #[cfg(feature = "v3")]
    {
        super::lookup::start(cluster).await?;
        for (name, address) in SERVICE_LIST {
            super::lookup::expect(cluster, name, Some(address)).await?;
        }
    }
    Ok(stop)
}

/// Starts the v3 client at the leader, so that it has to continue at another member in step 4.
#[cfg(feature = "v3")]
async fn start_v3_client(cluster: &mut Cluster, leader: usize) -> Result<(), Failure> {
    let mut urls: Vec<String> = cluster.members.iter().map(|member| member.ports.client_url()).collect();
    urls.rotate_left(leader);
    cluster.clients.start(V3_CLIENT, super::v3_watcher::watch(urls, Arc::clone(&cluster.state)));
    let watches = |state: &State| state.v3_changes.is_some().then_some(());
    cluster.wait_until("the v3 client watches", watches).await?;
    cluster
        .state
        .log(format!("a v3 client at m{} (the leader): gRPC Watch of the prefix {SERVICES}/", leader + 1));
    Ok(())
}

/// Step 3: a service stops without deleting its key. Returns [`Measurements::expired`].
async fn stop_service(cluster: &mut Cluster, stop: &Notify) -> Result<Vec<Duration>, Failure> {
    let state = Arc::clone(&cluster.state);
    state.begin_step("A service dies", "Its key is not deleted but expires, and the watchers are notified.");
    stop.notify_one();
    let stopped =
        |state: &State| state.services.get(STOPPED_SERVICE).filter(|service| service.stopped).cloned();
    let service = cluster.wait_until("the service stops", stopped).await?;
    let last =
        service.refreshes.last().ok_or_else(|| Failure("the service was never registered".to_owned()))?;
    state
        .log(format!("{STOPPED_SERVICE} stopped; its last refresh was {} ago", seconds(last.sent.elapsed())));
    let key = service_key(STOPPED_SERVICE);
    let expired_after = |log: &WatchLog| {
        let expiry =
            log.changes(&key).iter().find(|change| change.is_removal && change.index > last.index)?;
        Some(expiry.received.duration_since(last.sent))
    };
    let notified = |state: &State| state.watchers.iter().map(expired_after).collect::<Option<Vec<_>>>();
    let expired = cluster.wait_until("both watchers see the key expire", notified).await?;
    for (i, time) in expired.iter().enumerate() {
        state.log(format!(
            "watcher {} was notified {} after the last refresh (ttl={TTL})",
            i + 1,
            seconds(*time)
        ));
    }
    let v3_notified = |state: &State| v3_has_caught_up(state, STOPPED_SERVICE).then_some(());
    cluster.wait_until("the v3 client sees the key expire", v3_notified).await?;
    #[cfg(feature = "v3")]
    super::lookup::expect(cluster, STOPPED_SERVICE, None).await?;
    Ok(expired)
}

/// Whether the v3 client has at least the number of events of a service that the first watcher has.
fn v3_has_caught_up(state: &State, service: &str) -> bool {
    let expected = state.watchers[0].changes(&service_key(service)).len();
    let changes = state.v3_changes.as_ref();
    changes
        .is_none_or(|changes| changes.iter().filter(|change| change.service == service).count() >= expected)
}

struct Failover {
    killed: usize,
    /// See [`Measurements`].
    leaders: [String; 2],
    elected: Duration,
    write_pause: Duration,
}

/// Step 4: the leader is killed, and another member takes over.
async fn kill_leader(cluster: &mut Cluster) -> Result<Failover, Failure> {
    let state = Arc::clone(&cluster.state);
    state.begin_step(
        "The leader dies",
        "kill -9. The other members elect a new leader, and all clients continue at these members.",
    );
    let killed = cluster.wait_until("there is a leader", leader).await?;
    let (term, writes_before) = {
        let mut state = state.lock();
        state.writes.reset_longest_gap();
        (state.members[killed].status.as_ref().map_or(0, |status| status.term), state.writes.ok)
    };
    let killed_at = Instant::now();
    cluster.kill_member(killed)?;
    state.log(format!("m{} is killed", killed + 1));
    let new_leader = move |state: &State| {
        let found = leader(state).filter(|found| *found != killed)?;
        (state.members[found].status.as_ref()?.term > term).then_some(found)
    };
    let next = cluster.wait_until("a new leader is elected", new_leader).await?;
    let elected = killed_at.elapsed();
    state.log(format!("m{} is the leader, {} after the kill", next + 1, seconds(elected)));
    let writable = |state: &State| (state.writes.ok > writes_before + 10).then_some(());
    cluster.wait_until("writes continue", writable).await?;
    let write_pause = state.lock().writes.longest_gap(Instant::now());
    state.log(format!("writes continue; the longest time without one was {}", seconds(write_pause)));
    state.log("waiting for longer than the TTL: the running services must not expire");
    let wait = Duration::from_secs(TTL) + Duration::from_millis(500);
    cluster.wait(wait.saturating_sub(killed_at.elapsed().saturating_sub(elected))).await?;
    let refreshed = |state: &State| {
        let mut running = state.services.values().filter(|service| !service.stopped);
        running
            .all(|service| service.last_refresh().is_some_and(|sent| sent > killed_at + elected))
            .then_some(())
    };
    cluster.wait_until("every running service is refreshed", refreshed).await?;
    let retried: u64 = state.lock().services.values().map(|service| service.retried).sum();
    state.log(format!("they are refreshed; {retried} refreshes were retried at another member"));
    let name = |member: usize| format!("m{}", member + 1);
    Ok(Failover { killed, leaders: [name(killed), name(next)], elected, write_pause })
}

/// Step 5: the killed member is started again. Returns how long it took to catch up, and to which
/// log position.
async fn restart_member(cluster: &mut Cluster, member: usize) -> Result<(Duration, u64), Failure> {
    let state = Arc::clone(&cluster.state);
    state.begin_step(
        "The dead member comes back",
        "It is started with the same command and data directory, and receives the log entries that it missed.",
    );
    let applied =
        |state: &State| state.members.iter().filter_map(|member| Some(member.status.as_ref()?.applied)).max();
    let target = applied(&state.lock()).unwrap_or(0);
    let started = Instant::now();
    cluster.start_member(member)?;
    let process = &cluster.members[member];
    state.log(format!("{} starts again: process {}", process.name, process.pid().unwrap_or(0)));
    let has_caught_up = move |state: &State| {
        let member = &state.members[member];
        let applied = member.status.as_ref()?.applied;
        (applied >= target && member.knows_leader()).then_some(applied)
    };
    let reached = cluster.wait_until("the member catches up", has_caught_up).await?;
    let caught_up = started.elapsed();
    state.log(format!(
        "m{} has applied log position {reached}, {} after its start",
        member + 1,
        seconds(caught_up)
    ));
    cluster.wait(Duration::from_millis(1500)).await?;
    Ok((caught_up, reached))
}

/// Step 6: a machine is lost with its data, and a new one gets its vote. Returns how long that took.
async fn replace_machine(cluster: &mut Cluster) -> Result<Duration, Failure> {
    let state = Arc::clone(&cluster.state);
    state.begin_step(
        "A machine is lost for good",
        "A new one starts with the same token and an empty disk. It joins as a standby, and gets the vote of the lost \
         one after 3 s (by default: 30 s).",
    );
    let (lost, survivor) = (cluster.members.len() - 1, 0);
    let lost_at = Instant::now();
    cluster.kill_member(lost)?;
    cluster.members[lost].replace_disk()?;
    state.log(format!("m{} is killed, and its data is deleted", lost + 1));
    wait_until_it_survives(cluster, survivor, 0).await?;
    state.log("the cluster would not survive another failure");

    cluster.start_member(lost)?;
    state.log(format!("a new m{} starts; nobody runs a command", lost + 1));
    wait_until_it_survives(cluster, survivor, 1).await?;
    let healed = lost_at.elapsed();
    state.log(format!(
        "it has got the vote {} after the loss: the cluster survives a failure again",
        seconds(healed)
    ));
    Ok(healed)
}

/// Waits until a member reports that the quorum survives this number of further failures.
async fn wait_until_it_survives(cluster: &mut Cluster, member: usize, failures: u64) -> Result<(), Failure> {
    let goal = format!("the cluster reports that it survives {failures} failure(s)");
    let mut wait = Wait::until(&goal);
    while cluster.api.failures_survived(member).await != Some(failures) {
        wait.not_yet(&cluster.state)?;
        cluster.wait(Duration::from_millis(50)).await?;
    }
    Ok(())
}

/// Stops the readers, the writer and the watchers, after the watchers received all acknowledged
/// writes. The services keep running, for `--keep`.
async fn stop_clients(cluster: &mut Cluster) -> Result<(), Failure> {
    for name in ["the writer", "the linearizable reader", "the local reader"] {
        cluster.clients.stop(name);
    }
    let all_received = |state: &State| {
        let last = state.acknowledged.iter().max().copied().unwrap_or(0);
        let v3_received = state.services.keys().all(|service| v3_has_caught_up(state, service));
        (v3_received && state.watchers.iter().all(|log| log.last() >= last)).then_some(())
    };
    // This is the last wait before the checks, so no service can record a further write.
    cluster.wait_until("the watchers receive the last writes", all_received).await?;
    for name in ["watcher 1", "watcher 2", V3_CLIENT] {
        cluster.clients.stop(name);
    }
    Ok(())
}

/// Formats a duration as `1.234 s` or `12 ms`.
pub(super) fn seconds(time: Duration) -> String {
    if time < Duration::from_secs(1) {
        format!("{} ms", time.as_millis())
    } else {
        format!("{:.3} s", time.as_secs_f64())
    }
}
