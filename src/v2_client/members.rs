//! Requests about the cluster and its members.

use super::builder::Client;
use super::encode;
use super::error::{EndpointError, Error};
use super::http::{HttpResponse, Request};
use super::keys::FORM;
use super::transport::parse_endpoint;
use super::types::{CommandVersions, Member, Version};
use bytes::Bytes;
use reqwest::{Method, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// Content type of JSON.
pub(super) const JSON: &str = "application/json";

impl Client {
    /// Lists the members of the cluster.
    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        Ok(self.list_members().await?.1)
    }

    /// Also returns the endpoint that has responded.
    pub(super) async fn list_members(&self) -> Result<(String, Vec<Member>), Error> {
        let response = self.transport.execute(&Request::get("/v2/members")).await?;
        let members = decode::<MemberList>(&response)?.members;
        Ok((response.endpoint, members))
    }

    /// Returns the body of the response to a GET request.
    pub(crate) async fn page(&self, path: &str, query: &str) -> Result<String, Error> {
        let response =
            self.transport.execute(&Request { query: query.to_owned(), ..Request::get(path) }).await?;
        check_status(&response)?;
        String::from_utf8(response.body.to_vec()).map_err(|error| response.invalid(&error))
    }

    /// Returns the leader.
    pub async fn leader(&self) -> Result<Member, Error> {
        decode(&self.transport.execute(&Request::get("/v2/members/leader")).await?)
    }

    /// Adds a member with these peer URLs to the cluster. The new member must be started
    /// afterwards.
    pub async fn member_add(&self, peer_urls: &[String]) -> Result<Member, Error> {
        let request = with_urls(Method::POST, "/v2/members".to_owned(), peer_urls);
        decode(&self.transport.execute(&request).await?)
    }

    /// Removes the member with this ID (hexadecimal).
    pub async fn member_remove(&self, id: &str) -> Result<(), Error> {
        let path = format!("/v2/members{}", encode::key_path(id));
        let request = Request { method: Method::DELETE, ..Request::get(path) };
        check_status(&self.transport.execute(&request).await?)
    }

    /// Changes the peer URLs of the member with this ID (hexadecimal).
    pub async fn member_update(&self, id: &str, peer_urls: &[String]) -> Result<(), Error> {
        let path = format!("/v2/members{}", encode::key_path(id));
        check_status(&self.transport.execute(&with_urls(Method::PUT, path, peer_urls)).await?)
    }

    /// Asks the cluster to promote the learner with this ID (hexadecimal) to a voter when it has
    /// caught up.
    ///
    /// This is an extension of Quorate. The v2 API of etcd has no learners.
    pub async fn member_promote(&self, id: &str) -> Result<(), Error> {
        let path = format!("/v2/members{}/promote", encode::key_path(id));
        let request = Request { method: Method::POST, ..Request::get(path) };
        check_status(&self.transport.execute(&request).await?)
    }

    /// Creates a discovery token for a cluster of this size, and returns its URL.
    pub(crate) async fn new_discovery_url(&self, size: u32) -> Result<String, Error> {
        let request = Request { query: format!("size={size}"), ..Request::get("/new") };
        let response = self.transport.execute(&request).await?;
        check_status(&response)?;
        Ok(String::from_utf8_lossy(&response.body).trim().to_owned())
    }

    /// Returns which commands the cluster uses. This is an extension of Quorate.
    pub async fn command_versions(&self) -> Result<CommandVersions, Error> {
        decode(&self.transport.execute(&Request::get("/v2/upgrade")).await?)
    }

    /// Lets the cluster use all commands that all members support. This is an extension of Quorate.
    pub async fn finish_upgrade(&self) -> Result<CommandVersions, Error> {
        let request = Request { method: Method::POST, ..Request::get("/v2/upgrade") };
        decode(&self.transport.execute(&request).await?)
    }

    /// Returns the version of the server that responds first.
    pub async fn version(&self) -> Result<Version, Error> {
        let response = self.transport.execute(&Request::get("/version")).await?;
        if !response.status.is_success() {
            return Err(refused(&response));
        }
        let text = std::str::from_utf8(&response.body).map_err(|error| response.invalid(&error))?;
        // etcd 0.4 and 2.0 return plain text such as `etcd 0.4.6`.
        match text.trim().strip_prefix("etcd ") {
            Some(server) => Ok(Version { server: server.to_owned(), cluster: String::new() }),
            None => serde_json::from_str(text).map_err(|error| response.invalid(&error)),
        }
    }

    /// Returns whether the member at this endpoint is healthy. Does not ask other members.
    ///
    /// # Errors
    /// [`Error::Cluster`] with one entry if the member cannot be reached,
    /// [`Error::InvalidResponse`] if the response has another format.
    pub async fn health(&self, endpoint: &str) -> Result<bool, Error> {
        #[derive(Deserialize)]
        struct Health {
            health: Value,
        }
        // Some servers return the string "true", some the boolean.
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Value {
            Text(String),
            Bool(bool),
        }
        let endpoint = parse_endpoint(endpoint)?;
        let failed = |failure: EndpointError| Error::Cluster(vec![failure]);
        let response = self.transport.send_to(&endpoint, &Request::get("/health")).await?.map_err(failed)?;
        let health: Health =
            serde_json::from_slice(&response.body).map_err(|error| response.invalid(&error))?;
        Ok(match health.health {
            Value::Text(text) => text == "true",
            Value::Bool(healthy) => healthy,
        })
    }

    /// Asks the member at this endpoint whether it can be stopped without losing the quorum. Returns the
    /// reason if not. This is an extension of Quorate.
    ///
    /// # Errors
    /// Those of [`Client::health`].
    pub async fn ok_to_stop(&self, endpoint: &str) -> Result<Result<(), String>, Error> {
        let endpoint = parse_endpoint(endpoint)?;
        let failed = |failure: EndpointError| Error::Cluster(vec![failure]);
        let response =
            self.transport.send_to(&endpoint, &Request::get("/ok-to-stop")).await?.map_err(failed)?;
        let text = String::from_utf8_lossy(&response.body);
        match (response.status.as_u16(), text.split_once("failed: ")) {
            (200, _) => Ok(Ok(())),
            (503, Some((_, reason))) => Ok(Err(reason.trim_end().to_owned())),
            _ => Err(refused(&response)),
        }
    }

    /// Returns the JSON of a response of this endpoint, with any status.
    pub(crate) async fn json_at<T: DeserializeOwned>(&self, endpoint: &str, path: &'static str) -> Option<T> {
        let endpoint = parse_endpoint(endpoint).ok()?;
        let response = self.transport.send_to(&endpoint, &Request::get(path)).await.ok()?.ok()?;
        serde_json::from_slice(&response.body).ok()
    }

    /// Returns what the member at this endpoint is doing: the response to `/debug/requests`.
    ///
    /// # Errors
    /// Those of [`Client::health`].
    pub(crate) async fn activity<T: DeserializeOwned>(&self, endpoint: &str) -> Result<T, Error> {
        let endpoint = parse_endpoint(endpoint)?;
        let failed = |failure: EndpointError| Error::Cluster(vec![failure]);
        let request = Request::get("/debug/requests");
        decode(&self.transport.send_to(&endpoint, &request).await?.map_err(failed)?)
    }

    /// Prepares a request for a backup of the member at this endpoint. `quorum` is whether the backup
    /// must contain the last writes. The caller sends the request, because the response is too large to
    /// be kept in memory.
    pub(crate) fn backup_request(
        &self,
        endpoint: &str,
        quorum: bool,
    ) -> Result<reqwest::RequestBuilder, Error> {
        self.raw_request(Method::GET, endpoint, "/v2/backup", if quorum { "" } else { "quorum=false" })
    }

    /// Waits for a slow name server, so that it does not use up the time of the first request.
    pub(crate) async fn await_lookup(&self) {
        crate::net::resolver::await_first_answer(&self.transport.endpoints.urls()).await;
    }

    /// Sends a request to this endpoint, and returns the response with its body unread.
    ///
    /// The inner error says why the endpoint has not served the request.
    #[cfg(feature = "server")]
    pub(crate) async fn send_raw(
        &self,
        method: Method,
        endpoint: &str,
        (path, query): (&str, &str),
        body: Bytes,
    ) -> Result<Result<reqwest::Response, super::EndpointError>, Error> {
        let attempt = || async {
            let request = self.raw_request(method.clone(), endpoint, path, query)?;
            let url = parse_endpoint(endpoint)?;
            let (request, expected) = self.transport.expect_bootstrap(request.body(body.clone()), &url);
            Ok(match request.send().await {
                Ok(response) => {
                    self.transport.endpoints.observe(&url, expected, response.headers()).map(|()| response)
                }
                Err(error) => {
                    let text = crate::tls::explain(&error).unwrap_or_else(|| crate::text::root_cause(&error));
                    Err(super::EndpointError {
                        text,
                        ..super::EndpointError::connection(endpoint, &url, &error)
                    })
                }
            })
        };
        let status = |outcome: &Result<Result<reqwest::Response, _>, Error>| {
            Some(outcome.as_ref().ok()?.as_ref().ok()?.status())
        };
        self.transport.with_each_password(attempt, status).await
    }

    /// Prepares a request to this endpoint, with the certificates and credentials of the client.
    fn raw_request(
        &self,
        method: Method,
        endpoint: &str,
        path: &str,
        query: &str,
    ) -> Result<reqwest::RequestBuilder, Error> {
        let mut url = parse_endpoint(endpoint)?;
        url.set_path(&format!("{}{path}", url.path().trim_end_matches('/')));
        url.set_query(Some(query).filter(|query| !query.is_empty()));
        self.transport.builder(method, &url)
    }

    /// Sends a request for `/v2/migration` to the first member that responds. Returns the status and the
    /// body. `parameters` is a form. This is an extension of Quorate.
    ///
    /// # Errors
    /// [`Error::Cluster`] if no member responds.
    pub(crate) async fn migration(&self, method: Method, parameters: &str) -> Result<(u16, Bytes), Error> {
        let mut request = Request { method, ..Request::get("/v2/migration") };
        if request.method == Method::PUT {
            // The names of many directories do not fit into a URL.
            request.body = Some((FORM, parameters.to_owned()));
        } else {
            parameters.clone_into(&mut request.query);
        }
        let mut failures = Vec::new();
        for endpoint in self.transport.endpoints.urls().iter() {
            match self.transport.send_to(endpoint, &request).await? {
                Ok(response) => return Ok((response.status.as_u16(), response.body)),
                Err(failure) if request.is_sent_once() && !failure.was_not_executed() => {
                    return Err(Error::Uncertain(failure));
                }
                Err(failure) => failures.push(failure),
            }
        }
        Err(Error::Cluster(failures))
    }

    /// Replaces the endpoints by the client URLs that the members have announced.
    ///
    /// It leaves out the URLs that would give up TLS, and the loopback URLs of another machine. If none remains, the client
    /// keeps its endpoints. It returns to the one that has responded if a URL leads to another cluster.
    ///
    /// # Errors
    /// Those of [`Client::members`], and [`Error::NoEndpoints`] if no member has announced a URL.
    /// After an error, the endpoints are unchanged.
    pub async fn sync(&self) -> Result<(), Error> {
        let (responded, urls) = self.announced_urls().await?;
        if urls.is_empty() {
            return Err(Error::NoEndpoints);
        }
        self.transport.endpoints.adopt(parse_endpoint(&responded)?, urls);
        Ok(())
    }

    /// Returns the endpoint that has responded, and the client URLs that the members have announced.
    pub(super) async fn announced_urls(&self) -> Result<(String, Vec<Url>), Error> {
        let (responded, members) = self.list_members().await?;
        let urls = members.iter().flat_map(|member| &member.client_urls).map(|url| parse_endpoint(url));
        Ok((responded, urls.collect::<Result<_, _>>()?))
    }
}

/// The response to `/v2/members`.
#[derive(Deserialize)]
struct MemberList {
    #[serde(default)]
    members: Vec<Member>,
}

fn with_urls(method: Method, path: String, peer_urls: &[String]) -> Request {
    let body = serde_json::json!({ "peerURLs": peer_urls }).to_string();
    Request { method, body: Some((JSON, body)), ..Request::get(path) }
}

pub(super) fn decode<T: DeserializeOwned>(response: &HttpResponse) -> Result<T, Error> {
    check_status(response)?;
    serde_json::from_slice(&response.body).map_err(|error| response.invalid(&error))
}

pub(super) fn check_status(response: &HttpResponse) -> Result<(), Error> {
    if response.status.is_success() { Ok(()) } else { Err(refused(response)) }
}

/// The error for a rejected request. The body is `{"message": "..."}`, unless the server does not
/// know the path.
fn refused(response: &HttpResponse) -> Error {
    #[derive(Deserialize)]
    struct Message {
        message: String,
    }
    let status = response.status.as_u16();
    let message = serde_json::from_slice::<Message>(&response.body)
        .map_or_else(|_| format!("unexpected status code {status}"), |body| body.message);
    Error::Refused { status, message }
}
