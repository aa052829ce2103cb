//! Clients that send requests all the time. The seed determines their choices.

use crate::cluster::api::{Api, PendingCall, Response, value};
use crate::cluster::checker::RegisterOp;
use crate::cluster::history::Operation;
use crate::cluster::v3;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use reqwest::Method;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Clients use new keys after this time, in microseconds. Short histories are faster to check.
const EPOCH: u64 = 3_000_000;
const KEYS: u64 = 4;

pub struct Client {
    api: Api,
    name: String,
    /// The member that it uses, or `None` for all members.
    member: Option<usize>,
    rng: ChaCha8Rng,
    stop: Arc<AtomicBool>,
}

impl Client {
    pub fn new(api: &Api, kind: &str, number: usize, seed: u64, stop: &Arc<AtomicBool>) -> Self {
        let member = (number < api.size).then_some(number);
        let name = format!("{kind}{number}");
        // Each client needs another seed.
        let seed = name.bytes().fold(seed, |hash, byte| hash.wrapping_mul(0x100_0000_01b3) ^ u64::from(byte));
        let rng = ChaCha8Rng::seed_from_u64(seed);
        Self { api: api.clone(), name, member, rng, stop: Arc::clone(stop) }
    }

    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    fn choose_member(&mut self) -> usize {
        self.member.unwrap_or_else(|| self.rng.random_range(0..self.api.size))
    }

    async fn pause(&mut self) {
        tokio::time::sleep(Duration::from_millis(self.rng.random_range(5..45))).await;
    }

    fn choose_timeout(&mut self) -> Duration {
        Duration::from_millis(self.rng.random_range(300..3000))
    }

    fn epoch(&self) -> u64 {
        self.api.history.now() / EPOCH
    }

    /// Reads, writes, swaps, creates and deletes a few keys, with both APIs.
    pub async fn use_registers(mut self) {
        let mut seen: HashMap<String, u64> = HashMap::new();
        while !self.is_stopped() {
            let key = format!("/r/{}.{}", self.epoch(), self.rng.random_range(0..KEYS));
            let new = self.api.history.new_value();
            let known = seen.get(&key).copied();
            let op = match (self.rng.random_range(0..100), known) {
                (0..40, _) => RegisterOp::Read(None),
                (65..90, Some(previous)) => RegisterOp::Swap { previous, value: new },
                (90..95, _) => RegisterOp::Create(new),
                (95.., _) => RegisterOp::DeleteUnknown,
                _ => RegisterOp::Write(new),
            };
            if let Some(value) = self.execute(&key, op).await {
                seen.insert(key, value);
            }
            if seen.len() > 100 {
                seen.clear();
            }
            self.pause().await;
        }
    }

    /// Executes an operation on a register. Returns the value of the key, if the response shows it.
    async fn execute(&mut self, key: &str, op: RegisterOp) -> Option<u64> {
        let (member, timeout) = (self.choose_member(), self.choose_timeout());
        let client = format!("{}@m{}", self.name, member + 1);
        if self.rng.random_ratio(1, 3) {
            return v3::transactions::execute(&self.api, &format!("{client} v3"), member, key, op).await;
        }
        let path = format!("/v2/keys{key}");
        let call = PendingCall::begin(&self.api, &client, key);
        let put =
            |query: String, value: u64| (Method::PUT, format!("{path}{query}"), format!("value={value}"));
        let (method, path, form) = match op {
            RegisterOp::Write(value) => put(String::new(), value),
            RegisterOp::Create(value) => put("?prevExist=false".to_owned(), value),
            RegisterOp::Swap { previous, value } => put(format!("?prevValue={previous}"), value),
            RegisterOp::DeleteUnknown => (Method::DELETE, path.clone(), String::new()),
            _ => {
                // Reads without a response are not part of the history.
                let response = self.api.read(member, key, "", timeout).await.ok()?;
                let seen = value(response.node());
                if response.error_code().is_some_and(|code| code != 100) {
                    self.report_invalid(key, &response);
                }
                call.finish(&response, Operation::Register(RegisterOp::Read(seen)), None);
                return seen;
            }
        };
        let response = match self.api.request(method, member, &path, &form, timeout).await {
            Ok(response) => response,
            Err(reason) => {
                call.fail(reason, Operation::Register(op));
                return None;
            }
        };
        let Some((op, wrote)) = result(op, &response) else {
            self.report_invalid(key, &response);
            return None;
        };
        call.finish(&response, Operation::Register(op), wrote);
        match op {
            RegisterOp::SwapRefused(seen) => seen,
            _ => wrote,
        }
    }

    fn report_invalid(&self, key: &str, response: &Response) {
        let Response { status, body, .. } = response;
        self.api.history.violation(format!("{}: {key}: invalid response: {status} {body}", self.name));
    }

    /// Appends to a queue, and lists it.
    pub async fn use_queue(mut self) {
        while !self.is_stopped() {
            let key = format!("/q/{}", self.epoch());
            let (member, timeout) = (self.choose_member(), self.choose_timeout());
            let client = format!("{}@m{}", self.name, member + 1);
            let call = PendingCall::begin(&self.api, &client, &key);
            if self.rng.random_range(0..3) == 0 {
                let response = self.api.read(member, &key, "recursive=true&sorted=true", timeout).await;
                if let Ok(response) = response {
                    call.finish(&response, Operation::List(values(response.node())), None);
                }
            } else {
                let new = self.api.history.new_value();
                let (path, form) = (format!("/v2/keys{key}"), format!("value={new}"));
                match self.api.request(Method::POST, member, &path, &form, timeout).await {
                    Err(reason) => call.fail(reason, Operation::Append(None, new)),
                    Ok(response) if response.status == 201 => {
                        let created = response.node()["key"].as_str().map(str::to_owned);
                        call.finish(&response, Operation::Append(created, new), Some(new));
                    }
                    Ok(response) => self.report_invalid(&key, &response),
                }
            }
            self.pause().await;
        }
    }

    /// Checks that the index of a member's own state never goes back while the member runs.
    pub async fn check_local_index(mut self, starts: Arc<Vec<AtomicU64>>) {
        let mut last = vec![(0, 0); self.api.size];
        while !self.is_stopped() {
            let member = self.rng.random_range(0..self.api.size);
            let start = starts[member].load(Ordering::SeqCst);
            let path = "/v2/keys/?quorum=false";
            let response = self.api.request(Method::GET, member, path, "", Duration::from_secs(1)).await;
            let index = response.ok().and_then(|response| response.index);
            if let Some(index) = index.filter(|_| starts[member].load(Ordering::SeqCst) == start) {
                let (last_start, last_index) = last[member];
                if last_start == start && index < last_index {
                    let name = format!("m{}", member + 1);
                    self.api
                        .history
                        .violation(format!("the index of {name} went back from {last_index} to {index}"));
                }
                last[member] = (start, index);
            }
            self.pause().await;
        }
    }
}

/// The operation with its result, and the written value. Returns `None` if the response is invalid.
fn result(op: RegisterOp, response: &Response) -> Option<(RegisterOp, Option<u64>)> {
    let written = response.is_written();
    Some(match (op, response.error_code()) {
        (RegisterOp::Write(value) | RegisterOp::Create(value) | RegisterOp::Swap { value, .. }, None)
            if written =>
        {
            (op, Some(value))
        }
        (RegisterOp::Create(_), Some(105)) => (RegisterOp::CreateRefused, None),
        (RegisterOp::Swap { .. }, Some(100)) => (RegisterOp::SwapRefused(None), None),
        (RegisterOp::Swap { .. }, Some(101)) => {
            // The cause is "[expected != actual]".
            let cause = response.body["cause"].as_str()?;
            let actual = cause.split(" != ").nth(1)?.trim_end_matches(']').parse().ok()?;
            (RegisterOp::SwapRefused(Some(actual)), None)
        }
        (RegisterOp::DeleteUnknown, None) if written => {
            (RegisterOp::Delete(Some(value(&response.body["prevNode"])?)), None)
        }
        (RegisterOp::DeleteUnknown, Some(100)) => (RegisterOp::Delete(None), None),
        _ => return None,
    })
}

/// The values of a directory.
fn values(node: &serde_json::Value) -> Vec<u64> {
    node["nodes"].as_array().map_or_default(|nodes| nodes.iter().filter_map(value).collect())
}
