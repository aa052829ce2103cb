//! `watch`: prints the next change of a key; with `--forever`, every change until it is
//! interrupted.

mod events;
pub(super) mod exec;

use crate::tools::cli::failure::Failure;
use crate::tools::cli::flags::Flag;
use crate::tools::cli::terminal;
use crate::tools::v2::command::{Command, Context};
use crate::v2_client::WatchOptions;
use events::Events;
use std::io::Write as _;

const AFTER_INDEX: Flag = Flag::int(&["after-index"], "watch after the given index");

pub(super) const COMMAND: Command =
    Command::new("watch", "watch a key for changes", "<key>", |context| Box::pin(run(context)))
        .uses_args(1)
        .flags(&[
            Flag::bool(&["forever", "f"], "forever watch a key until CTRL+C"),
            AFTER_INDEX,
            Flag::bool(&["recursive", "r"], "returns all values for key and child keys"),
        ]);

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let options = watch_options(context);
    let events =
        Events::new(&context.client().await?, context.key()?, &options, context.command.bool("forever"));
    tokio::select! {
        outcome = follow(context, events, options.recursive) => outcome,
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}

fn watch_options(context: &Context<'_>) -> WatchOptions {
    WatchOptions {
        after_index: context.command.index("after-index"),
        recursive: context.command.bool("recursive"),
    }
}

async fn follow(context: &Context<'_>, mut events: Events, recursive: bool) -> Result<(), Failure> {
    loop {
        let event = events.next().await?;
        if event.node.dir {
            continue;
        }
        if recursive {
            writeln!(std::io::stdout(), "[{}] {}", event.action, terminal::key(&event.node.key))?;
        }
        context.print(&event)?;
        if !context.command.bool("forever") {
            return Ok(());
        }
    }
}
