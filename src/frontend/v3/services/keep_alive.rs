//! The stream `LeaseKeepAlive`. It renews as many leases at once as the memory of its client allows.

use super::lease;
use crate::frontend::shared::client_memory::Reserved;
use crate::frontend::v3::call::Call;
use crate::frontend::v3::error::Result;
use crate::frontend::v3::messages::Messages;
use crate::member::RenewalQueue;
use crate::proto::v3::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use futures_util::future::BoxFuture;
use futures_util::stream::{Fuse, FuturesUnordered};
use futures_util::{Stream, StreamExt as _};
use std::pin::Pin;
use std::task::{Context, Poll};

/// Memory is reserved for this many keep-alives at a time. The first ones need no reservation.
const BLOCK: usize = 64;

/// What a running renewal needs here and in the core, in bytes.
const RENEWAL_BYTES: usize = 4 << 10;

/// Keeps one stream to a quarter of the requests that the core accepts.
const UNANSWERED_MAX: usize = 1 << 15;

pub(crate) fn serve(
    call: Call,
    requests: Messages<LeaseKeepAliveRequest>,
) -> Messages<LeaseKeepAliveResponse> {
    let (queue, running, reserved) = Default::default();
    KeepAlives { call, requests: requests.fuse(), queue, running, reserved }.boxed()
}

struct KeepAlives {
    call: Call,
    requests: Fuse<Messages<LeaseKeepAliveRequest>>,
    queue: RenewalQueue<Result<LeaseKeepAliveResponse>>,
    running: FuturesUnordered<BoxFuture<'static, (i64, Result<LeaseKeepAliveResponse>)>>,
    /// One for each further [`BLOCK`].
    reserved: Vec<Reserved>,
}

impl KeepAlives {
    /// Reserves or returns memory. Without room, flow control lets the client wait.
    fn make_room(&mut self) -> bool {
        let unanswered = self.queue.unanswered();
        let blocks = unanswered / BLOCK;
        if blocks > self.reserved.len() && unanswered < UNANSWERED_MAX {
            let (memory, client) = (&self.call.app.client_memory, self.call.connection.id());
            self.reserved.extend(memory.try_reserve(client, BLOCK * RENEWAL_BYTES));
        } else if blocks * 4 < self.reserved.len() {
            self.reserved.truncate(blocks);
            self.queue.shrink_to(2 * (blocks + 1) * BLOCK);
        }
        blocks <= self.reserved.len()
    }

    fn start(&mut self, id: i64) {
        let call = self.call.clone();
        self.running.push(Box::pin(async move { (id, lease::renew(&call, id).await) }));
    }
}

impl Stream for KeepAlives {
    type Item = Result<LeaseKeepAliveResponse>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(answer) = self.queue.pop() {
            return Poll::Ready(Some(answer));
        }
        while self.make_room()
            && let Poll::Ready(Some(request)) = self.requests.poll_next_unpin(context)?
        {
            if self.queue.push(request.id) {
                self.start(request.id);
            }
        }
        while let Poll::Ready(Some((id, answer))) = self.running.poll_next_unpin(context) {
            if self.queue.finish(id, answer) {
                self.start(id);
            }
        }
        match self.queue.pop() {
            None if !self.requests.is_done() || !self.running.is_empty() => Poll::Pending,
            answer => Poll::Ready(answer),
        }
    }
}
