//! All cases in which the simulation skips or relaxes a check, and how often each may occur.
//!
//! A check calls `World::excuse` only if it would otherwise fail. The excuses of the first group skip a
//! check, so they count whenever they apply.

use crate::options::Scenario::{self, Errors, Faults, Fleet, Group, Overload, Restored, ShortMemory, Sick};
use std::collections::BTreeMap;
use std::fmt;

/// Declares each excuse with its reason, and its limit in percent of the seeds of a scenario. The
/// limit of the other scenarios is 0. A limit of 100 means that the scenario exists to cause this case.
macro_rules! excuses {
    ($($name:ident: $reason:literal, [$($scenario:ident $percent:literal),*];)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Excuse {
            $($name),*
        }

        impl Excuse {
            const ALL: &[Self] = &[$(Self::$name),*];

            fn reason(self) -> &'static str {
                match self {
                    $(Self::$name => $reason),*
                }
            }

            fn percent_max(self, scenario: Scenario) -> u32 {
                match (self, scenario) {
                    $($((Self::$name, $scenario) => $percent,)*)*
                    _ => 0,
                }
            }
        }
    };
}

excuses! {
    // Checks that are skipped.
    SecondHistory: "An accident may have begun a second history. Answers and convergence are no longer checked.",
        [Faults 25, Restored 25, ShortMemory 30];
    OperatorBeganHistory: "The operator has recovered a member, or bootstrapped again. The ledger replaces the checks of answers.",
        [Faults 8, Restored 11, ShortMemory 8, Fleet 12, Errors 100];
    UnsoundQuorum: "A quorum counts a member of another history, or one that breaks a lost promise. Raft cannot hold in that history.",
        [Faults 14, Restored 15, ShortMemory 17, Fleet 1, Errors 1];
    MixedLog: "A member has taken entries of another history. Raft's invariants leave it out until it gets a snapshot.",
        [Faults 10, Restored 10, ShortMemory 12, Fleet 1, Errors 1];
    WipedMember: "An accident has wiped a member, which may serve an empty cluster. Its answers are not checked.",
        [Faults 25, Restored 25, ShortMemory 30];
    UnclearMajority: "The voters may change, or one must wait. The phase with a healed majority moves to the end of the run.",
        [Faults 68, Restored 65, ShortMemory 85, Fleet 60];
    NoMajorityAtEnd: "The same holds after the cluster has converged, so that phase is skipped.",
        [Faults 4, Restored 14, ShortMemory 6, Fleet 13];
    RefusedCopy: "The leader has refused a write that the network has duplicated. The other copy may be applied.",
        [Faults 2, Restored 2, ShortMemory 2, Fleet 2];

    // What a client may lose, see `world::services` and `world::ledger`.
    HeartbeatsLost: "A service expires, because the network has lost or delayed requests of its member.",
        [Faults 1, Restored 1, ShortMemory 1, Fleet 1];
    ServiceOfLiar: "A service expires, because a false report keeps its member and the leader from talking to each other.",
        [Faults 1, Restored 1, ShortMemory 1, Fleet 1];
    WriteOfOtherHistory: "The remaining cluster lacks a write that was acknowledged before a recovery, or by another cluster.",
        [Errors 70];
    LastCopyDestroyed: "The last copy of such a write was on a machine that the operator has lost or emptied.",
        [Errors 65];

    // What a restored member has forgotten, see `invariants::promises`.
    RestoredCandidate: "Late pre-votes make a restored member campaign in a term in which it has voted. It must not win.",
        [Faults 1, Restored 1, ShortMemory 1];

    // The effects of a lie, see `world::lies`.
    SuspendedByLie: "A member is suspended because of a false report that no other member has refuted.",
        [Faults 34, Restored 36, ShortMemory 32, Fleet 32];
    StoppedByLie: "A false report stops a member that has no data, or nobody else to ask. It is started again.",
        [Faults 24, Restored 26, ShortMemory 24, Fleet 20];
    AlarmByLie: "A false report raises the alarm between the liar and the member that it has lied to.",
        [Faults 34, Restored 36, ShortMemory 32, Fleet 32];
    LostLiar: "A member stays suspended, because the liar was lost before it took its report back.",
        [Faults 1, Restored 1, ShortMemory 1, Fleet 5];
    OnlyVoterDeceived: "A false report has suspended the only voter. It accepts no write until a standby answers again.",
        [Fleet 1];

    // Why no quorum is left, see `world::lost_quorum`.
    QuorumLostInAccident: "An accident has left no quorum.",
        [Faults 9, Restored 13, ShortMemory 9];
    RestoredVoterWaits: "A restored voter waits for the answer of a member that is lost.",
        [Faults 1, Restored 2, ShortMemory 1];
    VotersDied: "A voter of a fleet has died although the others were no quorum without it.",
        [Fleet 15];
    VoterDiedDuringChange: "A voter has died after it answered the roll call for a change that relies on it.",
        [Fleet 2];
    ChangeUnknownToVoters: "The living voters have not learned of the last change, and wait for the quorum before it.",
        [Fleet 1];

    // What a recovery leaves undone, see `world::aftermath` and `world::errors`.
    NoSurvivor: "No member with a log is left, so the run ends without a recovery and a comparison.",
        [Faults 2, Restored 3, ShortMemory 2, Fleet 10, Errors 3];
    RemovedMemberHasMore: "A removed member still runs, and has a newer log than the survivor. The recovery ignores it.",
        [Faults 1, Restored 1, ShortMemory 1, Fleet 1];
    RecoveryNeedsStops: "The newest survivor is removed or has another history, and another member tells it so. The operator stops that one.",
        [Faults 1, Restored 1, ShortMemory 1, Fleet 1, Errors 1];
    SurvivorUnknown: "A member does not know the recovered one, and cannot give way. The operator stops it.",
        [Faults 1, Restored 1, ShortMemory 1, Fleet 1];
    RivalUnknown: "Two members were recovered, and an old member knows only one. It waits until the other one is stopped.",
        [Errors 1];
    LostVotersUnaware: "Lost voters reach no member of the recovered cluster. They do not give way, and may elect a leader.",
        [Errors 2];
    ClustersNeverMeet: "Two clusters raise no alarm, because neither lists a member of the other, or finds it by its list.",
        [Errors 1];

    // What a healed cluster need not reach, see `world::convergence`.
    KnowsNoMember: "A member knows none of the present members. It cannot return, or learn of its removal.",
        [Faults 1, Restored 1, ShortMemory 1, Fleet 1];
    RemovedConfirmEachOther: "Two removed members confirm each other. They list only one present member, whose report may be false.",
        [Faults 1, Restored 1, ShortMemory 1, Fleet 1];
    NoPlace: "A machine stays outside, because the cluster is full.",
        [Fleet 47, Group 65, Errors 25];

    // The votes of a fleet, see `world::votes`.
    OperatorChangedVoters: "The number of voters strays from that of the founders, because an operator has changed it.",
        [Fleet 7, Errors 2];
    VoterLeft: "There are too few voters, because a machine has left without a successor.",
        [Fleet 2, Errors 1];
    LateNewcomer: "A vote moves after the cluster has converged, to a machine that has only then got a place.",
        [Fleet 1, Group 1];
    FirstSlowWrite: "All disks become slow, and one costs a vote before the leader has measured any of them.",
        [Group 1];
    ZoneFailedDuringTransfer: "A zone fails while it has two of four votes. It gets its power back.",
        [Group 2];

    // Time limits.
    SplitVote: "Four voters split two against two, so the next leader needs a second election.",
        [Sick 15];
    LastingBacklog: "Near their limit, the members still have over 500 keep-alives under way after a minute. They must grant leases again.",
        [Overload 2];
    LeasesRefused: "Near its limit, a flooded member grants no lease for 7 s, the timeout of a request.",
        [Overload 4];
    BusyLeader: "Leases take 90 % of the leader's time, and it hands over because it answers late.",
        [Overload 2];
    BusyMember: "New leases take 90 % of the time of a member or its leader. A write takes two seconds.",
        [Overload 6];
    LeaderLacksRenewal: "The leader's disk hangs before it has the last renewal of a lease of 2 s. The next keep-alive waits.",
        [Sick 5];
    LongElection: "An election takes so long that it counts as an outage, which prolongs the TTLs.",
        [Sick 5];
    LateExpiry: "A key expires late. Near its deadline, a member paused or held entries, a clock jumped, or a disk failed.",
        [Faults 1, Restored 1, ShortMemory 1, Fleet 1, Sick 1];
}

/// A set of excuses.
#[derive(Clone, Copy, Default)]
pub struct Excuses(u64);

impl Excuses {
    pub const ALL: Self = Self((1 << Excuse::ALL.len()) - 1);

    pub fn has(self, excuse: Excuse) -> bool {
        self.0 & 1 << excuse as u32 != 0
    }

    pub fn with(self, excuse: Excuse) -> Self {
        Self(self.0 | 1 << excuse as u32)
    }

    pub fn iter(self) -> impl Iterator<Item = Excuse> {
        Excuse::ALL.iter().copied().filter(move |excuse| self.has(*excuse))
    }

    /// Drops each excuse without which a check still passes.
    pub fn needed_by(self, passes: impl Fn(Self) -> bool) -> Self {
        self.iter().fold(self, |kept, excuse| {
            let fewer = Self(kept.0 & !(1 << excuse as u32));
            if passes(fewer) { fewer } else { kept }
        })
    }
}

impl fmt::Debug for Excuses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

/// The seeds of one scenario that needed each excuse.
pub struct Tally {
    scenario: Scenario,
    seeds: u32,
    /// The number of seeds, and the lowest one.
    needed: BTreeMap<Excuse, (u32, u64)>,
}

impl Tally {
    pub fn new(scenario: Scenario) -> Self {
        Self { scenario, seeds: 0, needed: BTreeMap::new() }
    }

    pub fn add(&mut self, seed: u64, excuses: Excuses) {
        self.seeds += 1;
        for excuse in excuses.iter() {
            let (count, lowest) = self.needed.entry(excuse).or_insert((0, seed));
            (*count, *lowest) = (*count + 1, seed.min(*lowest));
        }
    }

    /// The excuses whose limit is below 100 %, but would hold even if each of so many seeds needed them.
    pub fn unreachable_limits(scenario: Scenario, seeds: u32) -> Vec<Excuse> {
        let always_holds = |excuse: &Excuse| {
            let percent = excuse.percent_max(scenario);
            percent < 100 && seeds_max(seeds, percent) >= seeds
        };
        Excuses::ALL.iter().filter(always_holds).collect()
    }

    /// The excuses that too many seeds needed.
    pub fn overused(&self) -> Vec<Excuse> {
        let is_overused = |excuse: &Excuse| {
            self.needed[excuse].0 > seeds_max(self.seeds, excuse.percent_max(self.scenario))
        };
        self.needed.keys().copied().filter(is_overused).collect()
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Excuses in {} seeds of the scenario {:?}:", self.seeds, self.scenario)?;
        writeln!(f, "| excuse | seeds | share | limit | first seed | reason |")?;
        self.needed.iter().try_for_each(|(excuse, (count, lowest))| {
            let share = 100.0 * f64::from(*count) / f64::from(self.seeds);
            let (limit, reason) = (excuse.percent_max(self.scenario), excuse.reason());
            writeln!(f, "| {excuse:?} | {count} | {share:.1} % | {limit} % | {lowest} | {reason} |")
        })
    }
}

/// How many seeds of a run may need an excuse with this limit.
///
/// Each change of the traces draws a new sample, and a small one can exceed the limit by chance. So
/// this returns the count that chance exceeds in less than one run in a thousand.
fn seeds_max(seeds: u32, percent: u32) -> u32 {
    if percent == 100 {
        return seeds;
    }

    // The binomial distribution, in logarithms because its first terms are tiny in a long run.
    let share = f64::from(percent) / 100.0;
    let (mut exactly, mut at_most) = (f64::from(seeds) * (1.0 - share).ln(), 0.0);
    for count in 0..seeds {
        at_most += exactly.exp();
        if at_most > 0.999 {
            return count;
        }
        exactly += (f64::from(seeds - count) / f64::from(count + 1) * share / (1.0 - share)).ln();
    }
    seeds
}

#[test]
fn a_limit_allows_only_what_chance_explains() {
    // Ten coins all show heads once in 1,024 times, and nine once in 512.
    assert_eq!([seeds_max(10, 50), seeds_max(9, 50), seeds_max(100, 0)], [9, 9, 0]);
    // 3.09 standard deviations of 70.7.
    assert!((10_218..=10_219).contains(&seeds_max(20_000, 50)));
}

#[test]
fn a_run_fails_if_too_many_seeds_need_an_excuse() {
    let overused = |scenario, percent| {
        let mut tally = Tally::new(scenario);
        for seed in 0..1_000 {
            let none = Excuses::default();
            tally
                .add(seed, if seed < 10 * u64::from(percent) { none.with(Excuse::VotersDied) } else { none });
        }
        tally.overused()
    };
    let limit = Excuse::VotersDied.percent_max(Fleet);
    assert_eq!(overused(Fleet, limit), []);
    assert_eq!(overused(Fleet, limit + 5), [Excuse::VotersDied]);
    assert_eq!(overused(Group, 1), [Excuse::VotersDied]);
}
