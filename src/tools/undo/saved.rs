//! Finds the keys of a prefix in a backup, a snapshot or an archive.

use super::origin::Origin;
use crate::proto::state::record::Body;
use crate::proto::state::{self, Head, Membership, Record};
use crate::proto::undo::{Directory, Page, Step, Version};
use crate::replica::{State, node_pages};
use crate::store::v3::{Fields, KeyRange};
use crate::store::{Node, Parts};
use crate::tools::tool::Failure;
use crate::transfer::backup::{BackupError, Records};
use crate::transfer::report::warn;
use crate::transfer::undo::{Past, note_what_is_left, page, write_order};
use crate::transfer::{Point, archive, open_saved};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::path::Path;

/// The keys of a prefix.
pub(super) type Versions = BTreeMap<Bytes, Step>;

/// Opens an archive at `point`, or a file if there is no point.
pub(super) fn open(path: &Path, point: Option<Point>) -> Result<Records, BackupError> {
    let wrong = |reason: &str| Err(BackupError::State { path: path.to_owned(), reason: reason.to_owned() });
    match (archive::is_archive(path), point) {
        (false, None) => Ok(open_saved(path, true)?.0),
        (false, Some(_)) => wrong("it is no archive, so it has only one point; leave --to out"),
        (true, None) => wrong("it is an archive; choose a point with --to"),
        (true, Some(point)) => {
            let state = archive::state_at(path, point)?;
            let head = Record { body: Some(Body::Head(head_of(&state))) };
            Ok(Box::new(std::iter::once(head).chain(node_pages(state.store)).map(Ok)))
        }
    }
}

/// Has what [`Origin::of`] needs.
fn head_of(state: &State) -> Head {
    let membership = Some(Membership { foundings: state.foundings.to_vec(), ..Membership::default() });
    Head { cluster_id: state.cluster_id, time_ms: state.time.0, membership, ..Head::default() }
}

/// The steps that revert one revision of an archive. `present` is an empty page from the running cluster.
pub(super) fn without(path: &Path, revision: i64, prefix: &Bytes, present: Page) -> Result<Page, Failure> {
    if !archive::is_archive(path) {
        return Err(format!("{} is no archive, so it has no single revisions", path.display()).into());
    }
    // Every store keeps the changes of its newest revision.
    let state = archive::state_at(path, Point::Revision(revision))?;
    let origin = Origin::of(&head_of(&state), &present);
    let mut all = present;
    loop {
        let page = page(&state.store, state.time, (prefix, &all.next), Past::Without(revision))?;
        all.steps.extend(page.steps);
        all.may_lack_expiries |= page.may_lack_expiries;
        all.next = page.next;
        if all.next.is_empty() {
            break;
        }
    }
    drop(state);
    let keys = KeyRange::prefix(prefix.clone());
    archive::visit_revisions(path, Some(Point::Revision(revision)), |later| {
        note_what_is_left(later, &keys, revision, &mut all.steps);
        Ok::<(), BackupError>(())
    })?;
    if origin == Origin::OtherHistory {
        // A present key is another write, even if its revision is equal.
        all.steps
            .iter_mut()
            .filter(|step| step.seen_mod_revision > 0)
            .for_each(|step| step.seen_mod_revision = -1);
    }
    end_foreign_ttls(origin, all.steps.iter_mut());
    Ok(all)
}

/// The deadlines of another cluster mean nothing here, so they count as passed.
fn end_foreign_ttls<'a>(origin: Origin, steps: impl Iterator<Item = &'a mut Step>) {
    if origin == Origin::Own {
        return;
    }
    let mut has_ttls = false;
    for wanted in steps.filter_map(|step| step.wanted.as_mut()) {
        has_ttls |= wanted.deadline_plus_one > 0 || !wanted.expiring_above.is_empty();
        wanted.deadline_plus_one = wanted.deadline_plus_one.min(1);
        wanted.expiring_above.iter_mut().for_each(|dir| dir.deadline_plus_one = 1);
    }
    if has_ttls && origin == Origin::Unknown {
        warn(
            "the file or the member is too old to show that the keys are from this cluster, and not from an earlier one \
             with the same ID. So their TTLs count as ended",
        );
    }
}

/// `present` is a page from the running cluster.
pub(super) fn versions(records: Records, prefix: &Bytes, present: &Page) -> Result<Versions, BackupError> {
    let (mut versions, mut origin) = (Versions::new(), Origin::OtherId);
    // The directories with a TTL above the present node, with a slash.
    let mut expiring: Vec<(Vec<u8>, Directory)> = Vec::new();
    for record in records {
        let nodes = match record?.body {
            Some(Body::Head(head)) => {
                origin = Origin::of(&head, present);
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
            if directory && deadline_plus_one > 0 {
                let dir = Directory { path_len: key.len() as u32, created_index, deadline_plus_one };
                expiring.push(([&key[..], b"/"].concat(), dir));
            } else if !directory && key.starts_with(prefix) {
                let v3 = Fields { by_v3, ..Fields::default() };
                let node = Node::new(Parts { key: &key, created: created_index, v3, ..Parts::default() });
                let expiring_above = expiring.iter().map(|(_, dir)| *dir).collect();
                let in_tree = created_index > 0;
                let version =
                    Version { value, lease, deadline_plus_one, by_v2: !by_v3, expiring_above, in_tree };
                let create_revision = write_order(lease, create_revision, !in_tree);
                let step =
                    Step { key: key.clone(), wanted: Some(version), create_revision, ..Step::default() };
                versions.extend(node.is_pair().then_some((key, step)));
            }
        }
    }
    end_foreign_ttls(origin, versions.values_mut());
    Ok(versions)
}
