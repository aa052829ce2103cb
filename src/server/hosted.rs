//! The start of a member inside another program. It blocks no thread of the host's runtime, and can
//! be cancelled.

use super::config::{Config, ConfigError};
use super::error::StartError;
use super::fleet::shared_machine::SharedMachine;
use super::launch::Purpose;
use super::running::Server;
use super::start::listen::KeptPorts;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::io;
use std::path::{Path, PathBuf};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

/// The data directories of cancelled starts. A token is cancelled when its directory and ports are
/// free. The program has nothing left to wait for, so the next start does that.
static ABANDONED: Mutex<Vec<(PathBuf, CancellationToken)>> = Mutex::new(Vec::new());

impl Server {
    /// Starts a member. If its data directory is empty, the member creates or joins a cluster.
    /// Otherwise, it continues with this data.
    ///
    /// Returns when the member listens for clients. In a new cluster with a discovery token or a
    /// secret, it first waits for the other initial members. Use [`Server::ready`] to wait until the
    /// member accepts writes.
    ///
    /// # Errors
    /// The reason why the member cannot start. No thread of it is left running, and the start can
    /// be repeated at once.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    ///
    /// # Cancel safety
    /// Dropping the future stops the member in the background. It may have joined its cluster already, so
    /// keep its data directory. The start can be repeated at once.
    pub async fn start(config: Config) -> Result<Self, StartError> {
        Self::start_for(config, Purpose::Run).await
    }

    pub(super) fn start_for(
        config: Config,
        purpose: Purpose,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        let start = start_on_thread(&config.clone(), async move |tasks| {
            // This member would keep an address that the machine has lost.
            if config.needs_address {
                return Err(ConfigError("`Config::auto_peer_url` needs `Server::spawn`".to_owned()).into());
            }
            let (warnings, machine) = (config.warnings(), SharedMachine::new(&config, false));
            let (phase, mut kept) = (watch::Sender::default(), KeptPorts::default());
            let launch = Self::launch(config, warnings, &machine, purpose, phase, tasks, &mut kept);
            Ok((Box::pin(launch).await?, ()))
        });
        Box::pin(async move { start.await.map(|(server, ())| server) })
    }
}

/// Names an embedded member in the log.
pub(super) fn span_of(config: &Config) -> tracing::Span {
    // With this level, every filter that passes an event also passes the span.
    tracing::error_span!(parent: None, "member", name = config.name)
}

/// Runs `launch` on a thread that may block. It gets the tasks of [`Server::launch`], and can pass on a value.
pub(super) fn start_on_thread<T: Send + 'static>(
    config: &Config,
    launch: impl AsyncFnOnce(&mut JoinSet<()>) -> Result<(Server, T), StartError> + Send + 'static,
) -> BoxFuture<'static, Result<(Server, T), StartError>> {
    let (data_dir, span, audience) = (config.data_dir(), span_of(config), config.audience);
    let work = move |runtime: Handle, cancel: CancellationToken| {
        let (_span, mut tasks) = (span.enter(), JoinSet::new());
        runtime.block_on(async {
            let started = tokio::select! {
                biased; // the runtime may have lost its timers
                () = cancel.cancelled() => Err(StartError::Thread(io::ErrorKind::Interrupted.into())),
                started = launch(&mut tasks) => started,
            };
            tasks.shutdown().await;
            started.map_err(|error| error.reworded(audience))
        })
    };
    Box::pin(async move {
        await_abandoned_start(&data_dir).await;
        let (runtime, cancel) = (Handle::current(), CancellationToken::new());
        let mut start = Start { data_dir, runtime: runtime.clone(), cancel: cancel.clone(), thread: None };
        let started = start.thread.insert(tokio::task::spawn_blocking(move || work(runtime, cancel))).await;
        start.thread = None;
        started.map_err(|error| StartError::Thread(error.into()))?
    })
}

/// Waits until no cancelled start uses this directory and its ports.
pub(super) async fn await_abandoned_start(data_dir: &Path) {
    while let Some(ended) = abandoned_start(data_dir) {
        ended.cancelled().await;
    }
}

fn abandoned_start(data_dir: &Path) -> Option<CancellationToken> {
    let mut starts = ABANDONED.lock();
    starts.retain(|(_, ended)| !ended.is_cancelled());
    starts.iter().find(|(dir, _)| dir == data_dir).map(|(_, ended)| ended.clone())
}

/// Ends a start whose future is dropped.
struct Start<T: Send + 'static> {
    data_dir: PathBuf,
    runtime: Handle,
    cancel: CancellationToken,
    /// `None` after the program has got the result.
    thread: Option<JoinHandle<Result<(Server, T), StartError>>>,
}

impl<T: Send + 'static> Drop for Start<T> {
    fn drop(&mut self) {
        let Some(thread) = self.thread.take() else { return };
        self.cancel.cancel();
        let ended = CancellationToken::new();
        ABANDONED.lock().push((self.data_dir.clone(), ended.clone()));
        let ended = ended.drop_guard();
        self.runtime.spawn(async move {
            if let Ok(Ok((server, rest))) = thread.await {
                drop(rest);
                _ = server.shutdown().await;
            }
            drop(ended);
        });
    }
}
