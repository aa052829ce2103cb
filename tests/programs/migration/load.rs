//! Clients that notice lost, repeated and reordered writes and events, and keys that expire early.

use crate::support::http::{Connection, Request, Response};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, RwLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const WRITERS: usize = 4;
const PRODUCERS: usize = 2;
const SERVICES: usize = 4;

/// Pause between two writes of a client.
const PAUSE: Duration = Duration::from_millis(10);

/// Time to live of a service, and time between two heartbeats.
const TTL: Duration = Duration::from_secs(8);
const HEARTBEAT: Duration = Duration::from_millis(500);

/// The servers that all clients use at present.
pub struct Servers {
    addresses: RwLock<Vec<SocketAddr>>,
    next: AtomicUsize,
    stop: AtomicBool,
}

impl Servers {
    pub fn new(addresses: &[SocketAddr]) -> Self {
        let (next, stop) = (AtomicUsize::new(0), AtomicBool::new(false));
        Self { addresses: RwLock::new(addresses.to_vec()), next, stop }
    }

    pub fn replace(&self, addresses: &[SocketAddr]) {
        *self.addresses.write().unwrap() = addresses.to_vec();
    }

    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }
}

/// A client that uses another server after a failure, and when the servers are replaced.
struct Client {
    servers: Arc<Servers>,
    address: SocketAddr,
    connection: Connection,
}

impl Client {
    fn new(servers: &Arc<Servers>) -> Self {
        let addresses = servers.addresses.read().unwrap();
        let address = addresses[servers.next.fetch_add(1, Ordering::Relaxed) % addresses.len()];
        let connection = Connection::with_timeout(address, Duration::from_secs(10));
        Self { servers: Arc::clone(servers), address, connection }
    }

    /// Returns `None` if the request failed or may have been executed.
    fn request(&mut self, request: &Request) -> Option<Response> {
        if !self.servers.addresses.read().unwrap().contains(&self.address) {
            *self = Self::new(&self.servers);
        }
        let response = self.connection.request(request).ok().filter(|response| response.status < 500);
        if response.is_none() {
            *self = Self::new(&self.servers);
            std::thread::sleep(PAUSE);
        }
        response
    }

    fn read(&mut self, target: &str) -> Response {
        loop {
            if let Some(response) = self.request(&Request::get(target)) {
                return response;
            }
        }
    }
}

pub struct Clients {
    servers: Arc<Servers>,
    writers: Vec<JoinHandle<u64>>,
    producers: Vec<JoinHandle<Vec<(String, String)>>>,
    services: Vec<JoinHandle<u64>>,
    watcher: JoinHandle<BTreeMap<String, Vec<u64>>>,
}

impl Clients {
    pub fn start(servers: &Arc<Servers>) -> Self {
        let spawn = |number: usize| (Client::new(servers), number);
        let index = Client::new(servers).read("/v2/keys/?quorum=true").index().unwrap();
        let watcher = Client::new(servers);
        Self {
            servers: Arc::clone(servers),
            writers: (0..WRITERS)
                .map(spawn)
                .map(|(client, at)| std::thread::spawn(move || increment(client, at)))
                .collect(),
            producers: (0..PRODUCERS)
                .map(spawn)
                .map(|(client, at)| std::thread::spawn(move || produce(client, at)))
                .collect(),
            services: (0..SERVICES)
                .map(spawn)
                .map(|(client, at)| std::thread::spawn(move || announce(client, at)))
                .collect(),
            watcher: std::thread::spawn(move || watch(watcher, index + 1)),
        }
    }

    /// Stops the clients, and checks what they have seen. Returns a summary.
    pub fn stop(self) -> String {
        self.servers.stop.store(true, Ordering::Relaxed);
        let mut summary = String::new();
        let counters: Vec<u64> = self.writers.into_iter().map(|writer| writer.join().unwrap()).collect();
        // A producer may still be adding its last item, so the queue is read after its end.
        let products: Vec<_> = self.producers.into_iter().map(|producer| producer.join().unwrap()).collect();
        let mut client = Client::new(&self.servers);

        let queue = client.read("/v2/keys/load/queue?sorted=true&quorum=true").json();
        let items: Vec<(&str, &str)> = queue["node"]["nodes"]
            .as_array()
            .unwrap()
            .iter()
            .map(|node| (text(&node["key"]), text(&node["value"])))
            .collect();
        let mut produced = 0;
        for acknowledged in products {
            assert!(acknowledged.is_sorted(), "the keys of a queue increase");
            produced += acknowledged.len();
            for (key, value) in &acknowledged {
                let found: Vec<_> = items.iter().filter(|(_, found)| found == value).collect();
                let (item, last) = ((key.as_str(), value.as_str()), acknowledged.last());
                assert_eq!(found, [&item], "an item was lost or repeated; the last one is {last:?}");
            }
        }
        let heartbeats: u64 = self.services.into_iter().map(|service| service.join().unwrap()).sum();

        // The watcher ends with this event.
        while client.request(&Request::put("/v2/keys/load/end", "value=0")).is_none() {}
        let events = self.watcher.join().unwrap();
        for (at, last) in counters.iter().enumerate() {
            let seen = &events[&format!("/load/counter/{at}")];
            assert!(seen.iter().copied().eq(1..=*last), "events of counter {at} up to {last}: {seen:?}");
        }
        let events: usize = events.values().map(Vec::len).sum();
        let writes: u64 = counters.iter().sum();
        write!(summary, "{writes} swaps, {produced} items, {heartbeats} heartbeats, {events} events")
            .unwrap();
        summary
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

/// Increments a counter with compare-and-swap. Returns its last value.
fn increment(mut client: Client, at: usize) -> u64 {
    let target = format!("/v2/keys/load/counter/{at}");
    let (mut value, mut index) = (0, 0);
    // Whether a swap without a response may still be applied. At the end, there must be none.
    let mut may_arrive = false;
    while may_arrive || !client.servers.is_stopped() {
        let condition = if index == 0 { "prevExist=false".to_owned() } else { format!("prevIndex={index}") };
        let swap = Request::put(&format!("{target}?{condition}"), &format!("value={}", value + 1));
        let response = client.request(&swap);
        if let Some(written) = response.as_ref().filter(|response| response.is_written()) {
            assert!(written.index().unwrap() > index, "indexes never go back");
            (value, index, may_arrive) = (value + 1, written.index().unwrap(), false);
        } else {
            let found = client.read(&format!("{target}?quorum=true")).json();
            let (known, node) = (value, &found["node"]);
            value = node["value"].as_str().map_or(0, |value| value.parse().unwrap());
            index = node["modifiedIndex"].as_u64().unwrap_or(0);
            assert!(value == known || value == known + 1, "counter {at} is {value} after {known}");
            if let Some(refusal) = response {
                // Only an earlier swap of this client can have won.
                assert!(
                    may_arrive && value > known,
                    "the index of counter {at} is wrong: {}",
                    refusal.text()
                );
            }
            may_arrive = value == known;
        }
        std::thread::sleep(PAUSE);
    }
    value
}

/// Adds items to a queue. Returns the key and value of each acknowledged item.
fn produce(mut client: Client, at: usize) -> Vec<(String, String)> {
    let mut acknowledged = Vec::new();
    for number in 0.. {
        if client.servers.is_stopped() {
            break;
        }
        let value = format!("{at}-{number}");
        let post = Request::new("POST", "/v2/keys/load/queue").form(format!("value={value}"));
        if let Some(response) = client.request(&post) {
            acknowledged.push((text(&response.json()["node"]["key"]).to_owned(), value));
        }
        std::thread::sleep(PAUSE);
    }
    acknowledged
}

/// Keeps a key alive, half of the services with refreshes that no watcher sees. Returns the number
/// of heartbeats.
fn announce(mut client: Client, at: usize) -> u64 {
    let target = format!("/v2/keys/load/service/{at}");
    let ttl = TTL.as_secs();
    let create = Request::put(&target, &format!("value=up&ttl={ttl}"));
    while client.request(&create).is_none() {}
    let (mut last, mut heartbeats) = (Instant::now(), 0);
    while !client.servers.is_stopped() {
        let form = if at.is_multiple_of(2) {
            format!("refresh=true&ttl={ttl}")
        } else {
            format!("value=up&ttl={ttl}")
        };
        let began = Instant::now();
        if let Some(response) = client.request(&Request::put(&format!("{target}?prevExist=true"), &form)) {
            let is_alive = response.is_written() || last.elapsed() > TTL;
            assert!(is_alive, "service {at} expired after {:?}: {}", last.elapsed(), response.text());
            if !response.is_written() {
                while client.request(&create).is_none() {}
            }
            last = began;
            heartbeats += 1;
        }
        std::thread::sleep(HEARTBEAT);
    }
    heartbeats
}

/// Watches until `/load/end` is written. Returns the values of each counter, in the order of the
/// events.
fn watch(mut client: Client, mut next: u64) -> BTreeMap<String, Vec<u64>> {
    let mut events: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    loop {
        let target = format!("/v2/keys/load?wait=true&recursive=true&waitIndex={next}");
        let Some(response) = client.request(&Request::get(&target)) else { continue };
        assert_eq!(response.status, 200, "events were lost: {}", response.text());
        let event = response.json();
        let node = &event["node"];
        let Some(index) = node["modifiedIndex"].as_u64() else { continue };
        assert!(index >= next, "an event was repeated: {event}");
        next = index + 1;
        match text(&node["key"]) {
            "/load/end" => return events,
            key if key.starts_with("/load/counter/") => {
                events.entry(key.to_owned()).or_default().push(text(&node["value"]).parse().unwrap());
            }
            _ => {}
        }
    }
}
