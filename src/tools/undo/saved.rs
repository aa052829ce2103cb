//! Finds the keys of a prefix in a backup, a snapshot or an archive.

use crate::proto::state::record::Body;
use crate::proto::state::{self, Head, Record};
use crate::proto::undo::{Directory, Page, Step, Version};
use crate::replica::node_pages;
use crate::store::v3::{Fields, KeyRange};
use crate::store::{Node, Parts};
use crate::tools::tool::Failure;
use crate::transfer::backup::{BackupError, Records};
use crate::transfer::undo::{Hidden, Past, note_what_is_left, page};
use crate::transfer::{Point, archive, open_saved};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::path::Path;

/// The keys of a prefix, and whether the prefix shows each of them.
pub(super) type Versions = BTreeMap<Bytes, (Step, bool)>;

/// Opens an archive at `point`, or a file if there is no point.
pub(super) fn open(path: &Path, point: Option<Point>) -> Result<Records, BackupError> {
    let wrong = |reason: &str| Err(BackupError::State { path: path.to_owned(), reason: reason.to_owned() });
    match (archive::is_archive(path), point) {
        (false, None) => Ok(open_saved(path, true)?.0),
        (false, Some(_)) => wrong("it is no archive, so it has only one point; leave --to out"),
        (true, None) => wrong("it is an archive; choose a point with --to"),
        (true, Some(point)) => {
            let state = archive::state_at(path, point)?;
            let head =
                Record { body: Some(Body::Head(Head { cluster_id: state.cluster_id, ..Head::default() })) };
            Ok(Box::new(std::iter::once(head).chain(node_pages(state.store)).map(Ok)))
        }
    }
}

/// The steps that revert one revision of an archive, for the cluster with this ID.
pub(super) fn without(
    path: &Path,
    revision: i64,
    prefix: &Bytes,
    hidden: bool,
    cluster_id: u64,
) -> Result<Page, Failure> {
    if !archive::is_archive(path) {
        return Err(format!("{} is no archive, so it has no single revisions", path.display()).into());
    }
    // Every store keeps the changes of its newest revision.
    let state = archive::state_at(path, Point::Revision(revision))?;
    let hidden = if hidden { Hidden::Included } else { Hidden::Counted };
    let mut all = Page { cluster_id, ..Page::default() };
    loop {
        let page = page(&state.store, state.time, (prefix, &all.next), Past::Without(revision), hidden)?;
        all.steps.extend(page.steps);
        all.hidden += page.hidden;
        all.may_lack_expiries |= page.may_lack_expiries;
        all.next = page.next;
        if all.next.is_empty() {
            break;
        }
    }
    let is_foreign = state.cluster_id != cluster_id;
    drop(state);
    let keys = KeyRange::prefix(prefix.clone());
    archive::visit_revisions(path, Some(Point::Revision(revision)), |later| {
        note_what_is_left(later, &keys, revision, &mut all.steps);
        Ok::<(), BackupError>(())
    })?;
    // As in `versions`.
    if is_foreign {
        for wanted in all.steps.iter_mut().filter_map(|step| step.wanted.as_mut()) {
            wanted.deadline_plus_one = wanted.deadline_plus_one.min(1);
            wanted.expiring_above.iter_mut().for_each(|dir| dir.deadline_plus_one = 1);
        }
    }
    Ok(all)
}

/// Deadlines of another cluster than `cluster_id` mean nothing there, so they count as passed.
pub(super) fn versions(records: Records, prefix: &Bytes, cluster_id: u64) -> Result<Versions, BackupError> {
    let (keys, mut versions, mut is_foreign) = (KeyRange::prefix(prefix.clone()), Versions::new(), true);
    // The directories with a TTL above the present node, with a slash.
    let mut expiring: Vec<(Vec<u8>, Directory)> = Vec::new();
    for record in records {
        let nodes = match record?.body {
            Some(Body::Head(head)) => {
                is_foreign = head.cluster_id != cluster_id;
                continue;
            }
            Some(Body::Page(page) | Body::Flat(page)) => page.nodes,
            _ => continue,
        };
        for state::Node {
            key,
            value,
            directory,
            deadline_plus_one,
            created_index,
            create_revision,
            lease,
            by_v3,
            ..
        } in nodes
        {
            expiring.retain(|(dir, _)| key.starts_with(dir) && created_index > 0);
            let deadline_plus_one = if is_foreign { deadline_plus_one.min(1) } else { deadline_plus_one };
            if directory && deadline_plus_one > 0 {
                let dir = Directory { path_len: key.len() as u32, created_index, deadline_plus_one };
                expiring.push(([&key[..], b"/"].concat(), dir));
            } else if !directory && key.starts_with(prefix) {
                let v3 = Fields { by_v3, ..Fields::default() };
                let node = Node::new(Parts { key: &key, created: created_index, v3, ..Parts::default() });
                let expiring_above = expiring.iter().map(|(_, dir)| *dir).collect();
                let version = Version { value, lease, deadline_plus_one, by_v2: !by_v3, expiring_above };
                let create_revision = if lease == 0 { 0 } else { create_revision };
                let step =
                    Step { key: key.clone(), wanted: Some(version), create_revision, ..Step::default() };
                versions.extend(node.is_pair().then(|| (key, (step, keys.shows(&node)))));
            }
        }
    }
    Ok(versions)
}
