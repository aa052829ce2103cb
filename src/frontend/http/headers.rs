//! Names of response headers.

use hyper::header::HeaderName;

/// Seconds since this member last heard from a leader, or `unknown`. Only in responses to reads that
/// may miss writes for this reason. etcd does not have it.
pub(crate) const STALE: HeaderName = HeaderName::from_static("x-quorate-stale");
pub(crate) const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");
pub(crate) const ETCD_INDEX: HeaderName = HeaderName::from_static("x-etcd-index");
pub(crate) const RAFT_INDEX: HeaderName = HeaderName::from_static("x-raft-index");
pub(crate) const RAFT_TERM: HeaderName = HeaderName::from_static("x-raft-term");
