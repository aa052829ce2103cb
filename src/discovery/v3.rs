//! Requests to a discovery service with the v3 API, with retries.

use super::error::DiscoveryError;
use super::redact::redact;
use super::registry::{Registration, Registry, parse_size};
use super::service::{LOG_INTERVAL, Timing};
use super::settings::{V3Settings, directory};
use crate::proto::v3::etcdserverpb as pb;
use crate::tls::{ClientFiles, ClientTls, log_warning};
use crate::v3_client::{
    Call, Client, Credentials, Endpoint, Failure, Kind, RetryPolicy, Settings, Timeouts, decode, origin,
    uses_tls,
};
use bytes::Bytes;
use futures_util::StreamExt as _;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use prost::Message;
use reqwest::Url;
use std::sync::Arc;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

/// Upper bound of the registrations that are read. The oldest ones form the cluster.
const REGISTRATIONS_MAX: i64 = 4096;

/// A client for one token.
pub(super) struct V3Service {
    settings: Box<V3Settings>,
    client: Arc<Client>,
    timing: Timing,
    /// Whether the service has returned a usable response. If it has, the settings are right and later
    /// errors are temporary.
    contacted: bool,
    started: Instant,
}

impl V3Service {
    pub(super) fn new(settings: &V3Settings, timing: Timing) -> Result<Self, DiscoveryError> {
        let bad = |reason| DiscoveryError::BadSettings { reason };
        let parse = |name: &String| {
            crate::text::user_input::endpoint(name, settings.prefers_tls())
                .map_err(|reason| bad(format!("-discovery-endpoints has {:?}: {reason}", redact(name))))
        };
        let endpoints: Vec<Url> = settings.endpoints.iter().map(parse).collect::<Result<_, _>>()?;
        if endpoints.is_empty() {
            return Err(bad("-discovery-endpoints is empty".to_owned()));
        }
        let tls = endpoints.iter().any(uses_tls).then(|| tls(settings)).transpose().map_err(bad)?;
        let in_url = crate::text::user_input::login(&endpoints, &endpoints);
        let login = settings.credentials().or(in_url.as_ref().map(|(name, password)| (&**name, &**password)));
        let credentials = login.map(|(name, password)| Credentials::password(name, password));
        let timeouts = Timeouts {
            tcp: settings.dial_timeout,
            // TCP, TLS and the first call take up to four round trips.
            connection: settings.dial_timeout.saturating_add(settings.request_timeout),
            response: settings.request_timeout,
            ..Timeouts::default()
        };
        let client = Client::new(
            endpoints.into_iter().map(Endpoint::from).collect(),
            Settings {
                tls: tls.unwrap_or_default(),
                credentials: credentials.unwrap_or_default(),
                timeouts,
                retry_policy: RetryPolicy::OneRound,
                may_repeat: |status, _| !is_permanent(status),
                follows_members: false,
                trace: |_| {},
            },
            crate::tls::log_warning,
        );
        Ok(Self {
            settings: Box::new(settings.clone()),
            client,
            timing,
            contacted: false,
            started: Instant::now(),
        })
    }

    /// Reads the registrations. Also returns the revision of the service at that time.
    pub(super) async fn registry(&mut self) -> Result<(Registry, Option<u64>), DiscoveryError> {
        const RANGE: &str = "/etcdserverpb.KV/Range";
        let url = self.settings.display_url();
        let request = pb::RangeRequest { key: self.key("_config/size"), ..Default::default() };
        let size: pb::RangeResponse = self.request(RANGE, &request).await?;
        let Some(size) = size.kvs.first() else { return Err(DiscoveryError::TokenMissing { url }) };
        let size = text(&size.value);
        let Some(size) = parse_size(&size) else { return Err(DiscoveryError::SizeBad { url, size }) };
        let (key, range_end) = self.members();
        let prefix = key.len();
        let request = pb::RangeRequest {
            key,
            range_end,
            limit: REGISTRATIONS_MAX,
            sort_order: pb::range_request::SortOrder::Ascend.into(),
            sort_target: pb::range_request::SortTarget::Create.into(),
            ..Default::default()
        };
        let members: pb::RangeResponse = self.request(RANGE, &request).await?;
        let registrations = members.kvs.iter().map(|pair| Registration {
            id: text(pair.key.get(prefix..).unwrap_or_default()),
            value: text(&pair.value),
            created: pair.create_revision.unsigned_abs(),
        });
        let revision = members.header.map(|header| header.revision.unsigned_abs());
        Ok((Registry::sorted(&url, size, registrations.collect()), revision))
    }

    /// Creates the registration of the member `id`. Returns `false` if the key exists, also if an
    /// earlier attempt whose response was lost has created it.
    pub(super) async fn register(&mut self, id: u64, value: &str) -> Result<bool, DiscoveryError> {
        self.put_if_created(CompareResult::Equal, &format!("members/{id:x}"), value).await
    }

    /// Replaces the registration of the member `id`, if there is one.
    pub(super) async fn update(&mut self, id: u64, value: &str) -> Result<(), DiscoveryError> {
        self.put_if_created(CompareResult::Greater, &format!("members/{id:x}"), value).await.map(drop)
    }

    /// Creates the size of the token, unless the key exists.
    pub(super) async fn create_size(&mut self, size: usize) -> Result<(), DiscoveryError> {
        self.put_if_created(CompareResult::Equal, "_config/size", &size.to_string()).await.map(drop)
    }

    /// Writes a key of the token if its `create_revision` has this relation to 0.
    async fn put_if_created(
        &mut self,
        relation: CompareResult,
        name: &str,
        value: &str,
    ) -> Result<bool, DiscoveryError> {
        let key = self.key(name);
        let compare = pb::Compare {
            key: key.clone(),
            result: relation.into(),
            target: CompareTarget::Create.into(),
            target_union: Some(TargetUnion::CreateRevision(0)),
            ..Default::default()
        };
        let put = pb::PutRequest { key, value: value.to_owned().into(), ..Default::default() };
        let put = pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) };
        let request = pb::TxnRequest { compare: vec![compare], success: vec![put], failure: Vec::new() };
        Ok(self.request::<pb::TxnResponse>("/etcdserverpb.KV/Txn", &request).await?.succeeded)
    }

    /// Waits for a change of the registrations after `revision`. Also returns if the watch fails, but
    /// not before the poll interval has passed.
    pub(super) async fn wait_for_change(&self, revision: u64) {
        let started = Instant::now();
        match timeout(self.timing.watch, self.next_event(revision)).await {
            Ok(Ok(())) => return,
            Ok(Err(status)) => tracing::debug!(reason = status.message(), "discovery: a watch has failed"),
            Err(_) => {}
        }
        sleep(self.timing.poll_interval.saturating_sub(started.elapsed())).await;
    }

    async fn next_event(&self, revision: u64) -> Result<(), Status> {
        let (key, range_end) = self.members();
        let start_revision = revision.cast_signed().saturating_add(1);
        let create = pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
        let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
        let call = Call::new("/etcdserverpb.Watch/Watch", Kind::Watch, &pb::WatchRequest { request_union });
        let started = self.client.start(&call).await;
        let (_created, mut responses) =
            started.map_err(|failures| Status::unavailable(describe(&failures)))?;
        while let Some(response) = responses.next().await {
            let response: pb::WatchResponse = decode(response?)?;
            if !response.events.is_empty() {
                return Ok(());
            }
            if response.canceled {
                break;
            }
        }
        Err(Status::unavailable("the service has ended it"))
    }

    fn key(&self, name: &str) -> Bytes {
        format!("{}/{name}", directory(&self.settings.token)).into()
    }

    /// The range of all registrations. `0` is the byte after `/`.
    fn members(&self) -> (Bytes, Bytes) {
        (self.key("members/"), self.key("members0"))
    }

    /// Sends a request to one endpoint after the other, until there is a response or a permanent error.
    async fn request<R: Message + Default>(
        &mut self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<R, DiscoveryError> {
        let call = Call::new(path, Kind::Repeatable, request);
        let url = self.settings.display_url();
        let mut delay = self.timing.backoff_min;
        let mut logged: Option<Instant> = None;
        loop {
            let reason = match self.client.start(&call).await.map(|(response, _)| decode(response)) {
                Ok(Ok(response)) => {
                    self.contacted = true;
                    return Ok(response);
                }
                Ok(Err(invalid)) => {
                    self.client.members.leave();
                    invalid.message().to_owned()
                }
                Err(failures) => match failures.last() {
                    Some((_, Failure::Login(status) | Failure::Sent(status))) if is_permanent(status) => {
                        return Err(DiscoveryError::Refused { url, reason: status.message().to_owned() });
                    }
                    _ => describe(&failures),
                },
            };
            let waited = self.started.elapsed();
            if !self.contacted && waited + delay > self.timing.first_contact {
                return Err(DiscoveryError::Unreachable { url, waited, reason });
            }
            if !self.contacted || logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                tracing::warn!(%url, %reason, retry_in = ?delay, "discovery: no answer");
                logged = Some(Instant::now());
            }
            sleep(delay).await;
            delay = (delay * 2).min(self.timing.backoff_max);
        }
    }
}

fn tls(settings: &V3Settings) -> Result<ClientTls, String> {
    if settings.cert.is_some() != settings.key.is_some() {
        return Err("-discovery-cert and -discovery-key need each other".to_owned());
    }
    let identity = settings.cert.as_ref().zip(settings.key.as_ref());
    let files = ClientFiles::read(settings.cacert.as_ref(), identity, log_warning);
    let files = Some(files.map_err(|error| error.to_string())?);
    Ok(ClientTls { files, accepts_any_server: settings.skips_verification, ..ClientTls::default() })
}

/// Whether the service has refused the request itself, so that neither time nor another member helps.
fn is_permanent(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated | Code::Unimplemented
    )
}

fn describe(failures: &[(Url, Failure)]) -> String {
    let reasons = failures.iter().map(|(endpoint, failure)| match failure {
        Failure::Settings(reason) => reason.clone(),
        Failure::NotSent(unreachable) => unreachable.text.clone(),
        Failure::Login(status) | Failure::Sent(status) if status.code() == Code::DeadlineExceeded => {
            format!("{} does not respond", origin(endpoint))
        }
        Failure::Login(status) | Failure::Sent(status) => status.message().to_owned(),
    });
    reasons.collect::<Vec<_>>().join("; ")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim().to_owned()
}
