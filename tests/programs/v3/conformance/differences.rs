//! The intended differences from etcd 3.7. `src/frontend/v3/README.md` lists them for users.

use super::play::Step;
use crate::v3::client::{list, number};
use serde_json::Value;

type Reasons = Vec<&'static str>;

/// Removes the intended differences from two responses, and returns their reasons.
pub fn explain(step: &Step, etcd: &mut Value, ours: &mut Value) -> Reasons {
    let mut reasons = Reasons::new();
    match step {
        Step::Call { method, .. } if !ours["code"].is_null() => error(method, etcd, ours, &mut reasons),
        Step::Call { method, request, .. } if method.starts_with("Range") => {
            range(request, etcd, ours, &mut reasons);
        }
        Step::Call { method, request, .. } if method == "Txn" => txn(request, etcd, ours, &mut reasons),
        Step::Call { method, .. } if method == "Campaign" => campaign(etcd, ours, &mut reasons),
        Step::EndWatches {} => events(etcd, ours, &mut reasons),
        _ => {}
    }
    reasons
}

/// Describes the first place where two responses differ.
pub fn first(etcd: &Value, ours: &Value) -> Option<String> {
    if etcd == ours {
        return None;
    }
    let inner = match (etcd, ours) {
        (Value::Object(left), Value::Object(right)) if left.len() == right.len() => {
            left.iter().find_map(|(name, left)| Some(format!(".{name}{}", first(left, right.get(name)?)?)))
        }
        (Value::Array(left), Value::Array(right)) => {
            let mut pairs = left.iter().zip(right).enumerate();
            pairs.find_map(|(at, (left, right))| Some(format!("[{at}]{}", first(left, right)?)))
        }
        _ => None,
    };
    inner.or_else(|| Some(format!(" is {etcd} in etcd, but {ours} in Quorate")))
}

fn remove(object: &mut Value, name: &str) -> Option<Value> {
    object.as_object_mut()?.remove(name)
}

fn elements<'a>(object: &'a mut Value, name: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    object.get_mut(name).and_then(Value::as_array_mut).into_iter().flatten()
}

fn error(method: &str, etcd: &mut Value, ours: &mut Value, reasons: &mut Reasons) {
    if ours["error"] == ours["message"] {
        remove(ours, "error");
        reasons.push("errors of the gateway also have the field of etcd 3.5");
    }
    if matches!(method, "Lock" | "Campaign" | "Proclaim") && etcd["code"] == 2 && ours["code"] == 5 {
        for name in ["code", "http_status"] {
            remove(etcd, name);
            remove(ours, name);
        }
        reasons.push("errors in locks keep their code");
    }
}

fn campaign(etcd: &mut Value, ours: &Value, reasons: &mut Reasons) {
    let revision = &ours["header"]["revision"];
    if number(&etcd["header"]["revision"]) + 1 == number(revision) && *revision != ours["leader"]["rev"] {
        etcd["header"]["revision"] = revision.clone();
        reasons.push("a repeated campaign has the revision after its new value");
    }
}

fn range(request: &Value, etcd: &mut Value, ours: &mut Value, reasons: &mut Reasons) {
    if request["keys_only"] == true && request["sort_target"] != "VALUE" {
        let leases = elements(ours, "kvs").filter_map(|pair| remove(pair, "lease")).count();
        reasons.extend((leases > 0).then_some("`keys_only` shows leases, as up to etcd 3.6"));
    }
    let has_only_target = request["sort_target"].as_str().is_some_and(|target| target != "KEY")
        && request["sort_order"].as_i64().unwrap_or(0) == 0;
    let are_others = etcd["kvs"] != ours["kvs"] && list(&etcd["kvs"]).len() == list(&ours["kvs"]).len();
    if has_only_target && etcd["more"] == true && are_others {
        etcd["kvs"] = ours["kvs"].clone();
        reasons.push("without `sort_order`, etcd sorts only the first keys");
    }
}

fn txn(request: &Value, etcd: &mut Value, ours: &mut Value, reasons: &mut Reasons) {
    let branch = list(&request[if etcd["succeeded"] == true { "success" } else { "failure" }]);
    for (op, (etcd, ours)) in branch.iter().zip(elements(etcd, "responses").zip(elements(ours, "responses")))
    {
        if let Some(request) = op.get("request_range") {
            range(request, &mut etcd["response_range"], &mut ours["response_range"], reasons);
        } else if let Some(request) = op.get("request_txn") {
            txn(request, &mut etcd["response_txn"], &mut ours["response_txn"], reasons);
        }
    }
}

fn events(etcd: &mut Value, ours: &mut Value, reasons: &mut Reasons) {
    fn all(received: &mut Value) -> impl Iterator<Item = &mut Value> {
        let revisions =
            received.as_object_mut().unwrap().values_mut().filter_map(Value::as_array_mut).flatten();
        revisions.filter_map(Value::as_array_mut).flatten()
    }
    for (etcd, ours) in all(etcd).zip(all(ours)) {
        if ours["prev_kv"]["mod_revision"] == ours["kv"]["mod_revision"] {
            remove(etcd, "prev_kv");
            remove(ours, "prev_kv");
            reasons.push("the second change of a key in a revision has the first as `prev_kv`");
        }
    }
}
