//! The table of commands, in the order of the help text.

mod announce;
mod auth;
mod endpoint;
mod keys;
mod lease;
mod lock;
mod maintenance;
mod member;
mod mirror;
mod role;
mod snapshot;
mod txn;
mod upgrade;
mod user;
mod watch;

use super::command::Command;
use super::settings::GLOBAL_FLAGS;
use crate::tools::utl::VERSION;

const NOTES: &str = "\
Options may be anywhere on the line. Each global option also has an environment variable: ETCDCTL_ENDPOINTS for \
--endpoints, and so on.

Exit status: 0 success, 1 a request has failed or a flag is unknown, 2 the login has failed, 3 invalid \
input, 4 a flag has an unsupported value, 5 a watch or a snapshot was interrupted, 128 wrong arguments.";

pub(super) static ROOT: Command =
    Command::group("ctl", "Use a cluster through the v3 API, with the commands of etcd's etcdctl", COMMANDS)
        .flags(GLOBAL_FLAGS)
        .notes(NOTES);

const COMMANDS: &[Command] = &[
    keys::GET,
    keys::PUT,
    keys::DEL,
    txn::COMMAND,
    watch::COMMAND,
    lease::COMMAND,
    announce::COMMAND,
    lock::LOCK,
    lock::ELECT,
    endpoint::COMMAND,
    member::COMMAND,
    snapshot::COMMAND,
    maintenance::ALARM,
    maintenance::COMPACTION,
    maintenance::DEFRAG,
    maintenance::MOVE_LEADER,
    mirror::COMMAND,
    Command::completion("completion SHELL", "Print etcdctl completions for bash, zsh or fish"),
    user::COMMAND,
    role::COMMAND,
    auth::COMMAND,
    upgrade::COMMAND,
    Command::new("version", 0..=0, "Print the version", |context| {
        Box::pin(async { context.printer().say(&format!("etcdctl {VERSION}")) })
    }),
];
