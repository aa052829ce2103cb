//! The open loop: requests are due at a constant rate, even if earlier ones have no response yet.
//!
//! The latency of a request is measured from the time at which it was due. So a stall delays all
//! requests that were due during the stall, as it would for independent users. A closed loop would
//! count only one slow request for each connection ("coordinated omission").

use crate::failure::Failure;
use crate::http::Connection;
use crate::load::{self, Kind, Outcome, Workload};
use crate::process::{Member, Product};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    pub(crate) kind: Kind,
    pub(crate) per_second: f64,
    /// Largest number of concurrent requests. Further requests wait, and their latency includes
    /// that.
    pub(crate) connections: u32,
    pub(crate) length: Duration,
}

/// Time for opening connections.
const WARM_UP: Duration = Duration::from_millis(300);
/// Longest wait for responses after the end of the load.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Shortest sleep of the pacing thread. Limits its use of processor time.
const SLEEP_MIN: Duration = Duration::from_micros(200);

/// Tells the connections in turn when a request is due.
///
/// Runs on its own thread, because tokio's timers have a resolution of one millisecond, which is as
/// long as an idle cluster needs for a response.
fn pace(turns: &[mpsc::UnboundedSender<Instant>], start: Instant, load: Load) {
    let gap = 1.0 / load.per_second;
    for (number, turn) in (0u32..).zip(turns.iter().cycle()) {
        let after = Duration::from_secs_f64(f64::from(number) * gap);
        let due = start + after;
        let early = due.saturating_duration_since(Instant::now());
        if after >= load.length {
            return;
        }
        if !early.is_zero() {
            std::thread::sleep(early.max(SLEEP_MIN));
        }
        if turn.send(due).is_err() {
            return;
        }
    }
}

/// Runs a load. Counts all requests that were due, even if their responses are late.
pub(crate) async fn run(
    load: Load,
    product: Product,
    members: &[Member],
    work: Workload,
) -> Result<Outcome, Failure> {
    let form = Arc::new(work.form());
    let start = Instant::now() + WARM_UP;
    let mut tasks = JoinSet::new();
    let mut turns = Vec::new();
    for index in 0..load.connections {
        let connection = Connection::open(&members[index as usize % members.len()].client).await?;
        let (turn, mut due) = mpsc::unbounded_channel::<Instant>();
        turns.push(turn);
        let form = Arc::clone(&form);
        tasks.spawn(async move {
            let mut connection = connection;
            let mut random = SmallRng::seed_from_u64(u64::from(index));
            let mut seen = Outcome::default();
            while let Some(due) = due.recv().await {
                let request = load::request(load.kind, product, work, &form, &mut random);
                let status = connection.exchange(&request).await?;
                if status < 300 {
                    seen.latencies.record(due.elapsed().as_nanos() as u64);
                } else {
                    seen.failed += 1;
                }
            }
            Ok::<Outcome, Failure>(seen)
        });
    }
    std::thread::Builder::new().name("pace".into()).spawn(move || pace(&turns, start, load))?;
    let all = async {
        let mut sum = Outcome::default();
        while let Some(done) = tasks.join_next().await {
            sum.merge(&done??);
        }
        Ok::<Outcome, Failure>(sum)
    };
    let mut sum = tokio::time::timeout_at((start + load.length + RESPONSE_TIMEOUT).into(), all)
        .await
        .map_err(|_| format!("no response within {RESPONSE_TIMEOUT:?}"))??;
    // If the load was too high, the last responses came after its end.
    sum.measured = start.elapsed().max(load.length);
    Ok(sum)
}
