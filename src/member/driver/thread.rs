//! The core thread. It runs the driver and the connections to the other members.

use super::event_loop::Driver;
use crate::tls::Listener;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;

/// The runtime of the core thread. Unlike a tokio `Runtime`, it can be dropped in an asynchronous
/// context, which happens if the start fails.
pub(crate) struct CoreRuntime(Option<Runtime>);

impl CoreRuntime {
    pub(crate) fn new() -> std::io::Result<(Self, Handle)> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        Ok((Self(Some(runtime)), handle))
    }

    /// Runs the driver. Then keeps the connections to the peers running until the other end of
    /// `linger` is dropped, so that the last messages are sent.
    pub(crate) fn run(mut self, driver: Driver, linger: oneshot::Receiver<()>) {
        let Some(runtime) = &mut self.0 else { return };
        crate::store::on_start_of_freeing(crate::system::lower_thread_priority);
        // A task runs as soon as a message wakes it. For the future of `block_on`, tokio would first poll the sockets again.
        let driver = runtime.spawn(driver.run());
        let checkpoint_thread = runtime.block_on(driver).expect("the driver catches its panics");
        let _ = runtime.block_on(linger);
        // Waits for the checkpoint, so that nothing writes to the data directory afterwards.
        drop(checkpoint_thread);
    }
}

impl Drop for CoreRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Registers listeners with the current runtime.
pub(crate) fn register_listeners(listeners: Vec<Listener>) -> std::io::Result<Vec<Listener>> {
    let register = |Listener { socket, tls, host }| {
        Ok(Listener { socket: TcpListener::from_std(TcpListener::into_std(socket)?)?, tls, host })
    };
    listeners.into_iter().map(register).collect()
}
