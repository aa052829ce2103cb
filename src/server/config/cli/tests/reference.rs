//! Generates `deploy/flags.md`. `UPDATE_DOCS=1 cargo test --lib flags_page` writes it.

use crate::server::config::cli::table::{self, Effect, Flag, Group};
use std::path::Path;

const HEAD: &str = "\
<!-- Generated from src/server/config/cli/table: UPDATE_DOCS=1 cargo test --lib flags_page -->

# Flags

Each flag is also an environment variable and a configuration file key: see [Configure](configure.md). `quorate --help-all` also names etcd's flags that have no effect.
";

/// Escapes what has a meaning in a table of Markdown.
fn cell(text: &str) -> String {
    text.replace('|', "\\|").replace('<', "&lt;").replace('*', "\\*")
}

fn section(title: &str, columns: &[&str], cells: impl Fn(&Flag) -> Option<String>) -> String {
    let row = |flag: &Flag| {
        let usage = format!("-{} {}", flag.name, flag.value);
        Some(format!("| `{}` | {} |\n", usage.trim_end(), cells(flag)?))
    };
    let rows: String = table::all().filter_map(row).collect();
    format!(
        "\n## {title}\n\n| flag | {} |\n| --- |{}\n{rows}",
        columns.join(" | "),
        " --- |".repeat(columns.len())
    )
}

fn page() -> String {
    let mut page = HEAD.to_owned();
    for (group, title) in Group::SHOWN {
        page += &section(title, &["default", "meaning"], |flag| {
            (flag.group == group).then(|| {
                format!("{} | {}", cell(&flag.default.text(&crate::Config::default())), cell(flag.help))
            })
        });
    }
    page += &section("Other etcd flags", &["meaning"], |flag| {
        let has_effect = matches!(flag.effect, Effect::Text(_) | Effect::Switch(_));
        (flag.group == Group::Hidden && has_effect).then(|| cell(flag.help))
    });
    page + &section("Old names", &["also works as"], |flag| {
        let aliases = table::ALIASES.iter().filter(|(_, current)| *current == flag.name);
        let variables = flag.variables.iter().map(|name| format!("`{name}`"));
        let names: Vec<String> = aliases.map(|(old, _)| format!("`-{old}`")).chain(variables).collect();
        (!names.is_empty()).then(|| names.join(", "))
    })
}

#[test]
fn the_flags_page_is_current() {
    let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy");
    if !deploy.exists() {
        return; // the published crate has no handbook
    }
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(deploy.join("flags.md"), page()).unwrap();
    }
    let is_current = std::fs::read_to_string(deploy.join("flags.md")).unwrap() == page();
    assert!(is_current, "deploy/flags.md is outdated: run UPDATE_DOCS=1 cargo test --lib flags_page");
}
