//! Commands that use a cluster, but do not run a member: `etcdctl`, `quorate demo`, `quorate cert`
//! and `quorate utl`.
//! `manual` creates the manual pages and completions of both programs.

pub mod cert;
pub mod ctl;
pub mod demo;
pub mod manual;
pub mod utl;
