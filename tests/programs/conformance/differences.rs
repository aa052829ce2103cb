//! The intended differences from etcd 3.4. Every other difference is a bug.

use crate::conformance::compare;
use crate::support::http::{Request, Response};

#[derive(Debug)]
pub(crate) struct Difference {
    pub(crate) what: &'static str,
    pub(crate) why: &'static str,
    /// Whether it explains a pair of responses: that of etcd, and ours. It must be as narrow as
    /// possible.
    applies: fn(&Request, &Response, &Response) -> bool,
}

pub(crate) const INTENDED: [Difference; 14] = [
    Difference {
        what: "a malformed request gets another error text",
        why: "the HTTP library writes the text; both servers close the connection",
        applies: |_, theirs, ours| {
            let by_library = |response: &Response| {
                matches!(response.status, 400 | 501 | 505) && response.header("Connection") == Some("close")
            };
            by_library(theirs) && by_library(ours) && theirs.index().is_none() && ours.index().is_none()
        },
    },
    Difference {
        what: "a target with bytes that are no printable text is rejected",
        why: "RFC 3986 requires escapes, and every client sends them; Go accepts some of these bytes",
        applies: |request, _, ours| {
            let is_url = request.target.iter().all(u8::is_ascii_graphic);
            !is_url && ours.status == 400 && ours.header("Connection") == Some("close")
        },
    },
    Difference {
        what: "a # ends the target",
        why: "RFC 9112 allows no fragment in a request, and no client sends one; the HTTP library removes it",
        applies: |request, _, _| request.target.contains(&b'#'),
    },
    Difference {
        what: "HTTP/1.2 is rejected",
        why: "this version does not exist; Go treats it as 1.1",
        applies: |request, _, ours| request.version == "HTTP/1.2" && ours.status == 400,
    },
    Difference {
        what: "a malformed body gets another error text",
        why: "the HTTP library does not report the details; status and error code are the same",
        applies: |_, theirs, ours| {
            let is_210 = |response: &Response| {
                response.status == 400 && response.body.starts_with(b"{\"errorCode\":210,")
            };
            is_210(theirs)
                && is_210(ours)
                && String::from_utf8_lossy(&ours.body).contains("the request body is broken")
        },
    },
    Difference {
        what: "CONNECT to a host is a bad request",
        why: "Quorate is not a proxy; Go looks for a page with an empty path",
        applies: |request, _, ours| request.method == "CONNECT" && ours.status == 400,
    },
    Difference {
        what: "a TTL of more than 7,900 years is limited to that",
        why: "etcd's arithmetic overflows: some such keys never expire, others expire at once",
        applies: |request, theirs, ours| {
            let form = String::from_utf8_lossy(&request.body).into_owned();
            let ttl = form.split('&').find_map(|pair| pair.strip_prefix("ttl=")?.parse::<u64>().ok());
            let in_response =
                |ttl: u64| String::from_utf8_lossy(&ours.body).contains(&format!("\"ttl\":{ttl},"));
            ttl.is_some_and(|ttl| {
                ttl > i64::MAX as u64 / 1_000_000_000
                    && theirs.status == ours.status
                    && in_response(ttl.min(250_000_000_000))
            })
        },
    },
    Difference {
        what: "an invalid member in JSON gets another error text",
        why: "the JSON parser writes the text",
        applies: |request, theirs, ours| {
            request.target.starts_with(b"/v2/members") && theirs.status == 400 && ours.status == 400
        },
    },
    Difference {
        what: "a target in absolute form without a path means the root",
        why: "RFC 9112 requires it; Go redirects to the root instead",
        applies: |request, theirs, ours| {
            let path = request.target.strip_prefix(b"http://other").and_then(|path| path.first());
            let to_root = theirs.header("Location").is_some_and(|to| to == "/" || to.starts_with("/?"));
            request.target.starts_with(b"http://other")
                && path != Some(&b'/')
                && to_root
                && ours.status == 404
        },
    },
    Difference {
        what: "a stream with a past `waitIndex` continues after the first event",
        why: "etcd sends one past event and then nothing more, which is useless for clients",
        applies: |request, theirs, ours| {
            let is_stream = request.has_flag("stream") && request.has_flag("wait");
            let sent = String::from_utf8_lossy(&theirs.body).lines().count();
            let began = ours.body.iter().position(|&byte| byte == b'\n').map_or(0, |end| end + 1);
            let same = compare::bodies(&theirs.body, &ours.body[..began], false).is_none();
            is_stream && String::from_utf8_lossy(request.query()).contains("waitIndex=") && sent == 1 && same
        },
    },
    Difference {
        what: "a stream receives the deletion of the watched path once",
        why: "etcd sends this event twice, with the same index, which is a bug",
        applies: |request, theirs, ours| {
            let lines = |response: &Response| response.text().lines().map(str::to_owned).collect::<Vec<_>>();
            let mut once = lines(theirs);
            let all = once.len();
            once.dedup_by(|next, line| next == line && line.contains("elete\""));
            let text = once.join("\n") + "\n";
            let same = compare::bodies(text.as_bytes(), &ours.body, false).is_none();
            request.has_flag("stream") && once.len() < all && same
        },
    },
    Difference {
        what: "a watcher with a past `waitIndex` does not receive the deletion of a directory with a similar name",
        why: "etcd compares the prefix of the path: a watcher of /wdx receives the deletion of /wd",
        applies: |request, theirs, ours| {
            let event: serde_json::Value = serde_json::from_slice(&theirs.body).unwrap_or_default();
            let removed = event["node"]["key"].as_str().unwrap_or_default();
            let watched = String::from_utf8_lossy(&request.key()).into_owned();
            let rest = watched.strip_prefix(removed).unwrap_or_default();
            event["node"]["dir"] == true
                && !rest.is_empty()
                && !rest.starts_with('/')
                && theirs.body != ours.body
        },
    },
    Difference {
        what: "a change of users or roles does not increase X-Etcd-Index",
        why: "they are not keys, and watchers would skip an index without an event",
        applies: |request, theirs, ours| {
            request.key().starts_with(b"/auth")
                && theirs.status == ours.status
                && without_digits(theirs) == without_digits(ours)
        },
    },
    Difference {
        what: "the response to a write does not contain the previous value if the user may not read it",
        why: "the right to write a key is not the right to read it",
        applies: |request, theirs, ours| {
            request.headers.iter().any(|(name, _)| name == "Authorization")
                && ours.status == 200
                && without_previous_value(&without_digits(theirs)) == without_digits(ours)
        },
    },
];

/// The body of a response without indexes.
fn without_digits(response: &Response) -> String {
    response.text().replace(|c: char| c.is_ascii_digit(), "")
}

/// Removes the value of the previous node from an event.
fn without_previous_value(event: &str) -> String {
    let Some((node, previous)) = event.split_once("\"prevNode\":") else { return event.to_owned() };
    let Some((start, value)) = previous.split_once("\"value\":\"") else { return event.to_owned() };
    let rest = value.split_once("\",").map_or("", |(_, rest)| rest);
    format!("{node}\"prevNode\":{start}{rest}")
}

/// Returns the intended difference that explains why two responses differ.
pub(crate) fn explain(request: &Request, theirs: &Response, ours: &Response) -> Option<&'static Difference> {
    INTENDED.iter().find(|difference| (difference.applies)(request, theirs, ours))
}

#[test]
fn every_difference_has_a_reason() {
    for difference in &INTENDED {
        assert!(!difference.why.is_empty(), "{}", difference.what);
    }
}
