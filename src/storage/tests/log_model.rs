//! Applies random operations and crashes to the log and to a model, which stores the entries in a
//! vector.

use proptest::collection::vec;
use proptest::prelude::{Just, ProptestConfig, Strategy, any, prop_assert_eq, prop_oneof, proptest};
use raft::eraftpb::Entry;

use super::{RecoveredLog, at, copy_dir, entry, hard_state, with_content};
use crate::storage::Log;

/// Size of a log file in bytes; small, so that files are rotated, rewritten and removed.
const FILE_SIZE: u64 = 16 << 10;

#[derive(Debug, Clone)]
enum Step {
    /// Replaces the last `replaced` entries by `count` new ones of `len` bytes.
    Append { count: u64, replaced: u64, len: usize, sync: bool },
    /// Keeps the last `keep` entries.
    Compact { keep: u64 },
    /// Resets the log to `ahead` entries after the base.
    Reset { ahead: u64 },
    /// Reopens the log after a kill or a normal stop.
    Restart { kill: bool },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (1..40_u64, 0..6_u64, 0..2000_usize, any::<bool>())
            .prop_map(|(count, replaced, len, sync)| Step::Append { count, replaced, len, sync }),
        3 => (0..50_u64).prop_map(|keep| Step::Compact { keep }),
        1 => (0..30_u64).prop_map(|ahead| Step::Reset { ahead }),
        2 => any::<bool>().prop_map(|kill| Step::Restart { kill }),
        1 => Just(Step::Compact { keep: 0 }),
    ]
}

/// Applies a step to the log and the model.
fn apply(log: &Log, model: &mut RecoveredLog, step: &Step) {
    match *step {
        Step::Append { count, replaced, len, sync } => {
            let kept = (model.entries.len() as u64).saturating_sub(replaced) as usize;
            model.entries.truncate(kept);
            model.hard_state.term += u64::from(replaced > 0);
            let term = model.hard_state.term.max(1);
            let first = model.last().index + 1;
            let new: Vec<Entry> =
                (first..first + count).map(|index| entry(index, term, &vec![term as u8; len])).collect();
            model.entries.extend(new.iter().cloned());
            model.hard_state = hard_state(term, 1, model.hard_state.commit.max(model.base.index));
            log.append(&new, Some(&model.hard_state), sync).unwrap();
        }
        Step::Compact { keep } => {
            let Some(dropped) = (model.entries.len() as u64).checked_sub(keep).filter(|dropped| *dropped > 0)
            else {
                return;
            };
            let last = &model.entries[dropped as usize - 1];
            model.base = at(last.index, last.term);
            model.entries.drain(..dropped as usize);
            log.compact(model.base).unwrap();
            log.remove_unused_files().unwrap();
        }
        Step::Reset { ahead } => {
            let term = model.hard_state.term + 1;
            model.base = at(model.base.index + ahead, term);
            model.entries.clear();
            model.hard_state = hard_state(term, 0, model.base.index);
            log.reset(model.base, &model.hard_state).unwrap();
        }
        Step::Restart { .. } => {}
    }
}

/// The engine has copied entry 32 to another file, and recovers it from there.
#[test]
fn a_replaced_entry_does_not_return_after_a_snapshot() {
    let append = |count, replaced, len| Step::Append { count, replaced, len, sync: false };
    let first = [
        append(4, 0, 0),
        append(28, 0, 565),
        Step::Compact { keep: 5 },
        append(1, 2, 715),
        Step::Reset { ahead: 3 },
    ];
    let dir = tempfile::tempdir().unwrap();
    let mut model = with_content(Log::open_sized(dir.path(), FILE_SIZE).unwrap()).1;
    for steps in [&first[..], &[append(9, 0, 1773)], &[]] {
        let (log, found) = Log::open_sized(dir.path(), FILE_SIZE).map(with_content).unwrap();
        assert_eq!(found, model);
        for step in steps {
            apply(&log, &mut model, step);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, ..ProptestConfig::default() })]

    #[test]
    fn the_log_behaves_like_the_model(steps in vec(step(), 1..40)) {
        let mut dir = tempfile::tempdir().unwrap();
        let (mut log, mut model) = Log::open_sized(dir.path(), FILE_SIZE).map(with_content).unwrap();
        for step in steps.iter().chain([&Step::Restart { kill: false }]) {
            apply(&log, &mut model, step);
            if let Step::Restart { kill } = step {
                if *kill {
                    let crashed = tempfile::tempdir().unwrap();
                    copy_dir(dir.path(), crashed.path());
                    drop(log);
                    dir = crashed;
                } else {
                    drop(log);
                }
                let (opened, found) = Log::open_sized(dir.path(), FILE_SIZE).map(with_content).unwrap();
                log = opened;
                prop_assert_eq!(&found, &model);
            }
        }
    }
}
