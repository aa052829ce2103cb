use super::*;
use crate::frontend::shared::client_memory::ClientMemory;
use crate::frontend::shared::state::Client;
use crate::wait::{HANG, wait_for};
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

const LIMITS: Limits =
    Limits { header: Duration::from_millis(80), idle: HANG.saturating_mul(2), write_stall: HANG };

fn pair() -> (DuplexStream, ConnectionState, TimedStream<DuplexStream>) {
    pair_with(LIMITS)
}

fn pair_with(limits: Limits) -> (DuplexStream, ConnectionState, TimedStream<DuplexStream>) {
    let (client, server) = tokio::io::duplex(8);
    let client_side = Client::plain([127, 0, 0, 1].into());
    let state = ConnectionState::new(Arc::default(), ClientMemory::new(1 << 20), client_side);
    (client, state.clone(), TimedStream::new(server, state, limits))
}

#[tokio::test]
async fn the_header_timeout_covers_the_whole_head() {
    let (mut client, _state, mut server) = pair();
    let trickle = tokio::spawn(async move {
        while client.write_all(b"x").await.is_ok() {
            tokio::time::sleep(LIMITS.header / 4).await;
        }
    });
    let started = Instant::now();
    let error = wait_for("the header timeout", async {
        loop {
            if let Err(error) = server.read_u8().await {
                break error;
            }
        }
    })
    .await;
    assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    assert!(started.elapsed() >= LIMITS.header);
    drop(server);
    trickle.await.unwrap();
}

#[tokio::test]
async fn an_idle_connection_times_out() {
    let idle = Duration::from_millis(400);
    let (mut client, state, mut server) = pair_with(Limits { idle, ..LIMITS });
    client.write_all(b"x").await.unwrap();
    server.read_u8().await.unwrap();
    let in_flight = state.begin_request();
    let pending = tokio::time::timeout(idle * 2, server.read_u8()).await;
    assert!(pending.is_err(), "a watch has no timeout");
    drop(in_flight);
    let started = Instant::now();
    assert_eq!(server.read_u8().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    assert!(started.elapsed() >= idle);
}

#[tokio::test]
async fn the_header_timeout_starts_again_for_each_request() {
    let (mut client, state, mut server) = pair();
    for _ in 0..4 {
        client.write_all(b"x").await.unwrap();
        server.read_u8().await.unwrap();
        drop(state.begin_request());
        assert!(tokio::time::timeout(LIMITS.header * 3 / 4, server.read_u8()).await.is_err());
    }
}

#[tokio::test]
async fn a_response_that_looks_like_a_status_is_sent_unchanged() {
    const VALUE: &[u8] = b"a value: 414 414 414 414 414 414 414";
    let (mut client, state, mut stream) = pair();
    let _in_flight = state.begin_request();
    let mut received = vec![0; VALUE.len()];
    let (sent, read) = tokio::join!(stream.write_all(VALUE), client.read_exact(&mut received));
    assert!(sent.is_ok() && read.is_ok());
    assert_eq!(received, VALUE);
}

#[tokio::test]
async fn a_write_without_progress_times_out() {
    let (_client, state, mut server) = pair_with(Limits { write_stall: Duration::from_millis(80), ..LIMITS });
    let _in_flight = state.begin_request();
    let error = server.write_all(b"more than fits in there").await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::TimedOut);
}
