//! Receives a backup from one of several members.

use super::MAGIC;
use super::error::BackupError;
use super::read::BackupReader;
use super::stopped::stopped_state;
use crate::history::{HistoryId, Relation};
use crate::member::{BackendError, bootstrap_of};
use crate::net::body;
use crate::proto::state::record::Body;
use crate::storage::{DataDir, Owner, StorageError};
use crate::text::root_cause;
use crate::text::setting::{Audience, Remedy};
use crate::v2_client::Client;
use bytes::Bytes;
use reqwest::StatusCode;
use std::io::Cursor;
use std::path::{Path, PathBuf};
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the member may send nothing. A linearizable read fails earlier.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The members that are asked for a backup.
pub(crate) struct Source<'a> {
    client: &'a Client,
    /// Not empty.
    endpoints: Vec<String>,
    /// Whether the state of the member itself is enough.
    pub(crate) local: bool,
    /// Members of other clusters are skipped.
    pub(crate) cluster_id: Option<u64>,
    /// The data directory, and the client URLs of its member.
    owner: Option<(PathBuf, Vec<String>)>,
    /// How long a member may take to begin its response.
    pub(crate) timeout: Duration,
    pub(crate) audience: Audience,
    warn: fn(&str),
}

impl<'a> Source<'a> {
    pub(crate) fn of(client: &'a Client, warn: fn(&str)) -> Self {
        Self {
            client,
            endpoints: client.endpoint_names(),
            local: false,
            cluster_id: None,
            owner: None,
            timeout: CONNECT_TIMEOUT + IDLE_TIMEOUT,
            audience: Audience::Operator,
            warn,
        }
    }

    pub(crate) fn restrict_to(&mut self, data_dir: &Path, has_endpoints: bool) -> Result<(), BackupError> {
        let found = Owner::of(data_dir).map_err(|error| error.to_string());
        let owner = match found.and_then(|owner| owner.ok_or("it is no data directory of quorate".to_owned()))
        {
            Ok(owner) => owner,
            Err(reason) if has_endpoints => {
                (self.warn)(&format!("{}: {reason}. Saving the cluster of --endpoints", data_dir.display()));
                return Ok(());
            }
            Err(reason) => {
                let reason =
                    format!("{reason}. Name the directory of the member, or the cluster with --endpoints");
                return Err(BackupError::State { path: data_dir.to_owned(), reason });
            }
        };
        self.cluster_id = Some(owner.cluster_id);
        self.owner = Some((data_dir.to_owned(), owner.client_urls.clone()));
        if !has_endpoints && !owner.client_urls.is_empty() {
            self.endpoints.clear();
        }
        for url in owner.client_urls {
            if !self.endpoints.contains(&url) {
                self.endpoints.push(url);
            }
        }
        Ok(())
    }

    /// Passes the backup of the first member that answers to `write`, in pieces. Returns the URL of the
    /// member.
    pub(crate) async fn download(
        &self,
        mut write: impl FnMut(&[u8]) -> Result<(), BackupError>,
    ) -> Result<String, BackupError> {
        let (mut failure, mut without_quorum): (Option<BackupError>, _) = (None, None);
        for endpoint in &self.endpoints {
            if let Some(earlier) = &failure {
                (self.warn)(&earlier.to_string());
            }
            let broken = |reason| BackupError::Member { endpoint: endpoint.clone(), reason };
            match self.begin(endpoint).await {
                Ok((start, mut response)) => {
                    write(&start)?;
                    while let Some(chunk) = next_chunk(&mut response).await.map_err(broken)? {
                        write(&chunk)?;
                    }
                    return Ok(endpoint.clone());
                }
                Err(Refusal::NoQuorum(reason)) => {
                    without_quorum = Some(broken(reason.clone()));
                    failure = Some(broken(reason));
                }
                Err(Refusal::Other(reason)) => failure = Some(broken(reason)),
            }
        }
        let failure = failure.expect("there is at least one endpoint");
        // Without a quorum, the other members are usually down, and only this error has the remedy.
        let Some(without_quorum) = without_quorum else { return Err(failure) };
        if failure.to_string() != without_quorum.to_string() {
            (self.warn)(&failure.to_string());
        }
        Err(without_quorum)
    }

    /// Receives a backup until its head shows the cluster. Returns these bytes, and the rest.
    async fn begin(&self, endpoint: &str) -> Result<(Bytes, reqwest::Response), Refusal> {
        let mut response = self.request(endpoint).await?;
        let mut start = Vec::new();
        while lacks_head(&start) {
            start.extend(next_chunk(&mut response).await?.ok_or("it sent no complete backup")?);
        }
        let start = Bytes::from(start);
        let reader = BackupReader::new(Path::new("its response"), Box::new(Cursor::new(start.clone())));
        let first =
            reader.and_then(|mut reader| reader.next().transpose()).map_err(|error| error.to_string())?;
        let Some(Body::Head(head)) = first.and_then(|record| record.body) else {
            return Err("its backup has no head".into());
        };
        if let Some(expected) = self.cluster_id.filter(|id| *id != head.cluster_id) {
            return Err(format!(
                "it is in cluster {:x}, but the data directory in {expected:x}",
                head.cluster_id
            )
            .into());
        }
        let bootstrap = head.membership.map_or(0, |membership| bootstrap_of(&membership.foundings));
        if Relation::between(HistoryId::at_bootstrap(bootstrap), self.replaced_bootstrap(endpoint))
            == Relation::Other
        {
            return Err("it has the cluster ID of the data directory, but was bootstrapped separately".into());
        }
        if let Some(omitted) =
            response.headers().get(super::OMITTED_HEADER).and_then(|text| text.to_str().ok())
        {
            (self.warn)(&super::omission_warning("backup", omitted));
        }
        Ok((start, response))
    }

    /// If the member of the data directory does not run, a wiped cluster with the same ID may answer at its address.
    /// Only then does this load the directory, and return its bootstrap.
    fn replaced_bootstrap(&self, endpoint: &str) -> Option<HistoryId> {
        let (data_dir, _) = self.owner.as_ref().filter(|(_, urls)| urls.iter().any(|url| url == endpoint))?;
        if DataDir::is_locked(data_dir) {
            return None;
        }
        match stopped_state(data_dir) {
            Ok(state) => HistoryId::at_bootstrap(bootstrap_of(&state.foundings)),
            Err(BackupError::DataDir(StorageError::Locked { .. })) => None,
            Err(error) => {
                (self.warn)(&format!("cannot check that {endpoint} has the data of this directory: {error}"));
                None
            }
        }
    }

    async fn request(&self, endpoint: &str) -> Result<reqwest::Response, Refusal> {
        self.client.await_lookup().await;
        let request = self.client.backup_request(endpoint, !self.local).map_err(|error| error.to_string())?;
        let response = tokio::time::timeout(self.timeout, request.send()).await;
        let mut response = response
            .map_err(|_| "no answer".to_owned())?
            .map_err(|error| crate::tls::explain(&error).unwrap_or_else(|| root_cause(&error)))?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let body = next_chunk(&mut response).await?.unwrap_or_default();
        let json = serde_json::from_slice::<serde_json::Value>(&body).unwrap_or_default();
        match (status, json["message"].as_str()) {
            // A peer port says what it is.
            (StatusCode::NOT_FOUND | StatusCode::BAD_REQUEST, Some(message)) => return Err(message.into()),
            (StatusCode::UNAUTHORIZED, Some(message)) => {
                return Err(format!("{message}: a backup needs the root role").into());
            }
            (StatusCode::NOT_FOUND, None) => {
                return Err("this server has no backups; it is an etcd".into());
            }
            _ => {}
        }
        let reason = format!("{status}: {}", String::from_utf8_lossy(&body).trim());
        let lacks_quorum = [BackendError::NoLeader, BackendError::Timeout]
            .iter()
            .any(|error| reason.contains(&error.to_string()));
        let remedy = Remedy::LocalBackup.text(self.audience);
        Err(if lacks_quorum && !self.local {
            Refusal::NoQuorum(format!("{reason}. {remedy}"))
        } else {
            reason.into()
        })
    }
}

/// Why a member has not begun a backup.
enum Refusal {
    /// The text names the way to a backup without a quorum.
    NoQuorum(String),
    Other(String),
}

impl<T: Into<String>> From<T> for Refusal {
    fn from(reason: T) -> Self {
        Self::Other(reason.into())
    }
}

/// Whether these bytes may be a backup that ends within its first record.
fn lacks_head(start: &[u8]) -> bool {
    let Some(records) = start.strip_prefix(MAGIC) else { return start.len() < MAGIC.len() };
    records.split_first_chunk().is_none_or(|(length, head)| head.len() < u32::from_le_bytes(*length) as usize)
}

async fn next_chunk(response: &mut reqwest::Response) -> Result<Option<Bytes>, String> {
    body::next_piece(response, IDLE_TIMEOUT).await.map_err(|error| error.to_string())
}
