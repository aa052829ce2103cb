//! Adds chunks and bases to an archive, and removes old ones. A crash at any point leaves a valid archive.
//!
//! The writer changes nothing before it has admitted a chunk, because until then the cluster may be the wrong one.

use super::check::check_base;
use super::lineage::last_break;
use super::retention::{self, Ages};
use super::run::{END, MAGIC, Run, Segment, base_path, list, read_head, run_numbers, run_path};
use crate::proto::archive::{Base, Chunk, End, Lineage, Position};
use crate::proto::state::Head;
use crate::replica::clocks_of;
use crate::storage::{TMP_SUFFIX, sync_parent, with_suffix, write_atomically};
use crate::system::named_file;
use crate::transfer::backup::BackupError;
use crate::transfer::frames;
use crate::transfer::moment::Reading;
use crate::transfer::point::show_time;
use crate::transfer::report::warn;
use prost::Message as _;
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// A segment is complete at this size, in bytes. Damage in it hides the frames up to its end.
const SEGMENT_BYTES: u64 = 64 << 20;

/// The log after a base may have the size of that base or this size, in bytes, whichever is more.
const LOG_BYTES_MIN: u64 = 64 << 20;

/// Number of bases, at least, within the time that an archive keeps.
const BASES_KEPT: u64 = 4;

/// This empty file says that the cluster was last seen with another history. The evidence does not last: its
/// revision grows, and its log is compacted.
const DIVERGED: &str = "diverged";

/// The size of a file, and when it was written. `None` if it is missing.
type Stamp = Option<(u64, SystemTime)>;

/// The only writer of an archive.
#[derive(Debug)]
pub(crate) struct Writer {
    archive: PathBuf,
    /// How long a point stays, in milliseconds.
    keep_ms: u64,
    /// A full disk delays this until old points are deleted.
    is_retention_saved: bool,
    /// `None` until a new archive has admitted its first chunk.
    lock: Option<Lock>,
    has_admitted: bool,
    /// Whether this writer has created the file [`DIVERGED`].
    has_marked: bool,
    /// 0 before the first run.
    pub(crate) run_number: u64,
    /// 0 before the first run.
    pub(crate) cluster_id: u64,
    /// `None` if the next chunk begins a run.
    run: Option<Run>,
    /// The open segment and its size.
    segment: Option<(File, u64)>,
    /// Size of the entries after the newest base.
    log_bytes: u64,
    /// Whether the newest base or the log after it is damaged.
    is_damaged: bool,
    /// The stamp of the newest base, as of its last verification.
    base_stamp: Stamp,
    /// The sizes of the segments after it, as this writer has left them. A network file system may change their times.
    log_sizes: BTreeMap<PathBuf, Option<u64>>,
    /// What the next chunk must fit.
    lineage: Lineage,
    ages: Ages,
}

fn create_dir(path: &Path) -> Result<(), BackupError> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(|error| BackupError::io(path, error))
}

fn create_file(path: &Path) -> Result<File, BackupError> {
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path);
    file.map_err(|error| BackupError::io(path, error))
}

fn remove_file(path: &Path) -> Result<(), BackupError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(BackupError::io(path, error)),
        _ => Ok(()),
    }
}

fn rename(from: &Path, to: &Path) -> Result<(), BackupError> {
    fs::rename(from, to).map_err(|error| BackupError::io(from, error))?;
    Ok(sync_parent(to)?)
}

fn save_end(dir: &Path, end: &End) -> Result<(), BackupError> {
    Ok(write_atomically(&dir.join(END), &[MAGIC, &end.encode_to_vec()].concat())?)
}

/// Closing the file would not be enough, because a child process shares the lock until it runs its program.
#[derive(Debug)]
struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        _ = self.0.unlock();
    }
}

fn lock(archive: &Path) -> Result<Lock, BackupError> {
    let file = create_file(&archive.join("lock"))?;
    file.try_lock().map_err(|error| match error {
        TryLockError::Error(error) => BackupError::io(archive, error),
        TryLockError::WouldBlock => has_other_writer(archive),
    })?;
    Ok(Lock(file))
}

fn has_other_writer(archive: &Path) -> BackupError {
    BackupError::State { path: archive.to_owned(), reason: "another `quorate archive` writes it".into() }
}

fn stamp(path: &Path) -> Stamp {
    let file = path.metadata().ok()?;
    Some((file.len(), file.modified().ok()?))
}

impl Writer {
    /// Continues the newest run, if there is one. Verifies its newest base and the log after it. Without
    /// `keep_ms`, the archive keeps its retention.
    pub(crate) fn open(archive: &Path, keep_ms: Option<u64>) -> Result<Self, BackupError> {
        let exists = archive.try_exists().map_err(|error| BackupError::io(archive, error))?;
        let lock = (exists && !run_numbers(archive)?.is_empty()).then(|| lock(archive)).transpose()?;
        let (run_number, runs) = match lock {
            Some(_) => (run_numbers(archive)?.pop().unwrap_or(0), Run::all(archive)?),
            None => (0, Vec::new()),
        };
        let mut writer = Self {
            archive: archive.to_owned(),
            keep_ms: 0,
            is_retention_saved: false,
            lock,
            has_admitted: false,
            has_marked: false,
            run_number,
            cluster_id: 0,
            run: None,
            segment: None,
            log_bytes: 0,
            is_damaged: false,
            base_stamp: None,
            log_sizes: BTreeMap::new(),
            lineage: Lineage::default(),
            ages: Ages::default(),
        };
        for run in &runs {
            for base in &run.end.bases {
                writer.note_cluster(Lineage::of_base(run, base));
                writer.ages.load_base(base, read_head(&base_path(&run.dir, base.wall_ms)).as_ref());
            }
        }
        if let Some(newest) = runs.last() {
            writer.resume(Run::open(newest.dir.clone())?);
        }
        (writer.keep_ms, writer.is_retention_saved) =
            retention::choose(archive, &runs, keep_ms, writer.ages.newest.wall_ms)?;
        Ok(writer)
    }

    /// Creates a new archive, and removes what an interrupted writer has left.
    fn prepare_directory(&mut self) -> Result<(), BackupError> {
        if self.lock.is_none() {
            create_dir(&self.archive)?;
            self.lock = Some(lock(&self.archive)?);
            if !run_numbers(&self.archive)?.is_empty() {
                return Err(has_other_writer(&self.archive));
            }
        }

        // An unfinished base may be what has filled the disk.
        named_file::remove_leftovers(&self.archive).map_err(|error| BackupError::io(&self.archive, error))?;
        // Up to 0.8.0, it had this name.
        remove_file(&with_suffix(&self.begin_base(), TMP_SUFFIX))?;
        let Some(run) = Run::all(&self.archive)?.pop().filter(|run| run.lost_end.is_none()) else {
            return Ok(());
        };
        for unfinished in run.segments.iter().filter(|segment| segment.first_frame >= run.end.frames) {
            remove_file(&unfinished.path(&run.dir))?;
        }
        for wall_ms in list(&run.dir, |name| name.strip_prefix("base-")?.strip_suffix(".gz")?.parse().ok())? {
            if !run.end.bases.iter().any(|base| base.wall_ms == wall_ms) {
                remove_file(&base_path(&run.dir, wall_ms))?;
            }
        }
        Ok(())
    }

    fn save_retention(&mut self) -> Result<(), BackupError> {
        if !self.is_retention_saved {
            self.is_retention_saved = match retention::save(&self.archive, self.keep_ms) {
                Err(BackupError::DataDir(error)) if error.is_out_of_space() => false,
                saved => saved.map(|()| true)?,
            };
        }
        Ok(())
    }

    fn resume(&mut self, mut run: Run) {
        self.cluster_id = run.end.cluster_id;
        if let Some(damage) = &run.lost_end {
            return warn(&format!("{damage}. A new run begins"));
        }
        run.segments.retain(|segment| segment.first_frame < run.end.frames);
        if let Some(newest) = run.end.bases.last() {
            self.verify_base(&run, newest);
            for chunk in run.chunks(run.segment_after(newest).unwrap_or(0)) {
                match chunk {
                    Ok(chunk) => self.note_chunk(&chunk),
                    Err(damage) => {
                        self.lineage.previous_wall_ms = 0;
                        self.on_damage(&damage);
                    }
                }
            }
        }
        self.run = Some(run);
    }

    fn verify_base(&mut self, run: &Run, base: &Base) {
        self.base_stamp = stamp(&base_path(&run.dir, base.wall_ms));
        if let Err(damage) = check_base(run, base) {
            self.on_damage(&damage);
        }
    }

    /// Notices what others have done to the files that the newest point needs. A write to a removed or
    /// truncated file would succeed.
    fn verify_files(&mut self, run: &Run) {
        let newest = run.end.bases.last();
        let mut known = std::mem::take(&mut self.log_sizes);
        for segment in &run.segments[newest.and_then(|base| run.segment_after(base)).unwrap_or(0)..] {
            let path = segment.path(&run.dir);
            let found = stamp(&path).map(|(size, _)| size);
            let expected = known.remove(&path).unwrap_or(found);
            if found.is_none() || found != expected {
                self.on_damage(&BackupError::damaged(&path, "it is missing or was cut"));
                if run.segments.last() == Some(segment) {
                    self.segment = None;
                }
            }
            self.log_sizes.insert(path, expected);
        }
        if let Some(base) = newest.filter(|base| stamp(&base_path(&run.dir, base.wall_ms)) != self.base_stamp)
        {
            self.verify_base(run, base);
        }
    }

    fn note_cluster(&mut self, lineage: Lineage) {
        self.lineage.incarnations.extend(lineage.incarnations.into_iter().filter(|(_, known)| *known != 0));
        if lineage.bootstrap != 0 {
            self.lineage.bootstrap = lineage.bootstrap;
        }
        self.lineage.revision = lineage.revision;
        self.lineage.previous_wall_ms = lineage.previous_wall_ms;
    }

    fn note_chunk(&mut self, chunk: &Chunk) {
        self.log_bytes += chunk.encoded_len() as u64;
        if let Some(last) = chunk.entries.last() {
            self.lineage.previous_wall_ms = clocks_of(&last.at(0)).0;
        }
        if let Some(confirmation) = chunk.confirmation {
            self.lineage.revision = self.lineage.revision.max(confirmation.revision);
            self.ages.newest = Reading::of(&confirmation);
        }
    }

    /// Takes the lineage out of a chunk. Returns `false` if the cluster has another entry at the position
    /// of the archive, so that the run must end.
    ///
    /// # Errors
    /// The cluster has another history.
    pub(crate) fn admit(&mut self, chunk: &mut Chunk) -> Result<bool, BackupError> {
        let of_older_member =
            chunk.confirmation.map(|known| Lineage { revision: known.revision, ..Lineage::default() });
        if let Some(theirs) = chunk.lineage.take().or(of_older_member)
            && !self.continues_history(theirs)?
        {
            return Ok(false);
        }
        if !std::mem::replace(&mut self.has_admitted, true) {
            self.prepare_directory()?;
        }
        Ok(true)
    }

    fn continues_history(&mut self, theirs: Lineage) -> Result<bool, BackupError> {
        let marker = self.archive.join(DIVERGED);
        // A recovery may lose entries that have changed no key.
        let was_recovered_here = theirs.skipped_after == self.lineage.revision;
        let has_lost_entries = self.run.is_none() && marker.exists() && !was_recovered_here;
        let lost_entries = has_lost_entries.then(|| {
            format!("it has lost archived entries (if that was another cluster, delete {})", marker.display())
        });
        if let Some(why) = self.lineage.break_before(&theirs).or(lost_entries) {
            if !self.lineage.has_other_bootstrap(&theirs) {
                self.on_divergence()?;
            } else if self.has_marked {
                // This evidence lasts. The mark would only keep the right cluster out after a gap.
                remove_file(&marker)?;
            }
            let reason = format!(
                "the cluster has the same ID, but another history: {why}. The archive keeps the old data for `quorate \
                 restore --until latest`; give the new cluster another directory"
            );
            return Err(BackupError::State { path: self.archive.clone(), reason });
        }
        let clocks = [self.lineage.previous_wall_ms, theirs.previous_wall_ms];
        if self.run.is_some() && !clocks.contains(&0) && clocks[0] != clocks[1] {
            return self.on_divergence().map(|()| false);
        }
        self.note_cluster(theirs);
        remove_file(&marker).map(|()| true)
    }

    /// A member has another history. No new run begins, also after a restart, until a member continues the old run.
    pub(crate) fn on_divergence(&mut self) -> Result<(), BackupError> {
        let marker = self.archive.join(DIVERGED);
        self.has_marked |= !marker.exists();
        create_file(&marker)?;
        Ok(sync_parent(&marker)?)
    }

    fn on_damage(&mut self, damage: &BackupError) {
        if !std::mem::replace(&mut self.is_damaged, true) {
            warn(&format!("{damage}. A new base follows, so that later points do not depend on it"));
        }
    }

    /// The position after which the next chunk must begin; `None` if it begins a run.
    pub(crate) fn position(&self) -> Option<Position> {
        self.run.as_ref()?.end.position
    }

    /// Whether the newest point can be restored.
    pub(crate) fn is_usable(&self) -> bool {
        !self.is_damaged && self.run.as_ref().is_some_and(|run| !run.end.bases.is_empty())
    }

    /// The log cannot be continued.
    pub(crate) fn end_run(&mut self) {
        (self.run, self.segment) = (None, None);
    }

    /// Returns when the chunk is durable. After an error, the writer must not be used.
    pub(crate) fn append(&mut self, chunk: &Chunk) -> Result<(), BackupError> {
        let mut run = match self.run.take() {
            Some(run) => run,
            None => self.begin_run(chunk)?,
        };
        self.verify_files(&run);
        let mut bytes = frames::encode(run.end.frames, chunk);
        let (mut file, size) =
            if let Some(open) = self.segment.take().filter(|(_, size)| *size < SEGMENT_BYTES) {
                open
            } else {
                let segment =
                    Segment { first_frame: run.end.frames, after: chunk.after.unwrap_or_default().index };
                let file = create_file(&segment.path(&run.dir))?;
                sync_parent(&segment.path(&run.dir))?;
                run.segments.push(segment);
                bytes.splice(..0, MAGIC.iter().copied());
                (file, 0)
            };
        file.write_all(&bytes)
            .and_then(|()| file.sync_data())
            .map_err(|error| BackupError::io(&run.dir, error))?;
        let size = size + bytes.len() as u64;
        self.log_sizes.extend(run.segments.last().map(|segment| (segment.path(&run.dir), Some(size))));
        (run.end.frames, run.end.position) = (run.end.frames + 1, Some(chunk.last()));
        save_end(&run.dir, &run.end)?;
        self.note_chunk(chunk);
        (self.run, self.segment) = (Some(run), Some((file, size)));
        Ok(())
    }

    /// The directory gets its name when it has an `end`.
    fn begin_run(&mut self, first: &Chunk) -> Result<Run, BackupError> {
        (self.run_number, self.cluster_id, self.log_bytes) = (self.run_number + 1, first.cluster_id, 0);
        let dir = run_path(&self.archive, self.run_number);
        let (tmp, end) = (
            with_suffix(&dir, TMP_SUFFIX),
            End { cluster_id: first.cluster_id, position: first.after, ..End::default() },
        );
        create_dir(&tmp)?;
        save_end(&tmp, &end)?;
        rename(&tmp, &dir)?;
        Ok(Run { dir, end, segments: Vec::new(), lost_end: None })
    }

    /// Whether the log after the newest base is too long for a quick restore, or too old to expire in time.
    pub(crate) fn needs_base(&self) -> bool {
        let Some(run) = &self.run else { return false };
        let Some(newest) = run.end.bases.last() else { return true };
        let Ok(file) = base_path(&run.dir, newest.wall_ms).metadata() else { return true };
        self.is_damaged
            || self.log_bytes > file.len().max(LOG_BYTES_MIN)
            || self.ages.is_outdated(newest, self.keep_ms / BASES_KEPT)
    }

    /// Returns where the next base must be written. The entries after it get a new segment, so that the
    /// earlier ones can expire.
    pub(crate) fn begin_base(&mut self) -> PathBuf {
        self.segment = None;
        self.archive.join("next-base.gz")
    }

    /// Adds the base in `file` to the run that it was begun in, unless that has ended.
    pub(crate) fn add_base(&mut self, file: &Path, run_number: u64, head: &Head) -> Result<(), BackupError> {
        let base = Base::of(head);
        let Some(run) = self.run.as_mut().filter(|_| run_number == self.run_number) else {
            return remove_file(file);
        };
        rename(file, &base_path(&run.dir, base.wall_ms))?;
        run.end.bases.push(base);
        self.ages.add_base(head);
        self.is_damaged = false;
        self.base_stamp = stamp(&base_path(&run.dir, base.wall_ms));
        let later = run.segment_after(&base).map_or(&[][..], |first| &run.segments[first..]);
        self.log_bytes = later
            .iter()
            .filter_map(|segment| segment.path(&run.dir).metadata().ok())
            .map(|file| file.len())
            .sum();
        save_end(&run.dir, &run.end)
    }

    /// Removes all that comes before the newest base that is older than the time to keep. Passes a line to
    /// `log` before it removes points. Call this only after a chunk was admitted.
    pub(crate) fn expire(&mut self, log: impl FnOnce(&str)) -> Result<(), BackupError> {
        self.remove_old(log)?;
        self.save_retention()
    }

    fn remove_old(&mut self, log: impl FnOnce(&str)) -> Result<(), BackupError> {
        // The older bases may be the only good ones.
        if self.is_damaged {
            return Ok(());
        }
        let keep_ms = self.keep_ms;
        let newest_old = |run: &Run| run.end.bases.iter().rposition(|base| self.ages.is_older(base, keep_ms));
        let mut runs = Run::all(&self.archive)?;
        let Some((at, base)) =
            runs.iter().enumerate().rev().find_map(|(at, run)| Some((at, newest_old(run)?)))
        else {
            return Ok(());
        };
        // The runs of an earlier history are the last data of a lost cluster.
        let first = last_break(&runs).map_or(0, |(first, _)| first);
        let Some(older) = runs.get(first..at) else { return Ok(()) };
        // A run whose `end` is lost stays whole.
        let oldest_kept = if runs[at].lost_end.is_some() { 0 } else { base };
        self.ages
            .forget(older.iter().flat_map(|run| &run.end.bases).chain(&runs[at].end.bases[..oldest_kept]));
        if !older.is_empty() || oldest_kept > 0 {
            let Base { wall_ms, revision, .. } = runs[at].end.bases[oldest_kept];
            let (time, keep) = (show_time(wall_ms), retention::show(keep_ms));
            log(&format!(
                "deleting the points before {time} (revision {revision}), because the retention is {keep}"
            ));
        }
        for run in older {
            // Under another name, a half-removed run is no damage.
            let expired = self.archive.join("expired");
            let _ = fs::remove_dir_all(&expired);
            rename(&run.dir, &expired)?;
            fs::remove_dir_all(&expired).map_err(|error| BackupError::io(&expired, error))?;
        }
        match (&mut self.run, &mut runs[at]) {
            (_, ended) if ended.lost_end.is_some() => Ok(()),
            (Some(own), same) if own.dir == same.dir => drop_before(own, base),
            (_, ended) => drop_before(ended, base),
        }
    }
}

/// Removes the bases before the one at this position, and the log that only they need.
fn drop_before(run: &mut Run, oldest_kept: usize) -> Result<(), BackupError> {
    let bases: Vec<Base> = run.end.bases.drain(..oldest_kept).collect();
    let needed = run.segment_after(&run.end.bases[0]).unwrap_or(0);
    if bases.is_empty() && needed == 0 {
        return Ok(());
    }
    run.end.first_frame = run.segments.get(needed).map_or(0, |segment| segment.first_frame);
    let is_disk_full = match save_end(&run.dir, &run.end) {
        Err(BackupError::DataDir(error)) if error.is_out_of_space() => true,
        saved => saved.map(|()| false)?,
    };
    bases.iter().try_for_each(|base| remove_file(&base_path(&run.dir, base.wall_ms)))?;
    run.segments.drain(..needed).try_for_each(|segment| remove_file(&segment.path(&run.dir)))?;
    if is_disk_full { save_end(&run.dir, &run.end) } else { Ok(()) }
}

#[cfg(test)]
#[test]
fn a_lock_ends_although_a_child_process_has_its_file() {
    let archive = tempfile::tempdir().unwrap();
    let held = lock(archive.path()).unwrap();
    let _inherited = held.0.try_clone().unwrap();
    assert!(lock(archive.path()).is_err());
    drop(held);
    assert!(lock(archive.path()).is_ok());
}
