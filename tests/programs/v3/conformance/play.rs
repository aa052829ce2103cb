//! Sends steps to one server, and removes what differs between any two runs.

use super::watches::Watches;
use crate::v3::client::{Client, list, number, revision};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Serialize, Deserialize)]
pub enum Step {
    Call {
        method: String,
        gateway: bool,
        request: Value,
    },
    /// Creates a watch. Those over gRPC share one stream.
    Watch {
        gateway: bool,
        request: Value,
    },
    /// Ends all watches after they have caught up. The response has all that they received.
    EndWatches {},
}

#[derive(Serialize, Deserialize)]
pub struct Exchange {
    pub step: Step,
    pub response: Value,
}

pub struct Player {
    client: Client,
    watches: Watches,
    /// The highest revision in a response.
    pub revision: i64,
    /// Number of received events.
    pub events: usize,
}

impl Player {
    pub fn new(client: Client) -> Self {
        Self { watches: Watches::new(&client), client, revision: 1, events: 0 }
    }

    pub async fn play(&mut self, step: &Step) -> Value {
        let mut response = match step {
            Step::Call { method, request, .. } if method == "RangeStream" => self.range_stream(request).await,
            Step::Call { method, gateway: false, request } => self.client.call(method, request.clone()).await,
            Step::Call { method, gateway: true, request } => {
                let mut lines = self.client.post(&gateway_path(method), request.to_string()).await;
                let mut response = lines.next().await;
                response["http_status"] = lines.status.into();
                response
            }
            Step::Watch { gateway: false, request } => self.watches.add_to_stream(request).await,
            Step::Watch { gateway: true, request } => {
                self.watches.add_by_gateway(&self.client, request).await
            }
            Step::EndWatches {} => {
                let watches = std::mem::replace(&mut self.watches, Watches::new(&self.client));
                let received = watches.end(self.revision).await;
                self.events += received.values().flatten().map(|item| list(item).len()).sum::<usize>();
                json!(received)
            }
        };
        self.revision = self.revision.max(revision(&response));
        normalize(&mut response);
        response
    }

    /// Joins the parts of the response, because each server chooses their size.
    async fn range_stream(&self, request: &Value) -> Value {
        let mut stream = self.client.begin("RangeStream", request.clone());
        let (mut last, mut pairs) = (Value::Null, Vec::new());
        loop {
            let mut part = stream.next().await;
            match part["code"].as_i64() {
                None => last = part["range_response"].take(),
                Some(0) => break,
                Some(_) => return part,
            }
            pairs.extend_from_slice(list(&last["kvs"]));
        }
        last["kvs"] = pairs.into();
        last
    }
}

fn gateway_path(method: &str) -> String {
    let name = method.to_lowercase();
    match method {
        "Range" | "Put" | "DeleteRange" | "Txn" => format!("/v3/kv/{name}"),
        "Compact" => "/v3/kv/compaction".to_owned(),
        "Lock" | "Unlock" => format!("/v3/lock/{name}"),
        "Campaign" | "Proclaim" | "Leader" | "Resign" => format!("/v3/election/{name}"),
        _ => format!("/v3/lease/{}", &name["lease".len()..]),
    }
}

fn normalize(value: &mut Value) {
    if value.get("grantedTTL").is_some() {
        let elapsed = number(&value["grantedTTL"]) - number(&value["TTL"]);
        value["TTL"] = (0..600).contains(&elapsed).into();
    }
    for (name, field) in value.as_object_mut().into_iter().flatten() {
        match name.as_str() {
            "cluster_id" | "member_id" | "raft_term" => *field = true.into(),
            // etcd lists the keys of a lease in random order, and the order of leases depends on time.
            "keys" | "leases" => field.as_array_mut().unwrap().sort_by_key(Value::to_string),
            _ => normalize(field),
        }
    }
    value.as_array_mut().into_iter().flatten().for_each(normalize);
}
