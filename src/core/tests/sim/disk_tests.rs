//! The simulated disk and the reference keep the [contract](crate::contract) of a disk.

use crate::contract::{LIMITS, MemberDisk, Reference, Write, check_contract};
use crate::coverage::Coverage;
use crate::disk::{Disk, Job};
use quorate_core::replica::{LogPosition, Recovered, State};
use rand_chacha::ChaCha8Rng;

impl MemberDisk for Disk {
    fn founding(state: &State) -> Self {
        Disk::founding(state, None)
    }

    fn write(&mut self, write: &Write) {
        self.apply(&Job::Write(write.log_write()));
    }

    fn checkpoint(&mut self, state: &State) -> LogPosition {
        self.write_checkpoint(state, LIMITS)
    }

    fn compact(&mut self, upto: LogPosition) {
        self.apply(&Job::Compact(upto));
    }

    fn crash(&mut self, in_progress: &[Write], rng: &mut ChaCha8Rng) -> Recovered {
        self.queue.extend(in_progress.iter().map(|write| (0, Job::Write(write.log_write()))));
        let mut coverage = Coverage::default();
        Disk::crash(self, rng, &mut coverage);
        self.recover(None, rng, &mut coverage)
    }
}

#[test]
fn the_reference_keeps_the_contract() {
    check_contract::<Reference>(0..200, 100);
}

#[test]
fn the_simulated_disk_keeps_the_contract() {
    check_contract::<Disk>(0..200, 100);
}
