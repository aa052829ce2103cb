//! Checks the history of a run.

use crate::cluster::api::value;
use crate::cluster::checker::{self, Queue, QueueOp, Register, Verdict};
use crate::cluster::history::{Call, History, Operation, Received};
use crate::cluster::leases::{CLOCK_TOLERANCE, Lease};
use serde_json::Value;
use std::collections::{BTreeMap, HashMap, HashSet};

/// A key may exist for this time after its TTL and the time without a leader, in microseconds.
const EXPIRY_DELAY_MAX: u64 = 1_000_000;
/// A longer time between two successful writes, in microseconds, counts as a time without a leader.
const WRITE_GAP_MAX: u64 = 300_000;
/// A member has heard from a running leader this long after its start, in microseconds.
const START_MAX: u64 = 2_000_000;
/// A leader may take a gap of this length for an outage. It is a little less than three election timeouts,
/// because a write can be answered late.
const OUTAGE_MIN: u64 = 2_500_000;
/// A keep-alive that has waited for half an election timeout can get an early acknowledgement.
const EARLY_ACK_MIN: u64 = 500_000;
/// The voters have learned this long afterwards that an early acknowledgement is settled, even if TCP repeats packets.
const WITHDRAWAL_MAX: u64 = 1_000_000;
/// A silent leader has made no early acknowledgement for this long before its successor is elected.
const ELECTION_TIMEOUT: u64 = 1_000_000;

/// All keys with a value, as listed by one member in the end.
pub type Tree = BTreeMap<String, Value>;

pub fn collect_values(node: &Value, found: &mut Tree) {
    for child in node["nodes"].as_array().into_iter().flatten() {
        collect_values(child, found);
    }
    if let (Some(key), false) = (node["key"].as_str(), node["dir"] == true) {
        found.insert(key.to_owned(), node.clone());
    }
}

pub fn check(history: &History, leases: &[Lease], trees: &[Tree]) {
    let calls = history.calls();
    check_registers(history, &calls);
    check_queues(history, &calls, &trees[0]);
    check_indexes(history, &calls);
    for (number, tree) in trees.iter().enumerate().skip(1) {
        if *tree != trees[0] {
            history.violation(format!("m1 and m{} list different keys in the end", number + 1));
        }
    }
    let watchers = history.watchers();
    let Some(events) = watchers.values().max_by_key(|received| received.len()) else {
        return history.violation("no watcher has received an event".to_owned());
    };
    for (watcher, received) in &watchers {
        check_watcher(history, watcher, received, events);
    }
    check_acknowledged(history, &calls, events);
    check_replay(history, events, &trees[0]);
    check_late_expiry(history, &calls, leases);
    check_early_expiry(history, &watchers, leases);
}

fn report<O: std::fmt::Debug>(history: &History, key: &str, verdict: &Verdict<O>) {
    match verdict {
        Verdict::Linearizable => {}
        Verdict::Undecided => history.violation(format!("{key}: the search takes too long")),
        Verdict::NotLinearizable(calls) => {
            let table = checker::table(calls);
            history.violation(format!(
                "{key} is not linearizable (ms invoked, ms returned, client, operation):\n{table}"
            ));
        }
    }
}

fn for_checker<O>(call: &Call, op: O) -> checker::Call<O> {
    checker::Call { client: call.client.clone(), invoked: call.invoked, returned: call.returned, op }
}

fn check_registers(history: &History, calls: &[Call]) {
    let registers = calls.iter().filter_map(|call| match call.operation {
        Operation::Register(op) => Some((call.key.clone(), for_checker(call, op))),
        _ => None,
    });
    for (key, calls) in checker::by_key(registers.collect()) {
        report(history, &key, &checker::check::<Register>(&calls));
    }
}

fn check_queues(history: &History, calls: &[Call], tree: &Tree) {
    let mut queues: HashMap<&str, Vec<(&str, u64)>> = HashMap::new();
    for (key, node) in tree.iter().filter(|(key, _)| key.starts_with("/q/")) {
        if let (Some((queue, _)), Some(value)) = (key.rsplit_once('/'), value(node)) {
            queues.entry(queue).or_default().push((key, value));
        }
    }
    let empty = Vec::new();
    let mut queue_calls = Vec::new();
    for call in calls {
        let entries = queues.get(call.key.as_str()).unwrap_or(&empty);
        let op = match &call.operation {
            Operation::Append(created, value) => {
                let mut found = (0..).zip(entries).filter(|(_, (_, other))| other == value);
                let first = found.next();
                if found.next().is_some() {
                    history.violation(format!("{value} was appended to {} twice", call.key));
                }
                match (created, first) {
                    (Some(created), Some((number, (key, _)))) if created == key => QueueOp::Append(number),
                    (Some(created), first) => {
                        history.violation(format!(
                            "{created} was acknowledged with the value {value}, but in the end: {first:?}"
                        ));
                        continue;
                    }
                    (None, Some((number, _))) => QueueOp::Append(number),
                    (None, None) => continue,
                }
            }
            Operation::List(values) => {
                if !entries.iter().map(|(_, value)| value).take(values.len()).eq(values) {
                    history.violation(format!(
                        "{}: {} listed {values:?}, but in the end: {entries:?}",
                        call.key, call.client
                    ));
                    continue;
                }
                QueueOp::List(values.len() as u64)
            }
            _ => continue,
        };
        queue_calls.push((call.key.clone(), for_checker(call, op)));
    }
    for (key, calls) in checker::by_key(queue_calls) {
        report(history, &key, &checker::check::<Queue>(&calls));
    }
}

/// Checks that `X-Etcd-Index` is never lower than in any response before the request, on any
/// member.
fn check_indexes(history: &History, calls: &[Call]) {
    let mut known: Vec<(u64, u64)> = calls
        .iter()
        .filter_map(|call| Some((call.returned?, call.index.max(call.wrote.map(|(index, _)| index))?)))
        .collect();
    known.sort_unstable();
    let mut requests: Vec<&Call> = calls.iter().filter(|call| call.index.is_some()).collect();
    requests.sort_by_key(|call| call.invoked);
    let (mut highest, mut at) = (0, 0);
    for call in requests {
        while at < known.len() && known[at].0 < call.invoked {
            highest = highest.max(known[at].1);
            at += 1;
        }
        if call.index.is_some_and(|index| index < highest) {
            history.violation(format!("a client knew index {highest} before this request: {call:?}"));
        }
    }
}

/// Checks that a watcher has received all events once and in order. `events` is the longest list of
/// all watchers.
fn check_watcher(history: &History, watcher: &str, received: &[Received], events: &[Received]) {
    for (number, pair) in received.windows(2).enumerate() {
        if pair[0].index >= pair[1].index {
            let (one, two) = (&pair[0].event, &pair[1].event);
            history
                .violation(format!("{watcher}: event {number} and the next are out of order: {one} {two}"));
        }
    }
    let differs =
        |(one, other): (&Received, &Received)| (one.index, &one.event) != (other.index, &other.event);
    let number = received.iter().zip(events).position(differs);
    let number = number.or((received.len() != events.len()).then(|| received.len().min(events.len())));
    if let Some(number) = number {
        let event = |events: &[Received]| events.get(number).map(|received| received.event.to_string());
        let (found, expected) = (event(received), event(events));
        history.violation(format!("{watcher}: event {number} is {found:?}, but elsewhere {expected:?}"));
    }
}

/// Checks that every acknowledged write has an event with its index, and that no value was written
/// twice.
fn check_acknowledged(history: &History, calls: &[Call], events: &[Received]) {
    let mut written = HashMap::new();
    let mut seen = HashSet::new();
    for received in events {
        let node = &received.event["node"];
        if let Some(value) = value(node).filter(|_| received.event["action"] != "expire") {
            written.insert(received.index, (node["key"].as_str(), value));
            if !seen.insert(value) {
                history.violation(format!("{value} was written twice: {}", received.event));
            }
        }
    }
    for call in calls {
        let Some((index, value)) = call.wrote else { continue };
        let found = written.get(&index);
        let key = match &call.operation {
            Operation::Append(Some(key), _) => key,
            _ => &call.key,
        };
        if found != Some(&(Some(key.as_str()), value)) {
            history.violation(format!("the event of an acknowledged write is {found:?}: {call:?}"));
        }
    }
}

/// Checks that the events lead to the keys that are listed in the end, and that each event contains
/// the correct previous node.
fn check_replay(history: &History, events: &[Received], tree: &Tree) {
    // A refresh changes `modifiedIndex` without an event.
    let is_checked = |key: &str| !key.starts_with("/t/");
    let mut nodes: HashMap<String, Value> = HashMap::new();
    for Received { event, .. } in events {
        let node = &event["node"];
        let Some(key) = node["key"].as_str().filter(|key| is_checked(key)) else { continue };
        let previous = event.get("prevNode");
        let before = nodes.get(key);
        if previous.is_some_and(|previous| before != Some(previous))
            || (previous.is_none() && before.is_some())
        {
            let before = before.map(Value::to_string);
            history.violation(format!(
                "the previous node is {before:?}, but the event contains another one: {event}"
            ));
        }
        if matches!(event["action"].as_str(), Some("delete" | "expire" | "compareAndDelete")) {
            nodes.remove(key);
        } else {
            nodes.insert(key.to_owned(), node.clone());
        }
    }
    let nodes: BTreeMap<_, _> = nodes.into_iter().collect();
    let listed: BTreeMap<_, _> =
        tree.iter().filter(|(key, _)| is_checked(key)).map(|(k, v)| (k.clone(), v.clone())).collect();
    if nodes != listed {
        let expected = nodes.iter().find(|(key, node)| listed.get(*key) != Some(node));
        let found = listed.iter().find(|(key, node)| nodes.get(*key) != Some(node));
        history.violation(format!("the events lead to {expected:?}, but {found:?} is listed"));
    }
}

/// The time without a leader between `from` and `to`. `writes` are the times of successful writes.
fn time_without_leader(writes: &[u64], from: u64, to: u64) -> u64 {
    let first = writes.partition_point(|at| *at <= from).saturating_sub(1);
    let last = (writes.partition_point(|at| *at < to) + 1).clamp(first, writes.len());
    let gaps = writes[first..last].windows(2).map(|pair| (pair[0], pair[1]));
    gaps.filter(|(one, two)| two - one > WRITE_GAP_MAX).map(|(one, two)| two - one).sum()
}

/// When a leader may last have restarted a TTL: after an outage, because a member that had just started voted
/// for it, or because the leader before may have left early acknowledgements open. A leader that fails
/// directly after an outage leaves the restart to the next one. Refused renewals are an outage, however short.
fn restarted_at(history: &History, writes: &[u64], lease: &Lease) -> Option<u64> {
    let gaps = || writes.windows(2).filter(|pair| pair[1] - pair[0] > WRITE_GAP_MAX);
    let mut restarts = gaps().filter(|gap| {
        let from = gap[0].saturating_sub(START_MAX);
        let is_outage =
            |other: &[u64]| other[1] - other[0] >= OUTAGE_MIN && (from..=gap[1]).contains(&other[1]);
        let settled = gap[0].saturating_sub(WITHDRAWAL_MAX);
        let failed = gap[0].max(gap[1].saturating_sub(ELECTION_TIMEOUT));
        history.has_start_between(from, gap[1])
            || gaps().any(is_outage)
            || history.has_late_keep_alive(EARLY_ACK_MIN, settled, failed)
    });
    let after_gap =
        restarts.rfind(|gap| lease.acknowledged < gap[1] && gap[0] <= lease.seen).map(|gap| gap[1]);
    let refused = history.last_refusal_between(lease.acknowledged, lease.seen);
    after_gap.max(refused.and_then(|refused| writes.iter().copied().find(|written| *written > refused)))
}

fn check_late_expiry(history: &History, calls: &[Call], leases: &[Lease]) {
    let mut writes: Vec<u64> = calls.iter().filter_map(|call| call.wrote.and(call.returned)).collect();
    writes.sort_unstable();
    for lease in leases.iter().filter(|lease| !lease.maybe_refreshed) {
        let begin = restarted_at(history, &writes, lease).unwrap_or(lease.acknowledged);
        let end = begin + lease.ttl;
        let without = time_without_leader(&writes, begin, lease.seen);
        if lease.seen > end + without + EXPIRY_DELAY_MAX {
            let late = (lease.seen - end) / 1000;
            let without = without / 1000;
            history.violation(format!(
                "expired {late} ms too late, {without} ms of them without a leader: {lease:?}"
            ));
        }
    }
}

fn check_early_expiry(history: &History, watchers: &BTreeMap<String, Vec<Received>>, leases: &[Lease]) {
    let ends: HashMap<&str, u64> =
        leases.iter().map(|lease| (lease.key.as_str(), lease.sent + lease.ttl)).collect();
    for received in watchers.values().flatten().filter(|it| it.event["action"] == "expire") {
        let end = received.event["node"]["key"].as_str().and_then(|key| ends.get(key));
        if end.is_some_and(|end| received.at + CLOCK_TOLERANCE < *end) {
            history.violation(format!("expired before {end:?} us: {received:?}"));
        }
    }
}
