//! `quorate restore`. It takes the flags of a member, which `clap` cannot parse.

use super::member::{is_help, parse};
use super::tool::{show, usage};
use crate::server::config::Invocation;
use crate::server::{Restored, print_problem, restore, restore_point};
use crate::transfer::Point;
use clap::Arg;
use std::process::ExitCode;

pub(super) fn command() -> clap::Command {
    let until =
        "For an archive: a revision, or a time such as 2030-05-01T14:30:00Z. quorate check shows its points";
    clap::Command::new("quorate restore")
        .max_term_width(80)
        .override_usage("quorate restore BACKUP [--until POINT] [FLAGS]")
        .about("Create the data directory of a member of a new cluster from a backup.")
        .arg(Arg::new("BACKUP").required(true).help("A backup, a snapshot, or the directory of an archive"))
        .arg(Arg::new("until").long("until").value_name("POINT").help(until))
        .after_help(
            "FLAGS are those of the new member: -name, -data-dir, its addresses, and -initial-cluster. Restore all \
             members from the same backup with the same -initial-cluster, and then start them.\n\n\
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
    let (until, flags) = match take_until(flags) {
        Ok(taken) => taken,
        Err(error) => return usage(error),
    };
    let config = match parse(&flags, false) {
        Ok(Invocation::Serve(config, _)) => config,
        Ok(Invocation::Help(_)) => return help(),
        Ok(_) => return usage("only the flags of the new member can follow the backup"),
        Err(error) => return usage(error),
    };
    match until.map_or_else(|| restore(file, &config), |point| restore_point(file, point, &config)) {
        Ok(Restored { cluster_id, nodes }) => show(&format!(
            "{}: a member of the new cluster {cluster_id:x} with {nodes} keys and directories. Restore the other \
             members from the same {}, then start all of them with the same flags\n",
            config.data_dir().display(),
            if until.is_some() { "archive and point" } else { "file" }
        )),
        Err(error) => {
            print_problem(tracing::Level::ERROR, &error);
            ExitCode::FAILURE
        }
    }
}

/// Separates `--until POINT` from the flags of a member.
fn take_until(args: &[String]) -> Result<(Option<Point>, Vec<String>), String> {
    let (mut until, mut others, mut args) = (None, Vec::new(), args.iter());
    while let Some(arg) = args.next() {
        let text = match arg.strip_prefix("--until").or_else(|| arg.strip_prefix("-until")) {
            Some("") => args.next().ok_or("flag needs an argument: --until POINT")?,
            Some(rest) if rest.starts_with('=') => &rest[1..],
            _ => {
                others.push(arg.clone());
                continue;
            }
        };
        if crate::typed::duration(text).is_ok_and(|ago| !ago.is_zero()) {
            return Err(format!(
                "--until {text} would be another moment for each member; name a time or a revision"
            ));
        }
        until = Some(text.parse().map_err(|error| format!("--until: {error}"))?);
    }
    Ok((until, others))
}

#[cfg(test)]
#[test]
fn the_point_can_be_anywhere_among_the_flags() {
    let take = |line: &str| take_until(&line.split(' ').map(str::to_owned).collect::<Vec<_>>());
    for line in ["--until 7 -name=n1", "-name=n1 -until=7"] {
        assert_eq!(take(line), Ok((Some(Point::Revision(7)), vec!["-name=n1".to_owned()])));
    }
    assert!(take("--until 10m").is_err() && take("--until").is_err());
}
