//! Counts the events of a run, so that a test can check that each kind of fault occurred, and that each
//! safety condition had something to decide.

use crate::options::Scenario;
use std::collections::BTreeMap;

/// Events that must occur within a hundred seeds with a fleet.
const REQUIRED_IN_A_FLEET: &[&str] = &[
    "healing: standbys dropped",
    "healing: votes given",
    "healing: votes taken",
    "machines lost",
    "machines that forward",
    "machines that take the id of a lost newcomer",
    "machines with a new image",
    "majority healed, a voter left out",
    "majority healed, rest down",
    "members that ask to return",
    "runs that end with a recovery",
    "stops without a vote",
];

/// Events that must occur within 40 seeds with a scaling group.
const REQUIRED_IN_A_GROUP: &[&str] = &[
    "blocked client ports",
    "blocked peer ports",
    "long silences of the service",
    "pauses on probation",
    "periods with slow disks",
    "restarts in a full cluster",
    "voters that store nothing",
    "machines that forward",
    "machines that register as founders",
    "tokens restored",
    "zones that returned",
];

/// Events that must occur within 200 seeds with an operator who errs.
const REQUIRED_WITH_ERRORS: &[&str] = &[
    "clusters that report each other",
    "lost voters that start after a recovery",
    "lost voters that start while the survivor is away",
    "machines that found from a list",
    "members that give way",
    "members that give way with newer entries",
    "recoveries in a partition",
    "recoveries interrupted",
    "recoveries on two machines at once",
    "restarts with a left-over flag",
];

/// Events that must occur within a thousand seeds.
const REQUIRED: &[&str] = &[
    "alarms: a caller of an older cluster",
    "alarms: conflicting entries",
    "alarms: a peer with a new history",
    "careless restores",
    "cas refused",
    "checkpoint failed",
    "checkpoint newest damaged",
    "clock jumps",
    "commits",
    "crashes between effects",
    "crashes of all members",
    "crashes",
    "disk hangs",
    "disk slow",
    "disk space low",
    "elections",
    "events resumed",
    "expiries",
    "failed before they were sent",
    "failed: member removed",
    "false refusals",
    "false reports of a follower",
    "fsync failed",
    "hand-overs",
    "heartbeats failed with low space",
    "heartbeats with low space",
    "histories cleared",
    "install torn",
    "installs",
    "leadership transfers",
    "log reads",
    "log reads failed",
    "machines lost",
    "machines restored from a copy",
    "machines restored with overwritten entries",
    "majority healed, rest down",
    "majority healed, rest partitioned",
    "majority healed, rest partly partitioned",
    "members downgraded",
    "members joined",
    "members suspended",
    "members stopped by a false report",
    "members that know of their removal",
    "members upgraded",
    "membership changes",
    "messages of a non-member",
    "partition bridge",
    "partition halves",
    "partition isolated",
    "partition one-way",
    "partition random",
    "partition ring",
    "pauses",
    "reads",
    "refreshes",
    "refused by a quota",
    "refused by the leader: no space",
    "refused: no space",
    "refused: not supported by all members",
    "removals right after a death",
    "requests lost in a crash",
    "runs that end with a recovery",
    "services lost in a partition",
    "services lost with a dead or paused member",
    "slow reads",
    "snapshots sent",
    "suspensions",
    "timeouts",
    "torn writes",
    "v3 comparisons failed",
    "v3 events",
    "v3 leases expired",
    "v3 progress",
    "v3 transactions",
    "v3 watches compacted",
    "watchers cleared",
    "wiped members rejected",
    "writes abandoned",
    "writes wait for space",
    "writes",
];

/// Events that must occur within a hundred seeds with short memory.
const REQUIRED_WITH_SHORT_MEMORY: &[&str] = &[
    "entries held: follower",
    "entries held: leader",
    "keys dropped",
    "keys not dropped: busy",
    "keys not dropped: snapshot unneeded",
    "snapshots that waited for another one",
    "without keys: new membership",
    "without keys: new term",
    "without keys: process ended",
];

/// The situations in which a safety condition decides, with a scenario in which they are frequent. None of them
/// may be `RARE`, so every `cargo test` requires them.
const CONDITIONS: &[(Scenario, &[&str])] = &[
    (
        Scenario::Faults,
        &[
            // Reads.
            "read indexes without a heartbeat",
            "reads at a deposed leader",
            "reads at a member that lacks a committed entry",
            "reads before a leader's first commit",
            // Durability.
            "appends of a deposed leader",
            "appends that replace stored entries",
            "commits that a voter lacks",
            "commits that the leader's disk lacks",
            "entries applied before their fsync",
            "heartbeats during an fsync",
            "membership changes applied before their fsync",
            "stored commit indexes before a membership change",
            // Raft's invariants after an accident.
            "commits after a recovery",
            "commits after a second bootstrap",
            "commits beside a possible second history",
            // Votes.
            "candidates with an older log",
            "second candidates in a term",
            // Writes that are applied at most once, and protected from another bootstrap.
            "requests twice in the log",
            "writes before the bootstrap is complete",
            // Expiry.
            "expiries after a restart of the TTL",
            "keep-alives acknowledged early",
            "votes with an open note",
            // The history of revisions.
            "v3 reads of hundreds of keys",
            "v3 watches behind thousands of events",
            // Membership.
            "changes refused: no quorum",
            "changes with a voter that missed the roll call",
            // The parts of a saved state.
            "saved: flat keys",
            "saved: leases with an owner",
            "saved: quotas",
            "saved: rate limits",
            "saved: removed members",
            "saved: restarted TTLs",
            "saved: restarted leases",
            "saved: roles with ranges",
            "saved: tokens",
            "saved: users, authentication off",
            "saved: users, authentication on",
        ],
    ),
    (Scenario::Restored, &["candidates that ask a restored member"]),
    (
        Scenario::Errors,
        &[
            "changes with a voter that missed the roll call",
            "commits after a recovery",
            "commits after a second bootstrap",
            "commits beside a possible second history",
            "disputes that only an unlisted member shows",
            "recoveries refused: a leader",
            "recoveries refused: a newer log",
            "saved: recoveries",
            "saved: self-healing",
            "saved: standbys",
        ],
    ),
];

/// Required events that a quarter of those seeds can miss by chance.
const RARE: &[&str] = &[
    "alarms: a peer with a new history",
    "blocked client ports",
    "blocked peer ports",
    "install torn",
    "keys not dropped: snapshot unneeded",
    "long silences of the service",
    "lost voters that start after a recovery",
    "lost voters that start while the survivor is away",
    "machines restored from a copy",
    "machines restored with overwritten entries",
    "machines that register as founders",
    "machines that take the id of a lost newcomer",
    "pauses on probation",
    "periods with slow disks",
    "recoveries interrupted",
    "refused by the leader: no space",
    "restarts in a full cluster",
    "runs that end with a recovery",
    "stops without a vote",
    "voters that store nothing",
    "without keys: process ended",
    "zones that returned",
];

#[derive(Clone, Debug, Default)]
pub struct Coverage {
    counts: BTreeMap<&'static str, u64>,
    /// In a sum of runs: the number of seeds in which each event occurred.
    seeds: BTreeMap<&'static str, u64>,
}

impl Coverage {
    pub fn note(&mut self, name: &'static str) {
        self.note_many(name, 1);
    }

    pub fn note_if(&mut self, has_occurred: bool, name: &'static str) {
        if has_occurred {
            self.note(name);
        }
    }

    pub fn note_many(&mut self, name: &'static str, count: u64) {
        *self.counts.entry(name).or_default() += count;
    }

    pub fn count(&self, name: &str) -> u64 {
        self.counts.get(name).copied().unwrap_or(0)
    }

    /// Records the maximum of a value.
    pub fn note_max(&mut self, name: &'static str, value: u64) {
        let known = self.counts.entry(name).or_default();
        *known = value.max(*known);
    }

    /// Adds the events of one seed.
    pub fn add(&mut self, other: &Self) {
        for (name, count) in &other.counts {
            *self.seeds.entry(name).or_default() += u64::from(*count > 0);
            if name.starts_with("max ") {
                self.note_max(name, *count);
            } else {
                self.note_many(name, *count);
            }
        }
    }

    /// The required events of a scenario that have not occurred.
    pub fn missing(&self, scenario: Scenario, has_all_seeds: bool) -> Vec<&'static str> {
        let required = match scenario {
            Scenario::Faults => REQUIRED,
            Scenario::ShortMemory => REQUIRED_WITH_SHORT_MEMORY,
            Scenario::Fleet => REQUIRED_IN_A_FLEET,
            Scenario::Group => REQUIRED_IN_A_GROUP,
            Scenario::Errors => REQUIRED_WITH_ERRORS,
            _ => &[],
        };
        let expected = required.iter().copied().filter(|name| has_all_seeds || !RARE.contains(name));
        let conditions = CONDITIONS.iter().filter(|(of, _)| *of == scenario).flat_map(|(_, names)| *names);
        expected.chain(conditions.copied()).filter(|name| self.count(name) == 0).collect()
    }
}

impl std::fmt::Display for Coverage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.counts.iter().try_for_each(|(name, count)| {
            let seeds = self.seeds.get(name).copied().unwrap_or(u64::from(*count > 0));
            writeln!(f, "{count:>10} in {seeds:>5} seeds  {name}")
        })
    }
}
