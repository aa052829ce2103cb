//! How much the keys of a prefix need, for quotas. The pages of the trees know their sums, so this does
//! not visit the keys.

use super::key_range::KeyRange;
use super::node::is_reserved;
use super::state_machine::Store;
use super::v2::error::{ErrorCode, StoreError};
use bytes::Bytes;

/// The size of the keys that begin with a prefix, including hidden ones. As a limit, 0 means none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Size of the names and values, and of the paths of directories.
    pub bytes: u64,
    /// A directory counts if the v2 API created it, because it can stay empty.
    pub keys: u64,
}

/// A write was refused, because a prefix or a user would exceed a limit. The text begins with that of etcd
/// for a full database.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{OVER_QUOTA}: the quota of the {tenant} \"{}\" is {limit} {unit}", name.escape_ascii())]
pub struct OverQuota {
    tenant: &'static str,
    name: Bytes,
    limit: u64,
    unit: &'static str,
}

impl OverQuota {
    pub(crate) fn leases(user: Bytes, limit: u64) -> Self {
        Self { tenant: "user", name: user, limit, unit: "leases" }
    }
}

/// The beginning of the text of an [`OverQuota`].
pub const OVER_QUOTA: &str = "etcdserver: mvcc: database space exceeded";

/// Whether the cause of an error is an [`OverQuota`].
#[must_use]
pub fn is_over_quota(error: &StoreError) -> bool {
    error.code == ErrorCode::RaftInternal && error.cause.starts_with(OVER_QUOTA.as_bytes())
}

impl Usage {
    /// Checks a change from `before` to `after` against this limit. What does not grow is always allowed.
    pub fn allows(self, prefix: &Bytes, before: Self, after: Self) -> Result<(), OverQuota> {
        for (limit, before, after, unit) in
            [(self.bytes, before.bytes, after.bytes, "bytes"), (self.keys, before.keys, after.keys, "keys")]
        {
            if limit > 0 && after > limit.max(before) {
                return Err(OverQuota { tenant: "prefix", name: prefix.clone(), limit, unit });
            }
        }
        Ok(())
    }
}

impl Store {
    /// The size of the keys that begin with `prefix`.
    #[must_use]
    pub fn usage(&self, prefix: &Bytes) -> Usage {
        let totals = self.nodes.totals(&KeyRange::prefix(prefix.clone()));
        Usage { bytes: totals.bytes, keys: (totals.nodes - totals.v3_dirs) as u64 }
    }

    /// The longer prefixes that continue `prefix` up to the next `/`, in byte order, without hidden ones.
    /// `None` stands for a key that is in none of them, so that the caller can limit the work.
    pub fn prefixes_below(&self, prefix: &Bytes) -> impl Iterator<Item = Option<Bytes>> {
        let (end, known) = (KeyRange::prefix(prefix.clone()).range_end(), prefix.len());
        let mut from = Some(prefix.clone());
        std::iter::from_fn(move || {
            let rest = KeyRange::new(from.take()?, end.clone());
            let node = self.nodes.walk(&rest).next()?;
            let key = node.key();
            let Some(slash) = key[known..].iter().position(|byte| *byte == b'/') else {
                from = Some([key, b"\0"].concat().into());
                return Some(None);
            };
            let longer = Bytes::copy_from_slice(&key[..=known + slash]);
            from = KeyRange::prefix(longer.clone()).end().cloned();
            let name = key[..known + slash].rsplit(|byte| *byte == b'/').next().unwrap_or_default();
            let is_hidden = !node.is_by_v3() && (name.starts_with(b"_") || is_reserved(&longer));
            Some((!is_hidden).then_some(longer))
        })
    }
}

#[cfg(test)]
#[test]
fn hidden_names_and_tokens_are_no_prefixes() {
    use super::tests::{ok, set, store};
    let mut store = store();
    for key in ["/a/_secret/in/k", "/a/b/k", "/a/b-c/k", "/a/file", "/_etcd/registry/token/k"] {
        ok(&mut store, &set(key, ""));
    }
    for (prefix, expected) in [
        ("", "/"),
        ("/", "/a/"),
        ("/a/", "/a/b-c/ /a/b/"),
        ("/a/_", ""),
        ("/a/_secret/", "/a/_secret/in/"),
        ("/_etcd/registry/", ""),
    ] {
        let found: Vec<_> = store.prefixes_below(&prefix.into()).flatten().collect();
        assert_eq!(found.join(&b' '), expected.as_bytes(), "{prefix}");
    }
}
