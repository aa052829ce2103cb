//! The options of a run, which the seed determines. Each kind of fault is off in many seeds,
//! because some bugs only show without the other faults (swarm testing).

use crate::bugs::Bug;
use quorate_core::replica::Thresholds;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::ops::RangeInclusive;

#[derive(Clone, Debug)]
pub struct Options {
    pub members: u64,
    pub clients: usize,
    pub v3_clients: usize,
    pub think_ms: u64,
    pub election_ticks: u64,
    /// Number of applied entries between two checkpoints.
    pub checkpoint_every: u64,
    /// Maximum number of events in the history.
    pub history: usize,
    /// Maximum size of these events.
    pub history_bytes: usize,
    pub thresholds: Thresholds,
    /// The v3 clients also write and delete hundreds of keys at once, which crosses the thresholds of the store.
    pub has_bulk: bool,
    /// Average time between two changes of users, roles, tokens or rate limits; 0 means never.
    pub users_every_ms: u64,

    pub loss_percent: u32,
    pub duplicate_percent: u32,
    /// Percentage of messages that arrive up to two seconds late, after later ones.
    pub straggler_percent: u32,
    pub delay_ms: u64,

    pub sync_ms: u64,
    /// Maximum time to install a snapshot.
    pub install_ms: u64,
    /// Maximum time to write a checkpoint.
    pub checkpoint_ms: u64,

    // Average time between two faults of each kind; 0 means never.
    pub crash_every_ms: u64,
    pub pause_every_ms: u64,
    pub partition_every_ms: u64,
    pub transfer_every_ms: u64,
    pub clock_jump_every_ms: u64,
    pub disk_fault_every_ms: u64,

    /// Average time between two requests of the operator; 0 means never.
    pub membership_every_ms: u64,

    /// A member crashes soon after one in N writes of a term or vote, and after one in N / 4 writes
    /// of a snapshot. 0 means never.
    pub crash_at_write: u64,
    /// A member crashes before one in N effects, and before one in N / 10 writes and answers. 0
    /// means never.
    pub crash_at_effect: u64,

    /// Maximum deviation of a member's clock from real time.
    pub drift_permille: u64,
    /// See `ReplicaConfig::log_held_bytes`.
    pub log_held_bytes: u64,
    /// Average time between two messages of a non-member, see `world::byzantine`; 0 means never.
    pub non_member_every_ms: u64,
    /// The first member is a faulty follower, see `world::byzantine`.
    pub faulty_follower: bool,
    /// Average time between two copies of a disk, or restores from a copy; 0 means never.
    pub restore_every_ms: u64,
    /// Members start with data of command version 1, and with an older program that does not support in-order
    /// creation. A restart can upgrade them, or go back until the operator finishes the upgrade.
    pub upgrades: bool,
    /// Average time between two accidents, see `world::accidents`; 0 means never.
    pub accident_every_ms: u64,
    /// The accidents include restores that may go unnoticed, after which few checks remain.
    pub careless_restores: bool,
    /// The members have certificates from an authority.
    pub certificates: bool,
    /// Average time between two disks that hang, or all of them together; 0 means never.
    pub hang_every_ms: u64,
    /// Percentage of the reads of old log entries that fail.
    pub read_failure_percent: u32,
    /// Percentage of the writes whose client gives up early.
    pub abandon_percent: u32,
    /// Average time between two refused connections to a member that runs; 0 means never.
    pub false_refusal_every_ms: u64,
    /// Average time between two periods in which several disks fill up; 0 means never.
    pub shortage_every_ms: u64,
    /// Maximum time to build the state of a snapshot, see `world::memory`. With 0, no member drops its keys.
    pub load_ms: u64,
    /// Average time between two periods in which a member holds entries; 0 means never.
    pub hold_every_ms: u64,
    /// Average time between two changes of the machines, see `world::fleet`. With 0, self-healing is off.
    pub replace_every_ms: u64,
    /// The settings of self-healing.
    pub vote_delay_ms: u64,
    pub remove_delay_ms: u64,
    pub members_max: u64,
    /// An operator changes the members of the fleet too.
    pub has_operator: bool,
    /// The machines know a name in the DNS that has the addresses of all others.
    pub has_peers: bool,
    /// A scaling group replaces the random faults, see `world::scaling_group`.
    pub group: Option<Group>,
    /// The operator of a fleet errs, see `world::errors`.
    pub errors: Option<Errors>,
    /// The faults of `world::sickness` replace the random ones.
    pub sicknesses: bool,
    /// The number of the scenario of `world::slow_network` that replaces the sicknesses.
    pub network: Option<u64>,
    /// `world::overload` replaces the sicknesses.
    pub overload: bool,
    /// The processor time for one unit of its work.
    pub work_micros: u64,
    pub bug: Option<Bug>,
    /// Check only the answers to clients, not the internal state of the members. Shows which bugs
    /// only the other checks find.
    pub black_box: bool,
}

/// The tests that run many seeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    Faults,
    Restored,
    ShortMemory,
    Fleet,
    Group,
    Errors,
    Sick,
    Network,
    Overload,
}

impl Scenario {
    /// The start of the command that replays one of its seeds.
    pub fn variable(self) -> &'static str {
        match self {
            Self::Faults => "",
            Self::Restored => "SIM_RESTORE=1 ",
            Self::ShortMemory => "SIM_MEMORY=1 ",
            Self::Fleet => "SIM_FLEET=1 ",
            Self::Group => "SIM_GROUP=1 ",
            Self::Errors => "SIM_ERRORS=1 ",
            Self::Sick => "SIM_SICK=1 ",
            Self::Network => "SIM_NETWORK=1 ",
            Self::Overload => "SIM_OVERLOAD=1 ",
        }
    }
}

/// The circumstances of an operator who errs.
#[derive(Clone, Copy, Debug)]
pub struct Errors {
    /// The machines have a list of the founders instead of a token.
    pub has_list: bool,
    /// There are no random faults.
    pub is_calm: bool,
    pub first: Error,
}

/// What goes wrong, see `world::errors`.
#[derive(Clone, Copy, Debug)]
pub enum Error {
    LosesQuorum,
    RecoversMinority,
    LeavesFlag,
    EmptiesList,
    MissesRecovery,
}

impl Error {
    pub const ALL: [Self; 5] = [
        Self::LosesQuorum,
        Self::RecoversMinority,
        Self::LeavesFlag,
        Self::EmptiesList,
        Self::MissesRecovery,
    ];
}

/// How a scaling group replaces its machines.
#[derive(Clone, Copy, Debug)]
pub struct Group {
    /// The number of machines besides the founders.
    pub further: u64,
    pub replacements: u64,
    /// It ends a machine with SIGKILL instead of SIGTERM.
    pub kills: bool,
    /// It starts the new machine before it ends the old one.
    pub starts_first: bool,
    /// The pause after the new machine has become healthy.
    pub pause_ms: u64,
    pub signal: Signal,
}

/// What an update waits for.
#[derive(Clone, Copy, Debug)]
pub enum Signal {
    Health,
    /// Like `Health`, except that a lack of space does not count.
    Readyz,
    /// systemd shows the unit as active.
    Systemd,
}

/// Shrinks about a third of the thresholds, so that the usual workload crosses them. A request has about 40 bytes.
fn shrunken_thresholds(seed: u64) -> Thresholds {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x5a11_0000);
    let mut pick = |usual: usize, small: RangeInclusive<usize>| {
        if rng.random_range(0..3) == 0 { rng.random_range(small) } else { usual }
    };
    let usual = Thresholds::DEFAULT;
    Thresholds {
        pending_requests: pick(usual.pending_requests, 4..=30),
        forwarded_bytes: pick(usual.forwarded_bytes, 1..=100),
        queue_bytes: pick(usual.queue_bytes, 500..=3_000),
        queued_changes: pick(usual.queued_changes, 1..=2),
        entry_bytes: pick(usual.entry_bytes, 1..=200),
        expiries_per_entry: pick(usual.expiries_per_entry as usize, 1..=3) as u32,
        leases_per_entry: pick(usual.leases_per_entry, 1..=2),
        uncommitted_bytes: pick(usual.uncommitted_bytes, 300..=3_000),
        message_bytes: pick(usual.message_bytes as usize, 1..=1_000) as u64,
        inflight_messages: pick(usual.inflight_messages, 2..=16),
        inflight_messages_from_disk: pick(usual.inflight_messages_from_disk, 1..=2),
        probe_bytes: pick(usual.probe_bytes, 1..=200),
        caught_up_entries: pick(usual.caught_up_entries as usize, 1..=8) as u64,
        unwritten_bytes: pick(usual.unwritten_bytes as usize, 300..=3_000) as u64,
        held_writes: pick(usual.held_writes, 2..=16),
        apply_bytes: pick(usual.apply_bytes as usize, 1..=500) as u64,
        digests: pick(usual.digests, 1..=2),
    }
}

impl Options {
    pub fn from_seed(seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x0907_1045);
        let mut pick = |choices: &[u64]| choices[rng.random_range(0..choices.len())];
        let options = Self {
            members: pick(&[1, 2, 3, 3, 3, 4, 5, 5, 6, 7]),
            clients: pick(&[1, 4, 10]) as usize,
            think_ms: pick(&[20, 200, 200, 1_000]),
            election_ticks: pick(&[2, 4, 10]),
            checkpoint_every: pick(&[5, 20, 100, 100_000]),
            history: pick(&[20, 1_000]) as usize,
            loss_percent: pick(&[0, 0, 1, 10, 30]) as u32,
            duplicate_percent: pick(&[0, 1, 10]) as u32,
            straggler_percent: pick(&[0, 0, 1, 5]) as u32,
            delay_ms: pick(&[1, 5, 30, 150]),
            sync_ms: pick(&[0, 1, 10, 80, 800]),
            install_ms: pick(&[0, 100, 4_000]),
            checkpoint_ms: pick(&[0, 100, 3_000]),
            crash_every_ms: pick(&[0, 2_000, 8_000, 20_000]),
            pause_every_ms: pick(&[0, 0, 3_000, 8_000]),
            partition_every_ms: pick(&[0, 1_000, 3_000, 10_000]),
            transfer_every_ms: pick(&[0, 0, 1_000, 10_000]),
            clock_jump_every_ms: pick(&[0, 0, 3_000, 10_000]),
            disk_fault_every_ms: pick(&[0, 0, 3_000, 10_000]),
            membership_every_ms: pick(&[0, 0, 1_000, 4_000]),
            crash_at_write: pick(&[0, 8, 30]),
            crash_at_effect: pick(&[0, 0, 1_000, 10_000]),
            drift_permille: pick(&[0, 0, 20, 100]),
            log_held_bytes: pick(&[0, 3_000, 1 << 30]),
            non_member_every_ms: pick(&[0, 0, 100, 1_000]),
            faulty_follower: pick(&[0, 0, 1]) == 1,
            restore_every_ms: pick(&[0, 0, 1_000]),
            upgrades: pick(&[0, 0, 0, 1]) == 1,
            accident_every_ms: pick(&[0, 0, 0, 0, 6_000, 15_000]),
            careless_restores: pick(&[0, 0, 1]) == 1,
            certificates: pick(&[0, 1]) == 1,
            v3_clients: pick(&[0, 2, 2]) as usize,
            hang_every_ms: pick(&[0, 0, 4_000, 12_000]),
            abandon_percent: pick(&[0, 5, 30]) as u32,
            false_refusal_every_ms: pick(&[0, 0, 500, 3_000]),
            read_failure_percent: pick(&[0, 0, 10]) as u32,
            shortage_every_ms: pick(&[0, 0, 0, 10_000]),
            history_bytes: pick(&[500, 1 << 20, 1 << 20]) as usize,
            users_every_ms: pick(&[0, 1_000]),
            has_bulk: pick(&[0, 0, 0, 1]) == 1,
            thresholds: if pick(&[0, 1]) == 1 { shrunken_thresholds(seed) } else { Thresholds::DEFAULT },
            load_ms: 0,
            hold_every_ms: 0,
            replace_every_ms: 0,
            vote_delay_ms: 0,
            remove_delay_ms: 0,
            members_max: 0,
            has_operator: false,
            has_peers: false,
            group: None,
            errors: None,
            sicknesses: false,
            network: None,
            overload: false,
            work_micros: 0,
            bug: None,
            black_box: false,
        };
        // Frequent checkpoints of many keys would take too long.
        Self { has_bulk: options.has_bulk && options.checkpoint_every >= 100, ..options }
    }

    /// Restores machines from copies as often as possible, also in clusters of two and three members,
    /// where a restored member is soon needed for a quorum.
    pub fn with_restored_machines(self, seed: u64) -> Self {
        let members = [2, 3, 5, 2, 3, 4][(seed % 6) as usize];
        Self {
            members,
            checkpoint_every: 5,
            membership_every_ms: 0,
            restore_every_ms: 300,
            has_bulk: false,
            ..self
        }
    }

    /// Members are short of memory, and often need snapshots.
    pub fn with_short_memory(self, seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x3e30_7a11);
        let mut pick = |choices: &[u64]| choices[rng.random_range(0..choices.len())];
        Self {
            members: self.members.max(pick(&[2, 3, 3])),
            checkpoint_every: pick(&[5, 5, 20]),
            checkpoint_ms: self.checkpoint_ms.min(pick(&[100, 1_000])),
            log_held_bytes: self.log_held_bytes.min(3_000),
            partition_every_ms: pick(&[1_000, 3_000, 10_000]),
            membership_every_ms: pick(&[0, 1_000, 1_000]),
            load_ms: pick(&[300, 3_000, 8_000]),
            hold_every_ms: pick(&[0, 3_000, 15_000]),
            has_bulk: false,
            ..self
        }
    }

    /// The cluster heals itself, and its machines are replaced. `world::fleet` takes the place of the operator.
    /// A machine that loses its data gets a new id, so the accidents with old ids cannot happen.
    pub fn with_fleet(self, seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0xf1ee_7000);
        let mut pick = |choices: &[u64]| choices[rng.random_range(0..choices.len())];
        Self {
            members: pick(&[1, 2, 3, 3, 3, 3, 4, 5]),
            replace_every_ms: pick(&[300, 800, 2_000]),
            vote_delay_ms: pick(&[1_000, 1_000, 3_000]),
            remove_delay_ms: pick(&[2_000, 5_000, 10_000]),
            members_max: pick(&[4, 6, 16, 16]),
            has_operator: pick(&[0, 1]) == 1,
            has_peers: true,
            // With users, a newcomer would need a certificate.
            users_every_ms: 0,
            membership_every_ms: 0,
            accident_every_ms: 0,
            restore_every_ms: 0,
            upgrades: false,
            ..self
        }
    }

    /// A fleet for `world::errors`. Its network and disks are fast enough for it to form before the first error.
    /// Any 30 seeds in a row have all circumstances.
    pub fn with_errors(self, seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0xe440_4500);
        let mut pick = |choices: &[u64]| choices[rng.random_range(0..choices.len())];
        let (first, is_calm) = (Error::ALL[(seed % 5) as usize], seed.is_multiple_of(3));
        // This error needs a token that leads to strangers, and an old cluster that still lists the survivor.
        let misses = matches!(first, Error::MissesRecovery);
        let has_list = matches!(first, Error::EmptiesList) || (seed % 2 == 1 && !misses);
        let fleet = self.clone().with_fleet(seed);
        let unless_calm = |value: u32| if is_calm { 0 } else { value };
        Self {
            errors: Some(Errors { has_list, is_calm, first }),
            has_peers: !has_list,
            replace_every_ms: pick(&[2_000, 8_000]),
            v3_clients: 0,
            checkpoint_every: pick(&[5, 20, 100]),
            checkpoint_ms: self.checkpoint_ms.min(100),
            delay_ms: self.delay_ms.min(30),
            sync_ms: self.sync_ms.min(if is_calm { 10 } else { 80 }),
            install_ms: self.install_ms.min(if is_calm { 100 } else { 1_000 }),
            loss_percent: unless_calm(self.loss_percent.min(10)),
            straggler_percent: unless_calm(self.straggler_percent),
            crash_at_write: if is_calm { 0 } else { self.crash_at_write },
            crash_at_effect: if is_calm { 0 } else { self.crash_at_effect },
            // After a second history, no check could tell a lie from the truth.
            faulty_follower: false,
            remove_delay_ms: if misses { 15_000 } else { fleet.remove_delay_ms },
            members_max: if misses { 16 } else { fleet.members_max },
            ..fleet
        }
    }

    /// A cluster in good order that heals itself, for `world::scaling_group`. Any twelve seeds in a row have all policies.
    pub fn with_scaling_group(self, seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x5ca1_e000);
        let mut pick = |choices: &[u64]| choices[rng.random_range(0..choices.len())];
        let (members, further) = (pick(&[3, 3, 3, 5]), pick(&[0, 0, 1, 3, 3]));
        let group = Group {
            further,
            replacements: members + further + 2,
            kills: seed % 2 == 1,
            starts_first: seed / 2 % 2 == 1,
            pause_ms: pick(&[0, 0, 0, 300, 2_000]),
            signal: [Signal::Health, Signal::Readyz, Signal::Systemd][(seed % 3) as usize],
        };
        let vote_delay_ms = pick(&[2_000, 2_000, 2_000, 3_000, 3_000, 3_000, 6_000, 30_000]);
        Self {
            members,
            clients: 1,
            v3_clients: 0,
            think_ms: 1_000,
            delay_ms: pick(&[1, 5, 75]),
            vote_delay_ms,
            remove_delay_ms: vote_delay_ms.max(10_000),
            members_max: members + pick(&[0, 1, 1, 2, 13]),
            has_peers: pick(&[0, 1]) == 1,
            group: Some(group),
            sicknesses: false,
            ..self.with_sicknesses()
        }
    }

    /// A cluster in good order with the default timeouts and thresholds, for `world::sickness`.
    pub fn with_sicknesses(self) -> Self {
        Self {
            members: self.members.clamp(3, 5),
            thresholds: Thresholds::DEFAULT,
            has_bulk: false,
            clients: 2,
            think_ms: 200,
            election_ticks: 10,
            loss_percent: 0,
            duplicate_percent: 0,
            straggler_percent: 0,
            delay_ms: self.delay_ms.min(5),
            sync_ms: self.sync_ms.min(10),
            install_ms: self.install_ms.min(1_000),
            membership_every_ms: 0,
            crash_at_write: 0,
            crash_at_effect: 0,
            log_held_bytes: 3_000,
            faulty_follower: false,
            upgrades: false,
            accident_every_ms: 0,
            read_failure_percent: 0,
            sicknesses: true,
            ..self
        }
    }

    /// The same cluster, for `world::slow_network`. Its log stays in memory, and needs no snapshots.
    pub fn with_slow_network(self, seed: u64) -> Self {
        Self {
            network: Some(seed),
            log_held_bytes: 1 << 30,
            checkpoint_every: 100_000,
            ..self.with_sicknesses()
        }
    }

    /// The same members, for `world::overload`. Its model of the services needs each member to run.
    pub fn with_overload(self) -> Self {
        Self { overload: true, network: None, restore_every_ms: 0, ..self.with_slow_network(0) }
    }

    /// Lets accidents happen in each run.
    pub fn with_accidents(self) -> Self {
        Self { accident_every_ms: self.accident_every_ms.max(6_000), ..self }
    }
}
