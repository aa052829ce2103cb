//! The methods of the API, and their responses.

use super::error::Result;
use crate::v3_client::Kind::{self, Login, Repeatable, Stream, Watch, Write};
use crate::v3_client::decode;
use bytes::Bytes;
use prost::Message;

#[derive(Clone, Copy)]
pub(super) struct Method {
    pub(super) path: &'static str,
    pub(super) kind: Kind,
    /// Whether the default of `--command-timeout` applies. etcd's tool waits forever for the others.
    pub(super) is_short: bool,
}

const fn short(path: &'static str, kind: Kind) -> Method {
    Method { path, kind, is_short: true }
}

const fn long(path: &'static str, kind: Kind) -> Method {
    Method { path, kind, is_short: false }
}

/// The same method for a command that waits for a cluster that is down, unless `--command-timeout` is set.
pub(super) const fn patient(method: Method) -> Method {
    Method { is_short: false, ..method }
}

/// An encoded response.
pub(super) struct Reply {
    /// That of the method.
    pub(super) path: &'static str,
    pub(super) bytes: Bytes,
}

impl Reply {
    /// A response that the tool has put together.
    pub(super) fn new(method: Method, response: &impl Message) -> Self {
        Self { path: method.path, bytes: response.encode_to_vec().into() }
    }

    pub(super) fn decode<T: Message + Default>(&self) -> Result<T> {
        Ok(decode(self.bytes.clone())?)
    }
}

pub(super) const RANGE: Method = short("/etcdserverpb.KV/Range", Repeatable);
pub(super) const RANGE_STREAM: Method = short("/etcdserverpb.KV/RangeStream", Stream);
pub(super) const PUT: Method = short("/etcdserverpb.KV/Put", Write);
pub(super) const DELETE_RANGE: Method = short("/etcdserverpb.KV/DeleteRange", Write);
pub(super) const TXN: Method = long("/etcdserverpb.KV/Txn", Write);
pub(super) const COMPACT: Method = short("/etcdserverpb.KV/Compact", Write);

pub(super) const WATCH: Method = long("/etcdserverpb.Watch/Watch", Watch);

pub(super) const LEASE_GRANT: Method = short("/etcdserverpb.Lease/LeaseGrant", Write);
pub(super) const LEASE_REVOKE: Method = short("/etcdserverpb.Lease/LeaseRevoke", Write);
pub(super) const LEASE_KEEP_ALIVE: Method = long("/etcdserverpb.Lease/LeaseKeepAlive", Repeatable);
pub(super) const LEASE_TIME_TO_LIVE: Method = long("/etcdserverpb.Lease/LeaseTimeToLive", Repeatable);
pub(super) const LEASE_LEASES: Method = long("/etcdserverpb.Lease/LeaseLeases", Repeatable);

pub(super) const CAMPAIGN: Method = long("/v3electionpb.Election/Campaign", Repeatable);
pub(super) const OBSERVE: Method = long("/v3electionpb.Election/Observe", Stream);

pub(super) const MEMBER_ADD: Method = short("/etcdserverpb.Cluster/MemberAdd", Write);
pub(super) const MEMBER_REMOVE: Method = short("/etcdserverpb.Cluster/MemberRemove", Write);
pub(super) const MEMBER_UPDATE: Method = short("/etcdserverpb.Cluster/MemberUpdate", Write);
pub(super) const MEMBER_PROMOTE: Method = short("/etcdserverpb.Cluster/MemberPromote", Write);
pub(super) const MEMBER_LIST: Method = short("/etcdserverpb.Cluster/MemberList", Repeatable);

pub(super) const ALARM: Method = short("/etcdserverpb.Maintenance/Alarm", Repeatable);
pub(super) const DISARM: Method = Method { kind: Write, ..ALARM };
pub(super) const STATUS: Method = short("/etcdserverpb.Maintenance/Status", Repeatable);
pub(super) const DEFRAGMENT: Method = short("/etcdserverpb.Maintenance/Defragment", Write);
pub(super) const HASH_KV: Method = short("/etcdserverpb.Maintenance/HashKV", Repeatable);
pub(super) const SNAPSHOT: Method = long("/etcdserverpb.Maintenance/Snapshot", Stream);
pub(super) const MOVE_LEADER: Method = short("/etcdserverpb.Maintenance/MoveLeader", Write);

pub(super) const AUTHENTICATE: Method = short("/etcdserverpb.Auth/Authenticate", Login);
pub(super) const AUTH_ENABLE: Method = short("/etcdserverpb.Auth/AuthEnable", Write);
pub(super) const AUTH_DISABLE: Method = short("/etcdserverpb.Auth/AuthDisable", Write);
pub(super) const AUTH_STATUS: Method = short("/etcdserverpb.Auth/AuthStatus", Repeatable);
pub(super) const USER_ADD: Method = long("/etcdserverpb.Auth/UserAdd", Write);
pub(super) const USER_GET: Method = long("/etcdserverpb.Auth/UserGet", Repeatable);
pub(super) const USER_LIST: Method = long("/etcdserverpb.Auth/UserList", Repeatable);
pub(super) const USER_DELETE: Method = long("/etcdserverpb.Auth/UserDelete", Write);
pub(super) const USER_CHANGE_PASSWORD: Method = long("/etcdserverpb.Auth/UserChangePassword", Write);
pub(super) const USER_GRANT_ROLE: Method = long("/etcdserverpb.Auth/UserGrantRole", Write);
pub(super) const USER_REVOKE_ROLE: Method = long("/etcdserverpb.Auth/UserRevokeRole", Write);
pub(super) const ROLE_ADD: Method = long("/etcdserverpb.Auth/RoleAdd", Write);
pub(super) const ROLE_GET: Method = long("/etcdserverpb.Auth/RoleGet", Repeatable);
pub(super) const ROLE_LIST: Method = long("/etcdserverpb.Auth/RoleList", Repeatable);
pub(super) const ROLE_DELETE: Method = long("/etcdserverpb.Auth/RoleDelete", Write);
pub(super) const ROLE_GRANT_PERMISSION: Method = long("/etcdserverpb.Auth/RoleGrantPermission", Write);
pub(super) const ROLE_REVOKE_PERMISSION: Method = long("/etcdserverpb.Auth/RoleRevokePermission", Write);
