//! The query and the errors of the routes for archives, undo, limits and self-healing.

use crate::frontend::http::compat::form;
use crate::frontend::http::response::{self, Response};
use crate::frontend::shared::access::Refusal;
use crate::member::BackendError;
use hyper::StatusCode;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

/// Why a request was not served.
pub(super) struct Failure(StatusCode, String);

impl Failure {
    pub(super) fn new(status: StatusCode, text: impl Display) -> Self {
        Self(status, text.to_string())
    }

    pub(super) fn invalid(text: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, text)
    }

    pub(super) fn respond(self) -> Response {
        response::message(self.0, &self.1)
    }
}

impl From<BackendError> for Failure {
    fn from(error: BackendError) -> Self {
        let is_lasting =
            matches!(error, BackendError::UnsupportedByMembers | BackendError::UpgradeNotFinished);
        Self::new(if is_lasting { StatusCode::CONFLICT } else { StatusCode::SERVICE_UNAVAILABLE }, error)
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        let (status, text) = refusal.describe();
        Self(status, text)
    }
}

/// The parameters of a query.
pub(super) struct Parameters(BTreeMap<Vec<u8>, Vec<u8>>);

impl Parameters {
    /// Fails for a name that is not `known`, so that a typing error does not go unnoticed.
    pub(super) fn parse(query: Option<&str>, known: &[&str]) -> Result<Self, Failure> {
        let mut all = BTreeMap::new();
        form::pairs(query.unwrap_or_default().as_bytes(), |name, value| {
            all.insert(name.into_owned(), value.into_owned());
        })
        .map_err(Failure::invalid)?;
        match all.keys().find(|name| !known.iter().any(|known| known.as_bytes() == *name)) {
            Some(name) => Err(Failure::invalid(format!("the parameter {} is unknown", name.escape_ascii()))),
            None => Ok(Self(all)),
        }
    }

    /// Empty if the parameter is missing.
    pub(super) fn bytes(&self, name: &str) -> &[u8] {
        self.0.get(name.as_bytes()).map_or(&[], Vec::as_slice)
    }

    pub(super) fn get<T: FromStr>(&self, name: &str) -> Result<Option<T>, Failure> {
        let Some(bytes) = self.0.get(name.as_bytes()) else { return Ok(None) };
        let value = str::from_utf8(bytes).ok().and_then(|text| text.parse().ok());
        value.map(Some).ok_or_else(|| Failure::invalid(format!("the parameter {name} is invalid")))
    }
}
