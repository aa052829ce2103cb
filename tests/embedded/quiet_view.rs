//! How a v2 view over HTTP learns of an index that belongs to other keys. The server is a mock, whose long polls never end.

use axum::body::Body;
use axum::http::Uri;
use axum::response::{IntoResponse as _, Response};
use quorate::{Client, Node, View};
use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;
use tokio::time::timeout;

/// The index of the list, and that of a later write.
const LISTED: u64 = 5;
const LATER: u64 = 9;

/// Follows an empty directory at a server that gives short polls this body, or none.
async fn follow(short_poll: Option<String>) -> View<Node> {
    let answer = async move |uri: Uri| -> Response {
        let query = uri.query().unwrap_or_default();
        let Some((_, seconds)) = query.split_once("waitTimeout=") else {
            let body = r#"{"action":"get","node":{"key":"/dir","dir":true}}"#;
            return ([("x-etcd-index", LISTED)], body).into_response();
        };
        if seconds.parse::<f64>().unwrap() > 0.1 {
            return pending().await;
        }
        assert!(query.contains(&format!("waitIndex={}&", LISTED + 1)), "{query}");
        let silence = || Body::from_stream(futures_util::stream::pending::<Result<String, Infallible>>());
        ([("x-etcd-index", LATER)], short_poll.map_or_else(silence, Body::from)).into_response()
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(answer)).into_future());
    Client::new([url]).unwrap().follow("/dir").await.unwrap()
}

#[tokio::test]
async fn a_view_asks_for_an_index_instead_of_waiting_for_its_poll() {
    let view = follow(Some(format!(r#"{{"action":"timeout","index":{LATER}}}"#))).await;
    let reached = timeout(Duration::from_secs(20), view.wait_for(LATER)).await;
    assert_eq!(reached.unwrap().unwrap().index(), LATER);
}

#[tokio::test]
async fn neither_an_event_nor_the_silence_of_an_etcd_answers_that_question() {
    let node = format!(r#"{{"key":"/dir/a","value":"","modifiedIndex":{LATER},"createdIndex":{LATER}}}"#);
    for short_poll in [None, Some(format!(r#"{{"action":"set","node":{node}}}"#))] {
        let view = follow(short_poll).await;
        assert!(timeout(Duration::from_millis(600), view.wait_for(LATER)).await.is_err());
        assert_eq!(view.current().index(), LISTED);
    }
}
