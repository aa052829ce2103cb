//! The log that is applied at a start has the same effects as in a running member.

use super::net::{LIMITS, Net, add, bootstrapped, info};
use super::*;
use raft::eraftpb::{Entry, HardState};

fn replay(id: u64, log: &[Entry], commit: u64, held_bytes: u64) -> Recovered {
    let state = bootstrapped(State::founding(7, BTreeMap::from([(5, info(5))]), LIMITS));
    let hard_state = HardState { commit, ..HardState::default() };
    let mut replay = Replay::new(id, state, LogPosition::FOUNDING, hard_state, held_bytes);
    for entry in log {
        replay.push(entry.clone()).unwrap();
    }
    replay.finish()
}

#[test]
fn committed_entries_are_applied_and_only_applied_ones_are_dropped() {
    let mut net = Net::founded(5..=5);
    let mut states = Vec::new();
    let remove = |id| MemberChange::Remove { id };
    for change in [add(2), add(3), add(3), remove(3), remove(2)] {
        let joins = change == add(2);
        // The second addition of 3 fails.
        let _ = net.change(5, change);
        states.push(net.members[&5].state().clone());
        if joins {
            net.join(2);
        }
        net.run(20);
        assert!(net.write(5, "v"));
        states.push(net.members[&5].state().clone());
    }
    let log = net.written(5);
    let records = |state: State| state.into_records().collect::<Vec<_>>();
    for state in states {
        let at = state.applied;
        assert_eq!(replay(5, &log, at.index, u64::MAX).entries, log);
        let found = replay(5, &log, at.index, 0);
        assert_eq!(found.base, at);
        assert!(found.entries.iter().eq(log.iter().filter(|entry| entry.index > at.index)));
        let mut alone = replay(5, &[], 0, 0).state;
        alone.replay(&log[..log.partition_point(|entry| entry.index <= at.index)]).unwrap();
        assert_eq!(records(alone), records(state.clone()), "a backup or a recovery at {at}");
        assert_eq!(records(found.state), records(state));
    }
    let removed = replay(2, &log, u64::MAX, 0);
    assert_eq!(removed.state.membership.voters, [2, 5], "a member does not apply its own removal");
    assert!(changes_members(&removed.entries[0]));
}
