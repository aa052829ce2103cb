//! Commands that use a cluster, but do not run a member: `etcdctl`, `quorate ctl`, `quorate demo`,
//! `quorate cert`, `quorate limit`, `quorate utl` and `etcd gateway`.
//! `manual` creates the manual pages and completions of both programs.

pub mod archive;
pub mod backup;
pub mod cert;
pub mod check;
mod connection;
pub mod ctl;
#[cfg(feature = "v3")]
pub mod ctl_v3;
pub mod demo;
pub mod gateway;
pub mod import;
pub mod launchers;
pub mod limit;
pub mod manual;
mod remote;
pub mod undo;
pub mod utl;
