//! The manual page of a program and its completions for shells. Both are created from the
//! [`Command`] that describes its flags, like `--help`.

use clap::{Arg, Command};
use clap_complete::Shell;
use clap_mangen::Man;
use clap_mangen::roff::Roff;
use std::io;

type Section = fn(&Man, &mut dyn io::Write) -> io::Result<()>;

/// What the page says about the program and about each subcommand.
const SECTIONS: [Section; 3] =
    [Man::render_synopsis_section, Man::render_description_section, Man::render_options_section];

/// Returns the manual page of a program in the format of `man`.
///
/// One page describes all subcommands, so that a search in it finds everything.
#[must_use]
pub(crate) fn man_page(command: &Command) -> String {
    let name = command.get_name();
    let man = describe(name, command)
        .title(name.to_uppercase())
        .source(concat!("quorate ", env!("CARGO_PKG_VERSION")));
    let mut page = Roff::new().render();
    for section in [Man::render_title, Man::render_name_section].into_iter().chain(SECTIONS) {
        page += &render(&man, section);
    }
    if command.has_subcommands() {
        page += &Roff::new().control("SH", ["COMMANDS"]).to_roff();
        push_subcommands(&mut page, name, command);
    }
    page
}

/// Returns the completions of a program for a shell: `bash`, `zsh` or `fish`.
///
/// # Errors
/// The shell is not one of these. The text names them.
pub(crate) fn completion(mut command: Command, shell: &str) -> Result<String, &'static str> {
    let shell = match shell {
        "bash" => Shell::Bash,
        "zsh" => Shell::Zsh,
        "fish" => Shell::Fish,
        _ => return Err("the shell must be bash, zsh or fish"),
    };
    let name = command.get_name().to_owned();
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, name, &mut script);
    Ok(String::from_utf8_lossy(&script).into_owned())
}

fn push_subcommands(page: &mut String, parent: &str, command: &Command) {
    for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
        let name = format!("{parent} {}", subcommand.get_name());
        // A group needs a section only for the flags that its commands share.
        if subcommand.has_subcommands() && subcommand.get_arguments().next().is_none() {
            push_subcommands(page, &name, subcommand);
            continue;
        }
        page.push_str(&Roff::new().control("SS", [name.as_str()]).to_roff());
        let man = describe(&name, subcommand);
        for section in SECTIONS {
            // The sections of a subcommand become paragraphs below its heading.
            for line in render(&man, section).split_inclusive('\n') {
                page.push_str(if line.starts_with(".SH ") { ".PP\n" } else { line });
            }
        }
        push_subcommands(page, &name, subcommand);
    }
}

/// Prepares a command whose full name is `name`. Its synopsis does not repeat all options.
fn describe(name: &str, command: &Command) -> Man {
    let mut usage = vec![name];
    usage.extend(command.get_arguments().any(|arg| !arg.is_positional()).then_some("[options]"));
    for arg in command.get_positionals().filter(|arg| !arg.is_hide_set()) {
        usage.push(match arg.get_value_names() {
            Some([placeholder, ..]) => placeholder.as_str(),
            _ => arg.get_id().as_str(),
        });
    }
    usage.extend(command.has_subcommands().then_some("command ..."));
    let texts = [command.get_long_about().or(command.get_about()), command.get_after_help()];
    let texts: Vec<String> = texts.into_iter().flatten().map(ToString::to_string).collect();
    let hide_unexplained = |arg: Arg| if arg.get_help().is_none() { arg.hide(true) } else { arg };
    let command = command
        .clone()
        .bin_name(name)
        .override_usage(usage.join(" "))
        .long_about(texts.join("\n\n").trim_end().to_owned());
    Man::new(command.disable_help_flag(true).mut_args(hide_unexplained))
}

/// Renders a section without the definitions that a page needs only once.
fn render(man: &Man, section: Section) -> String {
    let mut text = Vec::new();
    // Writing to a vector cannot fail.
    let _ = section(man, &mut text);
    String::from_utf8_lossy(&text).replacen(&Roff::new().render(), "", 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command() -> Command {
        let flag = Arg::new("ttl").long("ttl").short('t').value_name("SECONDS").help(".5 is not a TTL");
        let set = Command::new("set").about("set a key").arg(flag).arg(Arg::new("key").value_name("KEY"));
        Command::new("tool").about("a tool").subcommand(set).after_help("Example:\n\n  tool set \\a")
    }

    #[test]
    fn the_page_describes_commands_and_their_flags() {
        let page = man_page(&command());
        for part in [
            ".SH NAME\ntool \\- a tool\n",
            ".SS \"tool set\"\n.PP\n\\fBtool set\\fR [options] KEY\n.PP\nset a key\n",
            "\\fB\\-\\-ttl\\fR \\fI<SECONDS>\\fR\n\\&.5 is not a TTL\n",
            "Example:\n.PP\n  tool set ",
        ] {
            assert!(page.contains(part), "{part:?} is missing in:\n{page}");
        }
    }

    #[test]
    fn completions_contain_commands_and_flags() {
        for shell in ["bash", "zsh", "fish"] {
            let script = completion(command(), shell).unwrap();
            assert!(script.contains("set") && script.contains("ttl"), "{shell}: {script}");
        }
        assert!(completion(command(), "tcsh").is_err());
    }
}
