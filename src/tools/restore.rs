//! `quorate restore`. It takes the flags of a member, which `clap` cannot parse.

use super::member::{is_help, parse};
use super::tool::{show, usage};
use crate::server::config::{Config, Invocation};
use crate::server::{
    Numbers, RestoreOptions, Restored, print_problem, renumbering_warning, restore_point, restore_with,
    step_after_restore,
};
use crate::transfer::Point;
use crate::transfer::report::warn;
use clap::{Arg, ArgAction};
use std::process::ExitCode;

pub(super) fn command() -> clap::Command {
    let until = "For an archive: latest, a revision, or a time such as 2030-05-01T14:30:00Z. quorate check shows the available range";
    let lower = "Replace the large revisions and indexes of an earlier recovery with small ones. All clients must restart";
    clap::Command::new("quorate restore")
        .max_term_width(80)
        .override_usage("quorate restore BACKUP [--until POINT] [FLAGS]")
        .about("Restore a backup into a member's data directory, to bootstrap a new cluster.")
        .arg(Arg::new("BACKUP").required(true).help("A backup, a snapshot, or an archive directory"))
        .arg(Arg::new("until").long("until").value_name("POINT").help(until))
        .arg(Arg::new("above").long("above-revision").value_name("N").help("Continue above this revision and index, which clients have seen"))
        .arg(Arg::new("lower").long("lower-revisions").action(ArgAction::SetTrue).help(lower))
        .after_help(
            "FLAGS configure the new member: -name, -data-dir, its addresses, and -discovery or -initial-cluster. \
             With -discovery, name a new token, restore one member, and start all. With -initial-cluster, restore each \
             member of that list from the same backup, and then start them.\n\n\
             Revisions and indexes jump to 13 digits or more. If clients keep them in 32 bits, add -small-revisions.\n\n\
             quorate --help-all lists the flags.",
        )
}

pub(super) fn run(args: &[String]) -> ExitCode {
    let help = || show(&command().render_help().to_string());
    let (file, flags) = match args {
        [first, ..] if is_help(first) => return help(),
        [file, flags @ ..] if !file.starts_with('-') => (file.as_ref(), flags),
        _ => return usage("usage: quorate restore BACKUP [the flags of the new member]"),
    };
    let (until, options, flags) = match take_own_flags(flags) {
        Ok(taken) => taken,
        Err(error) => return usage(error),
    };
    let mut config = match parse(&flags, false) {
        Ok(Invocation::Serve(config, _)) => config,
        Ok(Invocation::Help(_)) => return help(),
        Ok(_) => return usage("only the flags of the new member can follow the backup"),
        Err(error) => return usage(error),
    };
    config.small_revisions |= options.numbers == Numbers::Lowered;
    let restored = match until {
        Some(point) => restore_point(file, point, &config, options),
        None => restore_with(file, &config, options),
    };
    if restored.is_ok() {
        warn_about_numbers(options.numbers, &config);
    }
    match restored {
        Ok(Restored { cluster_id, nodes }) => show(&format!(
            "{}: a member of the new cluster {cluster_id:x} with {nodes} keys and directories. {}\n",
            config.data_dir().display(),
            step_after_restore(&config, if until.is_some() { "archive and point" } else { "file" })
        )),
        Err(error) => {
            print_problem(tracing::Level::ERROR, &error);
            ExitCode::FAILURE
        }
    }
}

fn warn_about_numbers(numbers: Numbers, config: &Config) {
    if numbers == Numbers::Lowered {
        warn(
            "large revisions and indexes have fallen. Restart all clients, and reset stored fencing tokens \
             (deploy/backup.md)",
        );
    } else {
        warn(renumbering_warning(config));
    }
    if matches!(numbers, Numbers::Above(number) if number >= 1 << 52) {
        warn("clients in JavaScript round revisions beyond 2^53, and --above-revision is near or above that");
    }
}

/// Separates the flags of this command from those of a member.
fn take_own_flags(args: &[String]) -> Result<(Option<Point>, RestoreOptions, Vec<String>), String> {
    let mut until = None;
    let mut options = RestoreOptions::default();
    let mut lowers = false;
    let mut others = Vec::new();
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let (name, given) =
            arg.split_once('=').map_or((arg.as_str(), None), |(name, value)| (name, Some(value)));
        let mut value = || {
            given.or_else(|| args.next().map(String::as_str)).ok_or(format!("flag needs an argument: {name}"))
        };
        match name {
            "--until" | "-until" => until = Some(parse_until(value()?)?),
            "--above-revision" | "-above-revision" => {
                options.numbers =
                    Numbers::Above(value()?.parse().map_err(|error| format!("{name}: {error}"))?);
            }
            "--lower-revisions" | "-lower-revisions" if given.is_none() => lowers = true,
            _ => others.push(arg.clone()),
        }
    }
    if lowers {
        if options.numbers != Numbers::Above(0) {
            return Err("--lower-revisions and --above-revision exclude each other".to_owned());
        }
        options.numbers = Numbers::Lowered;
    }
    Ok((until, options, others))
}

fn parse_until(text: &str) -> Result<Point, String> {
    if crate::text::user_input::duration(text).is_ok_and(|ago| !ago.is_zero()) {
        return Err(format!(
            "--until {text} would be another moment for each member; name a time or a revision"
        ));
    }
    text.parse().map_err(|error| format!("--until: {error}"))
}
