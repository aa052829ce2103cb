//! Tells whether two sources have the same history of changes, so that their revisions and indexes can be compared.
//!
//! An equal cluster ID does not show that: it follows from the settings, so it survives a wipe or a restore. Instead, each
//! bootstrap and each recovery stores a random value.

use crate::proto::state::Founding;

/// The random values of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryId {
    /// The value of the bootstrap. A recovery keeps it, and a restore gets a new one.
    pub bootstrap: u64,
    /// The value of the latest recovery, or else `bootstrap`.
    pub latest: u64,
}

/// How two histories relate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// One is the other, or its past.
    Same,
    /// They have a common past, but a recovery may have lost changes of one of them.
    Recovered,
    /// They were bootstrapped or restored separately.
    Other,
    /// One side has no values: it is an etcd, an old file, or a cluster that has not elected its first leader.
    Unknown,
}

impl HistoryId {
    /// `values` are those of the bootstrap and the recoveries, oldest first.
    pub fn of(values: impl IntoIterator<Item = u64>) -> Option<Self> {
        let mut values = values.into_iter();
        let bootstrap = values.next()?;
        Some(Self { bootstrap, latest: values.last().unwrap_or(bootstrap) })
    }

    /// Like [`Self::of`], for the records of a state.
    pub fn of_foundings(foundings: &[Founding]) -> Option<Self> {
        Self::of(foundings.iter().map(|founding| founding.value))
    }

    /// The history at its beginning, for a source that records only the bootstrap, with 0 for none.
    pub fn at_bootstrap(value: u64) -> Option<Self> {
        Self::of((value != 0).then_some(value))
    }
}

impl Relation {
    /// Compares two histories, in any order.
    pub fn between(one: Option<HistoryId>, other: Option<HistoryId>) -> Self {
        match one.zip(other) {
            None => Self::Unknown,
            Some((one, other)) if one.bootstrap != other.bootstrap => Self::Other,
            Some((one, other)) if one.latest != other.latest => Self::Recovered,
            Some(_) => Self::Same,
        }
    }

    /// Whether one side may lack changes that the other has had.
    pub fn has_diverged(self) -> bool {
        matches!(self, Self::Recovered | Self::Other)
    }
}

/// The history to which the position of a reader belongs: the first one that it has seen.
#[derive(Clone, Copy, Debug)]
pub struct Anchor(Option<HistoryId>);

impl Anchor {
    /// `current` is `None` if the cluster has not shown its history yet.
    pub fn new(current: Option<HistoryId>) -> Self {
        Self(current)
    }

    /// Compares the history that the client uses now with that of the reader.
    pub fn relation(&mut self, current: Option<HistoryId>) -> Relation {
        self.0 = self.0.or(current);
        Relation::between(self.0, current)
    }

    /// Whether the client now uses another bootstrap. Its revisions and indexes mean nothing to the reader.
    pub fn has_moved(&mut self, current: Option<HistoryId>) -> bool {
        self.relation(current) == Relation::Other
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_and_the_last_value_decide() {
        for (one, other, expected) in [
            (&[1][..], &[1][..], Relation::Same),
            (&[1, 2, 3], &[1, 2, 3], Relation::Same),
            (&[1], &[1, 2], Relation::Recovered),
            (&[1, 3], &[1, 2], Relation::Recovered),
            (&[1], &[4], Relation::Other),
            (&[], &[1], Relation::Unknown),
            (&[], &[], Relation::Unknown),
        ] {
            let [one, other] = [one, other].map(|values| HistoryId::of(values.iter().copied()));
            assert_eq!([Relation::between(one, other), Relation::between(other, one)], [expected; 2]);
        }
    }

    #[test]
    fn an_anchor_keeps_the_first_history() {
        let mut anchor = Anchor::new(None);
        let moves = [0, 1, 0, 2, 1].map(|value| anchor.has_moved(HistoryId::at_bootstrap(value)));
        assert_eq!(moves, [false, false, false, true, false]);
    }
}
