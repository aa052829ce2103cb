//! HTTP requests and responses, independent of the endpoint.

use super::error::{ApiError, EndpointError, Error};
use super::types::Response;
use crate::net::bootstrap;
use crate::text::deep_json;
use bytes::Bytes;
use reqwest::header::HeaderMap;
use reqwest::{Method, StatusCode};
use std::time::Duration;

/// A request that is about to be sent, for the `trace` function of a client.
#[derive(Debug)]
pub struct TracedRequest<'a> {
    /// `GET`, `PUT`, `POST` or `DELETE`.
    pub method: &'a str,
    /// The whole URL.
    pub url: &'a str,
    /// The body of a PUT or POST.
    pub body: Option<&'a str>,
}

#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) method: Method,
    /// Percent-encoded and absolute.
    pub(super) path: String,
    /// Percent-encoded; may be empty.
    pub(super) query: String,
    /// Content type and text.
    pub(super) body: Option<(&'static str, String)>,
    /// Whether the request waits for an event, so that no timeouts apply.
    pub(super) long_poll: bool,
    /// How long to wait for the first part of the body of a success.
    pub(super) body_timeout: Option<Duration>,
    /// When to ask the next endpoint, if there is one. The timeout of the client also applies.
    pub(super) attempt_timeout: Option<Duration>,
    /// Whether a late copy of this write can change nothing, so that it may be sent twice.
    pub(super) is_repeatable: bool,
}

impl Request {
    pub(super) fn get(path: impl Into<String>) -> Self {
        Self {
            method: Method::GET,
            path: path.into(),
            query: String::new(),
            body: None,
            long_poll: false,
            body_timeout: None,
            attempt_timeout: None,
            is_repeatable: false,
        }
    }

    /// Whether the request must not be sent again if a member may have received it.
    pub(super) fn is_sent_once(&self) -> bool {
        self.method != Method::GET && !self.is_repeatable
    }
}

/// A complete response. If the connection of a long poll breaks after the headers, the body is
/// empty.
#[derive(Debug)]
pub(super) struct HttpResponse {
    pub(super) endpoint: String,
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
    /// The open response, if [`Request::body_timeout`] has passed. Boxed, because it is rare.
    pub(super) unfinished: Option<Box<reqwest::Response>>,
}

impl HttpResponse {
    /// The text of a header; empty if the header is missing.
    pub(super) fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or("")
    }

    /// The number in a header; 0 if the header is missing.
    pub(super) fn header_number(&self, name: &str) -> u64 {
        self.header(name).parse().unwrap_or(0)
    }

    /// Returns a failure if no member would send this response, as when a proxy has lost its member and answers 404.
    pub(super) fn foreign_to(&self, request: &Request) -> Option<EndpointError> {
        let is_from_member = bootstrap::is_shown(&self.headers)
            || ["x-etcd-cluster-id", "x-etcd-index"].iter().any(|name| self.headers.contains_key(*name))
            || self.has_body_of_member();
        let is_foreign = request.path.starts_with("/v2/") && !is_from_member;
        is_foreign.then(|| EndpointError::foreign(&self.endpoint, self.status))
    }

    /// A proxy may remove the headers of a member.
    fn has_body_of_member(&self) -> bool {
        if !self.status.is_success() {
            return serde_json::from_slice::<ApiError>(&self.body).is_ok();
        }
        self.status == StatusCode::NO_CONTENT
            || self.body.starts_with(b"{")
            || self.header("content-type").starts_with("application/json")
    }

    /// The error for a response that is not one of the v2 API.
    pub(super) fn invalid(&self, reason: &dyn std::fmt::Display) -> Error {
        Error::InvalidResponse { endpoint: self.endpoint.clone(), reason: reason.to_string() }
    }

    /// Decodes the response to a keys request.
    pub(super) fn decode_keys(&self) -> Result<Response, Error> {
        self.decode_with(|body| serde_json::from_slice(body).map_err(|error| error.to_string()))
    }

    /// The same for a recursive listing.
    pub(super) fn decode_tree(&self) -> Result<Response, Error> {
        self.decode_with(|body| deep_json::parse(body, std::convert::identity))
    }

    fn decode_with(&self, parse: fn(&[u8]) -> Result<Response, String>) -> Result<Response, Error> {
        if !matches!(self.status.as_u16(), 200 | 201) {
            let error: ApiError = serde_json::from_slice(&self.body).map_err(|error| self.invalid(&error))?;
            return Err(Error::Api(error));
        }
        let mut response = parse(&self.body).map_err(|error| self.invalid(&error))?;
        response.etcd_index = self.header_number("x-etcd-index");
        response.raft_index = self.header_number("x-raft-index");
        response.raft_term = self.header_number("x-raft-term");
        self.header("x-etcd-cluster-id").clone_into(&mut response.cluster_id);
        Ok(response)
    }
}
