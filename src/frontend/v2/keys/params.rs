//! Parses the parameters of `/v2/keys`.
//!
//! As in etcd, every known parameter is checked for every method, in a fixed order, and unknown
//! parameters are ignored. The parameters of `extensions` are only checked for requests that use
//! them.
//!
//! Deliberate differences from etcd:
//! - Reads are linearizable unless the client sends `quorum=false`. Those without `quorum` return the
//!   state of this member if there is no leader.
//! - A `ttl` above [`MAX_TTL_SECONDS`] is reduced to this maximum. In etcd, it overflows and makes
//!   the key permanent.

use super::extensions::{self, Contents, PageRequest};
use super::fields::{Fields, boolean, invalid, number};
use crate::frontend::http::compat::form::FormError;
use crate::member::{Consistency, WatchRequest};
use crate::store::{Command, Compare, ErrorCode, Key, StoreError};
use bytes::Bytes;
use hyper::Method;
use std::borrow::Cow;
use std::time::Duration;

/// The longest time to live, in seconds: about 7,900 years, so that the year of `expiration` has
/// four digits.
pub(crate) const MAX_TTL_SECONDS: u64 = 250_000_000_000;

/// A request for a key.
#[derive(Clone, Debug)]
pub(crate) enum KeysRequest {
    Read(ReadRequest),
    /// Wait for a change of the key.
    Watch {
        watch: WatchRequest,
        /// Maximum time to wait.
        timeout: Option<Duration>,
    },
    Write {
        command: Command,
        /// Omit the nodes from a successful response.
        no_value_on_success: bool,
    },
}

impl KeysRequest {
    pub(crate) fn key(&self) -> &Key {
        match self {
            Self::Read(read) => &read.key,
            Self::Watch { watch, .. } => &watch.key,
            Self::Write { command, .. } => command.key(),
        }
    }
}

/// A read of a key or directory.
#[derive(Clone, Debug)]
pub(crate) struct ReadRequest {
    pub(crate) key: Key,
    /// Include everything below the directory, not only its children.
    pub(crate) recursive: bool,
    pub(crate) consistency: Consistency,
    /// Omit the values.
    pub(crate) keys_only: bool,
    pub(crate) contents: Contents,
    /// Return only this page of the directory.
    pub(crate) page: Option<PageRequest>,
}

/// The HTTP methods of `/v2/keys`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeysMethod {
    Get,
    Head,
    Put,
    Post,
    Delete,
}

impl KeysMethod {
    /// The method of a request that the route allows.
    pub(crate) fn of(method: &Method) -> Self {
        match *method {
            Method::HEAD => Self::Head,
            Method::PUT => Self::Put,
            Method::POST => Self::Post,
            Method::DELETE => Self::Delete,
            _ => Self::Get,
        }
    }
}

/// Parses a request. `form` is the body of a `PUT` or `POST`, empty if the body is not a form.
pub(crate) fn parse(
    method: KeysMethod,
    key: Key,
    query: &str,
    form: &Bytes,
) -> Result<KeysRequest, StoreError> {
    let fields = Fields::collect(query.as_bytes(), form).map_err(|error| invalid_form(&error))?;
    let options = Options::parse(method, &fields)?;
    Ok(match method {
        // As in etcd, `quorum=true` turns a watch into a read.
        KeysMethod::Get if options.wait && options.quorum != Some(true) => {
            let timeout = extensions::wait_timeout(&fields)?;
            let Options { recursive, stream, wait_index: since, .. } = options;
            KeysRequest::Watch { watch: WatchRequest { key, recursive, stream, since }, timeout }
        }
        KeysMethod::Get | KeysMethod::Head => {
            let consistency = match options.quorum {
                Some(false) => Consistency::Local,
                Some(true) => Consistency::Linearizable,
                None => Consistency::FailFast,
            };
            let keys_only = boolean("\"keysOnly\"", fields.keys_only.as_deref())?.unwrap_or(false);
            let page = extensions::page(&key, &fields)?;
            let contents = extensions::contents(&fields, options.recursive)?;
            let recursive = options.recursive;
            KeysRequest::Read(ReadRequest { key, recursive, consistency, keys_only, contents, page })
        }
        KeysMethod::Put | KeysMethod::Post | KeysMethod::Delete => KeysRequest::Write {
            no_value_on_success: options.no_value_on_success && method != KeysMethod::Delete,
            command: command(method, key, &options, fields, form),
        },
    })
}

/// The error for an invalid form.
pub(crate) fn invalid_form(error: &FormError) -> StoreError {
    invalid(ErrorCode::InvalidForm, error.to_string())
}

fn command(method: KeysMethod, key: Key, options: &Options, fields: Fields<'_>, form: &Bytes) -> Command {
    let Options { dir, ttl, refresh, prev_index, .. } = *options;
    let value = to_bytes(fields.value, form);
    let compare = Compare { prev_value: to_bytes(fields.prev_value, form), prev_index };
    let conditional = compare.prev_index > 0 || !compare.prev_value.is_empty();
    match (method, options.prev_exist) {
        (KeysMethod::Post, _) => Command::CreateInOrder { key, value, dir, ttl },
        (KeysMethod::Delete, _) if conditional => Command::CompareAndDelete { key, compare },
        (KeysMethod::Delete, _) => Command::Delete { key, dir, recursive: options.recursive },
        (_, Some(false)) => Command::Create { key, value, dir, ttl, refresh },
        (_, _) if conditional => Command::CompareAndSwap { key, compare, value, ttl, refresh },
        (_, Some(true)) => Command::Update { key, value, ttl, refresh },
        (_, None) => Command::Set { key, value, dir, ttl, refresh },
    }
}

/// Converts a parameter to [`Bytes`]. A large value shares the memory of the form. A small value is
/// copied, because otherwise a few stored bytes would keep a whole receive buffer in memory.
fn to_bytes(text: Option<Cow<'_, [u8]>>, form: &Bytes) -> Bytes {
    const SHARED_MIN: usize = 16 * 1024;
    match text {
        None => Bytes::new(),
        Some(Cow::Owned(owned)) => owned.into(),
        Some(Cow::Borrowed(slice))
            if slice.len() >= SHARED_MIN && form.as_ptr_range().contains(&slice.as_ptr()) =>
        {
            form.slice_ref(slice)
        }
        Some(Cow::Borrowed(slice)) => Bytes::copy_from_slice(slice),
    }
}

/// The parsed parameters, except for `value`, `prevValue` and those of `extensions`.
struct Options {
    prev_index: u64,
    wait_index: u64,
    recursive: bool,
    wait: bool,
    dir: bool,
    quorum: Option<bool>,
    stream: bool,
    no_value_on_success: bool,
    /// In milliseconds.
    ttl: Option<u64>,
    prev_exist: Option<bool>,
    refresh: bool,
}

impl Options {
    /// Parses and checks the parameters. The client gets the error of the first check that fails,
    /// so the order is the same as in etcd.
    fn parse(method: KeysMethod, fields: &Fields<'_>) -> Result<Self, StoreError> {
        let prev_index = number(ErrorCode::IndexNaN, "prevIndex", fields.prev_index.as_deref())?.unwrap_or(0);
        let wait_index = number(ErrorCode::IndexNaN, "waitIndex", fields.wait_index.as_deref())?.unwrap_or(0);
        let recursive = boolean("\"recursive\"", fields.recursive.as_deref())?.unwrap_or(false);
        boolean("\"sorted\"", fields.sorted.as_deref())?; // directories are always sorted
        let wait = boolean("\"wait\"", fields.wait.as_deref())?.unwrap_or(false);
        let dir = boolean("\"dir\"", fields.dir.as_deref())?.unwrap_or(false);
        let quorum = boolean("\"quorum\"", fields.quorum.as_deref())?;
        let stream = boolean("\"stream\"", fields.stream.as_deref())?.unwrap_or(false);
        if wait && method != KeysMethod::Get {
            return Err(invalid(ErrorCode::InvalidField, "\"wait\" can only be used with GET requests"));
        }
        if fields.prev_value.as_deref().is_some_and(<[u8]>::is_empty) {
            return Err(invalid(ErrorCode::PrevValueRequired, "\"prevValue\" cannot be empty"));
        }
        let no_value_on_success =
            boolean("\"noValueOnSuccess\"", fields.no_value_on_success.as_deref())?.unwrap_or(false);
        let ttl = fields.ttl.as_deref().filter(|ttl| !ttl.is_empty());
        let ttl = number(ErrorCode::TtlNaN, "ttl", ttl)?.map(|seconds| seconds.min(MAX_TTL_SECONDS) * 1000);
        let prev_exist = boolean("prevExist", fields.prev_exist.as_deref())?;
        let refresh = boolean("refresh", fields.refresh.as_deref())?.unwrap_or(false);
        if refresh {
            if fields.value.as_deref().is_some_and(|value| !value.is_empty()) {
                return Err(invalid(ErrorCode::RefreshValue, "A value was provided on a refresh"));
            }
            if ttl.is_none() {
                return Err(invalid(ErrorCode::RefreshTtlRequired, "No TTL value set"));
            }
        }
        Ok(Self {
            prev_index,
            wait_index,
            recursive,
            wait,
            dir,
            quorum,
            stream,
            no_value_on_success,
            ttl,
            prev_exist,
            refresh,
        })
    }
}

#[cfg(test)]
#[path = "params_tests.rs"]
mod tests;
