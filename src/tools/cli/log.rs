//! The output of commands that keep a key alive or answer lookups, which must not wait for a full pipe.
//!
//! After [`queue_stderr`] or [`queue_stdout`], another thread writes that output, and drops the oldest lines if too
//! many wait. So a command that prints a stream of data, such as `watch`, must not queue its stdout.

use crate::logging::queue::{self, Queue};
use std::io::{self, Write};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::SetOnce;

/// How long a blocked output delays the exit. Scripts take the exit as the sign that a lease is lost.
const FLUSH_TIME: Duration = Duration::from_secs(1);

static STDERR: OnceLock<Arc<Queue>> = OnceLock::new();
static STDOUT: OnceLock<Arc<Queue>> = OnceLock::new();

/// Why the queue could not write to stdout.
static STDOUT_ERROR: SetOnce<io::Error> = SetOnce::const_new();

/// From now on, [`stderr`] never blocks.
pub(crate) fn queue_stderr() -> io::Result<()> {
    start(&STDERR, io::stderr())
}

/// From now on, [`stdout`] never blocks. The caller must wait for [`stdout_error`].
pub(crate) fn queue_stdout() -> io::Result<()> {
    start(&STDOUT, CheckedStdout)
}

fn start(place: &OnceLock<Arc<Queue>>, output: impl Write + Send + 'static) -> io::Result<()> {
    let report = |lines| {
        let warning = format!("Warning: dropped {lines} lines, because an output was blocked\n");
        _ = stderr().write_all(warning.as_bytes());
    };
    _ = place.set(Queue::start(output, report)?);
    Ok(())
}

/// Completes when the queue cannot write to stdout, as in `lease keep-alive | head`.
pub(crate) async fn stdout_error() -> io::Error {
    let error = STDOUT_ERROR.wait().await;
    io::Error::new(error.kind(), error.to_string())
}

/// Each `write` must be one or more whole lines.
pub(crate) fn stderr() -> Box<dyn Write> {
    match STDERR.get() {
        Some(queue) => Box::new(&**queue),
        None => Box::new(io::stderr()),
    }
}

pub(crate) fn stdout() -> Box<dyn Write> {
    match STDOUT.get() {
        Some(queue) => Box::new(&**queue),
        None => Box::new(io::stdout().lock()),
    }
}

/// Call this before the process exits.
pub(crate) fn flush() {
    let queues: Vec<_> = [&STDOUT, &STDERR].into_iter().filter_map(OnceLock::get).cloned().collect();
    queue::flush(&queues, FLUSH_TIME);
}

/// Writes without a buffer, and records the first error.
struct CheckedStdout;

impl Write for CheckedStdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut out = io::stdout().lock();
        if let Err(error) = out.write_all(bytes).and_then(|()| out.flush()) {
            _ = STDOUT_ERROR.set(error);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
