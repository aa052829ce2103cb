//! `ls`: lists the keys in a directory, one full key per line, each directory before its contents.

use crate::tools::cli::failure::Failure;
use crate::tools::cli::flags::Flag;
use crate::tools::cli::terminal;
use crate::tools::v2::command::{Command, Context, QUORUM};
use crate::v2_client::{GetOptions, Node};
use std::io::{self, BufWriter, Write};

pub(super) const COMMAND: Command =
    Command::new("ls", "retrieve a directory", "[key]", |context| Box::pin(run(context))).uses_args(1).flags(
        &[
            Flag::bool(&["sort"], "returns result in sorted order"),
            Flag::bool(&["recursive", "r"], "returns all key names recursively for the given path"),
            Flag::bool(&["p"], "append slash (/) to directories"),
            QUORUM,
        ],
    );

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let key = context.command.args.first().map_or("/", String::as_str);
    let options = GetOptions {
        recursive: context.command.bool("recursive"),
        sorted: context.command.bool("sort"),
        quorum: context.command.optional_bool("quorum"),
    };
    // `--debug` prints the same request as etcd's tool.
    let needs_values = context.format() != "simple" || context.globals.bool("debug");
    let listed = context.client().await?.list(key, &options, needs_values).await;
    let response = listed.map_err(|error| Failure::of_read(&error))?;
    if context.format() != "simple" {
        return context.print(&response);
    }
    let mut out = BufWriter::new(io::stdout().lock());
    list(&mut out, &response.node, context.command.bool("p"))?;
    Ok(out.flush()?)
}

/// Prints the keys in a directory, or the key itself if it is not a directory.
fn list(out: &mut impl Write, node: &Node, slash: bool) -> io::Result<()> {
    if !node.dir {
        writeln!(out, "{}", terminal::key(&node.key))?;
    }
    // Not recursive, because a server could send a tree that is deep enough to overflow the stack.
    let mut pending: Vec<&Node> = node.nodes.iter().rev().collect();
    while let Some(node) = pending.pop() {
        writeln!(out, "{}{}", terminal::key(&node.key), if node.dir && slash { "/" } else { "" })?;
        pending.extend(node.nodes.iter().rev());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(key: &str, dir: bool, nodes: Vec<Node>) -> Node {
        Node { key: key.to_owned(), dir, nodes, ..Node::default() }
    }

    #[test]
    fn a_directory_is_listed_before_its_contents() {
        let root = node(
            "",
            true,
            vec![
                node("/a", false, vec![]),
                node("/d", true, vec![node("/d/e", true, vec![]), node("/d/f", false, vec![])]),
                node("/z", false, vec![]),
            ],
        );
        let mut out = Vec::new();
        list(&mut out, &root, true).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "/a\n/d/\n/d/e/\n/d/f\n/z\n");
        let mut out = Vec::new();
        list(&mut out, &node("/a", false, vec![]), true).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "/a\n");
    }
}
