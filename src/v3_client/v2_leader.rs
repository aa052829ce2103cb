//! Finds the leader of a v2 election, which excludes a v3 lock with the same name.
//!
//! That leader has the name itself as its key, with a TTL that only the v2 API shows. Programs also name a lock after
//! the key that it protects, so the key alone is no leader.

use super::call::Kind;
use super::lease::Caller;
use crate::proto::v3::etcdserverpb as pb;
use crate::proto::v3::mvccpb::KeyValue;
use crate::store::is_clean_path;
use bytes::Bytes;

/// The key that has the name of a lock.
pub(crate) enum NamedKey {
    /// The name is no path of v2, or the user may not read it.
    Unknown,
    /// The `create_revision` of a key that is no leader, or 0 if there is no key.
    NoLeader(i64),
    /// The key of the leader, and the revision of the read.
    Leader(KeyValue, i64),
}

impl NamedKey {
    /// Reads the key. `known_leader` is the `mod_revision` of a leader that an earlier call has found. Renewals do
    /// not change it.
    pub(crate) async fn read<C: Caller>(
        caller: &C,
        name: &[u8],
        known_leader: Option<i64>,
    ) -> Result<Self, C::Error> {
        if !is_clean_path(name) {
            return Ok(Self::Unknown);
        }
        let request = pb::RangeRequest { key: Bytes::copy_from_slice(name), ..Default::default() };
        let mut found: pb::RangeResponse =
            match caller.call("/etcdserverpb.KV/Range", Kind::Repeatable, &request).await {
                Err(error) if C::is_denied(&error) => return Ok(Self::Unknown),
                found => found?,
            };
        let Some(pair) = found.kvs.pop() else { return Ok(Self::NoLeader(0)) };
        let is_leader = match str::from_utf8(name) {
            _ if known_leader == Some(pair.mod_revision) => true,
            Ok(name) if pair.lease == 0 => caller.has_v2_ttl(name).await,
            _ => false,
        };
        let revision = found.header.unwrap_or_default().revision;
        Ok(if is_leader { Self::Leader(pair, revision) } else { Self::NoLeader(pair.create_revision) })
    }
}
