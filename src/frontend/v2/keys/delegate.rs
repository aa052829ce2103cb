//! Forwards the requests of clients without a password, during a migration.
//!
//! A certificate cannot be passed on, so the etcd sees the user of `--from`, who has more rights. It
//! takes a guest for the user that the member's certificate names, if it has such a user. Only this
//! cluster protects the keys then. Therefore, the etcd gets exactly the request that was checked,
//! instead of text that it might parse differently, and the client gets only what it may read.

use super::params::KeysRequest;
use crate::member::Consistency;
use crate::store::{Command, ErrorCode};
use crate::text::go::IN_VALUE;
use crate::transfer::migration::EtcdRequest;
use bytes::Bytes;
use hyper::Method;
use hyper::header::HeaderValue;
use percent_encoding::percent_encode;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// Encodes a checked read or write. `path` is the URL of its key.
pub(super) fn request(method: Method, path: &str, checked: &KeysRequest) -> EtcdRequest {
    let mut form = Form::default();
    match checked {
        KeysRequest::Read(read) => {
            let quorum = read.consistency == Consistency::Linearizable;
            form.flag("recursive", read.recursive).flag("sorted", true).flag("quorum", quorum);
        }
        KeysRequest::Write { command, no_value_on_success } => {
            form.flag("noValueOnSuccess", *no_value_on_success).command(command);
        }
        KeysRequest::Watch { .. } => {}
    }
    let (path_and_query, body) = match method {
        Method::PUT | Method::POST => (path.to_owned(), form.0.into()),
        _ => (format!("{path}?{}", form.0), Bytes::new()),
    };
    let content_type = Some(HeaderValue::from_static("application/x-www-form-urlencoded"));
    EtcdRequest { method, path_and_query, content_type, authorization: None, body }
}

#[derive(Default)]
struct Form(String);

impl Form {
    /// Omits an empty value.
    fn add(&mut self, name: &str, value: impl AsRef<[u8]>) -> &mut Self {
        if !value.as_ref().is_empty() {
            let separator = if self.0.is_empty() { "" } else { "&" };
            self.0.extend([separator, name, "="]);
            self.0.extend(percent_encode(value.as_ref(), IN_VALUE));
        }
        self
    }

    fn flag(&mut self, name: &str, is_set: bool) -> &mut Self {
        self.add(name, if is_set { "true" } else { "" })
    }

    fn value(&mut self, value: &[u8], ttl_ms: Option<u64>, refresh: bool) -> &mut Self {
        let ttl = ttl_ms.map_or_default(|ms| (ms / 1000).to_string());
        self.add("value", value).add("ttl", ttl).flag("refresh", refresh)
    }

    fn command(&mut self, command: &Command) -> &mut Self {
        if let Command::CompareAndSwap { compare, .. } | Command::CompareAndDelete { compare, .. } = command {
            self.add("prevValue", &compare.prev_value).add("prevIndex", compare.prev_index.to_string());
        }
        match command {
            Command::Set { value, dir, ttl, refresh, .. } => {
                self.value(value, *ttl, *refresh).flag("dir", *dir)
            }
            Command::Create { value, dir, ttl, refresh, .. } => {
                self.value(value, *ttl, *refresh).flag("dir", *dir).add("prevExist", "false")
            }
            Command::CreateInOrder { value, dir, ttl, .. } => {
                self.value(value, *ttl, false).flag("dir", *dir)
            }
            Command::Update { value, ttl, refresh, .. } => {
                self.value(value, *ttl, *refresh).flag("prevExist", true)
            }
            Command::CompareAndSwap { value, ttl, refresh, .. } => self.value(value, *ttl, *refresh),
            Command::Delete { dir, recursive, .. } => self.flag("dir", *dir).flag("recursive", *recursive),
            Command::CompareAndDelete { .. } => self,
        }
    }
}

/// The fields of a JSON object, whose values stay as the etcd wrote them.
#[derive(Deserialize, Serialize)]
struct Object(std::collections::BTreeMap<String, Box<RawValue>>);

impl Object {
    fn get<'a, T: Deserialize<'a>>(&'a self, name: &str) -> Option<T> {
        serde_json::from_str(self.0.get(name)?.get()).ok()
    }

    fn set(&mut self, name: &str, value: &impl Serialize) -> Option<()> {
        self.0.insert(name.to_owned(), serde_json::value::to_raw_value(value).ok()?);
        Some(())
    }

    fn remove_value_of(&mut self, name: &str) -> Option<()> {
        if !self.0.contains_key(name) {
            return Some(());
        }
        let mut node: Self = self.get(name)?;
        node.0.remove("value");
        self.set(name, &node)
    }
}

/// Removes from the etcd's response what the client may not read, as `read` and `write` do. `may_read`
/// gets a path. Returns `None` if nothing may be shown, or if the response is invalid.
pub(super) fn visible_part(
    checked: &KeysRequest,
    body: &[u8],
    may_read: impl Fn(&[u8]) -> bool,
) -> Option<Vec<u8>> {
    let mut response: Object = serde_json::from_slice(body).ok()?;
    let shows = |node: &Object| {
        let key: String = node.get("key").unwrap_or_default();
        may_read(key.as_bytes()) || (node.get("dir") == Some(true) && may_read(format!("{key}/").as_bytes()))
    };
    match (response.get::<u16>("errorCode"), checked) {
        (_, KeysRequest::Write { .. }) if may_read(checked.key().as_bytes()) => {}
        // The cause contains the value.
        (Some(code), _) if code == ErrorCode::TestFailed as u16 => {
            response.set("cause", &checked.key().to_string())?;
        }
        (Some(_), _) => {}
        (None, KeysRequest::Write { command, .. }) => {
            response.remove_value_of("prevNode")?;
            if let Command::Set { refresh: true, .. }
            | Command::Update { refresh: true, .. }
            | Command::CompareAndSwap { refresh: true, .. } = command
            {
                response.remove_value_of("node")?;
            }
        }
        // One level is enough: a recursive read needs the right to everything below the key.
        (None, _) => {
            let mut node = response.get("node").filter(shows)?;
            let mut children: Vec<Object> = node.get("nodes").unwrap_or_default();
            children.retain(shows);
            node.0.remove("nodes");
            if !children.is_empty() {
                node.set("nodes", &children)?;
            }
            response.set("node", &node)?;
        }
    }
    let mut body = serde_json::to_vec(&response).ok()?;
    body.push(b'\n');
    Some(body)
}

#[cfg(test)]
mod tests {
    use super::super::params::{KeysMethod, parse};
    use super::*;
    use crate::store::Key;

    #[test]
    fn the_etcd_gets_the_checked_request() {
        for method in [Method::GET, Method::PUT, Method::POST, Method::DELETE] {
            for query in [
                "value=a%26recursive%3Dtrue%3B%FF+&ttl=0",
                "dir=true&recursive=true&quorum=true&prevExist=false&ttl=7",
                "refresh=true&ttl=9&prevExist=true&noValueOnSuccess=true",
                "value=1&prevValue=2",
                "prevIndex=3&refresh=true&ttl=1",
            ] {
                let parse = |query: &str, form: &Bytes| {
                    parse(KeysMethod::of(&method), Key::parse(b"/a"), query, form).unwrap()
                };
                let checked = parse(query, &Bytes::new());
                let sent = request(method.clone(), "", &checked);
                let received = parse(sent.path_and_query.trim_start_matches('?'), &sent.body);
                assert_eq!(format!("{received:?}"), format!("{checked:?}"));
            }
        }
    }
}
