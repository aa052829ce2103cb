//! Parses trees of v2 keys, which may be nested deeper than `serde_json` allows by default.

use serde::de::DeserializeOwned;
use std::thread;

/// Maximum nesting. Go has the same limit, so an etcd cannot read a deeper snapshot either.
const DEPTH_MAX: usize = 10_000;

/// `serde_json` parses this nesting on any thread.
const SHALLOW: usize = 127;

/// Stack for one level of nesting, in bytes. Enough for a build without optimization.
const LEVEL_BYTES: usize = 16 << 10;

/// Parses `json` on a thread with enough stack, and blocks meanwhile. `flatten` runs there too,
/// because even dropping the tree is recursive.
pub(crate) fn parse<Tree: DeserializeOwned, Flat: Send>(
    json: &[u8],
    flatten: impl FnOnce(Tree) -> Flat + Send,
) -> Result<Flat, String> {
    let depth = depth(json);
    if depth > DEPTH_MAX {
        return Err(format!("a key has more than {} levels", DEPTH_MAX / 2 - 2));
    }
    let run = || {
        let mut parser = serde_json::Deserializer::from_slice(json);
        parser.disable_recursion_limit();
        let tree = Tree::deserialize(&mut parser)?;
        parser.end().map(|()| flatten(tree))
    };
    if depth <= SHALLOW {
        return run().map_err(|error| error.to_string());
    }
    thread::scope(|scope| {
        let builder = thread::Builder::new().stack_size((1 << 20) + depth * LEVEL_BYTES);
        let parser = builder.spawn_scoped(scope, run).map_err(|error| error.to_string())?;
        let parsed = parser.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        parsed.map_err(|error| error.to_string())
    })
}

/// The deepest nesting of arrays and objects.
fn depth(json: &[u8]) -> usize {
    let (mut depth, mut deepest, mut in_string) = (0_usize, 0, false);
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match (byte, in_string) {
            (b'"', _) => in_string = !in_string,
            (b'\\', true) => _ = bytes.next(),
            (b'[' | b'{', false) => {
                depth += 1;
                deepest = deepest.max(depth);
            }
            (b']' | b'}', false) => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    deepest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v2_client::Node;

    #[test]
    fn nesting_is_limited_instead_of_overflowing_the_stack() {
        let levels = |count: usize| {
            let json = r#"{"key":"\"]}\\","nodes":["#.repeat(count) + &"]}".repeat(count);
            parse(json.as_bytes(), |root: Node| {
                std::iter::successors(Some(&root), |node| node.nodes.first()).count()
            })
        };
        assert_eq!(levels(DEPTH_MAX / 2), Ok(DEPTH_MAX / 2));
        assert!(levels(DEPTH_MAX / 2 + 1).unwrap_err().contains("levels"));
    }
}
