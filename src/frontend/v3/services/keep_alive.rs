//! The stream `LeaseKeepAlive`. It renews as many leases at once as the memory of its client allows.
//!
//! Clients use one stream for all their leases, so the renewal of one lease must neither delay the answers
//! for the others, nor end their stream.

use super::lease;
use crate::frontend::shared::client_memory::Reserved;
use crate::frontend::v3::call::Call;
use crate::frontend::v3::error::Result;
use crate::frontend::v3::messages::{Encoded, Messages};
use crate::proto::v3::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use crate::replica::{RenewalQueue, pause_after_renewal};
use futures_util::future::BoxFuture;
use futures_util::stream::{Fuse, FuturesUnordered};
use futures_util::{FutureExt as _, Stream, StreamExt as _};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, Sleep, sleep};
use tonic::{Code, Status};

/// Memory is reserved for this many keep-alives at a time. The first ones need no reservation.
const BLOCK: usize = 64;

/// What a running renewal needs here and in the core, in bytes.
const RENEWAL_BYTES: usize = 4 << 10;

/// Keeps one stream to a quarter of the requests that the core accepts.
const UNANSWERED_MAX: usize = 1 << 15;

/// After a stall, the first keep-alives of each stream are the most urgent ones. So the streams take turns.
const STARTS_PER_TURN: usize = 64;

/// Answers that are ready together share a buffer of about this size, in bytes.
const BUFFER_BYTES: usize = 8 << 10;

/// How long an answer waits for the answers to earlier keep-alives. The shortest lease has a TTL of a second.
const IN_ORDER_FOR: Duration = Duration::from_millis(100);

/// The end of one renewal.
struct Renewal {
    id: i64,
    /// [`KeepAlives::successes`] when it began.
    successes_before: u64,
    took: Duration,
    answer: Result<LeaseKeepAliveResponse>,
}

pub(crate) fn serve(call: Call, requests: Messages<LeaseKeepAliveRequest>) -> Messages<Encoded> {
    let (queue, running, reserved, overtake, failure) = Default::default();
    KeepAlives { call, requests: requests.fuse(), queue, running, reserved, successes: 0, overtake, failure }
        .boxed()
}

struct KeepAlives {
    call: Call,
    requests: Fuse<Messages<LeaseKeepAliveRequest>>,
    queue: RenewalQueue<Result<LeaseKeepAliveResponse>>,
    running: FuturesUnordered<BoxFuture<'static, Renewal>>,
    /// One for each further [`BLOCK`].
    reserved: Vec<Reserved>,
    /// Number of renewals that have succeeded.
    successes: u64,
    /// Runs while answers wait behind a running renewal.
    overtake: Option<Pin<Box<Sleep>>>,
    /// Ends the stream after the last buffer.
    failure: Option<Status>,
}

impl KeepAlives {
    /// Reserves or returns memory. Without room, flow control lets the client wait.
    fn make_room(&mut self) -> bool {
        let unanswered = self.queue.unanswered();
        let blocks = unanswered / BLOCK;
        if blocks > self.reserved.len() && unanswered < UNANSWERED_MAX {
            let (memory, client) = (&self.call.app.client_memory, self.call.connection.user_id());
            self.reserved.extend(memory.try_reserve(client, BLOCK * RENEWAL_BYTES));
        } else if blocks * 4 < self.reserved.len() {
            self.reserved.truncate(blocks);
            self.queue.shrink_to(2 * (blocks + 1) * BLOCK);
        }
        blocks <= self.reserved.len()
    }

    fn start(&mut self, id: i64, pause: Duration) {
        let (call, successes_before) = (self.call.clone(), self.successes);
        // With tokio's budget, only 128 renewals would end in each turn, and all others would be polled in vain.
        self.running.push(Box::pin(unconstrained(async move {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            let began = Instant::now();
            let answer = lease::renew(&call, id).await;
            Renewal { id, successes_before, took: began.elapsed(), answer }
        })));
    }

    fn finish(&mut self, Renewal { id, successes_before, took, answer }: Renewal) {
        // An error ends the stream, so that the client tries another member. That would only harm the other
        // leases if this member has renewed some of them meanwhile.
        let is_unavailable = answer.as_ref().is_err_and(|status| status.code() == Code::Unavailable);
        let tries_again = is_unavailable && self.successes > successes_before;
        self.successes += u64::from(answer.is_ok());
        let ttl = Duration::from_secs(answer.as_ref().map_or(0, |answer| answer.ttl.unsigned_abs()));
        if tries_again || self.queue.finish(id, answer) {
            self.start(id, pause_after_renewal(id, took, ttl, self.call.app.member.summary().leases));
        }
    }

    /// Returns the next answer in order, or one that has waited for [`IN_ORDER_FOR`].
    fn next_answer(&mut self, context: &mut Context<'_>) -> Option<Result<LeaseKeepAliveResponse>> {
        let in_order = self.queue.pop();
        if in_order.is_some() || !self.queue.has_answers() {
            self.overtake = None;
            return in_order;
        }
        if self.overtake.get_or_insert_with(|| Box::pin(sleep(IN_ORDER_FOR))).poll_unpin(context).is_pending()
        {
            return None;
        }
        self.overtake = None;
        self.queue.let_answers_overtake();
        self.queue.pop()
    }

    /// Encodes an answer, and the following ones that are ready.
    fn fill_buffer(&mut self, first: Result<LeaseKeepAliveResponse>) -> Result<Encoded> {
        let mut buffer = self.call.encode(first?)?;
        while buffer.bytes.len() < BUFFER_BYTES && self.failure.is_none() {
            match self.queue.pop() {
                Some(Ok(answer)) => buffer.push(&answer, &self.call.format)?,
                Some(Err(status)) => self.failure = Some(status),
                None => break,
            }
        }
        Ok(buffer)
    }
}

impl Stream for KeepAlives {
    type Item = Result<Encoded>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(answer) = self.failure.take().map(Err).or_else(|| self.queue.pop()) {
            return Poll::Ready(Some(self.fill_buffer(answer)));
        }
        let mut started = 0;
        while started < STARTS_PER_TURN
            && self.make_room()
            && let Poll::Ready(Some(request)) = self.requests.poll_next_unpin(context)?
        {
            if self.queue.push(request.id) {
                self.start(request.id, Duration::ZERO);
                started += 1;
            }
        }
        if started == STARTS_PER_TURN {
            context.waker().wake_by_ref();
        }
        while let Poll::Ready(Some(renewal)) = self.running.poll_next_unpin(context) {
            self.finish(renewal);
        }
        match self.next_answer(context) {
            None if !self.requests.is_done() || !self.running.is_empty() => Poll::Pending,
            answer => Poll::Ready(answer.map(|answer| self.fill_buffer(answer))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frontend::ServeConfig;
    use crate::frontend::v3::in_process::InProcess;
    use futures_util::stream;
    use prost::Message as _;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[tokio::test]
    async fn a_stream_with_many_keep_alives_takes_turns() {
        let dir = tempfile::tempdir().unwrap();
        let config = crate::Config::new("m", dir.path()).peer_url(("127.0.0.1", 0)).without_client_port();
        let server = crate::Server::start(config).await.unwrap();
        server.ready().await.unwrap();
        let read = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&read);
        let requests = stream::iter(1..).map(move |id| {
            counter.fetch_add(1, Ordering::Relaxed);
            Ok(LeaseKeepAliveRequest { id }.encode_to_vec().into())
        });
        let services = InProcess::new(server.handle(), &ServeConfig::default());
        let mut answers = services.call("/etcdserverpb.Lease/LeaseKeepAlive", requests.boxed());

        let mut turns = Vec::new();
        while turns.len() < 5 {
            if let Some(answer) = answers.next().now_or_never() {
                answer.unwrap().unwrap();
            }
            turns.extend(Some(read.swap(0, Ordering::Relaxed)).filter(|count| *count > 0));
            tokio::task::yield_now().await;
        }
        assert_eq!(turns, [STARTS_PER_TURN; 5]);
        drop(answers);
        server.shutdown().await.unwrap();
    }
}
