//! Clients that write continuously, and detect lost writes.
//!
//! Each client writes its own keys, one request at a time, with increasing numbers as values. A key
//! whose write got no response is never written again, because the old write may still be executed
//! later, which would look like a lost write. So the value of a key is always at least the last
//! acknowledged number, and at most the last requested one.

use super::http::Connection;
use super::wait::{HANG, wait_until};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

/// Number of keys that one client writes in turn.
const KEYS: u64 = 24;

#[derive(Clone, Copy, Debug, Default)]
struct Known {
    acknowledged: u64,
    requested: u64,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    paused: AtomicBool,
    acknowledged: AtomicU64,
    known: Mutex<BTreeMap<String, Known>>,
}

pub struct Load {
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<()>>,
}

impl Load {
    pub fn start(members: &[SocketAddr], clients: u64) -> Load {
        Self::start_with_timeout(members, clients, HANG)
    }

    /// For members that freeze: a client tries the next member after `timeout`.
    pub fn start_with_timeout(members: &[SocketAddr], clients: u64, timeout: Duration) -> Load {
        let shared = Arc::new(Shared::default());
        let client = |number| {
            let (shared, members) = (Arc::clone(&shared), members.to_vec());
            std::thread::spawn(move || client(&shared, &members, number, timeout))
        };
        let clients = (0..clients).map(client).collect();
        Load { shared, clients }
    }

    /// Pauses or resumes new requests. Requests that were already sent may still be executed.
    pub fn pause(&self, paused: bool) {
        self.shared.paused.store(paused, Ordering::Relaxed);
    }

    /// Stops the clients and returns the number of acknowledged writes.
    pub fn stop(self) -> u64 {
        self.shared.stop.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.join().unwrap();
        }
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// The number of acknowledged writes so far.
    pub fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    fn known(&self) -> BTreeMap<String, Known> {
        self.shared.known.lock().unwrap().clone()
    }

    /// Checks the values on one member, while the clients continue to write.
    pub fn check(&self, member: SocketAddr) -> Result<(), String> {
        let before = self.known();
        let mut connection = Connection::new(member);
        let listed = wait_until("a listing of the written keys", || {
            match connection.get("/v2/keys/load?recursive=true") {
                Ok(response) if matches!(response.status, 200 | 404) => Ok(response.json()),
                other => Err(other.map(|response| response.text())),
            }
        });
        let after = self.known();
        let mut values = BTreeMap::new();
        collect(&listed["node"], &mut values);
        let is_wrong = |key: &String, known: &Known| match values.get(key) {
            Some(value) => *value < known.acknowledged || *value > after[key].requested,
            None => known.acknowledged > 0,
        };
        let wrong: Vec<String> = before
            .iter()
            .filter(|(key, known)| is_wrong(key, known))
            .map(|(key, known)| format!("{key} is {:?}, but {known:?}", values.get(key)))
            .collect();
        if wrong.is_empty() {
            return Ok(());
        }
        Err(format!("{} of {} keys: {}", wrong.len(), before.len(), wrong[..wrong.len().min(5)].join("; ")))
    }
}

fn collect(node: &serde_json::Value, values: &mut BTreeMap<String, u64>) {
    if let (Some(key), Some(value)) = (node["key"].as_str(), node["value"].as_str()) {
        let number = value.split('.').next().and_then(|number| number.parse().ok());
        values.insert(key.to_owned(), number.unwrap_or(u64::MAX));
    }
    for child in node["nodes"].as_array().into_iter().flatten() {
        collect(child, values);
    }
}

fn client(shared: &Shared, members: &[SocketAddr], client: u64, timeout: Duration) {
    let mut at = client as usize;
    let mut connection = Connection::with_timeout(members[at % members.len()], timeout);
    let mut generation = vec![0; KEYS as usize];
    let mut number = 0;
    while !shared.stop.load(Ordering::Relaxed) {
        if shared.paused.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(2));
            continue;
        }
        number += 1;
        let slot = number % KEYS;
        let key = format!("/load/{client}/{slot}-{}", generation[slot as usize]);
        // Some values are so large that the log entry takes several pages of the disk.
        let len = if number % 25 == 0 { 20_000 } else { (number * 37 % 700) as usize };
        let update = |change: &dyn Fn(&mut Known)| {
            change(shared.known.lock().unwrap().entry(key.clone()).or_default());
        };
        update(&|known| known.requested = number);
        let form = format!("value={number}.{}", "x".repeat(len));
        match connection.put(&format!("/v2/keys{key}"), &form) {
            Ok(response) if response.is_written() => {
                update(&|known| known.acknowledged = number);
                shared.acknowledged.fetch_add(1, Ordering::Relaxed);
            }
            failed => {
                if !failed.is_err_and(|error| error.kind() == ErrorKind::NotConnected) {
                    generation[slot as usize] += 1;
                }
                at += 1;
                connection = Connection::with_timeout(members[at % members.len()], timeout);
                std::thread::sleep(Duration::from_millis(10));
            }
        }
    }
}
