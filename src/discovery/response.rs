//! Decides what a response of a discovery service means, and whether a retry can help.

use crate::v2_client::{ApiError, Node};
use serde::Deserialize;

/// A complete HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HttpResponse {
    pub(super) status: u16,
    /// `X-Etcd-Index`: the store's index when the response was made.
    pub(super) index: Option<u64>,
    pub(super) body: Vec<u8>,
}

/// The result of a keys request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    /// The key or directory, and the store's index.
    Node(Node, Option<u64>),
    NotFound,
    /// The key cannot be created because it exists, or cannot be swapped because it has changed.
    Exists,
}

/// The error of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The service has a temporary problem, so the request can be repeated.
    Temporary(String),
    /// The service rejected the request, so repeating it does not help.
    Rejected(String),
    /// The response is not one of the v2 keys API.
    NotKeysApi(String),
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Body {
    Error(ApiError),
    Event { node: Node },
}

/// Error codes of the v2 API.
mod code {
    pub(super) const KEY_NOT_FOUND: u16 = 100;
    pub(super) const TEST_FAILED: u16 = 101;
    pub(super) const NODE_EXIST: u16 = 105;
    /// Errors of the consensus layer, such as a lost leader.
    pub(super) const RAFT: std::ops::RangeInclusive<u16> = 300..=399;
    /// The requested event is no longer in the history.
    pub(super) const EVENT_INDEX_CLEARED: u16 = 401;
}

impl HttpResponse {
    pub(super) fn decode(&self) -> Result<Reply, Failure> {
        match serde_json::from_slice(&self.body) {
            Ok(Body::Error(ApiError { code: code::KEY_NOT_FOUND, .. })) => Ok(Reply::NotFound),
            Ok(Body::Error(ApiError { code: code::NODE_EXIST | code::TEST_FAILED, .. })) => Ok(Reply::Exists),
            Ok(Body::Error(ApiError { code, message, cause, .. })) => {
                let text = format!("{code}: {message} ({cause})");
                let temporary = self.has_temporary_status()
                    || code::RAFT.contains(&code)
                    || code == code::EVENT_INDEX_CLEARED;
                Err(if temporary { Failure::Temporary(text) } else { Failure::Rejected(text) })
            }
            Ok(Body::Event { node }) if self.is_success() => Ok(Reply::Node(node, self.index)),
            // discovery.etcd.io says this about a token that it has dropped.
            _ if self.status == 400
                && self.body.trim_ascii().eq_ignore_ascii_case(b"unable to GET token") =>
            {
                Ok(Reply::NotFound)
            }
            // A watch ended without an event, or the server is stopping.
            _ if self.is_success() && self.body.is_empty() => {
                Err(Failure::Temporary("an empty response".to_owned()))
            }
            _ if self.has_temporary_status() => Err(Failure::Temporary(self.excerpt())),
            _ => Err(Failure::NotKeysApi(self.excerpt())),
        }
    }

    fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    fn has_temporary_status(&self) -> bool {
        matches!(self.status, 408 | 429 | 500..)
    }

    /// The status and the beginning of the body, on one line.
    fn excerpt(&self) -> String {
        const MAX_CHARS: usize = 80;
        let text = String::from_utf8_lossy(&self.body);
        let line: String = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let short: String = line.chars().filter(|c| !c.is_control()).take(MAX_CHARS).collect();
        let ellipsis = if line.chars().count() > MAX_CHARS { "…" } else { "" };
        format!("{} {short:?}{ellipsis}", self.status)
    }
}
