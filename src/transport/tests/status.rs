//! Questions for the status of a peer.

use super::*;
use futures_util::future::join_all;

#[tokio::test]
async fn callers_share_a_question_but_get_no_old_answer() {
    let (mut a, mut b) = (Member::start(0xa).await, Member::start(0xb).await);
    connect(&mut a, &mut b).await;
    for expected in ["1", "2"] {
        for answer in join_all((0..20).map(|_| a.transport.status_of(0xb))).await {
            assert_eq!(answer, Ok(expected.into()));
        }
    }
}

#[tokio::test]
async fn only_a_member_gets_the_status() {
    let (stranger, b) = (Member::start(0xe).await, Member::start(0xb).await);
    stranger.set_peers(&[(0xb, &b)]);
    let refusal = stranger.transport.status_of(0xb).await.unwrap_err();
    assert!(refusal.contains("not ready for this member"), "{refusal}");
}

#[tokio::test]
async fn the_question_to_a_silent_peer_ends() {
    let config = TransportConfig { handshake_timeout: Duration::from_millis(100), ..long_timeouts() };
    let a = Member::start_with(CLUSTER, 0xa, &free_address(), config).await;
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    a.transport.set_peers([(0xb, vec![format!("http://{}", silent.local_addr().unwrap())])].into());
    let reason = a.transport.status_of(0xb).await.unwrap_err();
    assert!(reason.contains("does not answer"), "{reason}");
}
