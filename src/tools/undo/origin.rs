//! Tells whether saved keys come from the running cluster.
//!
//! Deadlines and revisions mean something only there.

use crate::history::{HistoryId, Relation};
use crate::proto::state::Head;
use crate::proto::undo::Page;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The past of this cluster.
    Own,
    /// A cluster with another ID. It may be the one from which this cluster was restored.
    OtherId,
    /// Another bootstrap with the same ID, or a time that a recovery has lost.
    OtherHistory,
    /// The ID is the same, but the file is too old to say more.
    Unknown,
}

impl Origin {
    /// `present` is any page from the running cluster.
    pub(super) fn of(saved: &Head, present: &Page) -> Self {
        if saved.cluster_id != present.cluster_id {
            return Self::OtherId;
        }
        let then = saved.membership.as_ref().and_then(|it| HistoryId::of_foundings(&it.foundings));
        // A recovery from an old copy sets the clock back.
        let is_past = then.is_some_and(|then| present.foundings.contains(&then.latest))
            && saved.time_ms <= present.time_ms;
        match Relation::between(then, HistoryId::of(present.foundings.iter().copied())) {
            Relation::Same => Self::Own,
            Relation::Recovered if is_past => Self::Own,
            Relation::Recovered | Relation::Other => Self::OtherHistory,
            Relation::Unknown => Self::Unknown,
        }
    }
}

#[cfg(test)]
#[test]
fn only_a_founding_shows_the_same_history() {
    use crate::proto::state::{Founding, Membership};
    for (cluster_id, saved, time_ms, present, expected) in [
        (7, &[1][..], 101, &[1][..], Origin::Own),
        (7, &[1], 99, &[1, 2], Origin::Own),
        (7, &[1], 101, &[1, 2], Origin::OtherHistory),
        (7, &[1, 3], 99, &[1, 2], Origin::OtherHistory),
        (7, &[1], 99, &[4], Origin::OtherHistory),
        (7, &[], 99, &[1], Origin::Unknown),
        (7, &[1], 99, &[], Origin::Unknown),
        (8, &[1], 99, &[1], Origin::OtherId),
    ] {
        let foundings = saved.iter().map(|value| Founding { value: *value, ..Founding::default() }).collect();
        let membership = Some(Membership { foundings, ..Membership::default() });
        let head = Head { cluster_id, time_ms, membership, ..Head::default() };
        let page = Page { cluster_id: 7, foundings: present.to_vec(), time_ms: 100, ..Page::default() };
        assert_eq!(Origin::of(&head, &page), expected, "{saved:?} at {time_ms} in {present:?}");
    }
}
