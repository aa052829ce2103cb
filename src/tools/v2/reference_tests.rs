//! Generates the second half of `deploy/etcdctl.md` from the tables of commands and flags.

use super::command::{Action, Command};
use super::commands::COMMANDS;
use super::connect::GLOBAL_FLAGS;
use super::help::{MORE_COMMANDS, dashes};
use crate::tools::cli::flags::{Flag, Kind};

const MARKER: &str = "<!-- The rest is generated: UPDATE_DOCS=1 cargo test --lib etcdctl_page -->\n";

fn markdown(text: &str) -> String {
    text.replace("\n   ", "\n").replace('<', "\\<").replace('|', "\\|").replace('*', "\\*")
}

fn flag_table(flags: &[Flag]) -> String {
    let rows = flags.iter().map(|flag| {
        let names: Vec<_> = flag.names.iter().map(|name| format!("`{}{name}`", dashes(name))).collect();
        let value = match flag.kind {
            Kind::Bool => "",
            Kind::Int | Kind::Seconds => "number",
            Kind::Text => "text",
            Kind::List => "text, repeatable",
            Kind::Duration => "duration",
        };
        let default = if flag.default.is_empty() { String::new() } else { format!("`{}`", flag.default) };
        format!("| {} | {value} | {default} | {} |", names.join(", "), markdown(flag.help))
    });
    format!(
        "| option | value | default | meaning |\n| --- | --- | --- | --- |\n{}",
        rows.collect::<Vec<_>>().join("\n")
    )
}

fn push_commands(blocks: &mut Vec<String>, parent: &str, commands: &[Command]) {
    for command in commands {
        let name = format!("{parent}{}", command.name);
        if let Action::Group(subcommands) = command.action {
            push_commands(blocks, &format!("{name} "), subcommands);
            continue;
        }
        let usage = format!("etcdctl {name} {}", command.arguments);
        blocks.push(format!("### {name}\n\n`{}`: {}", usage.trim_end(), markdown(command.summary)));
        blocks.extend((!command.description.is_empty()).then(|| markdown(command.description)));
        blocks.extend((!command.flags.is_empty()).then(|| flag_table(command.flags)));
    }
}

#[test]
fn the_etcdctl_page_is_up_to_date() {
    let mut blocks = vec!["## Global options".to_owned(), flag_table(GLOBAL_FLAGS), "## Commands".to_owned()];
    push_commands(&mut blocks, "", COMMANDS);
    blocks.extend(MORE_COMMANDS.iter().map(|(name, summary)| format!("### {name}\n\n{summary}")));

    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/etcdctl.md");
    let page = std::fs::read_to_string(path).unwrap();
    let (introduction, _) = page.split_once(MARKER).unwrap();
    let expected = format!("{introduction}{MARKER}\n{}\n", blocks.join("\n\n"));
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(path, expected).unwrap();
    } else {
        assert!(page == expected, "deploy/etcdctl.md is outdated. {MARKER}");
    }
}
