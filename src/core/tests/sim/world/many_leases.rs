//! One client renews many leases through one stream, as etcd's client for Go does: twice a second, it sends
//! a keep-alive for each lease whose last answer is older than a third of the TTL.

use super::World;
use super::sickness::write_v3;
use crate::bugs::Bug;
use quorate_core::replica::RenewalQueue;
use quorate_core::store::v3::Command;
use std::collections::{BTreeMap, VecDeque};

const FIRST_LEASE: i64 = 1 << 41;
const LEASES: i64 = 2_000;
const TTL_MS: u64 = 5_000;

impl World {
    pub(super) fn keep_many_leases(&mut self, at: usize) {
        let at_once = if self.has_bug(Bug::FewRenewalsAtOnce) { 64 } else { usize::MAX };
        let mut answered: BTreeMap<i64, u64> =
            (FIRST_LEASE..FIRST_LEASE + LEASES).map(|id| (id, self.now)).collect();
        for &id in answered.keys() {
            self.request(at, |token| {
                write_v3(token, Command::Grant { id, ttl: TTL_MS.cast_signed() / 1_000 })
            });
        }
        let (mut unread, mut queue, mut running) = (VecDeque::new(), RenewalQueue::default(), Vec::new());
        for step in 0..3 * TTL_MS / 50 {
            if step % 10 == 0 {
                assert!(
                    answered.values().all(|last| self.now < last + TTL_MS),
                    "the client gives a lease up"
                );
                unread.extend(
                    answered.iter().filter(|(_, last)| self.now > *last + TTL_MS / 3).map(|(id, _)| *id),
                );
            }
            let mut due = Vec::new();
            running.retain(|(id, token)| {
                let Some(succeeded) = self.patients.answers.remove(token) else { return true };
                assert!(succeeded, "a keep-alive failed");
                due.extend(queue.finish(*id, *id).then_some(*id));
                false
            });
            answered.extend(std::iter::from_fn(|| queue.pop()).map(|id| (id, self.now)));
            while queue.unanswered() < at_once
                && let Some(id) = unread.pop_front()
            {
                due.extend(queue.push(id).then_some(id));
            }
            for id in due {
                running.push((id, self.request(at, |token| write_v3(token, Command::KeepAlive(id)))));
            }
            self.live_for(50);
        }
    }
}
