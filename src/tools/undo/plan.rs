//! The steps that a preview has shown, and their file.
//!
//! The file has a line with its format, and then one frame (`transfer::frames`) for each batch. A batch
//! without steps is the last one.

use crate::proto::undo::{Step, Steps};
use crate::system::named_file::{IfExists, OutputFile, PRIVATE};
use crate::transfer::backup::BackupError;
use crate::transfer::frames::{self, FrameReader};
use crate::transfer::undo::{BATCH_BYTES, BATCH_STEPS, FLAT_ORDER};
use prost::Message as _;
use std::io::Write as _;
use std::path::Path;

/// Another version of the format gets another number.
const MAGIC: &[u8] = b"quorate undo 1\n";

/// Groups steps into requests like `template`. Deletions come first and in their own requests, because
/// they may free the name of a directory. Flat keys come last and in their own requests, because a member
/// writes the keys of one request at the same time.
pub(super) fn batches(template: &Steps, steps: Vec<Step>) -> Vec<Steps> {
    let (deletions, puts): (Vec<_>, Vec<_>) = steps.into_iter().partition(|step| step.wanted.is_none());
    let (flat, puts): (Vec<_>, Vec<_>) =
        puts.into_iter().partition(|step| step.create_revision == FLAT_ORDER);
    let mut batches: Vec<Steps> = Vec::new();
    for steps in [deletions, puts, flat] {
        let mut bytes = BATCH_BYTES;
        for step in steps {
            bytes += step.encoded_len();
            let has_room = |batch: &&mut Steps| batch.steps.len() < BATCH_STEPS && bytes <= BATCH_BYTES;
            if let Some(batch) = batches.last_mut().filter(has_room) {
                batch.steps.push(step);
            } else {
                bytes = step.encoded_len();
                batches.push(Steps { steps: vec![step], ..template.clone() });
            }
        }
    }
    batches
}

/// Writes a new file that only its owner can read. No batch may be empty.
pub(super) fn save(path: &Path, batches: &[Steps]) -> Result<(), BackupError> {
    let write = || {
        let mut file = OutputFile::create(path, IfExists::Fail, PRIVATE)?;
        file.write_all(MAGIC)?;
        for (number, batch) in (0..).zip(batches.iter().chain([&Steps::default()])) {
            file.write_all(&frames::encode(number, batch))?;
        }
        file.finish()
    };
    write().map_err(|error| BackupError::io(path, error))
}

pub(super) fn load(path: &Path) -> Result<Vec<Steps>, BackupError> {
    let mut frames = FrameReader::open(path, MAGIC, 0)?;
    let batches = std::iter::repeat_with(|| frames.read::<Steps>());
    batches.take_while(|batch| !batch.as_ref().is_ok_and(|batch| batch.steps.is_empty())).collect()
}

#[cfg(test)]
#[test]
fn a_plan_has_small_batches_and_is_read_only_as_a_whole() {
    let put = |bytes| Step {
        wanted: Some(crate::proto::undo::Version { value: vec![0; bytes].into(), ..Default::default() }),
        ..Step::default()
    };
    let steps =
        [vec![put(1), put(BATCH_BYTES), put(1), put(1)], vec![Step::default(); BATCH_STEPS + 1]].concat();
    let plan = batches(&Steps::default(), steps);
    assert_eq!(plan.iter().map(|batch| batch.steps.len()).collect::<Vec<_>>(), [BATCH_STEPS, 1, 1, 1, 2]);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("plan");
    save(&path, &plan).unwrap();
    assert!(load(&path).unwrap() == plan && save(&path, &[]).is_err());
    let whole = std::fs::read(&path).unwrap();
    std::fs::write(&path, &whole[..whole.len() - 12]).unwrap();
    assert!(load(&path).is_err());
}
