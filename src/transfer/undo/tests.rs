use super::{Past, Write, judge, page};
use crate::proto::undo::{Directory, Outcome, Step, Steps, Version};
use crate::replica::{MemberInfo, State};
use crate::store::v3::{self, Changes, KeyRange, Op, Put, Txn};
use crate::store::{ClusterTime, Command, HistoryLimits, Key, Node, Store};
use bytes::Bytes;
use rand::{RngExt as _, SeedableRng as _};
use std::collections::BTreeMap;

struct Cluster {
    store: Store,
    now: ClusterTime,
}

impl Cluster {
    fn new() -> Self {
        let mut store = Store::new(HistoryLimits { events: 1000, bytes: 1 << 30, v3_bytes: 1 << 30 });
        store.start_v3();
        Self { store, now: ClusterTime(1000) }
    }

    fn v2(&mut self, command: &Command) -> bool {
        self.store.apply(self.now, command).is_ok()
    }

    fn v3(&mut self, command: v3::Command) -> bool {
        let applied = self.store.apply_v3(self.now, &v3::Write::new(command), &mut Changes::default());
        applied.is_ok_and(|applied| applied.txn.succeeded)
    }

    /// A key that ends with `/` is a directory.
    fn set(&mut self, key: &str, value: &str, ttl: Option<u64>) {
        let (dir, value) = (key.ends_with('/'), value.to_owned().into());
        self.v2(&Command::Set { key: Key::parse(key.as_bytes()), value, dir, ttl, refresh: false });
    }

    fn put(&mut self, key: &str, value: &str, lease: i64) {
        let put = Put { key: key.to_owned().into(), value: value.to_owned().into(), lease, ..Put::default() };
        self.v3(v3::Command::Txn(Txn::of(Op::Put(put))));
    }

    fn remove(&mut self, key: &str) {
        self.v2(&Command::Delete { key: Key::parse(key.as_bytes()), dir: true, recursive: true });
    }

    fn wait(&mut self, ms: u64) {
        self.now = self.now.plus(ms);
        self.store.expire(self.now, usize::MAX);
    }

    fn steps(&self, past: Past) -> Result<Vec<Step>, String> {
        let (mut steps, mut from) = (Vec::new(), Bytes::new());
        loop {
            let page = page(&self.store, self.now, (&"/a/".into(), &from), past)?;
            steps.extend(page.steps);
            from = page.next;
            if from.is_empty() {
                return Ok(steps);
            }
        }
    }

    fn preview(&self, revision: i64, revives: bool) -> Steps {
        let mut steps = self.steps(Past::Revision(revision)).unwrap();
        steps.sort_by_key(|step| step.wanted.is_some());
        for step in &mut steps {
            step.seen_revision = self.store.revision();
            step.seen_mod_revision = self.store.pair(&step.key).map_or(0, Node::mod_revision);
        }
        Steps { steps, revives, ..Steps::default() }
    }

    fn apply(&mut self, plan: &Steps) -> Vec<(String, Outcome)> {
        let (verdicts, _) = judge(&self.store, self.now, plan, 100, &|_| true);
        let outcomes = plan.steps.iter().zip(verdicts).map(|(step, verdict)| {
            match verdict.write {
                Some((Write::V2(command), _)) => assert!(self.v2(&command), "{command:?}"),
                Some((Write::V3(txn), _)) => assert!(self.v3(v3::Command::Txn(txn))),
                None => {}
            }
            (String::from_utf8_lossy(&step.key).into_owned(), verdict.result.outcome())
        });
        outcomes.collect()
    }

    /// The value of each key, and whether it is hidden.
    fn keys(&self) -> BTreeMap<Vec<u8>, (Bytes, bool)> {
        let all = KeyRange::prefix("/a/".into());
        self.store
            .all_pairs(&all)
            .map(|node| (node.key().to_vec(), (node.to_value(), node.is_hidden())))
            .collect()
    }
}

#[track_caller]
fn assert_outcomes(found: &[(String, Outcome)], expected: &[(&str, Outcome)]) {
    assert_eq!(found.iter().map(|(key, outcome)| (&key[..], *outcome)).collect::<Vec<_>>(), expected);
}

#[test]
fn random_changes_of_both_apis_are_undone() {
    for seed in 0..100 {
        let (mut cluster, mut random) = (Cluster::new(), rand_chacha::ChaCha8Rng::seed_from_u64(seed));
        let mut states = Vec::new();
        for count in 0..40 {
            let dir = ["/a/x", "/a/y", "/a/_h", "/b"][random.random_range(0..4)];
            let key = format!("{dir}/{}", random.random_range(0..3));
            match random.random_range(0..8) {
                0 => cluster.remove(dir),
                1 => cluster.remove(&key),
                2 => _ = cluster.v3(v3::Command::Txn(Txn::of(Op::Delete(KeyRange::prefix("/a/".into()))))),
                3 => cluster.put(&format!("{dir}//flat"), &count.to_string(), 0),
                4 if !dir.contains('_') => cluster.put(&key, &count.to_string(), 0),
                _ => cluster.set(&key, &count.to_string(), None),
            }
            states.push((cluster.store.revision(), cluster.keys()));
        }
        let (revision, expected) = states.swap_remove(random.random_range(0..40));
        let plan = cluster.preview(revision, false);
        cluster.apply(&plan);
        assert_eq!(cluster.keys(), expected, "seed {seed}");
        assert!(cluster.apply(&plan).iter().all(|(_, outcome)| *outcome == Outcome::Equal), "seed {seed}");
    }
}

#[test]
fn a_change_after_the_preview_stays() {
    let mut cluster = Cluster::new();
    for key in ["/a/created", "/a/gone-again", "/a/quiet", "/a/written"] {
        cluster.put(key, "old", 0);
    }
    let revision = cluster.store.revision();
    cluster.remove("/a");
    cluster.put("/a/written", "wrong", 0);
    cluster.put("/a/new", "wrong", 0);
    let plan = cluster.preview(revision, false);
    for key in ["/a/created", "/a/gone-again", "/a/new", "/a/written"] {
        cluster.set(key, "later", None);
    }
    cluster.remove("/a/gone-again");
    let changed = cluster.apply(&plan).into_iter().filter(|(_, outcome)| *outcome != Outcome::Conflict);
    assert_outcomes(&changed.collect::<Vec<_>>(), &[("/a/quiet", Outcome::Restored)]);
}

#[test]
fn a_hidden_key_that_came_and_went_after_the_preview_is_a_conflict() {
    let mut cluster = Cluster::new();
    for key in ["/a/_hidden", "/a/other"] {
        cluster.set(key, "old", None);
    }
    let revision = cluster.store.revision();
    cluster.remove("/a");
    let plan = cluster.preview(revision, false);
    cluster.set("/a/_hidden", "new", None);
    cluster.remove("/a/_hidden");
    let expected = [("/a/_hidden", Outcome::Conflict), ("/a/other", Outcome::Restored)];
    assert_outcomes(&cluster.apply(&plan), &expected);
}

#[test]
fn keys_that_have_ended_come_back_only_on_request() {
    use Outcome::{Ended, Equal, Restored, Revived};
    let mut cluster = Cluster::new();
    for (id, ttl) in [(1, 1), (2, 100)] {
        cluster.v3(v3::Command::Grant { id, ttl });
        cluster.put(&format!("/a/lease{id}"), "", id);
    }
    cluster.set("/a/dir/", "", Some(1000));
    cluster.set("/a/dir/key", "", None);
    cluster.set("/a/live/", "", Some(8000));
    cluster.set("/a/live/key", "", None);
    cluster.set("/a/ttl1", "", Some(1000));
    cluster.set("/a/ttl2", "", Some(9000));
    let revision = cluster.store.revision();
    cluster.wait(2000);
    cluster.remove("/a");
    let keys = ["/a/dir/key", "/a/lease1", "/a/lease2", "/a/live/key", "/a/ttl1", "/a/ttl2"];
    for (revives, expected) in [
        (false, [Ended, Ended, Restored, Restored, Ended, Restored]),
        (true, [Revived, Revived, Equal, Equal, Revived, Equal]),
    ] {
        let plan = cluster.preview(revision, revives);
        assert_outcomes(&cluster.apply(&plan), &keys.into_iter().zip(expected).collect::<Vec<_>>());
    }
    let life = |key: &str| cluster.store.pair(key.as_bytes()).map(|node| (node.lease(), node.deadline()));
    assert_eq!(
        keys.map(life),
        [
            (0, None),
            (0, None),
            (2, None),
            (0, Some(ClusterTime(9000))),
            (0, None),
            (0, Some(ClusterTime(10_000)))
        ]
        .map(Some)
    );
}

#[test]
fn a_page_says_if_a_checkpoint_has_lost_the_directories() {
    let mut cluster = Cluster::new();
    cluster.set("/a/dir/", "", Some(9000));
    cluster.set("/a/dir/key", "", None);
    cluster.remove("/a");
    let limits = cluster.store.history().limits();
    let mut state = State::founding(7, [(1, MemberInfo::default())].into(), limits);
    state.store = cluster.store.clone();
    let loaded = State::from_records(&state.into_records().collect::<Vec<_>>(), limits).unwrap().store;
    let warns = |store| {
        page(store, cluster.now, (&"/a/".into(), &Bytes::new()), Past::Revision(2)).unwrap().may_lack_expiries
    };
    assert_eq!([&cluster.store, &loaded].map(warns), [false, true]);
}

#[test]
fn hidden_keys_come_back_hidden() {
    let mut cluster = Cluster::new();
    cluster.set("/a/_secret", "", None);
    cluster.set("/a/open", "", None);
    let (revision, expected) = (cluster.store.revision(), cluster.keys());
    cluster.remove("/a");
    cluster.apply(&cluster.preview(revision, false));
    assert_eq!(cluster.keys(), expected);
}

#[test]
fn a_short_history_says_how_far_it_reaches() {
    let mut cluster = Cluster::new();
    for value in ["2", "3", "4", "5"] {
        cluster.put("/a/key", value, 0);
        cluster.wait(1000);
    }
    cluster.v3(v3::Command::Compact(3));
    let value = |past| cluster.steps(past).map(|steps| steps[0].wanted.clone().unwrap().value);
    let ago = |ms| Past::Time {
        wall_ms: 1,
        cluster: Some(ClusterTime(cluster.now.0.saturating_sub(ms))),
        at_least: None,
    };
    for past in [Past::Revision(3), Past::Without(4), ago(3000), ago(2001)] {
        assert_eq!(value(past), Ok("3".into()), "{past:?}");
    }
    for past in [Past::Revision(2), Past::Revision(0), Past::Without(3), ago(3001), ago(u64::MAX)] {
        assert!(value(past).unwrap_err().contains("revision 3 (2 s ago)"), "{past:?}");
    }
    assert!(
        value(Past::Time { wall_ms: 1, cluster: None, at_least: None }).unwrap_err().contains("no times")
    );
    assert!(value(Past::Revision(6)).unwrap_err().contains("future"));
}

#[test]
fn many_keys_come_in_pages() {
    let mut cluster = Cluster::new();
    for count in 0..20_010 {
        cluster.put(&format!("/a/{}", count * 7919 % 20_010), "", 0);
    }
    for past in [Past::Revision(1), Past::Empty] {
        let steps = cluster.steps(past).unwrap();
        assert!(steps.iter().map(|step| &step.key[..]).eq(cluster.keys().keys().map(Vec::as_slice)));
    }
}

#[test]
fn a_file_gets_its_name_back_from_a_directory_of_v3() {
    let mut cluster = Cluster::new();
    cluster.set("/a/file", "old", None);
    let (revision, expected) = (cluster.store.revision(), cluster.keys());
    cluster.remove("/a/file");
    cluster.put("/a/file/new", "", 0);
    let plan = cluster.preview(revision, false);
    let (verdicts, _) =
        judge(&cluster.store, cluster.now, &Steps { is_preview: true, ..plan.clone() }, 100, &|_| true);
    assert!(
        verdicts.iter().map(|verdict| verdict.result.outcome()).eq([Outcome::Deleted, Outcome::Restored])
    );
    for step in plan.steps {
        cluster.apply(&Steps { steps: vec![step], ..Steps::default() });
    }
    assert_eq!(cluster.keys(), expected);
}

#[test]
fn the_old_deadline_of_a_directory_that_still_lives_does_not_count() {
    let mut cluster = Cluster::new();
    cluster.set("/a/dir/", "", Some(9000));
    cluster.set("/a/dir/kept", "", None);
    let step = |key: &'static str, created_index| {
        let expiring_above = vec![Directory { path_len: 6, created_index, deadline_plus_one: 1 }];
        Step {
            key: key.into(),
            wanted: Some(Version { expiring_above, ..Version::default() }),
            ..Step::default()
        }
    };
    let steps = vec![step("/a/dir/kept", 1), step("/a/dir/lost", 1), step("/a/dir/of-another", 7)];
    let outcomes = cluster.apply(&Steps { steps, ..Steps::default() });
    assert!(outcomes.iter().map(|(_, outcome)| *outcome).eq([
        Outcome::Equal,
        Outcome::Restored,
        Outcome::Ended
    ]));
    assert_eq!(cluster.store.ttl_count(), 1);
}
