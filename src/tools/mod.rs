//! The command lines of the programs `quorate` and `etcdctl`.
//!
//! `commands` has the table of commands. `connection` has the settings with which all of them reach a
//! cluster. `manual` creates the manual pages and completions.
//!
//! A module has the name of its command. `v2` and `ctl` are the clients of the two APIs, and do not import
//! each other: `cli` has what they share, and `etcdctl` chooses between them. `lookup` has what `follow`,
//! `dns` and `services` share.

mod archive;
mod backup;
pub mod cert;
mod changes;
pub mod check;
mod cli;
mod commands;
mod connection;
#[cfg(feature = "v3")]
mod ctl;
mod demo;
#[cfg(feature = "v3")]
mod dns;
pub mod etcdctl;
#[cfg(feature = "v3")]
mod follow;
mod gateway;
mod healing;
mod health;
mod import;
mod launchers;
mod limit;
mod listener;
mod local_daemon;
#[cfg(feature = "v3")]
mod lookup;
mod manual;
mod member;
mod recover;
mod remote;
mod reset_password;
mod restore;
#[cfg(feature = "v3")]
mod services;
mod status;
mod swap;
mod table;
mod tool;
mod undo;
mod utl;
mod v2;

pub use commands::run;
