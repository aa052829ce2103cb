//! Reads of keys and directories.

use super::expiring;
use super::extensions::{Contents, PageRequest};
use super::listing::Listing;
use super::pages;
use super::params::ReadRequest;
use super::render::{self, NodeRenderer};
use super::reply::{self, Indexes};
use crate::frontend::http::response::{Content, Response};
use crate::frontend::shared::access::{Caller, Permit, Refusal};
use crate::frontend::shared::affinity::Affinity;
use crate::frontend::shared::app::App;
use crate::frontend::shared::gate::{self, Depth};
use crate::frontend::shared::statistics::counters::Operation;
use crate::frontend::shared::views::ReadView;
use crate::member::long_work::Work;
use crate::member::{BackendError, Consistency, View};
use crate::store::{Key, Node};
use crate::text::go::IN_KEY;
use hyper::header::{HeaderValue, LINK};
use hyper::{StatusCode, Uri};
use percent_encoding::percent_encode;
use std::fmt::Write as _;
use std::sync::Arc;

/// Responds to a read. Only reads of a page use `uri`.
///
/// # Errors
/// This member cannot read the state.
pub(super) async fn handle(
    app: &App,
    caller: &Caller,
    request: &ReadRequest,
    uri: &Uri,
    affinity: &Affinity,
) -> Result<Response, BackendError> {
    if let Some(page) = &request.page {
        affinity.prepare(Work::Long).await;
        return Box::pin(read_page(app, caller, request, page, uri)).await;
    }
    if request.consistency == Consistency::Local {
        affinity.prepare(Work::Local).await;
    }
    let (view, permit) =
        match gate::read_path(app, caller, request.consistency, &request.key, depth(request)).await {
            Ok(admitted) => admitted,
            Err(Refusal::Backend(error)) => return Err(error),
            Err(refusal) => return Ok(refusal.respond_for_key()),
        };
    let found = view.store.get(&request.key);
    app.counters.count(Operation::Get, found.is_ok());
    Ok(match found {
        Ok(node) if caller.slash && permit.as_ref().is_some_and(|permit| !permit.shows(&node)) => {
            // The user has the right to the directory `/a/`, but `/a` is a file.
            Refusal::Denied.respond_for_key()
        }
        Ok(node) => {
            affinity.prepare(if node.is_dir() { Work::Long } else { Work::Copy(node.value_len()) }).await;
            respond(app, view, &node, request, permit)
        }
        Err(error) => reply::error(&error),
    })
}

fn depth(request: &ReadRequest) -> Depth {
    match request.contents {
        _ if request.recursive => Depth::All,
        Contents::Expiring => Depth::Visible,
        Contents::Normal | Contents::WithHidden | Contents::Raw => Depth::Children,
    }
}

/// Returns the response with a key or a whole directory. A directory that exceeds one chunk is
/// rendered while it is sent.
fn respond(
    app: &App,
    view: Arc<View>,
    node: &Node,
    request: &ReadRequest,
    permit: Option<Permit>,
) -> Response {
    let indexes = Indexes::of(&view.summary, view.summary.index);
    let renderer = NodeRenderer::at(app.member.clock());
    if !node.is_dir() {
        if request.contents == Contents::Raw {
            return reply::raw_value(indexes, node.to_value());
        }
        let body = render::read(renderer, node, request.keys_only);
        return reply::keys(StatusCode::OK, indexes, body.into_content());
    }
    if request.contents == Contents::Expiring {
        let body = expiring::render(&view, node, request, permit.as_ref(), renderer);
        return reply::keys(StatusCode::OK, indexes, body.into_content());
    }
    let view = ReadView::new(view);
    let mut listing = Listing::new(view.clone(), node, request.recursive, request.keys_only, renderer)
        .with_hidden(request.contents == Contents::WithHidden)
        .visible_to(permit);
    let content = match listing.fill() {
        Ok(()) if listing.is_complete() => listing.into_document().into_content(),
        _ => {
            app.snapshots.add_listing(&view, &app.member);
            Content::Chunks(Box::new(listing))
        }
    };
    reply::keys(StatusCode::OK, indexes, content)
}

/// Responds with a page of a directory. If the key is not a directory, responds with the key.
async fn read_page(
    app: &App,
    caller: &Caller,
    request: &ReadRequest,
    page: &PageRequest,
    uri: &Uri,
) -> Result<Response, BackendError> {
    // The rights at the time of the snapshot do not matter.
    let (view, permit) =
        match gate::read_path(app, caller, request.consistency, &request.key, depth(request)).await {
            Ok(admitted) => admitted,
            Err(Refusal::Backend(error)) => return Err(error),
            Err(refusal) => return Ok(refusal.respond_for_key()),
        };
    let snapshot = pages::open(&app.snapshots, view, &app.member, request, page).await?;
    let found = snapshot.view.store.get(&request.key);
    app.counters.count(Operation::Get, found.is_ok());
    let node = found?;
    if permit.as_ref().is_some_and(|permit| !permit.shows(&node)) {
        return Ok(Refusal::Denied.respond_for_key());
    }
    if !node.is_dir() || request.contents == Contents::Expiring {
        return Ok(respond(app, snapshot.view, &node, request, permit));
    }
    let renderer = NodeRenderer::at(snapshot.clock);
    let view = ReadView::new(Arc::clone(&snapshot.view));
    let mut listing = Listing::new(view, &node, request.recursive, request.keys_only, renderer)
        .with_hidden(request.contents == Contents::WithHidden)
        .visible_to(permit)
        .page(&page.start, page.limit);
    while listing.fill().is_ok() && !listing.is_complete() {
        tokio::task::yield_now().await;
    }
    let link = listing.next_page().and_then(|start| next_link(uri, start, snapshot.index));
    let indexes = Indexes::of(&snapshot.view.summary, snapshot.index);
    let mut response = reply::keys(StatusCode::OK, indexes, listing.into_document().into_content());
    if let Some(link) = link {
        response.headers_mut().insert(LINK, link);
        app.snapshots.keep(snapshot, &app.member);
    }
    Ok(response)
}

/// Returns the link to the next page: the same request with a new `start`, at the same index.
fn next_link(uri: &Uri, start: &Key, index: u64) -> Option<HeaderValue> {
    let mut link = format!("<{}?start=", uri.path());
    link.extend(percent_encode(start.as_bytes(), IN_KEY));
    _ = write!(link, "&atIndex={index}");
    let is_replaced = |pair: &&str| pair.starts_with("start=") || pair.starts_with("atIndex=");
    let query = uri.query().unwrap_or("");
    for pair in query.split('&').filter(|pair| !pair.is_empty() && !is_replaced(pair)) {
        link.push('&');
        link.push_str(pair);
    }
    link.push_str(">; rel=\"next\"");
    HeaderValue::from_str(&link).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_keep_the_other_parameters() {
        let key = Key::parse(b"/d/a b&\xff");
        let uri = Uri::from_static("/v2/keys/d?recursive=true&start=/x&limit=5&&atIndex=3");
        let link = next_link(&uri, &key, 7).unwrap();
        let expected = "</v2/keys/d?start=/d/a%20b%26%FF&atIndex=7&recursive=true&limit=5>; rel=\"next\"";
        assert_eq!(link.to_str().unwrap(), expected);
    }
}
