//! The migration from an etcd, as part of the replicated state.
//!
//! ```text
//! (none) --Begin--> COPYING --CutOver--> CUTTING_OVER --Finish--> FINISHED
//!    ^                | | ^                   |
//!    +-----Abort------+ | +--------Fail-------+
//! ```
//!
//! A migration begins in an empty cluster. Until it is finished, the store contains a copy of the
//! etcd's keys with their indexes: clients cannot write, no key expires, and the v3 API is off.
//!
//! The leader copies the keys (module `migration`). An old leader may still do so after another one
//! was elected. So each copier first claims the migration with a random id, and the steps of
//! earlier copiers are ignored.

use super::{EntryOutcome, State};
use crate::proto::command::migration_step::Step;
use crate::proto::command::{Import, ImportedEvent, ImportedNode, MigrationSource, MigrationStep};
use crate::proto::state::{Migration, MigrationPhase};
use crate::store::{Action, ClusterTime, ErrorCode, Key, Node, Outcome, Parts, Store, StoreError};
use std::fmt;
use std::sync::Arc;

/// Highest index that is imported, so that later indexes cannot overflow.
const INDEX_MAX: u64 = u64::MAX / 2;

const ACTIONS: [Action; 7] = [
    Action::Set,
    Action::Create,
    Action::Update,
    Action::CompareAndSwap,
    Action::Delete,
    Action::CompareAndDelete,
    Action::Expire,
];

impl Migration {
    /// Whether this cluster has taken over from the etcd.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.phase() == MigrationPhase::Finished
    }
}

// `authorization` contains the password of the etcd, and must not appear in a log.

impl fmt::Debug for MigrationSource {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = formatter.debug_struct("MigrationSource");
        text.field("urls", &self.urls).field("also", &self.also).finish_non_exhaustive()
    }
}

impl fmt::Debug for Migration {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = formatter.debug_struct("Migration");
        text.field("from", &self.from).field("phase", &self.phase()).field("copier", &self.copier);
        text.field("report", &self.report).finish_non_exhaustive()
    }
}

impl State {
    /// Whether the keys belong to an etcd, from which they are copied.
    #[must_use]
    pub fn is_migrating(&self) -> bool {
        self.migration.as_ref().is_some_and(|migration| !migration.is_finished())
    }

    /// The cluster time at which the next key expires.
    #[must_use]
    pub fn next_deadline(&self) -> Option<ClusterTime> {
        if self.is_migrating() { None } else { self.store.next_deadline() }
    }

    /// Applies a step of a migration. A step that does not fit the present phase changes nothing;
    /// the caller looks at the state afterwards.
    pub(super) fn migrate(&mut self, step: MigrationStep, results: &mut EntryOutcome) {
        match (step.step, &self.migration) {
            (Some(Step::Begin(source)), None) => self.begin_migration(source),
            (Some(step), Some(_)) if self.is_migrating() => self.continue_migration(step, results),
            _ => {}
        }
    }

    /// Does nothing if the cluster has keys of its own.
    fn begin_migration(&mut self, source: MigrationSource) {
        if self.store.reset_if_unused() {
            let MigrationSource { urls, also, authorization, .. } = source;
            self.migration =
                Some(Arc::new(Migration { from: urls, also, authorization, ..Migration::default() }));
        }
    }

    fn continue_migration(&mut self, step: Step, results: &mut EntryOutcome) {
        let Some(migration) = self.migration.as_mut().map(Arc::make_mut) else { return };
        let is_cutting_over = migration.phase() == MigrationPhase::CuttingOver;
        match step {
            // One member copies the keys. The imports of an earlier copier no longer count.
            Step::Claim(copier) => migration.copier = copier,
            Step::Import(import) if import.copier == migration.copier => {
                migration.is_complete = import.is_complete;
                self.import(&import, results);
            }

            // The cut-over either fails, and the copying continues, or it finishes the migration.
            Step::CutOver(cut_over) => {
                migration.set_phase(MigrationPhase::CuttingOver);
                migration.force = cut_over.force;
                migration.report.clear();
            }
            // A late failure of an earlier copier must not release the requests of clients while
            // the present one compares the keys.
            Step::Fail(failure) if failure.copier == migration.copier => {
                migration.set_phase(MigrationPhase::Copying);
                migration.report = failure.reason;
            }
            Step::Finish(finish) if is_cutting_over && finish.copier == migration.copier => {
                migration.set_phase(MigrationPhase::Finished);
                migration.authorization.clear();
                migration.last_index = finish.last_index;
                migration.report = finish.report;
                self.restart_history(finish.first_event, results);
                self.store.start_ttls(self.time, finish.ttl_min_ms);
            }

            Step::Abort(_) => {
                self.migration = None;
                self.store = Store::new(self.store.history().limits());
                results.changes.cleared = true;
            }
            Step::Begin(_) | Step::Import(_) | Step::Fail(_) | Step::Finish(_) => {}
        }
    }

    /// The error for a write that reached the log when the migration had begun already. The client
    /// must repeat it, and the member then forwards it.
    pub(super) fn in_migration(&self) -> StoreError {
        let cause = "the cluster copies the keys of an etcd, try again";
        StoreError::new(ErrorCode::RaftInternal, cause, self.store.index())
    }

    fn import(&mut self, import: &Import, results: &mut EntryOutcome) {
        self.restart_history(import.first_event, results);
        for event in &import.events {
            results.changes.events.extend(self.import_event(event));
        }
        for key in &import.removed {
            self.store.remove_imported(&Key::parse(key));
        }
        for node in &import.nodes {
            self.store.import_node(&node_from(node));
        }
        self.store.advance_to(import.index.min(INDEX_MAX));
    }

    /// Forgets the events, and continues with the index `first_event`, unless this is 0.
    fn restart_history(&mut self, first_event: u64, results: &mut EntryOutcome) {
        if first_event > 0 {
            self.store.restart_history(first_event.min(INDEX_MAX));
            results.changes.cleared = true;
        }
    }

    fn import_event(&mut self, event: &ImportedEvent) -> Option<Outcome> {
        let action = ACTIONS.into_iter().find(|action| action.name() == event.action)?;
        let prev_node = event.prev_node.as_ref().map(node_from);
        self.store.import_event(self.time, action, &node_from(event.node.as_ref()?), prev_node.as_ref())
    }
}

/// The deadline of an imported node is its TTL, see `store::import`.
fn node_from(node: &ImportedNode) -> Node {
    Node::new(Parts {
        key: Key::parse(&node.key).as_bytes(),
        value: (!node.directory).then_some(&node.value),
        dir: node.directory,
        deadline: node.ttl_plus_one.checked_sub(1).map(ClusterTime),
        created: node.created_index,
        modified: node.modified_index.min(INDEX_MAX),
        ..Parts::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::command::{MigrationCutOver, MigrationFailure, MigrationFinish};
    use crate::replica::MemberInfo;
    use crate::store::HistoryLimits;
    use std::collections::BTreeMap;

    const LIMITS: HistoryLimits = HistoryLimits { events: 50, bytes: 1 << 20, v3_bytes: 1 << 20 };

    fn step(state: &mut State, step: Step) -> EntryOutcome {
        let mut results = EntryOutcome::default();
        state.migrate(MigrationStep { step: Some(step) }, &mut results);
        results
    }

    fn node(key: &'static str, created: u64, modified: u64, ttl: Option<u64>) -> ImportedNode {
        ImportedNode {
            key: key.into(),
            value: "v".into(),
            directory: false,
            ttl_plus_one: ttl.map_or(0, |ttl| ttl + 1),
            created_index: created,
            modified_index: modified,
        }
    }

    fn event(action: &str, node: ImportedNode) -> ImportedEvent {
        ImportedEvent { action: action.into(), node: Some(node), prev_node: None }
    }

    fn migrating() -> State {
        let mut state = State::founding(7, BTreeMap::from([(1, MemberInfo::default())]), LIMITS);
        state.time = ClusterTime(1000);
        let (urls, authorization) = (vec!["http://a".into()], "Basic secret".into());
        step(&mut state, Step::Begin(MigrationSource { urls, also: vec![], authorization }));
        step(&mut state, Step::Claim(5));
        state
    }

    #[test]
    fn the_cluster_takes_over_indexes_events_and_ttls() {
        let mut state = migrating();
        let events = vec![
            event("set", node("/a/b", 42, 42, Some(500))),
            event("create", node("/c", 44, 44, None)),
            event("delete", node("/c", 44, 47, None)),
        ];
        let import = Import { copier: 5, first_event: 40, events, index: 50, ..Import::default() };
        let results = step(&mut state, Step::Import(import.clone()));
        assert_eq!((results.changes.events.len(), results.changes.cleared), (3, true));
        assert_eq!(results.changes.events[0].event.node.deadline(), Some(ClusterTime(1500)), "for watchers");
        let history = state.store.history();
        assert_eq!((state.store.index(), history.first_index(), history.len()), (50, 40, 3));
        assert_eq!(state.next_deadline(), None);

        // A refresh is in no event.
        let refreshed =
            Import { copier: 5, nodes: vec![node("/a/b", 42, 49, Some(300))], ..Import::default() };
        step(&mut state, Step::Import(refreshed));
        assert!(
            step(&mut state, Step::Import(import)).changes.events.is_empty(),
            "each event is applied once"
        );
        let late = Import { copier: 4, removed: vec!["/a".into()], ..Import::default() };
        step(&mut state, Step::Import(late));

        step(&mut state, Step::CutOver(MigrationCutOver { force: false }));
        let records: Vec<_> = state.into_records().collect();
        let mut state = State::from_records(&records, LIMITS).unwrap();
        let finish = |copier| MigrationFinish { copier, last_index: 50, ..MigrationFinish::default() };
        step(&mut state, Step::Finish(finish(4)));
        assert!(state.is_migrating(), "an earlier copier cannot finish it");
        step(&mut state, Step::Fail(MigrationFailure { copier: 4, reason: "late".into() }));
        let phase = state.migration.as_ref().unwrap().phase();
        assert_eq!(phase, MigrationPhase::CuttingOver, "an earlier copier cannot release the clients");
        state.time = ClusterTime(9000);
        step(&mut state, Step::Finish(finish(5)));
        assert!(!state.is_migrating());
        let kept = state.store.get(&Key::parse(b"/a/b")).unwrap();
        assert_eq!((kept.created(), kept.modified(), kept.deadline()), (42, 49, Some(ClusterTime(9300))));
        assert_eq!(state.next_deadline(), kept.deadline());
        assert_eq!(state.store.node_count(), 2);
    }

    #[test]
    fn keys_live_on_when_the_etcd_is_lost() {
        let mut state = migrating();
        let nodes = vec![node("/refreshed", 3, 3, Some(8_000)), node("/long", 4, 4, Some(90_000))];
        step(&mut state, Step::Import(Import { copier: 5, nodes, index: 4, ..Import::default() }));
        step(&mut state, Step::CutOver(MigrationCutOver { force: true }));
        let finish = MigrationFinish {
            copier: 5,
            first_event: 2000,
            ttl_min_ms: 60_000,
            ..MigrationFinish::default()
        };
        assert!(step(&mut state, Step::Finish(finish)).changes.cleared);
        let deadline = |key: &[u8]| state.store.get(&Key::parse(key)).unwrap().deadline();
        assert_eq!(deadline(b"/refreshed"), Some(ClusterTime(61_000)));
        assert_eq!(deadline(b"/long"), Some(ClusterTime(91_000)));
        assert_eq!(state.store.index(), 1999);
    }

    #[test]
    fn only_an_empty_cluster_can_begin_and_an_aborted_one_is_empty_again() {
        let mut state = migrating();
        step(
            &mut state,
            Step::Import(Import { copier: 5, nodes: vec![node("/a", 3, 3, None)], ..Import::default() }),
        );
        step(&mut state, Step::Abort(true));
        assert_eq!((state.store.index(), state.store.node_count(), state.migration.is_none()), (0, 0, true));
        state.store.advance_to(1);
        step(&mut state, Step::Begin(MigrationSource::default()));
        assert!(state.migration.is_none());
    }

    #[test]
    fn imported_data_cannot_break_the_store() {
        let mut state = migrating();
        let mut dir = node("/a/b", 9, 3, None);
        dir.directory = true;
        let nodes = vec![
            node("/a", 0, 0, None),
            dir,
            node("/a/b/c", 8, 2, None),
            node("/a/b", 1, 1, None),
            node("/", 1, 1, None),
        ];
        let events = vec![event("set", node("/", 5, 5, None)), event("none", node("/x", 6, 6, None))];
        step(&mut state, Step::Import(Import { copier: 5, events, nodes, ..Import::default() }));
        let records: Vec<_> = state.clone().into_records().collect();
        let restored = State::from_records(&records, LIMITS).unwrap();
        assert_eq!(restored.store.node_count(), 2, "/a is a directory, and /a/b a file");
    }
}
