//! A fleet whose machines have a list of the founders instead of a token.

use super::World;
use super::machines::url_of;
use crate::disk::Disk;
use quorate_core::replica::LogPosition;

impl World {
    pub(super) fn has_list(&self) -> bool {
        self.options.errors.is_some_and(|errors| errors.has_list)
    }

    /// The peer URLs of the founders. Empty with a token.
    pub(super) fn list(&self) -> Vec<String> {
        (1..=self.options.members).filter(|_| self.has_list()).map(url_of).collect()
    }

    pub(super) fn is_in_list(&self, id: u64) -> bool {
        self.has_list() && self.address_of(id) <= self.options.members
    }

    /// The id that a machine has as a founder, which follows from its address. 0 if it is none.
    pub(super) fn founder_id(&self, id: u64) -> u64 {
        if self.is_in_list(id) { self.address_of(id) } else { 0 }
    }

    /// Whether the machine at an address tells `asker` that it has no cluster. A founder that has applied
    /// nothing does so too.
    pub(super) fn says_it_is_empty(&self, address: u64, asker: u64) -> bool {
        let mut there = self.living().filter(|member| self.address_of(member.id) == address);
        self.has_list()
            && there.any(|member| {
                let is_cut = self.network.is_cut(asker, member.id) || self.network.is_cut(member.id, asker);
                let is_founding = member.runs(self.now)
                    && member.replica.as_ref().is_some_and(|it| it.state().applied == LogPosition::FOUNDING);
                !is_cut && (is_founding || self.has_no_cluster(member.id))
            })
    }

    /// Returns the disk of a machine that founds the cluster again.
    pub(super) fn found_from_list(&mut self) -> Disk {
        self.coverage.note("machines that found from a list");
        let mut founders = self.members.iter().take(self.options.members as usize);
        assert!(
            founders.all(|member| member.is_wiped() || self.operator.lost.contains(&member.id)),
            "a machine founds a cluster, although a founder has its data"
        );
        self.begin_history();
        Disk::founding(&self.founding, self.options.bug)
    }
}
