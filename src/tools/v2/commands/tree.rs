//! `tree`: draws the keys below a directory.

use crate::text::printable;
use crate::tools::cli::failure::Failure;
use crate::tools::cli::flags::Flag;
use crate::tools::v2::command::{Command, Context, QUORUM};
use crate::v2_client::{GetOptions, Node};
use std::fmt::Write as _;
use std::io::{self, BufWriter, Write};

pub(super) const COMMAND: Command =
    Command::new("tree", "draw the keys below a directory", "[key]", |context| Box::pin(run(context)))
        .uses_args(1)
        .flags(&[
            Flag::bool(&["values"], "show the values"),
            Flag::bool(&["ttl"], "show the seconds until keys expire"),
            QUORUM,
        ]);

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let key = context.command.args.first().map_or("/", String::as_str);
    let options =
        GetOptions { recursive: true, sorted: true, quorum: context.command.optional_bool("quorum") };
    let needs_values = context.format() != "simple" || context.command.bool("values");
    let listed = context.client().await?.list(key, &options, needs_values).await;
    let response = listed.map_err(|error| Failure::of_read(&error))?;
    if context.format() != "simple" {
        return context.print(&response);
    }
    let mut out = BufWriter::new(io::stdout().lock());
    let details = Details { values: context.command.bool("values"), ttl: context.command.bool("ttl") };
    draw(&mut out, &response.node, details)?;
    Ok(out.flush()?)
}

/// What to show besides names.
#[derive(Clone, Copy)]
struct Details {
    values: bool,
    ttl: bool,
}

/// Draws a node and its descendants, and prints their number.
fn draw(out: &mut impl Write, root: &Node, details: Details) -> io::Result<()> {
    let name = if root.key.is_empty() { "/" } else { &root.key };
    writeln!(out, "{}{}", printable(name), describe(root, details))?;
    let (mut dirs, mut keys) = (0_usize, usize::from(!root.dir));
    // Not recursive, because a server could send a tree that is deep enough to overflow the stack.
    let mut pending = vec![(String::new(), root.nodes.iter())];
    while let Some((indent, nodes)) = pending.last_mut() {
        let Some(node) = nodes.next() else {
            pending.pop();
            continue;
        };
        let (branch, below) =
            if nodes.len() == 0 { ("└── ", "    ") } else { ("├── ", "│   ") };
        let name = node.key.rsplit('/').next().unwrap_or_default();
        let slash = if node.dir { "/" } else { "" };
        writeln!(out, "{indent}{branch}{}{slash}{}", printable(name), describe(node, details))?;
        if node.dir {
            dirs += 1;
        } else {
            keys += 1;
        }
        let indent = format!("{indent}{below}");
        pending.push((indent, node.nodes.iter()));
    }
    let (directories, names) =
        (if dirs == 1 { "directory" } else { "directories" }, if keys == 1 { "key" } else { "keys" });
    writeln!(out, "\n{dirs} {directories}, {keys} {names}")
}

/// The value and the TTL, on one line.
fn describe(node: &Node, details: Details) -> String {
    let mut text = String::new();
    if let Some(value) = node.value.as_ref().filter(|_| details.values) {
        let _ = write!(text, " = {}", printable(value));
    }
    if let Some(ttl) = node.ttl.filter(|_| details.ttl) {
        let _ = write!(text, " ({ttl} s)");
    }
    text
}

#[cfg(test)]
#[test]
fn a_tree_shows_values_and_times() {
    let key = |key: &str, value: &str| Node {
        key: key.to_owned(),
        value: Some(value.to_owned()),
        ttl: Some(7),
        ..Node::default()
    };
    let dir = |key: &str, nodes| Node { key: key.to_owned(), dir: true, nodes, ..Node::default() };
    let root = dir("", vec![dir("/a", vec![key("/a/b", "1\n2"), key("/a/c", "")]), key("/z", "x")]);
    let mut out = Vec::new();
    draw(&mut out, &root, Details { values: true, ttl: true }).unwrap();
    let expected =
        "/\n├── a/\n│   ├── b = 1\\n2 (7 s)\n│   └── c =  (7 s)\n└── z = x (7 s)\n\n1 directory, 3 keys\n";
    assert_eq!(String::from_utf8(out).unwrap(), expected);
}
