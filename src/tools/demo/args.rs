//! The command line of `quorate demo`.

use clap::Parser;
use clap::error::ErrorKind;

/// The number of members.
pub(super) const MEMBERS: u16 = 3;

/// The arguments after `quorate demo`.
#[derive(Clone, Debug, PartialEq, Eq, Parser)]
#[command(
    name = "quorate demo",
    max_term_width = 80,
    disable_version_flag = true,
    about = "Run a cluster of three members on this machine for about 20 seconds and show what it does: the members \
             find each other with a discovery URL, services announce themselves, one service stops and its key \
             expires, the leader is killed and comes back. The demonstration measures and checks the results.",
    after_help = "Needs no configuration. The members use only the loopback interface and a temporary directory, which \
                  is deleted at the end.\n\nExit status: 0 all checks passed, 1 a check failed, 2 wrong arguments, \
                  130 interrupted."
)]
pub(super) struct Args {
    /// Print plain lines even if standard output is a terminal
    #[arg(long)]
    pub(super) plain: bool,
    /// Keep the cluster running after the demonstration until Ctrl-C
    #[arg(long)]
    pub(super) keep: bool,
    /// First of three consecutive client ports
    #[arg(long, value_name = "PORT", default_value_t = 4001, value_parser = base_port())]
    pub(super) client_port_base: u16,
    /// First of three consecutive peer ports
    #[arg(long, value_name = "PORT", default_value_t = 7001, value_parser = base_port())]
    pub(super) peer_port_base: u16,
    /// Used by the demonstration to start a member, which ends with the process PID.
    #[arg(long, hide = true, value_name = "PID", requires = "member_flags")]
    pub(super) member_of: Option<i32>,
    /// The arguments of that member.
    #[arg(last = true, hide = true, requires = "member_of")]
    pub(super) member_flags: Vec<String>,
}

fn base_port() -> clap::builder::RangedI64ValueParser<u16> {
    clap::value_parser!(u16).range(1..=i64::from(u16::MAX - MEMBERS + 1))
}

/// A help or error text, which is printed instead of running the demonstration.
#[derive(Debug)]
pub(super) struct Message {
    pub(super) text: String,
    pub(super) is_help: bool,
}

/// Parses the arguments after `quorate demo`.
pub(super) fn parse(args: &[String]) -> Result<Args, Message> {
    let words = std::iter::once("quorate demo").chain(args.iter().map(String::as_str));
    let args = Args::try_parse_from(words).map_err(|error| Message {
        text: error.to_string(),
        is_help: error.kind() == ErrorKind::DisplayHelp,
    })?;
    if args.client_port_base.abs_diff(args.peer_port_base) < MEMBERS {
        let text = format!(
            "error: --client-port-base {} and --peer-port-base {} overlap: each takes {MEMBERS} ports\n",
            args.client_port_base, args.peer_port_base
        );
        return Err(Message { text, is_help: false });
    }
    Ok(args)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_line(line: &str) -> Result<Args, Message> {
        parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn arguments_are_parsed_with_defaults() {
        let args = parse_line("").unwrap();
        assert_eq!(
            (args.client_port_base, args.peer_port_base, args.plain, args.keep),
            (4001, 7001, false, false)
        );
        let args = parse_line("--plain --keep --client-port-base 5001 --peer-port-base=5004").unwrap();
        assert_eq!(
            (args.client_port_base, args.peer_port_base, args.plain, args.keep),
            (5001, 5004, true, true)
        );
        let member = parse_line("--member-of 17 -- -name m1").unwrap();
        assert_eq!(
            (member.member_of, member.member_flags),
            (Some(17), vec!["-name".to_owned(), "m1".to_owned()])
        );
    }

    #[test]
    fn invalid_arguments_are_errors() {
        for line in [
            "--colour",
            "extra",
            "--client-port-base",
            "--client-port-base 0",
            "--client-port-base 65534",
            "--peer-port-base 4003",
            "--client-port-base 7002",
            "--member-of 17",
        ] {
            let message = parse_line(line).expect_err(line);
            assert!(!message.is_help && message.text.starts_with("error: "), "{line}: {}", message.text);
        }
    }

    #[test]
    fn help_is_not_an_error_and_hides_internal_flags() {
        let message = parse_line("--help").unwrap_err();
        assert!(message.is_help && message.text.contains("--client-port-base <PORT>"), "{}", message.text);
        assert!(!message.text.contains("member-of"), "{}", message.text);
    }
}
