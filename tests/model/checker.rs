//! Explores the early answers to keep-alives, and the start of a member, with the model checker Stateright; see README.md.

mod cluster;
mod leader;
mod lease;
mod network;
mod product;
mod starts;

use cluster::{Bounds, Cluster, FIRST_TERM, Step};
use product::{proto, replica, store};
use stateright::{Checker, Expectation, HasDiscoveries, Model, Property};
use std::fmt::Debug;
use std::hash::Hash;
use std::process::ExitCode;
use std::time::Instant;

/// The searches without arguments. The states grow with the product of the bounds, so each search raises others.
const SEARCHES: [Bounds; 4] = [
    Bounds { pings: 2, keep_alives: 1, campaigns: 1, votes: 2, outages: 0 },
    // The TTLs restart more often than a lease allows.
    Bounds { pings: 1, keep_alives: 1, campaigns: 1, votes: 1, outages: 3 },
    // A leader withdraws its report, and opens it again.
    Bounds { pings: 3, keep_alives: 2, campaigns: 1, votes: 1, outages: 0 },
    // A second leader passes the note on, or two candidates compete.
    Bounds { pings: 2, keep_alives: 1, campaigns: 2, votes: 2, outages: 0 },
];

impl Model for Bounds {
    type State = Cluster;
    type Action = Step;

    fn init_states(&self) -> Vec<Cluster> {
        vec![Cluster::new(*self)]
    }

    fn actions(&self, cluster: &Cluster, steps: &mut Vec<Step>) {
        cluster.steps(steps);
    }

    fn next_state(&self, cluster: &Cluster, step: Step) -> Option<Cluster> {
        let mut next = cluster.clone();
        next.take(step);
        (next != *cluster).then_some(next)
    }

    fn within_boundary(&self, cluster: &Cluster) -> bool {
        cluster.is_at_risk()
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(
                "a lease lives for its TTL after an acknowledged keep-alive",
                |_, cluster: &Cluster| {
                    cluster.lease_before_expiry().is_none_or(|lease| lease.covers >= cluster.acknowledged)
                },
            ),
            Property::sometimes("a keep-alive is acknowledged early", |_, cluster: &Cluster| {
                cluster.acknowledged > 0
            }),
            Property::sometimes("only the next leader's restart saves a lease", |_, cluster: &Cluster| {
                let log = &cluster.last_log;
                cluster.last_leader().is_some()
                    && log.lease.after(&log.unapplied).covers < cluster.acknowledged
            }),
            Property::sometimes(
                "an election after an early acknowledgement restarts no TTL",
                |_, cluster: &Cluster| {
                    let is_idle = cluster.last_leader().is_some_and(|leader| !leader.report.is_restarting(0));
                    is_idle && cluster.last_term > FIRST_TERM && cluster.acknowledged > 0
                },
            ),
        ]
    }
}

/// Visits all states within the bounds, or stops at the shortest counterexample. Returns whether all is well.
fn search<M>(bounds: M) -> bool
where
    M: Model + Copy + Debug + Send + Sync + 'static,
    M::State: Clone + Debug + Hash + PartialEq + Send + Sync,
    M::Action: Clone + Debug + PartialEq + Send + Sync,
{
    let began = Instant::now();
    let checker = bounds.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    println!("{bounds:?}: {} states in {:.0?}", checker.unique_state_count(), began.elapsed());

    for Property { expectation, name, .. } in bounds.properties() {
        match (expectation, checker.discovery(name)) {
            (Expectation::Always, Some(path)) => {
                let steps = path.into_actions();
                println!("These {} steps break the rule that {name}:", steps.len());
                for step in steps {
                    println!("    {step:?}");
                }
                return false;
            }
            (Expectation::Sometimes, None) => {
                println!("There is no state in which {name}.");
                return false;
            }
            _ => {}
        }
    }
    true
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let numbers: Result<Vec<u8>, _> = arguments.iter().map(|argument| argument.parse()).collect();
    let has_passed = match numbers.as_deref() {
        Ok([]) => SEARCHES.into_iter().all(search) && starts::SEARCHES.into_iter().all(search),
        _ if arguments == ["keep-alives"] => SEARCHES.into_iter().all(search),
        _ if let Some(starts) = starts::SEARCHES.into_iter().find(|it| arguments == [it.name]) => {
            search(starts)
        }
        Ok(&[pings, keep_alives, campaigns, votes, outages]) => {
            search(Bounds { pings, keep_alives, campaigns, votes, outages })
        }
        _ => {
            eprintln!("usage: quorate-model [SEARCH | PINGS KEEP_ALIVES CAMPAIGNS VOTES OUTAGES]");
            return ExitCode::from(2);
        }
    };
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
