//! Requests that read and write keys.

use super::builder::Client;
use super::encode;
use super::error::Error;
use super::http::Request;
use super::types::{Condition, DeleteOptions, GetOptions, Response, SetOptions};
use reqwest::Method;
use std::time::Duration;

/// Content type of forms.
pub(super) const FORM: &str = "application/x-www-form-urlencoded";

/// A refresh can be sent to this number of endpoints within its TTL. Clients refresh a key after a third of the
/// TTL, and some give up after two thirds, so two endpoints have time to respond.
const REFRESH_ATTEMPTS: u32 = 6;

impl Client {
    /// Reads a key or lists a directory.
    pub async fn get(&self, key: &str, options: &GetOptions) -> Result<Response, Error> {
        self.list(key, options, true).await
    }

    /// Like [`Self::get`]. Quorate leaves the values out unless they are needed; etcd always sends them.
    pub(crate) async fn list(
        &self,
        key: &str,
        options: &GetOptions,
        needs_values: bool,
    ) -> Result<Response, Error> {
        let mut pairs = Vec::new();
        pairs.extend((!needs_values).then(|| ("keysOnly", "true".to_owned())));
        pairs.extend(options.quorum.map(|quorum| ("quorum", quorum.to_string())));
        pairs.push(("recursive", options.recursive.to_string()));
        pairs.push(("sorted", options.sorted.to_string()));
        let request = Request { query: encode::form(pairs), ..Request::get(encode::key_url_path(key)) };
        let response = self.transport.execute(&request).await?;
        if options.recursive { response.decode_tree() } else { response.decode_keys() }
    }

    /// Writes a key if the conditions in `options` are met. With `dir`, `value` is ignored.
    pub async fn set(
        &self,
        key: &str,
        value: impl AsRef<[u8]>,
        options: &SetOptions,
    ) -> Result<Response, Error> {
        let mut pairs = Vec::new();
        if options.dir {
            pairs.push(("dir", "true".to_owned()));
        }
        pairs.extend(options.prev_exist.map(|exist| ("prevExist", exist.to_string())));
        pairs.extend(index_condition(options.prev_index));
        pairs.extend(value_condition(options.prev_value.as_deref()));
        let ttl = options.ttl.map(|ttl| ttl.to_string());
        let mut form: Vec<(&str, &[u8])> = Vec::new();
        if options.refresh {
            form.push(("refresh", b"true"));
        }
        form.extend(ttl.as_ref().map(|ttl| ("ttl", ttl.as_bytes())));
        if !options.dir && !options.refresh {
            form.push(("value", value.as_ref()));
        }
        // A renewal must reach another member before the key expires. Of two copies with an index, one fails with
        // "compare failed", and those who send a renewal then look at the key.
        let is_renewal = options.refresh && index_condition(options.prev_index).is_some();
        let request = Request {
            method: Method::PUT,
            path: encode::key_url_path(key),
            query: encode::form(pairs),
            body: Some((FORM, encode::form(form))),
            long_poll: false,
            body_timeout: None,
            attempt_timeout: options
                .ttl
                .filter(|_| is_renewal)
                .map(|ttl| Duration::from_secs(ttl) / REFRESH_ATTEMPTS),
            is_repeatable: is_renewal,
        };
        let is_conditional = options.prev_exist == Some(false)
            || index_condition(options.prev_index).is_some()
            || value_condition(options.prev_value.as_deref()).is_some();
        match self.transport.execute(&request).await {
            // Scripts match on this text of etcd's tool.
            Err(Error::Uncertain(failure)) if !is_conditional => Err(Error::Cluster(vec![failure])),
            response => response?.decode_keys(),
        }
    }

    /// Creates a key. Fails with error 105 if the key exists. `ttl` is in seconds.
    pub async fn create(
        &self,
        key: &str,
        value: impl AsRef<[u8]>,
        ttl: Option<u64>,
    ) -> Result<Response, Error> {
        self.set(key, value, &SetOptions { ttl, prev_exist: Some(false), ..SetOptions::default() }).await
    }

    /// Creates a key in the directory `dir`. The server uses the index as name, so the keys sort in
    /// the order of creation. `ttl` is in seconds.
    pub async fn create_in_order(
        &self,
        dir: &str,
        value: impl AsRef<[u8]>,
        ttl: Option<u64>,
    ) -> Result<Response, Error> {
        let ttl = ttl.map(|ttl| ttl.to_string());
        let ttl = ttl.as_ref().map(|ttl| ("ttl", ttl.as_bytes()));
        let form = encode::form(ttl.into_iter().chain([("value", value.as_ref())]));
        let request = Request {
            method: Method::POST,
            body: Some((FORM, form)),
            ..Request::get(encode::key_url_path(dir))
        };
        self.transport.execute(&request).await?.decode_keys()
    }

    /// Writes an existing key. The new TTL is `ttl` seconds; `None` removes the TTL.
    pub async fn update(
        &self,
        key: &str,
        value: impl AsRef<[u8]>,
        ttl: Option<u64>,
    ) -> Result<Response, Error> {
        self.set(key, value, &SetOptions { ttl, prev_exist: Some(true), ..SetOptions::default() }).await
    }

    /// Writes a key if the condition is met, and fails with error 101 otherwise. `ttl` is in
    /// seconds.
    pub async fn compare_and_swap(
        &self,
        key: &str,
        value: impl AsRef<[u8]>,
        condition: &Condition,
        ttl: Option<u64>,
    ) -> Result<Response, Error> {
        let Condition { value: prev_value, index: prev_index } = condition.clone();
        self.set(key, value, &SetOptions { ttl, prev_value, prev_index, ..SetOptions::default() }).await
    }

    /// Creates a directory. Fails with error 105 if the key exists. `ttl` is in seconds.
    pub async fn mkdir(&self, key: &str, ttl: Option<u64>) -> Result<Response, Error> {
        let options = SetOptions { ttl, prev_exist: Some(false), dir: true, ..SetOptions::default() };
        self.set(key, "", &options).await
    }

    /// Deletes a key; with `dir` or `recursive`, also a directory.
    pub async fn delete(&self, key: &str, options: &DeleteOptions) -> Result<Response, Error> {
        let mut pairs = Vec::new();
        if options.dir {
            pairs.push(("dir", "true".to_owned()));
        }
        pairs.extend(index_condition(options.prev_index));
        pairs.extend(value_condition(options.prev_value.as_deref()));
        if options.recursive {
            pairs.push(("recursive", "true".to_owned()));
        }
        let request = Request {
            method: Method::DELETE,
            query: encode::form(pairs),
            ..Request::get(encode::key_url_path(key))
        };
        self.transport.execute(&request).await?.decode_keys()
    }

    /// Deletes a key if the condition is met, and fails with error 101 otherwise.
    pub async fn compare_and_delete(&self, key: &str, condition: &Condition) -> Result<Response, Error> {
        let Condition { value: prev_value, index: prev_index } = condition.clone();
        self.delete(key, &DeleteOptions { prev_value, prev_index, ..DeleteOptions::default() }).await
    }
}

fn index_condition(index: Option<u64>) -> Option<(&'static str, String)> {
    index.filter(|&index| index != 0).map(|index| ("prevIndex", index.to_string()))
}

fn value_condition(value: Option<&str>) -> Option<(&'static str, String)> {
    value.filter(|value| !value.is_empty()).map(|value| ("prevValue", value.to_owned()))
}
