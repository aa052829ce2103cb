//! Renders the nodes that expire next, for `expiring=true` (see `extensions`).

use super::document::Document;
use super::listing::PAGE_BYTES;
use super::params::ReadRequest;
use super::render::{self, NodeRenderer, READ_PREFIX};
use crate::frontend::shared::access::Permit;
use crate::member::View;
use crate::store::Node;
use bytes::BufMut as _;

/// Maximum number of nodes without `limit`.
const LIMIT: usize = 1000;
/// Maximum number of nodes that are visited, which takes some milliseconds.
const VISITED_MAX: usize = 20_000;

/// Renders the directory with a flat list of the nodes below it that have a TTL.
pub(super) fn render(
    view: &View,
    dir: &Node,
    request: &ReadRequest,
    permit: Option<&Permit>,
    renderer: NodeRenderer,
) -> Document {
    let limit = request.page.as_ref().map_or(LIMIT, |page| page.limit);
    let nodes = view.store.expiring().take(VISITED_MAX).filter(|node| {
        dir.path().contains(&node.path())
            && dir.key() != node.key()
            && !node.path().hidden_below(&dir.path())
            && permit.is_none_or(|permit| permit.shows(node))
    });
    let mut out = Document::default();
    out.text.put_slice(READ_PREFIX);
    renderer.open(&mut out, dir, true);
    out.text.put_slice(b",\"nodes\":[");
    for (at, node) in nodes.take(limit).enumerate() {
        if out.len() >= PAGE_BYTES {
            break;
        }
        if at > 0 {
            out.text.put_u8(b',');
        }
        renderer.node(&mut out, node, request.keys_only);
    }
    out.text.put_u8(b']');
    render::close(&mut out.text, dir.modified(), dir.created());
    out.text.put_slice(b"}\n");
    out
}
