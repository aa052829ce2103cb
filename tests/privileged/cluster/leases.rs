//! Keys with a TTL: clients create them, refresh some of them, and wait until they expire.

use crate::cluster::api::{Api, PendingCall};
use crate::cluster::history::{History, Operation};
use crate::cluster::v3;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use reqwest::Method;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinSet;

/// A key with a TTL. All times are in microseconds.
#[derive(Clone, Debug)]
pub struct Lease {
    pub key: String,
    /// The id of its v3 lease, or `None` if it has a v2 TTL.
    pub id: Option<u64>,
    pub ttl: u64,
    /// When the last successful write or refresh was sent.
    pub sent: u64,
    /// When it was acknowledged. The TTL began between these two times.
    pub acknowledged: u64,
    /// Whether a later refresh got no response, and may have succeeded.
    pub maybe_refreshed: bool,
    /// When the last read was sent that found the key.
    pub seen: u64,
}

#[derive(Default)]
pub struct Leases(pub Mutex<Vec<Lease>>);

/// Allowed difference between the cluster's clock and ours: one tick and one timer.
pub const CLOCK_TOLERANCE: u64 = 10_000;

impl Lease {
    /// Reports a violation if the key has expired too early.
    fn check_expired(&self, history: &History, how: &str) {
        let (now, end) = (history.now(), self.sent + self.ttl);
        if now + CLOCK_TOLERANCE < end {
            let early = (end - now) / 1000;
            history.violation(format!("{} expired {early} ms too early ({how}): {self:?}", self.key));
        }
    }
}

/// Creates leases until `stop` is set. Then waits until all have expired.
pub async fn run(api: Api, seed: u64, leases: Arc<Leases>, stop: Arc<AtomicBool>) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x1ea5e);
    let mut running = JoinSet::new();
    let mut count = 0;
    while !stop.load(Ordering::Relaxed) {
        count += 1;
        let lease_rng = ChaCha8Rng::seed_from_u64(rng.random());
        running.spawn(run_one(api.clone(), count, lease_rng, Arc::clone(&leases)));
        tokio::time::sleep(Duration::from_millis(rng.random_range(200..500))).await;
        while running.try_join_next().is_some() {}
    }
    let all = async { while running.join_next().await.is_some() {} };
    if tokio::time::timeout(Duration::from_secs(20), all).await.is_err() {
        api.history.violation(format!("{} keys with a TTL do not expire", running.len()));
    }
}

async fn run_one(api: Api, number: u64, mut rng: ChaCha8Rng, leases: Arc<Leases>) {
    let key = format!("/t/{number}");
    let id = number.is_multiple_of(2).then_some(number);
    // A v3 lease lasts at least two seconds.
    let seconds = rng.random_range(1 + u64::from(id.is_some())..=3);
    let ttl = seconds * 1_000_000;
    let mut lease = Lease { key, id, ttl, sent: 0, acknowledged: 0, maybe_refreshed: false, seen: 0 };
    let value = api.history.new_value();
    let create = format!("value={value}&ttl={seconds}");
    if put(&api, &mut lease, &mut rng, &create, Some(value)).await != Some(true) {
        return; // it is unknown whether the key exists
    }
    let refresh = format!("ttl={seconds}&refresh=true&prevExist=true");
    for _ in 0..rng.random_range(0..4) {
        tokio::time::sleep(Duration::from_millis(rng.random_range(100..600 * seconds))).await;
        match put(&api, &mut lease, &mut rng, &refresh, None).await {
            Some(true) => {}
            Some(false) => return lease.check_expired(&api.history, "a refresh failed"),
            None => lease.maybe_refreshed = true,
        }
    }
    wait_until_expired(&api, &mut lease, &mut rng).await;
    lease.check_expired(&api.history, "not found");
    leases.0.lock().unwrap().push(lease);
}

/// Creates or refreshes the key. Returns whether it succeeded, or `None` if that is unknown.
async fn put(
    api: &Api,
    lease: &mut Lease,
    rng: &mut ChaCha8Rng,
    form: &str,
    value: Option<u64>,
) -> Option<bool> {
    let member = rng.random_range(0..api.size);
    let path = format!("/v2/keys{}", lease.key);
    let sent = api.history.now();
    if let Some(id) = lease.id {
        let succeeded = match value {
            Some(value) => {
                v3::leases::create(api, member, id, lease.ttl / 1_000_000, &lease.key, value).await?
            }
            None => v3::leases::renew(api, member, id, lease.ttl / 1_000_000).await?,
        };
        if succeeded {
            (lease.sent, lease.acknowledged) = (sent, api.history.now());
        }
        return Some(succeeded);
    }
    let client = format!("lease@m{}", member + 1);
    let call = PendingCall::begin(api, &client, &lease.key);
    let response = api.request(Method::PUT, member, &path, form, Duration::from_secs(2)).await.ok()?;
    if !response.is_written() {
        return Some(false);
    }
    (lease.sent, lease.acknowledged) = (sent, api.history.now());
    call.finish(&response, Operation::Lease, value);
    Some(true)
}

async fn wait_until_expired(api: &Api, lease: &mut Lease, rng: &mut ChaCha8Rng) {
    loop {
        let member = rng.random_range(0..api.size);
        let sent = api.history.now();
        match api.read(member, &lease.key, "", Duration::from_secs(1)).await {
            Ok(response) if response.status == 200 => lease.seen = sent,
            Ok(response) if response.error_code() == Some(100) => return,
            _ => {}
        }
        tokio::time::sleep(Duration::from_millis(rng.random_range(40..120))).await;
    }
}
