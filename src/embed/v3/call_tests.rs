//! What the errors of etcd and of all releases mean, above all for a write.

use super::*;
use crate::wait::HANG;
use Code::{Cancelled, DataLoss, InvalidArgument, NotFound, OutOfRange, ResourceExhausted, Unavailable};
use bytes::Bytes;
use tokio::net::TcpListener;

/// The code, the text after `etcdserver: `, and the errors of a read and of a write.
///
/// Members and clients of different releases work together. So if this test fails after a change of a text, undo that.
#[rustfmt::skip]
const RELEASED: &[(Code, &str, &str)] = &[
    (Unavailable, "request timed out", "NoQuorum MaybeApplied"),
    (Unavailable, "request timed out, possibly due to previous leader failure", "NoQuorum MaybeApplied"),
    (Unavailable, "leader changed", "NoQuorum MaybeApplied"),
    (Unavailable, "no leader", "NoQuorum NoQuorum"),
    (Unavailable, "server stopped", "Unavailable MaybeApplied"),
    (Unavailable, "rpc not supported for learner", "Unavailable Unavailable"),
    (DataLoss, "corrupt cluster", "Unavailable Unavailable"),
    (NotFound, "requested lease not found", "NotFound NotFound"),
    (OutOfRange, "mvcc: required revision has been compacted", "Compacted Compacted"),
    (InvalidArgument, "key is not provided", "Invalid Invalid"),
    (InvalidArgument, "user name is empty", "PermissionDenied PermissionDenied"),
    (ResourceExhausted, "too many requests", "Unavailable Unavailable"),
    (ResourceExhausted, "mvcc: database space exceeded", "NoSpace NoSpace"),
    // Only Quorate has the following ones.
    (ResourceExhausted, "too many requests: the rate of the user \"a\" is 1 bytes per second", "Unavailable Unavailable"),
    (ResourceExhausted, "mvcc: database space exceeded: the quota of the user \"a\" is 1 leases", "NoSpace NoSpace"),
    (ResourceExhausted, "no space: the disks of the members are nearly full", "NoSpace NoSpace"),
    (ResourceExhausted, "the response is larger than 9 bytes, ask for fewer keys at a time", "Invalid Invalid"),
    (ResourceExhausted, "the response is larger than 9 bytes, ask for fewer keys at a time; the request was applied", "Invalid MaybeApplied"),
    (DataLoss, "too many responses wait for memory; the request was applied", "Unavailable MaybeApplied"),
    (Unavailable, "corrupt cluster: the state of this member differs from its leader's, ask another", "Unavailable MaybeApplied"),
    (Unavailable, "the member has been permanently removed from the cluster", "Unavailable MaybeApplied"),
    (Unavailable, "this member is checking whether it still belongs to the cluster, ask another", "Unavailable MaybeApplied"),
    (Unavailable, "this member is cut off from the cluster, ask another", "NoQuorum MaybeApplied"),
    (Unavailable, "this member is loading a snapshot, ask another", "Unavailable Unavailable"),
    (Unavailable, "some members are too old for this request, upgrade them first", "Invalid Invalid"),
    (Unavailable, "this feature is disabled until the upgrade is finished: etcdctl upgrade finish", "Invalid Invalid"),
    (Unavailable, "this cluster copies the keys of an etcd; the v3 API starts after the cut-over", "Unavailable Unavailable"),
    (Unavailable, "the v3 API is off until a majority has started and any upgrade or migration is finished: quorate ctl upgrade finish", "Unavailable Unavailable"),
];

fn status(code: Code, text: &str) -> Status {
    Status::new(code, format!("etcdserver: {text}"))
}

fn variant(status: &Status, is_write: bool) -> String {
    format!("{:?}", error(status, is_write)).chars().take_while(char::is_ascii_alphabetic).collect()
}

#[test]
fn the_released_texts_keep_their_meanings() {
    for (code, text, expected) in RELEASED {
        let found = [false, true].map(|is_write| variant(&status(*code, text), is_write));
        assert_eq!(found.join(" "), *expected, "{text}");
    }
}

#[test]
fn no_error_after_a_write_counts_as_a_refusal() {
    for (code, text, _) in RELEASED {
        assert_eq!(variant(&v3_error::after_write(&status(*code, text)), true), "MaybeApplied", "{text}");
    }
}

#[test]
fn a_fragment_of_a_refusal_does_not_make_a_write_safe_to_repeat() {
    for text in
        ["the v3 API has failed", "proxy: too many requests", "lost, and no leader", "context canceled"]
    {
        for code in [Unavailable, Cancelled, Code::Unknown, Code::Internal, Code::DeadlineExceeded] {
            assert_eq!(variant(&status(code, text), true), "MaybeApplied", "{text}");
        }
    }
}

#[test]
fn errors_before_the_end_of_an_upgrade_name_the_call_that_ends_it() {
    let not_started = crate::store::v3::Error::NotStarted.to_string();
    for text in [not_started, BackendError::UpgradeNotFinished.to_string()] {
        let message = error(&Status::unavailable(text), true).to_string();
        let advice = "finished: call `Client::finish_upgrade`, or run `quorate ctl upgrade finish`";
        assert!(message.ends_with(advice), "{message}");
    }
}

#[tokio::test]
async fn a_write_whose_response_is_too_large_for_the_client_may_have_been_applied() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let builder = crate::Client::builder().timeout(HANG).total_timeout(HANG);
    let client = builder.build([format!("http://{}", listener.local_addr().unwrap())]).unwrap().v3();
    tokio::spawn(async move {
        let mut connection = h2::server::handshake(listener.accept().await.unwrap().0).await.unwrap();
        while let Some(Ok((_, mut responder))) = connection.accept().await {
            let head =
                hyper::Response::builder().header("content-type", "application/grpc").body(()).unwrap();
            let mut body = responder.send_response(head, false).unwrap();
            // The prefix of a message of 3 GiB.
            body.send_data(Bytes::from_static(&[0, 0xc0, 0, 0, 0]), true).unwrap();
        }
    });
    let (read, write) = (client.get("a").await.unwrap_err(), client.put("a", "b").await.unwrap_err());
    std::assert_matches!(read, Error::Invalid(_));
    std::assert_matches!(&write, Error::MaybeApplied(text) if text.contains("too large"));
}
