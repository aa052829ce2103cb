use super::run::{Run, run_path};
use super::writer::Writer;
use super::{check, state_at};
use crate::proto::archive::{Chunk, Confirmation, Lineage, LogEntry, Position};
use crate::proto::command::request::Body;
use crate::proto::command::{self, Batch, Operation, Request, Write};
use crate::replica::{MemberInfo, State};
use crate::store::{HistoryLimits, Key};
use crate::transfer::Point;
use crate::transfer::backup::{BackupFile, BackupStream};
use crate::transfer::point::show_time;
use prost::Message as _;
use std::fs;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const KEEP_MS: u64 = 100_000;

/// A cluster that writes the number of each second to `/second`, in the middle of that second.
struct Source {
    state: State,
    second: u64,
    /// How far the wall clock is ahead, in milliseconds.
    skew_ms: i64,
    dir: TempDir,
    writer: Option<Writer>,
}

impl Source {
    fn new() -> Self {
        let limits = HistoryLimits { events: 0, bytes: 0, v3_bytes: 0 };
        let mut state = State::founding(7, [(1, MemberInfo::default())].into(), limits);
        state.store.start_v3();
        let mut source = Self { state, second: 0, skew_ms: 0, dir: TempDir::new().unwrap(), writer: None };
        source.restart();
        assert!(source.writer().admit(&mut Chunk::default()).unwrap());
        source.follow(1);
        source.save_base();
        source
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }

    fn writer(&mut self) -> &mut Writer {
        self.writer.as_mut().unwrap()
    }

    fn restart(&mut self) {
        self.writer = None;
        self.writer = Some(Writer::open(self.path(), Some(KEEP_MS)).unwrap());
    }

    fn wall_ms(&self) -> u64 {
        (self.second * 1000).saturating_add_signed(self.skew_ms)
    }

    /// Lets the idle cluster confirm a later time.
    fn idle_until(&mut self, ms: u64) {
        let (store, applied) = (&self.state.store, self.state.applied);
        let (revision, store_index, store_bytes) = (store.revision(), store.index(), store.byte_count());
        let wall_ms = ms.saturating_add_signed(self.skew_ms);
        let confirmation = Some(Confirmation { wall_ms, cluster_ms: ms, revision, store_index, store_bytes });
        let after = Some(Position { index: applied.index, term: applied.term });
        self.writer().append(&Chunk { cluster_id: 7, after, confirmation, ..Chunk::default() }).unwrap();
    }

    fn expire_at(&mut self, ms: u64) {
        self.idle_until(ms);
        self.writer().expire(|_| {}).unwrap();
    }

    fn next_chunk(&mut self) -> Chunk {
        let (wall_ms, time_ms, before) = (self.wall_ms() + 500, self.second * 1000 + 500, self.state.applied);
        let (key, value) = ("/second".into(), self.second.to_string().into());
        let write =
            Write { operation: Operation::Set.into(), key, value, embedded: true, ..Write::default() };
        let requests = vec![Request { number: self.second, body: Some(Body::Write(write)) }];
        let batches = vec![Batch { session: 1, requests, ..Batch::default() }];
        let data = command::Entry { wall_ms, time_ms, batches, ..Default::default() }.encode_to_vec();
        let entry = raft::eraftpb::Entry {
            index: before.index + 1,
            term: 1,
            data: data.into(),
            ..Default::default()
        };
        self.state.replay(std::slice::from_ref(&entry)).unwrap();
        self.second += 1;
        let (store, now) = (&self.state.store, self.second * 1000);
        let (revision, store_index, store_bytes) = (store.revision(), store.index(), store.byte_count());
        Chunk {
            cluster_id: 7,
            lineage: None,
            after: Some(Position { index: before.index, term: before.term }),
            entries: vec![LogEntry { term: 1, changes_members: false, data: entry.data }],
            confirmation: Some(Confirmation {
                wall_ms: self.wall_ms(),
                cluster_ms: now,
                revision,
                store_index,
                store_bytes,
            }),
        }
    }

    fn follow(&mut self, seconds: u64) {
        for _ in 0..seconds {
            let chunk = self.next_chunk();
            self.writer().append(&chunk).unwrap();
        }
    }

    fn save_base(&mut self) {
        let (head, path) = (self.state.base_head(self.wall_ms()), self.writer().begin_base());
        let mut stream = BackupStream::with_head(head.clone(), self.state.store.clone());
        let mut file = BackupFile::create(&path).unwrap();
        while let Some(chunk) = stream.next_chunk() {
            file.write(&chunk).unwrap();
        }
        file.finish().unwrap();
        let run = self.writer().run_number;
        self.writer().add_base(&path, run, &head).unwrap();
    }

    fn second_at(&self, point: Point) -> Result<u64, String> {
        let state = state_at(self.path(), point).map_err(|error| error.to_string())?;
        if let Point::Time(ms) = point {
            assert!(
                state.time.0.saturating_add_signed(self.skew_ms) == ms || ms % 1000 == 0,
                "{:?} at {ms}",
                state.time
            );
        }
        let value = state.store.get(&Key::parse(b"/second")).unwrap().to_value();
        Ok(str::from_utf8(&value).unwrap().parse().unwrap())
    }

    fn problems(&self) -> Vec<String> {
        check(self.path()).map_or_else(|error| vec![error.to_string()], |report| report.problems)
    }

    fn files(&self) -> Vec<PathBuf> {
        run_path(self.path(), 1).read_dir().unwrap().map(|entry| entry.unwrap().path()).collect()
    }
}

#[test]
fn each_point_is_restored_from_any_base() {
    let mut source = Source::new();
    source.follow(3);
    source.save_base();
    source.restart();
    source.follow(2);
    for second in 1..6 {
        assert_eq!(source.second_at(Point::Time(second * 1000 + 499)), Ok(second - 1));
        assert_eq!(source.second_at(Point::Time(second * 1000 + 500)), Ok(second));
        assert_eq!(source.second_at(Point::Revision(second.cast_signed() + 2)), Ok(second));
    }
    assert_eq!(source.second_at(Point::Revision(2)), Ok(0));
    for (point, error) in [
        (Point::Time(999), "begins later"),
        (Point::Revision(1), "begins later"),
        (Point::Time(6001), "after 1970-01-01T00:00:06Z (revision 7)"),
        (Point::Revision(8), "(revision 7)"),
    ] {
        assert!(source.second_at(point).unwrap_err().contains(error), "{point:?}");
    }
    assert_eq!(source.problems(), [""; 0]);
}

#[test]
fn each_damage_is_reported_and_never_gives_a_wrong_state() {
    let mut source = Source::new();
    source.follow(1);
    source.save_base();
    source.follow(2);
    for path in source.files() {
        let whole = fs::read(&path).unwrap();
        let is_gzip = path.extension().is_some();
        let changed =
            (0..whole.len()).map(|at| [&whole[..at], &[whole[at] ^ 0x41], &whole[at + 1..]].concat());
        // The time and the system in the head of a gzip file mean nothing.
        let changed = changed
            .enumerate()
            .filter(|(at, _)| !(is_gzip && (3..10).contains(at)))
            .map(|(_, bytes)| Some(bytes));
        for damaged in
            changed.chain((0..whole.len()).map(|length| Some(whole[..length].to_vec()))).chain([None])
        {
            damaged.as_ref().map_or_else(|| fs::remove_file(&path), |bytes| fs::write(&path, bytes)).unwrap();
            assert!(!source.problems().is_empty(), "{} as {damaged:?}", path.display());
            for second in [1, 3] {
                let found = source.second_at(Point::Time(second * 1000 + 600));
                assert!(found.clone().is_ok_and(|found| found == second) || found.is_err(), "{found:?}");
            }
        }
        fs::write(&path, whole).unwrap();
    }
}

#[test]
fn an_unfinished_write_is_no_damage() {
    let mut source = Source::new();
    source.follow(1);
    let run = Run::open(run_path(source.path(), 1)).unwrap();
    let last = run.segments.last().unwrap().path(&run.dir);
    fs::write(&last, [fs::read(&last).unwrap(), vec![9; 7]].concat()).unwrap();
    fs::write(run.dir.join("log-000000000002-000000000009"), "quor").unwrap();
    assert_eq!(source.problems(), [""; 0]);
    source.restart();
    assert!(source.writer().admit(&mut Chunk::default()).unwrap() && !source.writer().needs_base());
    source.follow(1);
    assert_eq!((source.problems().len(), source.second_at(Point::Time(2600))), (0, Ok(2)));
}

#[test]
fn a_damaged_or_removed_file_gets_a_new_base() {
    for (kind, harm) in
        ["flip", "remove", "cut"].into_iter().flat_map(|harm| [("log-", harm), ("base-", harm)])
    {
        let mut source = Source::new();
        source.follow(2);
        assert!(source.writer().is_usable() && !source.writer().needs_base());
        let is_of_kind = |path: &PathBuf| path.file_name().unwrap().to_str().unwrap().starts_with(kind);
        let newest = source.files().into_iter().filter(is_of_kind).max().unwrap();
        if harm == "flip" {
            let mut bytes = fs::read(&newest).unwrap();
            *bytes.last_mut().unwrap() ^= 1;
            fs::write(newest, bytes).unwrap();
            source.restart();
        } else if harm == "cut" {
            fs::write(newest, "").unwrap();
        } else {
            fs::remove_file(newest).unwrap();
        }
        source.follow(1);
        assert!(!source.writer().is_usable() && source.writer().needs_base(), "{kind} {harm}");
        source.save_base();
        source.follow(1);
        assert!(source.writer().is_usable());
        assert_eq!(source.second_at(Point::Time(4600)), Ok(4));
    }
}

#[test]
fn a_gap_is_reported_until_the_run_before_it_expires() {
    let mut source = Source::new();
    source.follow(1);
    source.next_chunk();
    source.writer().end_run();
    source.follow(1);
    source.save_base();
    source.follow(1);
    assert!(
        matches!(&source.problems()[..], [gap] if gap.contains("00:00:02Z (revision 3) and 1970-01-01T00:00:04Z"))
    );
    assert!(source.second_at(Point::Time(3000)).unwrap_err().contains("gap"));
    for (now, problems) in [(KEEP_MS + 3999, 1), (KEEP_MS + 4000, 0)] {
        source.expire_at(now);
        assert_eq!(
            (source.problems().len(), source.second_at(Point::Time(1600)).is_ok()),
            (problems, problems == 1)
        );
        assert_eq!(source.second_at(Point::Time(4600)), Ok(4));
    }
}

#[test]
fn points_stay_for_the_time_to_keep() {
    let mut source = Source::new();
    for _ in 0..3 {
        source.follow(2);
        source.save_base();
    }
    source.follow(1);
    for (age_ms, is_due) in [(KEEP_MS / 4 - 1, false), (KEEP_MS / 4, true)] {
        source.idle_until(7000 + age_ms);
        assert_eq!(source.writer().needs_base(), is_due);
    }
    let before = source.files().len();
    source.expire_at(KEEP_MS + 6000);
    assert_eq!(source.files().len(), before - 5, "two bases and three segments");
    assert_eq!([4999, 5000, 7600].map(|ms| source.second_at(Point::Time(ms)).ok()), [None, Some(4), Some(7)]);
    assert_eq!(source.problems(), [""; 0]);
}

#[test]
fn runs_expire_also_if_each_is_shorter_than_the_time_to_keep() {
    let mut source = Source::new();
    for _ in 0..4 {
        source.writer().end_run();
        source.follow(2);
        source.save_base();
    }
    source.expire_at(KEEP_MS + 5000);
    let runs: Vec<_> = Run::all(source.path()).unwrap().into_iter().map(|run| run.dir).collect();
    assert_eq!(runs, [3, 4, 5].map(|number| run_path(source.path(), number)));
    assert_eq!(source.second_at(Point::Latest), Ok(8));
}

#[test]
fn only_the_same_history_continues_an_archive() {
    let mut source = Source::new();
    source.state.members =
        std::sync::Arc::new([(1, MemberInfo { incarnation: 5, ..Default::default() })].into());
    source.follow(1);
    source.save_base();
    source.follow(1);
    for (incarnation, revision, previous_wall_ms, expected) in [
        (5, 4, 2500, Some(true)),
        (5, 9, 0, Some(true)),
        (5, 9, 2501, Some(false)),
        (5, 3, 0, None),
        (6, 9, 0, None),
    ] {
        source.restart();
        let lineage = Lineage {
            incarnations: [(1, incarnation)].into(),
            revision,
            previous_wall_ms,
            ..Default::default()
        };
        let mut chunk = Chunk { lineage: Some(lineage.clone()), ..Chunk::default() };
        assert_eq!(source.writer().admit(&mut chunk).ok(), expected, "{lineage:?}");
    }
}

#[test]
fn after_lost_entries_only_a_recovery_of_all_revisions_begins_a_run() {
    for (skipped_after, is_admitted) in [(0, false), (1, false), (2, true), (3, false)] {
        let mut source = Source::new();
        source.writer().on_divergence().unwrap();
        source.restart();
        source.writer().end_run();
        let skipped_until = if skipped_after > 0 { 90 } else { 0 };
        let lineage = Some(Lineage { revision: 99, skipped_after, skipped_until, ..Default::default() });
        let admitted = source.writer().admit(&mut Chunk { lineage, ..Chunk::default() });
        assert_eq!(admitted.is_ok(), is_admitted, "{skipped_after}");
    }
}

#[test]
fn a_member_with_the_right_history_ends_a_divergence() {
    let mut source = Source::new();
    source.writer().on_divergence().unwrap();
    for _ in ["the old run", "after a gap"] {
        let mut chunk = source.next_chunk();
        assert!(source.writer().admit(&mut chunk).unwrap());
        source.writer().end_run();
    }
}

#[test]
fn an_archive_with_two_histories_says_so_and_keeps_the_first() {
    let mut source = Source::new();
    let young = source.state.clone();
    source.follow(5);
    source.save_base();
    source.state = young;
    source.writer().end_run();
    source.follow(1);
    source.save_base();
    source.follow(9);
    source.expire_at(10 * KEEP_MS);
    assert!(source.problems().last().unwrap().contains("another cluster"));
    assert!(source.second_at(Point::Revision(5)).unwrap_err().contains("another cluster"));
    assert_eq!(source.second_at(Point::Time(3600)), Ok(3));
}

#[test]
fn a_point_is_not_restored_from_entries_that_miss_their_confirmation() {
    let mut source = Source::new();
    let mut chunk = source.next_chunk();
    chunk.confirmation.as_mut().unwrap().store_bytes += 1;
    source.writer().append(&chunk).unwrap();
    assert!(source.second_at(Point::Revision(3)).unwrap_err().contains("does not lead"));
}

#[test]
fn an_archive_has_one_writer() {
    let source = Source::new();
    assert!(Writer::open(source.path(), Some(KEEP_MS)).unwrap_err().to_string().contains("another"));
}

#[test]
fn the_clock_of_the_leader_decides_which_entries_are_before_a_time() {
    let mut source = Source::new();
    for _ in 0..4 {
        let mut chunk = source.next_chunk();
        chunk.confirmation.as_mut().unwrap().wall_ms += 3000;
        source.writer().append(&chunk).unwrap();
    }
    assert_eq!(source.second_at(Point::Time(4000)), Ok(3));
}

#[test]
fn a_start_without_a_retention_deletes_nothing_early() {
    const DAY: u64 = 86_400;
    let mut source = Source::new();
    for _ in 0..4 {
        source.second += 5 * DAY;
        source.follow(1);
        source.writer().begin_base();
        source.save_base();
    }
    let restart = |source: &mut Source, days: Option<u64>| {
        source.writer = None;
        let mut writer = Writer::open(source.path(), days.map(|days| days * DAY * 1000)).unwrap();
        let mut logged = String::new();
        writer.expire(|line| logged.push_str(line)).unwrap();
        (source.files().iter().filter(|path| path.extension().is_some()).count(), logged)
    };
    let (all, keep) = ((5, String::new()), source.path().join("keep"));
    assert_eq!(restart(&mut source, Some(30)), all);
    assert_eq!(restart(&mut source, None), all);
    // As an older release has left it.
    std::fs::remove_file(&keep).unwrap();
    assert_eq!(restart(&mut source, None), all);

    std::fs::write(&keep, "damaged").unwrap();
    assert!(Writer::open(source.path(), None).unwrap_err().to_string().contains("--keep"));
    let (bases, logged) = restart(&mut source, Some(9));
    assert!(
        bases == 3 && logged.contains("before 1970-01-11T") && logged.ends_with("is 9d"),
        "{bases} {logged}"
    );
    assert_eq!(restart(&mut source, None), (3, String::new()));
}

#[test]
fn another_bootstrap_is_refused_without_a_common_member() {
    let mut source = Source::new();
    let mut admit = |bootstrap| {
        let lineage = Some(Lineage { bootstrap, revision: 1000, ..Lineage::default() });
        source.writer().admit(&mut Chunk { lineage, ..Chunk::default() }).map_err(|error| error.to_string())
    };
    assert_eq!([5, 0, 5].map(&mut admit), [Ok(true), Ok(true), Ok(true)]);
    assert!(admit(6).unwrap_err().contains("it was bootstrapped again"));
}

#[test]
fn a_wrong_clock_deletes_no_point_and_moves_none() {
    const MONTH_MS: i64 = 30 * 86_400_000;
    // The cluster was down for this time, which leaves room for a clock that is behind.
    const DOWN_MS: i64 = 2 * MONTH_MS;
    for wrong_ms in [MONTH_MS, -MONTH_MS] {
        let mut source = Source::new();
        source.skew_ms = DOWN_MS;
        source.follow(1);
        source.save_base();
        for error_ms in [0, wrong_ms, 0] {
            source.skew_ms = DOWN_MS + error_ms;
            source.follow(2);
            source.save_base();
            source.restart();
            source.writer().expire(|line| panic!("{line}")).unwrap();
        }
        source.idle_until(8000);
        for second in 2..8 {
            let point = Point::Time(DOWN_MS.unsigned_abs() + second * 1000 + 600);
            assert_eq!(source.second_at(point), Ok(second), "{wrong_ms}");
        }
        let end = format!("{} (revision {})", show_time(source.wall_ms()), source.state.store.revision());
        assert!(check(source.path()).unwrap().lines[0].ends_with(&end), "{wrong_ms}");
        assert!(
            source.second_at(Point::Time(source.wall_ms() + 1)).unwrap_err().contains(&end),
            "{wrong_ms}"
        );

        // The base of the wrong clock expires with the others.
        source.expire_at(8000 + KEEP_MS);
        assert_eq!(Run::all(source.path()).unwrap()[0].end.bases.len(), 1, "{wrong_ms}");
    }
}
