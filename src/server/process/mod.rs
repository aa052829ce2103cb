//! Runs the server as a process: signals, and messages to systemd.

mod systemd;

use super::config::{Config, HttpUrl};
use super::fleet::shared_machine::SharedMachine;
use super::restarts::Restarts;
use super::running::Server;
use super::start::way::Way;
use super::{ServerError, StartError};
use crate::fleet::Readiness;
use crate::logging;
use crate::member::StopCause;
use std::convert::Infallible;
use std::ops::ControlFlow::{Break, Continue};
use std::process::ExitCode;
use std::time::Duration;
use systemd::Systemd;
use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{interval, timeout};

/// How often systemd gets the status of the member.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// The exit status after which the unit of systemd does not restart the daemon. A wrong flag has it too.
const DO_NOT_RESTART: u8 = 2;

/// Default limit of the threads that serve clients. Each costs memory, and all their writes pass through one core thread.
const WORKERS_MAX: usize = 8;

/// How long the daemon may take to stop after a signal, besides the election timeouts in which it passes on its roles.
const EXIT_TIMEOUT: Duration = Duration::from_secs(70);

/// How long the exit waits for tokio's blocking threads, which a hanging disk may hold.
const BLOCKING_WORK_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a member until it fails or is removed from its cluster, or until a SIGTERM or SIGINT. Blocks.
pub fn serve(config: Config, warnings: Vec<String>) -> ExitCode {
    if let Err(error) = logging::init(&config.log_level, config.log_json, &config.log_outputs) {
        return fail(&error);
    }
    let code = serve_with_log(config, warnings);
    logging::flush();
    code
}

fn serve_with_log(config: Config, warnings: Vec<String>) -> ExitCode {
    log_start(&config);
    raise_descriptor_limit();
    // Each thread touches a few pages of its own, so huge ones multiply the memory of a small member.
    if let Err(error) = crate::system::disable_huge_pages() {
        tracing::warn!(%error, "could not turn off transparent huge pages; this member may need more memory");
    }
    let mut runtime = Builder::new_multi_thread();
    runtime.enable_all().thread_name("clients");
    // tokio reads this variable itself.
    if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        runtime.worker_threads(std::thread::available_parallelism().map_or(1, usize::from).min(WORKERS_MAX));
    }
    if config.batch_scheduling {
        runtime.on_thread_start(use_batch_scheduling);
    }
    let runtime = match runtime.build() {
        Ok(runtime) => runtime,
        Err(error) => return fail(&format!("cannot start the runtime: {error}")),
    };
    let code = runtime.block_on(run(config, warnings));
    runtime.shutdown_timeout(BLOCKING_WORK_TIMEOUT);
    code
}

/// Ends the process if it still runs `limit` after SIGTERM or SIGINT. A start blocks the main thread while it reads
/// the disk, so that thread may never see the signal.
async fn enforce_exit((mut terminate, mut interrupt): (Signal, Signal), limit: Duration) {
    tokio::select! {
        Some(()) = terminate.recv() => {}
        Some(()) = interrupt.recv() => {}
        else => return,
    }
    tokio::time::sleep(limit).await;
    logging::print_failure("this member could not stop in time; check its disk");
    logging::flush();
    std::process::exit(1);
}

fn stop_signals() -> std::io::Result<(Signal, Signal)> {
    Ok((signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?))
}

/// Sets the scheduling policy of the calling thread to `SCHED_BATCH`: the thread gets the same
/// share of the processor, but does not preempt another thread when it wakes up. See
/// `Config::batch_scheduling`.
fn use_batch_scheduling() {
    if let Err(error) = crate::system::use_batch_scheduling() {
        tracing::warn!(%error, "could not apply -batch-scheduling to a thread");
    }
}

/// Logs the first line: what runs, and where.
fn log_start(config: &Config) {
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        commit = crate::COMMIT,
        name = config.name,
        data_dir = %config.data_dir().display(),
        clients = join(&config.listen_client_urls),
        peers = join(&config.listen_peer_urls),
        secret = config.secret_fingerprints(),
        pid = std::process::id(),
        "quorate starts"
    );
}

/// Raises the soft limit of open files to the hard limit. Each waiting client needs a connection,
/// and most shells and systemd units have a soft limit of 1024.
fn raise_descriptor_limit() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(%error, "could not raise the limit of open files");
    }
}

fn fail(error: &str) -> ExitCode {
    logging::print_failure(error);
    ExitCode::FAILURE
}

async fn run(settings: Config, warnings: Vec<String>) -> ExitCode {
    let ((mut terminate, mut interrupt), for_deadline) = match (stop_signals(), stop_signals()) {
        (Ok(first), Ok(second)) => (first, second),
        (Err(error), _) | (_, Err(error)) => return fail(&format!("cannot listen for signals: {error}")),
    };
    tokio::spawn(enforce_exit(
        for_deadline,
        EXIT_TIMEOUT.saturating_add(settings.election_timeout.saturating_mul(6)),
    ));
    let mut systemd = Systemd::from_env();
    systemd.takes_over = matches!(Way::of(&settings), Way::TakeOver(_));
    // Without certificates, there is nothing to reload, and the signal ends the process when its
    // terminal closes. Catch the signal before the start, which may take long.
    let uses_tls = settings.ports().iter().any(|port| port.settings().is_some());
    let reloads = uses_tls || systemd.is_present();
    let hangup = if reloads { signal(SignalKind::hangup()).map(Some) } else { Ok(None) };
    let mut hangup = match hangup {
        Ok(hangup) => hangup,
        Err(error) => return fail(&format!("cannot listen for SIGHUP: {error}")),
    };
    let is_etcd3 = settings.is_etcd3;
    let mut restarts = Restarts::new(settings, warnings, true);
    loop {
        let (machine, phase, mut tasks) =
            (restarts.machine().clone(), watch::Sender::default(), JoinSet::new());
        let reporter = tokio::spawn(report_start(systemd, phase.subscribe(), machine.clone()));
        let started = tokio::select! {
            started = Box::pin(restarts.start(phase, &mut tasks)) => started,
            _ = terminate.recv() => return ExitCode::SUCCESS,
            _ = interrupt.recv() => return ExitCode::SUCCESS,
        };
        let started = match started {
            Ok(started) => started,
            Err(error) => return fail_to_start(&error, &restarts),
        };
        systemd = match reporter.await {
            Ok(systemd) => systemd,
            Err(error) => return fail(&format!("cannot report the start to systemd: {error}")),
        };
        let Some(server) = started else { continue };

        let ended = tokio::select! {
            reason = Box::pin(restarts.await_reason(&server)) => match reason {
                Ok(reason) => Continue(reason),
                Err(end) => Break(end.into_failure().map(|()| "request")),
            },
            never = follow(&server, &machine, &mut systemd, hangup.as_mut(), is_etcd3) => match never {},
            _ = terminate.recv() => Break(Ok("SIGTERM")),
            _ = interrupt.recv() => Break(Ok("SIGINT")),
        };
        let reason = match ended {
            Continue(reason) => reason,
            Break(ended) => {
                drop(restarts);
                return stop(server, systemd, ended).await;
            }
        };
        if let Err(error) = restarts.stop(server, reason).await {
            return fail(&error.to_string());
        }
    }
}

fn fail_to_start(error: &StartError, restarts: &Restarts) -> ExitCode {
    logging::print_failure(&error.for_operator());
    if restarts.needs_operator() || matches!(error, StartError::Copied { .. } | StartError::OtherCluster(_)) {
        return DO_NOT_RESTART.into();
    }
    ExitCode::FAILURE
}

/// Stops a member that has `ended` with a signal or an error.
async fn stop(server: Server, mut systemd: Systemd, ended: Result<&str, ServerError>) -> ExitCode {
    if server.is_removed() {
        // systemd would restart a service that ends before it was ready.
        systemd.update("this member was removed from its cluster", Readiness::Ready, Duration::ZERO);
    }
    systemd.stopping();
    match ended {
        // The exit code is 0, as in etcd, because a restart would not help.
        _ if server.is_removed() => {}
        Ok(signal) => tracing::info!(signal, "stopping"),
        Err(error) => {
            tracing::error!("this member must stop: {error}");
            let _ = server.shutdown().await;
            // A clone that starts again and again would displace its original when that one reboots.
            // A member that has given way needs an operator.
            return if matches!(error.cause(), StopCause::Copied | StopCause::Superseded) {
                DO_NOT_RESTART.into()
            } else {
                ExitCode::FAILURE
            };
        }
    }
    match server.shutdown().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&error.to_string()),
    }
}

/// Tells systemd what a starting member is waiting for. This is a task of its own, because recovering a
/// large data directory blocks the one that starts the member.
async fn report_start(
    mut systemd: Systemd,
    mut phase: watch::Receiver<String>,
    machine: SharedMachine,
) -> Systemd {
    loop {
        // The agent sets the phase while it has locked the machine, so this task must not hold both locks.
        let text = phase.borrow_and_update().clone();
        let readiness = machine.lock().readiness();
        // The phase is empty until the member listens for clients.
        if !text.is_empty() {
            systemd.update(&text, readiness, Duration::ZERO);
        }
        if let Ok(Err(_)) = timeout(systemd.interval(STATUS_INTERVAL), phase.changed()).await {
            return systemd; // the start has ended
        }
    }
}

/// Tells systemd about the state of the member, and reads the certificates again after each SIGHUP.
async fn follow(
    server: &Server,
    machine: &SharedMachine,
    systemd: &mut Systemd,
    mut hangup: Option<&mut Signal>,
    is_etcd3: bool,
) -> Infallible {
    let handle = server.handle();
    let mut status_due = interval(systemd.interval(STATUS_INTERVAL));
    let mut is_ready = false;
    loop {
        let hung_up = async {
            match &mut hangup {
                Some(hangup) => hangup.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            Ok(()) = server.announced(), if !is_ready => {
                is_ready = true;
                // Scripts wait for the words of both lines, which are those of etcd.
                let urls = join(server.client_urls());
                tracing::info!(urls, "ready to serve client requests");
                if is_etcd3 {
                    tracing::info!(urls, "serving client traffic");
                }
            }
            _ = status_due.tick() => {}
            Some(()) = hung_up => systemd.reload(|| server.reload_certificates()),
        }
        if systemd.is_present() {
            let status = handle.status();
            let summary = handle.summary();
            let text = systemd::describe(&status, &summary, &handle.traffic());
            let readiness = systemd::readiness_of(&status, &summary, is_ready, &machine.lock());
            systemd.update(&text, readiness, status.core_delay);
        }
    }
}

fn join(urls: &[HttpUrl]) -> String {
    urls.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}
