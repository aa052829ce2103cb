//! The unparsed parameters of a request for a key, from its query and form, and parsers for their
//! values.

use crate::frontend::http::compat::form::{self, FormError};
use crate::store::{ErrorCode, StoreError};
use std::borrow::Cow;

/// The first value of each known parameter. Unknown parameters are ignored.
#[derive(Default)]
pub(super) struct Fields<'a> {
    pub(super) prev_index: Option<Cow<'a, [u8]>>,
    pub(super) wait_index: Option<Cow<'a, [u8]>>,
    pub(super) recursive: Option<Cow<'a, [u8]>>,
    pub(super) sorted: Option<Cow<'a, [u8]>>,
    pub(super) wait: Option<Cow<'a, [u8]>>,
    pub(super) dir: Option<Cow<'a, [u8]>>,
    pub(super) quorum: Option<Cow<'a, [u8]>>,
    pub(super) stream: Option<Cow<'a, [u8]>>,
    pub(super) prev_value: Option<Cow<'a, [u8]>>,
    pub(super) no_value_on_success: Option<Cow<'a, [u8]>>,
    pub(super) ttl: Option<Cow<'a, [u8]>>,
    pub(super) prev_exist: Option<Cow<'a, [u8]>>,
    pub(super) refresh: Option<Cow<'a, [u8]>>,
    pub(super) value: Option<Cow<'a, [u8]>>,
    pub(super) wait_timeout: Option<Cow<'a, [u8]>>,
    pub(super) limit: Option<Cow<'a, [u8]>>,
    pub(super) start: Option<Cow<'a, [u8]>>,
    pub(super) at_index: Option<Cow<'a, [u8]>>,
    pub(super) keys_only: Option<Cow<'a, [u8]>>,
    pub(super) hidden: Option<Cow<'a, [u8]>>,
    pub(super) raw: Option<Cow<'a, [u8]>>,
    pub(super) expiring: Option<Cow<'a, [u8]>>,
}

impl<'a> Fields<'a> {
    /// Collects the parameters. Those of the form take precedence over those of the query.
    pub(super) fn collect(query: &'a [u8], form: &'a [u8]) -> Result<Self, FormError> {
        let mut fields = Self::default();
        let form_result = form::pairs(form, |name, value| fields.insert(&name, value));
        let query_result = form::pairs(query, |name, value| fields.insert(&name, value));
        form_result.and(query_result).map(|()| fields)
    }

    fn insert(&mut self, name: &[u8], value: Cow<'a, [u8]>) {
        let field = match name {
            b"prevIndex" => &mut self.prev_index,
            b"waitIndex" => &mut self.wait_index,
            b"recursive" => &mut self.recursive,
            b"sorted" => &mut self.sorted,
            b"wait" => &mut self.wait,
            b"dir" => &mut self.dir,
            b"quorum" => &mut self.quorum,
            b"stream" => &mut self.stream,
            b"prevValue" => &mut self.prev_value,
            b"noValueOnSuccess" => &mut self.no_value_on_success,
            b"ttl" => &mut self.ttl,
            b"prevExist" => &mut self.prev_exist,
            b"refresh" => &mut self.refresh,
            b"value" => &mut self.value,
            b"waitTimeout" => &mut self.wait_timeout,
            b"limit" => &mut self.limit,
            b"start" => &mut self.start,
            b"atIndex" => &mut self.at_index,
            b"keysOnly" => &mut self.keys_only,
            b"hidden" => &mut self.hidden,
            b"raw" => &mut self.raw,
            b"expiring" => &mut self.expiring,
            _ => return,
        };
        field.get_or_insert(value);
    }
}

/// Parses an unsigned decimal number. Rejects a sign.
pub(super) fn number(code: ErrorCode, name: &str, text: Option<&[u8]>) -> Result<Option<u64>, StoreError> {
    let Some(text) = text else { return Ok(None) };
    let digits = std::str::from_utf8(text).ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
    match digits.and_then(|digits| digits.parse().ok()) {
        Some(number) => Ok(Some(number)),
        None => Err(invalid(code, format!("invalid value for \"{name}\""))),
    }
}

/// Parses a boolean like Go's `strconv.ParseBool`. The error contains `name` without added quotes,
/// because etcd quotes only some of the names.
pub(super) fn boolean(name: &str, text: Option<&[u8]>) -> Result<Option<bool>, StoreError> {
    match text {
        None => Ok(None),
        Some(b"1" | b"t" | b"T" | b"TRUE" | b"true" | b"True") => Ok(Some(true)),
        Some(b"0" | b"f" | b"F" | b"FALSE" | b"false" | b"False") => Ok(Some(false)),
        Some(_) => Err(invalid(ErrorCode::InvalidField, format!("invalid value for {name}"))),
    }
}

/// Creates the error for an invalid request. Its index is 0, because the store is not involved.
pub(crate) fn invalid(code: ErrorCode, cause: impl Into<String>) -> StoreError {
    StoreError::new(code, cause.into(), 0)
}
