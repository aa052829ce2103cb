//! The list of the files of the page.

use super::file::{File, INDEX};

const CSS: &str = "text/css; charset=utf-8";
const HTML: &str = "text/html; charset=utf-8";
const JAVASCRIPT: &str = "text/javascript; charset=utf-8";
const SVG: &str = "image/svg+xml";

/// Includes files below `page`. Their URLs begin with `/web/`.
macro_rules! files {
    ($($content_type:ident $name:literal,)*) => {
        &[
            File { path: INDEX, content_type: HTML, content: include_bytes!("page/index.html") },
            $(File {
                path: concat!("/web/", $name),
                content_type: $content_type,
                content: include_bytes!(concat!("page/", $name)),
            },)*
        ]
    };
}

pub(super) const FILES: &[File] = files![
    CSS "style.css",
    CSS "v3.css",
    CSS "views.css",
    JAVASCRIPT "cluster/chart.js",
    JAVASCRIPT "cluster/monitor.js",
    JAVASCRIPT "cluster/rates.js",
    JAVASCRIPT "cluster/state.js",
    JAVASCRIPT "cluster/view.js",
    JAVASCRIPT "events/stream.js",
    JAVASCRIPT "events/view.js",
    JAVASCRIPT "help/commands.js",
    JAVASCRIPT "help/view.js",
    JAVASCRIPT "keys/browser.js",
    JAVASCRIPT "keys/detail.js",
    JAVASCRIPT "keys/editor.js",
    JAVASCRIPT "keys/line_ends.js",
    JAVASCRIPT "keys/list.js",
    JAVASCRIPT "keys/save.js",
    JAVASCRIPT "keys/tree.js",
    JAVASCRIPT "keys/value.js",
    JAVASCRIPT "keys/view.js",
    JAVASCRIPT "lib/client.js",
    JAVASCRIPT "lib/format.js",
    JAVASCRIPT "lib/repeat.js",
    JAVASCRIPT "lib/ui.js",
    JAVASCRIPT "login.js",
    JAVASCRIPT "main.js",
    JAVASCRIPT "services/address.js",
    JAVASCRIPT "services/catalog.js",
    JAVASCRIPT "services/history.js",
    JAVASCRIPT "services/instances.js",
    JAVASCRIPT "services/refreshes.js",
    JAVASCRIPT "services/view.js",
    JAVASCRIPT "v3/bytes.js",
    JAVASCRIPT "v3/changes.js",
    JAVASCRIPT "v3/diff.js",
    JAVASCRIPT "v3/history.js",
    JAVASCRIPT "v3/keys.js",
    JAVASCRIPT "v3/leases.js",
    JAVASCRIPT "v3/pages.js",
    JAVASCRIPT "v3/parts.js",
    JAVASCRIPT "v3/prefixes.js",
    JAVASCRIPT "v3/view.js",
    JAVASCRIPT "vendor/hooks.mjs",
    JAVASCRIPT "vendor/htm.mjs",
    JAVASCRIPT "vendor/preact.mjs",
    SVG "icon.svg",
];
