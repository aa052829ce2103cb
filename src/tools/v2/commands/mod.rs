//! The table of commands, in the order of the help text.

mod announce;
mod auth;
mod backup;
mod cluster_health;
mod dir;
mod get;
mod lock;
mod ls;
mod member;
mod mk;
mod rm;
mod set;
mod top;
mod tree;
mod update;
mod upgrade;
mod watch;

use super::command::Command;

pub(crate) const COMMANDS: &[Command] = &[
    backup::COMMAND,
    cluster_health::COMMAND,
    mk::COMMAND,
    dir::mkdir::COMMAND,
    rm::COMMAND,
    dir::rmdir::COMMAND,
    get::COMMAND,
    ls::COMMAND,
    set::COMMAND,
    dir::setdir::COMMAND,
    update::COMMAND,
    dir::updatedir::COMMAND,
    watch::COMMAND,
    watch::exec::COMMAND,
    tree::COMMAND,
    announce::COMMAND,
    lock::mutex::COMMAND,
    lock::elect::COMMAND,
    member::COMMAND,
    top::COMMAND,
    upgrade::COMMAND,
    auth::user::COMMAND,
    auth::role::COMMAND,
    auth::COMMAND,
];
