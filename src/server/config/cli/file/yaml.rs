//! Reads YAML into a tree of texts, lists and maps, with aliases and merge keys resolved.
//!
//! The loaders for serde would turn `007` into a number, and a name or a password must keep its spelling.

use saphyr_parser::{Event, Parser, ScalarStyle, ScanError, StrInput};
use std::collections::{HashMap, HashSet};
use std::rc::Rc;

/// Limits of a file after its aliases are expanded. They bound the stack, the time and the memory.
const DEPTH_MAX: usize = 32;
const NODES_MAX: usize = 20_000;
const TEXT_BYTES_MAX: usize = 4 << 20;

/// A value, and its line. In a map, this is the line of its key.
#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) line: usize,
    pub(super) value: Value,
}

#[derive(Clone, Debug)]
pub(super) enum Value {
    /// No value, or `null`.
    Null,
    Text(Rc<str>),
    List(Rc<[Node]>),
    Map(Rc<[Entry]>),
}

pub(super) type Entry = (Rc<str>, Node);

impl Node {
    /// Empty if this is not a map.
    pub(super) fn entries(&self) -> &[Entry] {
        if let Value::Map(entries) = &self.value { entries } else { &[] }
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }
}

/// Reads the first document of a text. Also returns the line of a second one. An error starts with
/// the number of the line.
pub(super) fn parse(text: &str) -> Result<(Node, Option<usize>), String> {
    let mut loader =
        Loader { parser: Parser::new_from_str(text), anchors: HashMap::new(), line: 1, nodes: 0, bytes: 0 };
    let first = loader.next(0)?.unwrap_or(Node { line: 1, value: Value::Null });
    let second = loader
        .next(0)
        .map_or(Some(loader.line), |node| node.filter(|node| !node.is_null()).map(|node| node.line));
    Ok((first, second))
}

struct Loader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    anchors: HashMap<usize, Value>,
    /// The line of the last event.
    line: usize,
    nodes: usize,
    bytes: usize,
}

impl<'a> Loader<'a> {
    fn event(&mut self) -> Result<Event<'a>, String> {
        while let Some(next) = self.parser.next_event() {
            let (event, span) = next.map_err(|error| explained(&error))?;
            self.line = span.start.line();
            if !matches!(event, Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd) {
                return Ok(event);
            }
        }
        Ok(Event::StreamEnd)
    }

    /// Returns `None` at the end of a collection or of the text.
    fn next(&mut self, depth: usize) -> Result<Option<Node>, String> {
        let (event, line) = (self.event()?, self.line);
        let (value, anchor) = match event {
            Event::Scalar(text, style, anchor, _) => {
                self.count(text.len(), depth)?;
                (scalar(&text, style), anchor)
            }
            Event::SequenceStart(anchor, _) => (Value::List(self.children(depth)?.into()), anchor),
            Event::MappingStart(anchor, _) => (map(&self.children(depth)?)?, anchor),
            Event::Alias(anchor) => {
                let value = self.anchors.get(&anchor).cloned();
                let value =
                    value.ok_or_else(|| format!("{line}: an alias must not be part of its own value"))?;
                self.count_copy(&value, depth)?;
                (value, anchor)
            }
            _ => return Ok(None),
        };
        if anchor != 0 {
            self.anchors.insert(anchor, value.clone());
        }
        Ok(Some(Node { line, value }))
    }

    fn children(&mut self, depth: usize) -> Result<Vec<Node>, String> {
        self.count(0, depth)?;
        std::iter::from_fn(|| self.next(depth + 1).transpose()).collect()
    }

    fn count_copy(&mut self, value: &Value, depth: usize) -> Result<(), String> {
        self.count(if let Value::Text(text) = value { text.len() } else { 0 }, depth)?;
        match value {
            Value::Null | Value::Text(_) => Ok(()),
            Value::List(items) => items.iter().try_for_each(|item| self.count_copy(&item.value, depth + 1)),
            Value::Map(entries) => entries.iter().try_for_each(|(key, node)| {
                self.count(key.len(), depth + 1)?;
                self.count_copy(&node.value, depth + 1)
            }),
        }
    }

    /// Counts one node against the limits.
    fn count(&mut self, bytes: usize, depth: usize) -> Result<(), String> {
        self.nodes += 1;
        self.bytes += bytes;
        let limit = if depth > DEPTH_MAX {
            format!("{DEPTH_MAX} levels")
        } else if self.nodes > NODES_MAX {
            format!("{NODES_MAX} keys and values")
        } else if self.bytes > TEXT_BYTES_MAX {
            format!("{} MiB of text", TEXT_BYTES_MAX >> 20)
        } else {
            return Ok(());
        };
        Err(format!("{}: the file has more than {limit}, including those of aliases", self.line))
    }
}

/// etcd reads some indentations that the YAML standard forbids, so their errors name the remedy.
fn explained(error: &ScanError) -> String {
    let remedy = match error.info() {
        "invalid indentation" | "invalid indentation in flow construct" => {
            ": inside [ ] or { }, indent each line further than the name of the setting, also the line with the closing bracket"
        }
        "invalid indentation in quoted scalar" => {
            ": indent the following lines of this quoted text further than the name of the setting"
        }
        _ => "",
    };
    format!("{}: {}{remedy}", error.marker().line(), error.info())
}

/// `children` are keys and values in turn. The key `<<` adds the missing entries from other maps.
fn map(children: &[Node]) -> Result<Value, String> {
    let (mut entries, mut sources) = (Vec::new(), Vec::new());
    for [key, node] in children.as_chunks().0 {
        let Value::Text(name) = &key.value else { return Err(format!("{}: a key must be a text", key.line)) };
        match (&**name, &node.value) {
            ("<<", Value::Map(_)) => sources.push(node),
            ("<<", Value::List(maps)) => sources.extend(maps.iter()),
            _ => entries.push((Rc::clone(name), Node { line: key.line, value: node.value.clone() })),
        }
    }
    let mut names: HashSet<Rc<str>> = entries.iter().map(|(name, _)| Rc::clone(name)).collect();
    entries.extend(
        sources
            .into_iter()
            .flat_map(Node::entries)
            .filter(|(name, _)| names.insert(Rc::clone(name)))
            .cloned(),
    );
    Ok(Value::Map(entries.into()))
}

fn scalar(text: &str, style: ScalarStyle) -> Value {
    if style == ScalarStyle::Plain && ["", "~", "null", "Null", "NULL"].contains(&text) {
        return Value::Null;
    }
    Value::Text(text.into())
}
