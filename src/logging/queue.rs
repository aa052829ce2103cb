//! Passes lines to a thread that writes them, so that a full pipe or a hanging disk blocks no other thread.
//!
//! A full queue drops its oldest lines, because the newest ones say why the process exits. The queue of
//! `tracing-appender` drops the newest ones, and has no limit in bytes.

use super::DROPPED_LINES;
use crate::system::supervisor;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Size of the lines that may wait for one output, in bytes. That is several thousand lines.
const BYTES_MAX: usize = 1 << 20;

/// [`flush`] waits in steps, so that a pause of the process does not use up its time.
const FLUSH_STEP: Duration = Duration::from_millis(2);

/// The lines for one output. Each `write` adds one line.
#[derive(Default)]
pub(crate) struct Queue {
    waiting: Mutex<Waiting>,
    filled: Condvar,
}

#[derive(Default)]
struct Waiting {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// Number of dropped lines that the log has not reported yet.
    dropped: u64,
    /// Whether a line waits or is being written.
    is_busy: bool,
}

impl Waiting {
    fn pop(&mut self) -> Option<Vec<u8>> {
        self.lines.pop_front().inspect(|line| self.bytes -= line.len())
    }
}

impl Queue {
    /// Starts the thread, which runs until the process exits. `report` gets the number of dropped lines when the
    /// output has caught up.
    pub(crate) fn start(mut output: impl Write + Send + 'static, report: fn(u64)) -> io::Result<Arc<Self>> {
        let queue = Arc::new(Self::default());
        let shared = Arc::clone(&queue);
        supervisor::thread("logger", move || {
            loop {
                shared.write_next(&mut output, report);
            }
        })?;
        Ok(queue)
    }

    pub(super) fn push(&self, line: Vec<u8>) {
        let mut waiting = self.lock();
        while waiting.bytes + line.len() > BYTES_MAX && waiting.pop().is_some() {
            waiting.dropped += 1;
            DROPPED_LINES.fetch_add(1, Ordering::Relaxed);
        }
        waiting.bytes += line.len();
        waiting.lines.push_back(line);
        waiting.is_busy = true;
        drop(waiting);
        self.filled.notify_one();
    }

    fn write_next(&self, output: &mut impl Write, report: fn(u64)) {
        let mut waiting = self.lock();
        if let Some(line) = waiting.pop() {
            drop(waiting);
            if output.write_all(&line).is_err() {
                DROPPED_LINES.fetch_add(1, Ordering::Relaxed);
            }
        } else if waiting.dropped > 0 {
            let lines = std::mem::take(&mut waiting.dropped);
            drop(waiting);
            report(lines);
        } else {
            waiting.is_busy = false;
            self.filled.wait(&mut waiting);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock()
    }
}

impl Write for &Queue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line.to_vec());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Waits until all lines are written, but only for about `limit` if an output stays blocked.
pub(crate) fn flush(queues: &[Arc<Queue>], limit: Duration) {
    for _ in 0..limit.as_millis() / FLUSH_STEP.as_millis() {
        if !queues.iter().any(|queue| queue.lock().is_busy) {
            return;
        }
        std::thread::sleep(FLUSH_STEP);
    }
}

#[cfg(test)]
#[test]
fn a_full_queue_keeps_the_newest_lines_and_counts_the_others() {
    let (queue, mut written) = (Queue::default(), Vec::new());
    for number in 0..10 {
        queue.push(vec![number; BYTES_MAX / 4]);
    }
    for _ in 0..4 {
        queue.write_next(&mut written, |_| {});
    }
    written.dedup();
    let waiting = queue.lock();
    assert_eq!((written, waiting.dropped, waiting.bytes), (vec![6, 7, 8, 9], 6, 0));
}
