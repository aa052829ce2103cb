//! The queue and the pauses of the connection to one peer, without a network.

use std::task::Waker;

use bytes::Bytes;

use super::*;
use crate::transport::config::TransportConfig;
use crate::transport::demand::Demand;
use crate::transport::tests::{IgnoringInbox, identity};
use crate::wait::{HANG, wait_for, wait_until};

fn peer() -> Arc<Peer> {
    let config = TransportConfig::default();
    let shared = Shared::new(identity(1, 2), Arc::new(IgnoringInbox), config);
    Peer::new(Arc::new(shared), 3, Addresses::default(), Demand::new(false))
}

#[tokio::test]
async fn incoming_streams_and_messages_end_a_pause_early() {
    type Wake = fn(&Peer);
    let send: Wake =
        |peer| peer.send(Lane::Urgent, Outgoing { raft: vec![Bytes::new()], ..Outgoing::default() });
    let call: Wake = |peer| peer.on_incoming_stream();
    let nothing: Wake = |_| {};
    let table = [(nothing, false, false), (send, false, true), (send, true, false), (call, true, true)];
    for (case, (wake, refused, short)) in table.into_iter().enumerate() {
        let peer = peer();
        wake(&peer);
        // Even with jitter, the backoff is longer than a hang.
        let pause = || peer.pause(HANG * 4, refused);
        if short {
            let start = Instant::now();
            wait_for(&format!("the end of the pause in case {case}"), pause()).await;
            // At least `backoff_min`, with jitter.
            assert!(start.elapsed() >= Duration::from_millis(25), "case {case}");
        }
        // Each notification ends at most one pause.
        assert!(timeout(Duration::from_millis(200), pause()).await.is_err(), "case {case}");
    }
}

#[tokio::test]
async fn only_the_current_connection_gets_frames() {
    let peer = peer();
    let context = Context::from_waker(Waker::noop());
    let send =
        || peer.send(Lane::Urgent, Outgoing { raft: vec![Bytes::from_static(b"m")], ..Outgoing::default() });
    lock(&peer.outbox).replace_streams();
    send();
    assert!(peer.poll_frame(1, Lane::Data, &context).is_pending(), "nothing is sent before the peer accepts");
    peer.connect("http://peer");
    assert!(matches!(peer.poll_frame(0, Lane::Data, &context), Poll::Ready(None)));
    assert!(matches!(peer.poll_frame(1, Lane::Data, &context), Poll::Ready(Some(_))));
    assert!(peer.poll_frame(1, Lane::Data, &context).is_pending());
    send();
    peer.end(Lifecycle::Draining);
    assert!(
        matches!(peer.poll_frame(1, Lane::Data, &context), Poll::Ready(Some(_))),
        "the queue is still sent"
    );
    assert!(matches!(peer.poll_frame(1, Lane::Data, &context), Poll::Ready(None)));
}

#[tokio::test]
async fn urgent_messages_pass_data_with_one_stream_and_with_two() {
    let peer = peer();
    let connection = lock(&peer.outbox).replace_streams();
    peer.connect("http://peer");
    let send_both = || {
        for (lane, text) in [(Lane::Data, "data"), (Lane::Urgent, "urgent")] {
            peer.send(lane, Outgoing { raft: vec![text.into()], ..Outgoing::default() });
        }
    };
    let sent_on = |lane| {
        let mut messages = Vec::new();
        while let Poll::Ready(Some(frame)) =
            peer.poll_frame(connection, lane, &Context::from_waker(Waker::noop()))
        {
            messages.extend(frame.raft);
        }
        messages
    };
    send_both();
    assert!(sent_on(Lane::Urgent).is_empty(), "the peer has not accepted this stream");
    assert_eq!(sent_on(Lane::Data), ["urgent", "data"]);
    lock(&peer.outbox).connect_urgent(connection);
    send_both();
    assert_eq!([Lane::Data, Lane::Urgent].map(sent_on), [["data"], ["urgent"]]);
}

/// A second read lock in one thread would wait behind a writer, which waits for the first.
#[test]
fn new_hints_from_another_thread_do_not_block_a_survey() {
    let peer = peer();
    let (done, ended) = std::sync::mpsc::channel();
    let verifier = peer.verifier.clone();
    std::thread::spawn(move || {
        for _ in 0..100_000 {
            assert_eq!(verifier.urls_by_source(), (vec![], vec![]));
        }
        done.send(()).unwrap();
    });
    let verifier = Arc::downgrade(&peer.verifier);
    std::thread::spawn(move || {
        while verifier.upgrade().map(|it| it.set_addresses(|addresses| addresses.hints.clear())).is_some() {}
    });
    wait_until("the end of the surveys", || ended.try_recv());
}
