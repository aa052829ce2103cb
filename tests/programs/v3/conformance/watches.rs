//! Collects what watches receive.
//!
//! A watch is complete when the server reports progress. So progress that overtakes an event shows as
//! a missing event.

use crate::support::wait::wait_for;
use crate::v3::client::{Client, Lines, Stream, list, number, revision, with};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// For each watch, one list of events for each revision, and the response that ended it.
type Received = BTreeMap<String, Vec<Value>>;

pub struct Watches {
    stream: Stream,
    /// The running watches of the stream.
    ids: BTreeSet<i64>,
    gateway: Vec<Lines>,
    received: Received,
}

impl Watches {
    pub fn new(client: &Client) -> Self {
        Self {
            stream: client.open("Watch"),
            ids: BTreeSet::new(),
            gateway: Vec::new(),
            received: Received::new(),
        }
    }

    pub async fn add_to_stream(&mut self, request: &Value) -> Value {
        self.stream.send(json!({"create_request": request}));
        loop {
            let response = self.receive().await;
            if response["created"] == true {
                self.ids.extend(response["canceled"].is_null().then(|| number(&response["watch_id"])));
                return response;
            }
        }
    }

    pub async fn add_by_gateway(&mut self, client: &Client, request: &Value) -> Value {
        let request = json!({"create_request": with(request.clone(), json!({"progress_notify": true}))});
        let mut lines = client.post("/v3/watch", request.to_string()).await;
        let response = lines.next().await;
        self.gateway.extend(response["result"]["canceled"].is_null().then_some(lines));
        response
    }

    async fn receive(&mut self) -> Value {
        let response = self.stream.next().await;
        assert!(response["code"].is_null(), "{response}");
        let id = number(&response["watch_id"]);
        if self.ids.contains(&id) {
            record(self.received.entry(format!("gRPC {id}")).or_default(), &response);
        }
        if response["canceled"] == true && self.ids.remove(&id) {
            // etcd reports no progress until the client has also cancelled a compacted watch.
            self.stream.send(json!({"cancel_request": {"watch_id": id}}));
        }
        response
    }

    pub async fn end(mut self, last_revision: i64) -> Received {
        wait_for("progress", self.catch_up(last_revision)).await;
        for id in &self.ids {
            self.stream.send(json!({"cancel_request": {"watch_id": id}}));
        }
        while !self.ids.is_empty() {
            let response = self.receive().await;
            assert!(response["events"].is_null(), "progress has overtaken {response}");
        }
        for (number, mut lines) in self.gateway.into_iter().enumerate() {
            loop {
                let response = lines.next().await["result"].take();
                assert!(response.is_object(), "a watch of the gateway has ended");
                record(self.received.entry(format!("gateway {number}")).or_default(), &response);
                if response["canceled"] == true
                    || (response["events"].is_null() && revision(&response) >= last_revision)
                {
                    break;
                }
            }
        }
        self.received
    }

    async fn catch_up(&mut self, last_revision: i64) {
        // etcd ignores a request for progress while a watch catches up.
        let mut again = tokio::time::interval(Duration::from_millis(30));
        while !self.ids.is_empty() {
            tokio::select! {
                _ = again.tick() => self.stream.send(json!({"progress_request": {}})),
                response = self.receive() => if number(&response["watch_id"]) == -1 {
                    return assert_eq!(revision(&response), last_revision);
                },
            }
        }
    }
}

/// A server may join revisions in a response. If it splits one, that revision gets two lists.
fn record(received: &mut Vec<Value>, response: &Value) {
    let revision_of = |event: &Value| number(&event["kv"]["mod_revision"]);
    for events in list(&response["events"]).chunk_by(|one, other| revision_of(one) == revision_of(other)) {
        assert!(revision_of(&events[0]) <= revision(response), "{response}");
        received.push(events.into());
    }
    if response["canceled"] == true {
        received.push(response.clone());
    }
}
