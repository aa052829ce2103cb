//! Watches through a server that allows few streams on a connection, as a proxy does.

use crate::embed::Client;
use crate::proto::v3::etcdserverpb as pb;
use crate::wait::{HANG, eventually};
use bytes::Bytes;
use futures_util::future::try_join_all;
use prost::Message as _;
use std::sync::Arc;
use tokio::net::{TcpListener, TcpStream};

const STREAMS_MAX: u32 = 8;

/// Creates each watch and keeps it open. All other calls get an empty response.
async fn serve(socket: TcpStream) -> Result<(), h2::Error> {
    let mut connection =
        h2::server::Builder::new().max_concurrent_streams(STREAMS_MAX).handshake::<_, Bytes>(socket).await?;
    let mut open = Vec::new();
    while let Some(call) = connection.accept().await {
        let (request, mut respond) = call?;
        let is_watch = request.uri().path().ends_with("/Watch");
        let head = hyper::Response::builder().header("content-type", "application/grpc").body(()).unwrap();
        let mut body = respond.send_response(head, false)?;
        let message = pb::WatchResponse { created: is_watch, ..Default::default() }.encode_to_vec();
        body.send_data([&[0, 0, 0, 0, message.len() as u8][..], &message].concat().into(), !is_watch)?;
        open.push((request, body));
    }
    Ok(())
}

#[tokio::test]
async fn watches_beyond_the_limit_of_streams_start_and_block_no_other_call() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = listener.local_addr().unwrap().to_string();
    let connections = Arc::new(());
    let counter = Arc::downgrade(&connections);
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let counted = counter.upgrade();
            tokio::spawn(async move {
                _ = serve(socket).await;
                drop(counted);
            });
        }
    });
    let open_connections = || Arc::strong_count(&connections) - 1;
    let builder = Client::builder().timeout(HANG).total_timeout(HANG).follow_members(false);
    let client = builder.build([endpoint]).unwrap().v3();

    let watches = try_join_all((0..30).map(|_| client.watch("k").after(1).into_future())).await.unwrap();
    client.put("k", "v").await.unwrap();
    assert_eq!(open_connections(), 5, "each connection has six watches");

    drop(watches);
    eventually("the further connections end", async || open_connections() == 1).await;
}
