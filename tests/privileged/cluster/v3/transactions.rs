//! Transactions: on the registers of the v2 clients, and on two keys that must change together.

use super::gateway::{TIMEOUT, b64, below, call, put, value};
use crate::cluster::api::{self, Api, Bug, PendingCall};
use crate::cluster::checker::RegisterOp;
use crate::cluster::history::Operation;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The difference between the values of the two keys. No value may be written twice.
const TWIN_OFFSET: u64 = 1 << 40;

/// Executes an operation on a register. Returns the value that the key then has.
pub async fn execute(api: &Api, client: &str, member: usize, key: &str, op: RegisterOp) -> Option<u64> {
    let pending = PendingCall::begin(api, client, key);
    let response = match call(api, member, "kv/txn", request(api, key, op)).await {
        Ok(response) => response,
        Err(reason) => {
            pending.fail(reason, Operation::Register(op));
            return None;
        }
    };
    let before = value(&response.body["responses"][0]["response_range"]["kvs"][0]);
    let (op, after) = match (op, response.body["succeeded"] == true) {
        (RegisterOp::Write(value) | RegisterOp::Create(value) | RegisterOp::Swap { value, .. }, true) => {
            (op, Some(value))
        }
        (RegisterOp::DeleteUnknown, _) => (RegisterOp::Delete(before), None),
        (RegisterOp::Swap { previous, .. }, _) if before != Some(previous) => {
            (RegisterOp::SwapRefused(before), before)
        }
        (RegisterOp::Create(_), _) => (RegisterOp::CreateRefused, before),
        (RegisterOp::Read(_), _) => (RegisterOp::Read(before), before),
        _ => {
            api.history.violation(format!("{client}: {op:?} took the wrong branch: {}", response.body));
            return None;
        }
    };
    pending.finish(&response, Operation::Register(op), None);
    after
}

/// Both branches first read the key.
fn request(api: &Api, key: &str, op: RegisterOp) -> Value {
    let get = json!({"request_range": {"key": b64(key), "serializable": api.bug == Some(Bug::LocalReads)}});
    let compare = match op {
        RegisterOp::Create(_) => json!([{"key": b64(key), "target": "CREATE"}]),
        RegisterOp::Swap { previous, .. } => {
            json!([{"key": b64(key), "target": "VALUE", "value": b64(&previous.to_string())}])
        }
        _ => json!([]),
    };
    let success = match op {
        RegisterOp::Write(value) | RegisterOp::Create(value) | RegisterOp::Swap { value, .. } => {
            json!([get, put(key, value, 0)])
        }
        RegisterOp::DeleteUnknown => json!([get, {"request_delete_range": {"key": b64(key)}}]),
        _ => json!([get]),
    };
    json!({"compare": compare, "success": success, "failure": [get]})
}

/// Writes two keys in each transaction, and reads them with both APIs at the same time.
pub async fn use_twins(api: Api, stop: Arc<AtomicBool>) {
    let (mut turn, mut complete) = (0, 0);
    while !stop.load(Ordering::Relaxed) {
        turn += 1;
        let ((), v3, v2) = tokio::join!(
            write_twins(&api, turn % api.size),
            call(&api, (turn + 1) % api.size, "kv/range", below("/twins")),
            api.read((turn + 2) % api.size, "/twins", "sorted=true", TIMEOUT),
        );
        let v2 = v2.map(|response| [0, 1].map(|at| api::value(&response.node()["nodes"][at])));
        let v3 = v3.map(|response| [0, 1].map(|at| response.body["kvs"][at].clone()));
        let is_torn = |[a, b]: [Option<u64>; 2]| a.map(|a| a + TWIN_OFFSET) != b;
        let is_v3_torn =
            |[a, b]: &[Value; 2]| is_torn([value(a), value(b)]) || a["mod_revision"] != b["mod_revision"];
        if v2.is_ok_and(is_torn) || v3.as_ref().is_ok_and(is_v3_torn) {
            return api.history.violation(format!("a transaction was not atomic: {v2:?}, {v3:?}"));
        }
        complete += u32::from(v3.is_ok_and(|[a, _]| a.is_object()));
        tokio::time::sleep(Duration::from_millis(40)).await;
    }
    assert!(complete > 0, "no transaction was read");
}

async fn write_twins(api: &Api, member: usize) {
    let value = api.history.new_value();
    let puts = [put("/twins/a", value, 0), put("/twins/b", value + TWIN_OFFSET, 0)];
    for puts in puts.chunks(if api.bug == Some(Bug::SplitTxn) { 1 } else { 2 }) {
        _ = call(api, member, "kv/txn", json!({"success": puts})).await;
    }
}
