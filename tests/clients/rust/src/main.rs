//! Implements the roles of `../roles.py` with the crate `etcd`.
//!
//! The lock, the election and the endless watch are implemented here, because the crate has none.

use std::fmt::Display;
use std::fs;
use std::io::{Read, Write};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::{Duration, Instant};

use etcd::kv::{self, Action, GetOptions, KeyValueInfo, Node, WatchError, WatchOptions};
use etcd::{BasicAuth, Client, Error, Response};
use futures::Future;
use hyper::client::HttpConnector;
use serde_json::{Value, json};
use tokio::prelude::FutureExt;
use tokio::runtime::Runtime;

const KEEP_TTL: u64 = 10;
const LOCK_TTL: u64 = 4;
const ELECTION_TTL: u64 = 3;
const LEADS_FOR: Duration = Duration::from_millis(1500);
const TERM: Duration = Duration::from_secs(4);
const TIMEOUT: Duration = Duration::from_secs(2);
const NOT_FOUND: u64 = 100;
const COMPARE_FAILED: u64 = 101;
const EXISTS: u64 = 105;

#[derive(Debug)]
enum Failure {
    /// The request failed with this error code.
    Refused(u64, String),
    /// There is no response.
    Unknown(String),
}

impl Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Failure::Refused(code, message) => write!(f, "{code}: {message}"),
            Failure::Unknown(what) => write!(f, "no response: {what}"),
        }
    }
}

/// Converts the errors of all endpoints. The crate tries one endpoint after the other.
impl From<Vec<Error>> for Failure {
    fn from(errors: Vec<Error>) -> Self {
        for error in &errors {
            if let Error::Api(no) = error
                && no.error_code < 300
            {
                return Failure::Refused(no.error_code, no.message.clone());
            }
        }
        Failure::Unknown(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))
    }
}

type Outcome = Result<Node, Failure>;

fn say(what: &Value) {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{what}").and_then(|()| out.flush()).expect("standard output");
}

fn violation(what: &str) {
    say(&json!({ "violation": what }));
}

/// The user in the variable of etcdctl.
fn credentials() -> Option<BasicAuth> {
    let user = std::env::var("ETCDCTL_USERNAME").ok()?;
    let (username, password) = user.split_once(':')?;
    Some(BasicAuth { username: username.to_owned(), password: password.to_owned() })
}

struct Role {
    runtime: Runtime,
    client: Client<HttpConnector>,
    me: String,
    scratch: PathBuf,
    index: u64,
    ending: Arc<AtomicBool>,
}

impl Role {
    fn run<F>(&mut self, work: F) -> Outcome
    where
        F: Future<Item = Response<KeyValueInfo>, Error = Vec<Error>> + Send + 'static,
    {
        match self.runtime.block_on(work.timeout(TIMEOUT)) {
            Ok(response) => Ok(response.data.node),
            Err(error) => {
                Err(error.into_inner().map_or_else(|| Failure::Unknown("timeout".to_owned()), Failure::from))
            }
        }
    }

    fn get(&mut self, key: &str) -> Outcome {
        let work =
            kv::get(&self.client, key, GetOptions { strong_consistency: true, ..GetOptions::default() });
        self.run(work)
    }

    fn listing(&mut self, key: &str) -> Result<Vec<String>, Failure> {
        let options = GetOptions { strong_consistency: true, recursive: true, sort: true };
        let work = kv::get(&self.client, key, options);
        let mut found = Vec::new();
        leaves(&self.run(work)?, &mut found);
        Ok(found)
    }

    fn set(&mut self, key: &str, value: &str, ttl: Option<u64>) -> Outcome {
        let work = kv::set(&self.client, key, value, ttl);
        self.run(work)
    }

    fn create(&mut self, key: &str, value: &str, ttl: Option<u64>) -> Outcome {
        let work = kv::create(&self.client, key, value, ttl);
        self.run(work)
    }

    fn swap(&mut self, key: &str, value: &str, prev: &str, ttl: Option<u64>) -> Outcome {
        let work = kv::compare_and_swap(&self.client, key, value, ttl, Some(prev), None);
        self.run(work)
    }

    /// Updates the key with the same value, because the crate does not support `refresh=true`.
    fn refresh(&mut self, key: &str, value: &str, ttl: u64) -> Outcome {
        let work = kv::update(&self.client, key, value, Some(ttl));
        self.run(work)
    }

    fn append(&mut self, key: &str, value: &str) -> Outcome {
        let work = kv::create_in_order(&self.client, key, value, None);
        self.run(work)
    }

    fn remove(&mut self, key: &str, prev: &str) -> Outcome {
        let work = kv::compare_and_delete(&self.client, key, Some(prev), None);
        self.run(work)
    }

    /// Waits for a change, at most for `timeout`.
    fn change(
        &mut self,
        key: &str,
        index: u64,
        recursive: bool,
        timeout: Option<Duration>,
    ) -> Option<KeyValueInfo> {
        let work = kv::watch(&self.client, key, WatchOptions { index: Some(index), recursive, timeout });
        match self.runtime.block_on(work) {
            Ok(response) => Some(response.data),
            Err(WatchError::Timeout) => None,
            Err(WatchError::Other(errors)) => {
                if let Failure::Refused(code, message) = Failure::from(errors) {
                    violation(&format!("a watch failed: {code}: {message}"));
                }
                sleep(Duration::from_millis(100));
                None
            }
        }
    }

    fn must_end(&self) -> bool {
        self.ending.load(Ordering::Relaxed)
    }

    /// Waits until it can create `key`. `name` is a unique value. Also returns a time before the TTL
    /// began.
    fn claim(&mut self, key: &str, name: &str, ttl: u64) -> Option<(Node, Instant)> {
        let first = Instant::now();
        while !self.must_end() {
            let sent = Instant::now();
            match self.create(key, name, Some(ttl)) {
                Ok(node) => return Some((node, sent)),
                Err(Failure::Refused(EXISTS, _)) => {}
                Err(Failure::Refused(code, message)) => {
                    violation(&format!("claiming {key}: {code}: {message}"))
                }
                Err(Failure::Unknown(_)) => sleep(Duration::from_millis(50)),
            }
            match self.get(key) {
                Ok(found) if found.value.as_deref() == Some(name) => return Some((found, first)),
                Ok(found) => {
                    let index = found.modified_index.expect("a modifiedIndex") + 1;
                    self.change(key, index, false, Some(Duration::from_secs(1)));
                }
                Err(Failure::Refused(..)) => {} // the key is free
                Err(Failure::Unknown(_)) => sleep(Duration::from_millis(50)),
            }
        }
        None
    }

    /// Deletes the key if it still has this value.
    fn release(&mut self, key: &str, name: &str) {
        for _ in 0..50 {
            match self.remove(key, name) {
                // An earlier attempt succeeded, or the key has expired.
                Ok(_) | Err(Failure::Refused(..)) => return,
                Err(Failure::Unknown(_)) => sleep(Duration::from_millis(100)),
            }
        }
    }
}

/// Shared by a leader and the thread that refreshes its key.
struct Leading {
    refreshed: Mutex<Instant>,
    over: AtomicBool,
}

impl Leading {
    fn refreshed(&self, at: Instant) {
        *self.refreshed.lock().expect("no panic") = at;
    }

    /// Waits until the term ends, or until the key may have expired.
    fn last(&self, ending: &AtomicBool) {
        let started = Instant::now();
        while !ending.load(Ordering::Relaxed)
            && !self.over.load(Ordering::Relaxed)
            && started.elapsed() < TERM
            && self.refreshed.lock().expect("no panic").elapsed() < LEADS_FOR
        {
            sleep(Duration::from_millis(20));
        }
    }
}

fn leaves(node: &Node, found: &mut Vec<String>) {
    if node.dir == Some(true) {
        node.nodes.iter().flatten().for_each(|child| leaves(child, found));
    } else {
        found.push(node.key.clone().expect("a key"));
    }
}

fn refused(wanted: u64, outcome: Outcome) {
    assert!(
        matches!(outcome, Err(Failure::Refused(code, _)) if code == wanted),
        "it must fail with {wanted}: {outcome:?}"
    );
}

impl Role {
    fn basics(&mut self) -> Result<(), Failure> {
        let base = format!("/app/basics-{}", self.me);
        let key = |name: &str| format!("{base}/{name}");
        let first = self.set(&key("a"), "one", None)?;
        let read = self.get(&key("a"))?;
        assert_eq!((read.value.as_deref(), read.created_index), (Some("one"), first.created_index));
        assert_eq!(read.modified_index, first.modified_index);
        refused(NOT_FOUND, self.get(&key("none")));
        refused(EXISTS, self.create(&key("a"), "two", None));
        assert_eq!(self.create(&key("b"), "two", None)?.value.as_deref(), Some("two"));
        refused(COMPARE_FAILED, self.swap(&key("a"), "x", "two", None));
        let second = self.swap(&key("a"), "three", "one", None)?;
        assert_eq!(second.created_index, first.created_index);
        assert!(second.modified_index > first.modified_index);
        refused(COMPARE_FAILED, self.remove(&key("a"), "one"));
        let odd = "a b+c&d=e%41/?#\u{fc}\n\"'";
        self.set(&key("odd"), odd, None)?;
        assert_eq!(self.get(&key("odd"))?.value.as_deref(), Some(odd));
        self.swap(&key("odd"), "even", odd, None)?;
        self.set(&key("deep/er"), "v", Some(60))?;
        let ttl = self.get(&key("deep/er"))?.ttl.unwrap_or(0);
        assert!((51..=60).contains(&ttl), "a TTL of 60 is {ttl}");
        assert_eq!(self.listing(&base)?, [key("a"), key("b"), key("deep/er"), key("odd")]);
        let mut keys = Vec::new();
        for value in ["a", "b", "c"] {
            keys.extend(self.append(&key("queue"), value)?.key);
        }
        assert_eq!(self.listing(&key("queue"))?, keys);
        self.remove(&key("a"), "three")?;
        refused(NOT_FOUND, self.get(&key("a")));
        say(&json!({ "basics": "passed" }));
        Ok(())
    }

    fn write(&mut self) {
        for count in 1_u64.. {
            if self.must_end() {
                return;
            }
            let value = format!("{}.{count}", self.me);
            let done = match count % 3 {
                0 => self.append("/app/queue", &value),
                _ => self.set(&format!("/app/write/{}/{count}", self.me), &value, None),
            };
            match done {
                Ok(node) => self.read_back(&node, &value),
                Err(Failure::Unknown(_)) => sleep(Duration::from_millis(50)),
                Err(no) => violation(&format!("writing {value}: {no}")),
            }
            sleep(Duration::from_millis(10));
        }
    }

    fn read_back(&mut self, node: &Node, value: &str) {
        say(&json!({ "wrote": node.key, "value": value, "index": node.modified_index }));
        match self.get(node.key.as_deref().expect("a key")) {
            Ok(found) if found.value.as_deref() == Some(value) => {}
            Err(Failure::Unknown(_)) => {}
            other => violation(&format!("a read after the acknowledgement of {value:?} returned {other:?}")),
        }
    }

    fn cas(&mut self) {
        for count in 1_u64.. {
            if self.must_end() {
                return;
            }
            match self.count_up(count) {
                Ok(()) | Err(Failure::Refused(COMPARE_FAILED, _)) => {}
                Err(Failure::Unknown(_)) => sleep(Duration::from_millis(50)),
                Err(no) => violation(&format!("the register: {no}")),
            }
            sleep(Duration::from_millis(10));
        }
    }

    fn count_up(&mut self, count: u64) -> Result<(), Failure> {
        let current = self.get("/app/register")?.value.unwrap_or_default();
        let number: u64 =
            current.split(' ').next().and_then(|word| word.parse().ok()).expect("a number in the register");
        let value = format!("{} {}.{count}", number + 1, self.me);
        let done = self.swap("/app/register", &value, &current, None)?;
        say(&json!({ "swapped": value, "index": done.modified_index }));
        Ok(())
    }

    fn keep(&mut self) -> Result<(), Failure> {
        let me = self.me.clone();
        self.set("/app/keep", &me, Some(KEEP_TTL))?;
        say(&json!({ "keeps": KEEP_TTL }));
        while !self.must_end() {
            sleep(Duration::from_millis(400));
            match self.refresh("/app/keep", &me, KEEP_TTL) {
                Ok(node) => say(&json!({ "refreshed": node.modified_index })),
                Err(Failure::Unknown(_)) => {}
                Err(no) => violation(&format!("a refresh of a key before the end of its TTL failed: {no}")),
            }
        }
        Ok(())
    }

    fn enter(&self, guard: &str, name: &str) {
        if std::os::unix::fs::symlink(name, self.scratch.join(guard)).is_err() {
            violation(&format!("{name} has the {guard} key, but another process has it too"));
        }
    }

    fn leave(&self, guard: &str) {
        fs::remove_file(self.scratch.join(guard)).expect("the link of the guard exists");
    }

    fn lock(&mut self) {
        for count in 1_u64.. {
            let name = format!("{}.{count}", self.me);
            let Some((node, _)) = self.claim("/app/lock", &name, LOCK_TTL) else { return };
            // After a slow request, the remaining TTL may be too short.
            if node.ttl.unwrap_or(0) >= LOCK_TTL as i64 - 1 {
                self.enter("lock", &name);
                say(&json!({ "acquired": node.created_index }));
                sleep(Duration::from_millis(100));
                self.leave("lock");
            }
            self.release("/app/lock", &name);
            sleep(Duration::from_millis(20));
        }
    }

    fn elect(&mut self) {
        for count in 1_u64.. {
            let name = format!("{}.{count}", self.me);
            let Some((node, since)) = self.claim("/app/leader", &name, ELECTION_TTL) else { return };
            if since.elapsed() < LEADS_FOR {
                self.enter("leader", &name);
                say(&json!({ "elected": node.created_index }));
                let leading = Leading { refreshed: Mutex::new(since), over: AtomicBool::new(false) };
                let (ending, guard) = (Arc::clone(&self.ending), self.scratch.join("leader"));
                std::thread::scope(|scope| {
                    scope.spawn(|| self.refresh_leader(&name, &leading));
                    leading.last(&ending);
                    fs::remove_file(guard).expect("the link of the guard exists");
                    say(&json!({ "resigned": node.created_index }));
                    leading.over.store(true, Ordering::Relaxed);
                });
            }
            self.release("/app/leader", &name);
        }
    }

    /// Refreshes the key of a leader. Runs in a thread, because a request may take longer than the TTL.
    fn refresh_leader(&mut self, name: &str, leading: &Leading) {
        while !leading.over.load(Ordering::Relaxed) {
            sleep(Duration::from_millis(300));
            let sent = Instant::now();
            match self.swap("/app/leader", name, name, Some(ELECTION_TTL)) {
                Ok(_) => {
                    leading.refreshed(sent);
                    say(&json!({ "led": name }));
                }
                Err(Failure::Unknown(_)) => {}
                Err(no) => {
                    let late = leading.refreshed.lock().expect("no panic").elapsed();
                    if late < Duration::from_secs(ELECTION_TTL) && !leading.over.load(Ordering::Relaxed) {
                        violation(&format!(
                            "{name} was elected, and its key was deleted {late:?} after a refresh: {no}"
                        ));
                    }
                    leading.over.store(true, Ordering::Relaxed);
                }
            }
        }
    }

    fn watch(&mut self) {
        let mut next = self.index;
        loop {
            let Some(event) = self.change("/app", next, true, None) else { continue };
            let (Some(key), Some(index)) = (event.node.key, event.node.modified_index) else { continue };
            say(
                &json!({ "event": word(event.action), "key": key, "index": index, "value": event.node.value }),
            );
            if key == "/app/end" {
                return;
            }
            next = index + 1;
        }
    }
}

fn word(action: Action) -> Value {
    serde_json::to_value(action).expect("an action is a word")
}

fn main() {
    let given: Vec<String> = std::env::args().skip(1).collect();
    let [role, me, endpoints, scratch, more @ ..] = given.as_slice() else {
        eprintln!("rust-etcd-roles ROLE ID ENDPOINT,... SCRATCH [INDEX]");
        std::process::exit(2);
    };
    let endpoints: Vec<&str> = endpoints.split(',').collect();
    let ending = Arc::new(AtomicBool::new(false));
    let mut this = Role {
        runtime: Runtime::new().expect("a runtime"),
        client: Client::new(&endpoints, credentials()).expect("a client"),
        me: me.clone(),
        scratch: scratch.into(),
        index: more.first().map_or(0, |index| index.parse().expect("an index")),
        ending: Arc::clone(&ending),
    };
    std::thread::spawn(move || {
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        ending.store(true, Ordering::Relaxed);
    });
    let outcome = match role.as_str() {
        "basics" => this.basics(),
        "keep" => this.keep(),
        "write" => Ok(this.write()),
        "cas" => Ok(this.cas()),
        "lock" => Ok(this.lock()),
        "elect" => Ok(this.elect()),
        "watch" => Ok(this.watch()),
        other => panic!("no role {other}"),
    };
    if let Err(error) = outcome {
        eprintln!("{error}");
        std::process::exit(1);
    }
    // Open connections of cancelled watches would keep the runtime running.
    std::process::exit(0);
}
