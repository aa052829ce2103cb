//! `backup`: saves all keys of the cluster to a file in the backup directory.
//!
//! etcd's command copies the files of the local data directory. This one asks the member to which the
//! directory belongs. It reads the state in the directory only if that member is stopped, and no other one can send
//! a backup. Like etcd's command, it needs no quorum then.

use crate::text::printable;
use crate::tools::backup;
use crate::tools::cli::failure::{BAD_ARGS, Failure};
use crate::tools::cli::flags::Flag;
use crate::tools::v2::command::{Command, Context};
use crate::tools::v2::connect::{has_endpoints, total_timeout};
use std::path::Path;

const FLAGS: &[Flag] = &[
    Flag::text(&["data-dir"], "data directory of any member of the cluster to back up"),
    Flag::text(&["wal-dir"], "accepted for compatibility"),
    Flag::text(&["backup-dir"], "Path to the backup dir"),
    Flag::text(&["backup-wal-dir"], "accepted for compatibility"),
    Flag::bool(&["with-v3"], "accepted for compatibility"),
];

pub(super) const COMMAND: Command =
    Command::new("backup", "save all keys to a backup directory", "", |context| Box::pin(run(context)))
        .uses_args(0)
        .flags(FLAGS)
        .description("\"quorate restore DIR\" creates a new cluster from it.");

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let Some(dir) = context.command.text("backup-dir").filter(|dir| !dir.is_empty()) else {
        return Err(Failure::plain(BAD_ARGS, "--backup-dir is required"));
    };
    let client = context.unsynced_client().await?;
    let data_dir = context.command.text("data-dir").filter(|dir| !dir.is_empty()).map(Path::new);
    let has_endpoints = has_endpoints(context.globals, context.env);
    let saved =
        backup::save_to_dir(&client, has_endpoints, data_dir, Path::new(dir), total_timeout(context.globals))
            .await;
    saved.map_err(|error| Failure::plain(BAD_ARGS, printable(&error.to_string())))
}
