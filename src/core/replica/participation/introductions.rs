//! The members that others have reported, and that the state of this member does not list yet.

use crate::proto::peer::Report;
use crate::replica::node::RaftNode;
use crate::replica::state::members::{MEMBERS_MAX, MemberInfo};
use crate::replica::state::records;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The reports of each member are stored separately, so that a faulty member cannot remove or change
/// those of others.
#[derive(Debug, Default)]
pub(crate) struct Introductions {
    /// The unlisted members in the last report of each listed one.
    by_reporter: BTreeMap<u64, BTreeMap<u64, MemberInfo>>,
    /// The members that this one has found with the discovery token.
    by_token: BTreeMap<u64, MemberInfo>,
    merged: Arc<BTreeMap<u64, MemberInfo>>,
}

impl Introductions {
    pub(crate) fn members(&self) -> &Arc<BTreeMap<u64, MemberInfo>> {
        &self.merged
    }

    /// Takes the reports of listed members. Returns whether [`Self::members`] has changed.
    pub(crate) fn update(&mut self, node: &RaftNode, reports: &BTreeMap<u64, &Report>) -> bool {
        for (from, report) in reports {
            let members = report.membership.as_ref().map_or_default(records::members_from);
            let members = members.into_iter().filter(|(id, _)| is_unlisted(node, *id)).take(MEMBERS_MAX);
            self.by_reporter.insert(*from, members.collect());
        }
        self.by_reporter.retain(|from, _| node.is_member(*from));
        if node.is_member(node.id()) && reports.contains_key(&node.status().leader) {
            // The report of the leader is newer.
            self.by_token.retain(|id, _| self.by_reporter[&node.status().leader].contains_key(id));
        }
        self.merge(node)
    }

    /// Returns whether [`Self::members`] has changed.
    pub(crate) fn set_found_by_token(&mut self, node: &RaftNode, members: BTreeMap<u64, MemberInfo>) -> bool {
        self.by_token = members.into_iter().take(MEMBERS_MAX).collect();
        self.merge(node)
    }

    fn merge(&mut self, node: &RaftNode) -> bool {
        // A member gets all addresses that were reported. Only the log determines its data directory.
        let mut merged: BTreeMap<u64, MemberInfo> = BTreeMap::new();
        let reported = self.by_reporter.values().flatten().chain(&self.by_token);
        for (id, info) in reported.filter(|(id, _)| is_unlisted(node, **id)) {
            let known = merged.entry(*id).or_insert_with(|| MemberInfo {
                peer_urls: Vec::new(),
                incarnation: 0,
                ..info.clone()
            });
            let new: Vec<_> =
                info.peer_urls.iter().filter(|url| !known.peer_urls.contains(url)).cloned().collect();
            known.peer_urls.extend(new);
        }

        let has_changed = merged != *self.merged;
        if has_changed {
            self.merged = Arc::new(merged);
        }
        has_changed
    }
}

fn is_unlisted(node: &RaftNode, id: u64) -> bool {
    id != node.id() && !node.is_member(id) && !node.state().removed.contains(&id)
}
