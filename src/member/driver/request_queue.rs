//! The queue of client requests. It wakes the driver only when enough requests are waiting.
//!
//! Waking a sleeping thread costs more than processing a request. Under load, most requests have to
//! wait anyway: reads for a shared round of ReadIndex, renewals (writes of keys with a TTL) for a
//! shared log entry, and writes on a leader for its disk. So before the driver sleeps, it sets the
//! number of requests of each kind that wakes it ([`WakeThresholds`]). With few clients, one
//! request is enough.
//!
//! Invariant: the driver takes all requests at its next batch. This batch starts at the latest when
//! the timeout of the driver's sleep expires.

use super::barrier::{Barrier, BarrierReply};
use super::input::{DriverInput, QUEUE_MAX};
use super::waiters::{TimedReadReply, WriteReply, WriteV3Reply};
use crate::member::BackendError;
use crate::replica::{WakeThresholds, is_renewal};
use crate::store::{Command, v3};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use tokio::sync::mpsc;

/// A write counts as one more write for every this many bytes of its value, so that a few large
/// writes wake the driver like many small ones.
const BYTES_PER_WRITE: usize = 16 * 1024;

/// A request of a client.
pub(crate) enum Request {
    Write {
        command: Command,
        /// See [`Input::ClientWrite`](crate::replica::Input); `None` for a program that embeds this
        /// member.
        auth_revision: Option<u64>,
        user: bytes::Bytes,
        submitted: Instant,
        reply: WriteReply,
    },
    WriteV3 {
        write: v3::Write,
        submitted: Instant,
        reply: WriteV3Reply,
    },
    Read {
        reply: TimedReadReply,
        /// See [`Consistency::FailFast`](crate::member::Consistency).
        fail_fast: bool,
    },
    /// A read for all readers that have [joined](RequestQueue::join_barrier) it.
    Barrier(BarrierReply),
}

/// The queue, for the threads that serve clients.
pub(crate) struct RequestQueue {
    waiting: Mutex<Waiting>,
    driver: mpsc::Sender<DriverInput>,
}

struct Waiting {
    requests: Vec<Request>,
    /// Number of requests of each kind in `requests`; a large write and a shared barrier count more than once.
    count: WakeThresholds,
    /// When to wake the driver. `None` if it is awake; then it checks the queue before it sleeps.
    wake_thresholds: Option<WakeThresholds>,
    /// That of the [`Request::Barrier`] in `requests`.
    barrier: Option<Barrier>,
    /// The driver has stopped.
    closed: bool,
}

impl Waiting {
    fn check_room(&self) -> Result<(), BackendError> {
        if self.closed {
            return Err(BackendError::Stopped);
        }
        if self.requests.len() >= QUEUE_MAX {
            return Err(BackendError::Overloaded);
        }
        Ok(())
    }

    fn push(&mut self, request: Request) {
        match &request {
            Request::Read { .. } | Request::Barrier(_) => self.count.reads += 1,
            Request::WriteV3 { write, .. } => match write.command {
                v3::Command::KeepAlive(_) => self.count.renewals += 1,
                _ => self.count.writes += 1 + write.bytes() / BYTES_PER_WRITE,
            },
            Request::Write { command, .. } => {
                let count = &mut self.count;
                let kind = if is_renewal(command) { &mut count.renewals } else { &mut count.writes };
                *kind += 1 + command.value().map_or(0, |value| value.len() / BYTES_PER_WRITE);
            }
        }
        self.requests.push(request);
    }

    /// Whether the number of requests of any kind has reached its threshold.
    fn reaches(&self, thresholds: &WakeThresholds) -> bool {
        let WakeThresholds { reads, renewals, writes } = self.count;
        reads >= thresholds.reads || renewals >= thresholds.renewals || writes >= thresholds.writes
    }
}

impl RequestQueue {
    pub(crate) fn new(driver: mpsc::Sender<DriverInput>) -> Self {
        let waiting = Waiting {
            requests: Vec::new(),
            count: WakeThresholds::ZERO,
            wake_thresholds: None,
            barrier: None,
            closed: false,
        };
        Self { waiting: Mutex::new(waiting), driver }
    }

    /// Adds a request. The driver answers through the channel in it.
    ///
    /// # Errors
    /// The queue is full, or the driver has stopped.
    pub(crate) fn submit(&self, request: Request) -> Result<(), BackendError> {
        let waiting = self.lock();
        waiting.check_room()?;
        self.add(waiting, request);
        Ok(())
    }

    /// Returns a barrier whose read has not begun yet.
    ///
    /// # Errors
    /// As for [`Self::submit`].
    pub(crate) fn join_barrier(&self) -> Result<Barrier, BackendError> {
        let mut waiting = self.lock();
        if let Some(barrier) = waiting.barrier.clone() {
            waiting.count.reads += 1;
            self.wake_if_due(waiting);
            return Ok(barrier);
        }
        let barrier = Barrier::default();
        waiting.check_room()?;
        waiting.barrier = Some(Arc::clone(&barrier));
        self.add(waiting, Request::Barrier(BarrierReply(Arc::clone(&barrier))));
        Ok(barrier)
    }

    fn add(&self, mut waiting: MutexGuard<'_, Waiting>, request: Request) {
        waiting.push(request);
        self.wake_if_due(waiting);
    }

    /// Only the request that reaches a threshold wakes the driver, and it releases the lock first.
    fn wake_if_due(&self, mut waiting: MutexGuard<'_, Waiting>) {
        let wake = waiting.wake_thresholds.as_ref().is_some_and(|thresholds| waiting.reaches(thresholds));
        if wake {
            waiting.wake_thresholds = None;
        }
        drop(waiting);
        if wake {
            // If the channel is full, the driver is awake.
            let _ = self.driver.try_send(DriverInput::RequestsWaiting);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The driver's end of the queue. Dropping it closes the queue, and fails the requests in it.
pub(crate) struct RequestReceiver {
    queue: Arc<RequestQueue>,
    /// An empty vector whose memory is reused.
    spare: Vec<Request>,
}

impl RequestReceiver {
    pub(crate) fn new(queue: Arc<RequestQueue>) -> Self {
        Self { queue, spare: Vec::new() }
    }

    /// Takes all requests. Until the next [`Self::try_park`], no request wakes the driver.
    pub(crate) fn take_all(&mut self) -> Vec<Request> {
        let mut waiting = self.queue.lock();
        (waiting.count, waiting.wake_thresholds, waiting.barrier) = (WakeThresholds::ZERO, None, None);
        std::mem::replace(&mut waiting.requests, std::mem::take(&mut self.spare))
    }

    /// Reuses the memory of a vector from [`Self::take_all`].
    pub(crate) fn recycle(&mut self, mut requests: Vec<Request>) {
        /// Number of requests. The memory for larger bursts is freed.
        const CAPACITY_MAX: usize = 1024;
        requests.clear();
        requests.shrink_to(CAPACITY_MAX);
        self.spare = requests;
    }

    /// Returns whether the driver may sleep. The request that reaches one of the thresholds then
    /// wakes it. Returns `false` if enough requests are already waiting.
    pub(crate) fn try_park(&self, thresholds: WakeThresholds) -> bool {
        let mut waiting = self.queue.lock();
        let sleeps = !waiting.reaches(&thresholds);
        waiting.wake_thresholds = sleeps.then_some(thresholds);
        sleeps
    }
}

impl Drop for RequestReceiver {
    fn drop(&mut self) {
        let mut waiting = self.queue.lock();
        (waiting.closed, waiting.barrier) = (true, None);
        let requests = std::mem::take(&mut waiting.requests);
        drop(waiting);
        drop(requests);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Key;
    use bytes::Bytes;
    use tokio::sync::oneshot;

    fn write(ttl: Option<u64>) -> Request {
        let (key, value) = (Key::parse(b"/k"), Bytes::new());
        Request::Write {
            command: Command::Set { key, value, dir: false, ttl, refresh: false },
            auth_revision: None,
            user: "".into(),
            submitted: Instant::now(),
            reply: oneshot::channel().0,
        }
    }

    fn read() -> Request {
        Request::Read { reply: oneshot::channel().0, fail_fast: false }
    }

    #[test]
    fn only_the_request_that_reaches_a_threshold_wakes_the_driver() {
        let (driver, mut inputs) = mpsc::channel(8);
        let queue = Arc::new(RequestQueue::new(driver));
        let mut receiver = RequestReceiver::new(Arc::clone(&queue));
        assert!(receiver.try_park(WakeThresholds::default()), "the queue is empty");
        receiver.take_all();
        let mut submit = |request| {
            queue.submit(request).unwrap();
            inputs.try_recv().is_ok()
        };
        assert!(!submit(read()), "the driver is awake");
        assert!(!receiver.try_park(WakeThresholds::default()), "a request waits");
        assert_eq!(receiver.take_all().len(), 1);

        let enough = WakeThresholds { reads: 3, renewals: 2, writes: 1 };
        assert!(receiver.try_park(enough));
        assert_eq!([submit(read()), submit(write(Some(1))), submit(read())], [false; 3]);
        assert!(submit(write(None)), "the threshold of writes");
        assert!(!submit(write(None)), "the driver was woken already");
        assert_eq!(receiver.take_all().len(), 5);

        assert!(receiver.try_park(enough));
        assert_eq!([submit(read()), submit(read()), submit(read())], [false, false, true]);
        let taken = receiver.take_all();
        receiver.recycle(taken);
        assert!(receiver.try_park(enough), "the requests were taken");
    }

    #[test]
    fn readers_share_a_barrier_only_until_the_driver_takes_it() {
        let queue = Arc::new(RequestQueue::new(mpsc::channel(1).0));
        let mut receiver = RequestReceiver::new(Arc::clone(&queue));
        let early = [queue.join_barrier().unwrap(), queue.join_barrier().unwrap()];
        assert!(!receiver.try_park(WakeThresholds { reads: 2, ..WakeThresholds::default() }), "each counts");
        let Ok([Request::Barrier(reply)]) = <[_; 1]>::try_from(receiver.take_all()) else {
            panic!("the readers have one request");
        };
        let late = queue.join_barrier().unwrap();
        assert_eq!(reply.readers(), 2);
        reply.send(Ok(()));
        assert_eq!([early[0].get(), early[1].get(), late.get()], [Some(&Ok(())), Some(&Ok(())), None]);

        drop(receiver);
        assert_eq!(late.get(), Some(&Err(BackendError::Stopped)));
        assert_eq!(queue.join_barrier().err(), Some(BackendError::Stopped));
    }

    #[test]
    fn requests_fail_when_the_driver_has_stopped() {
        let queue = Arc::new(RequestQueue::new(mpsc::channel(1).0));
        let receiver = RequestReceiver::new(Arc::clone(&queue));
        let (reply, mut answer) = oneshot::channel();
        queue.submit(Request::Read { reply, fail_fast: false }).unwrap();
        drop(receiver);
        assert!(answer.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Closed));
        assert!(matches!(queue.submit(read()), Err(BackendError::Stopped)));
    }
}
