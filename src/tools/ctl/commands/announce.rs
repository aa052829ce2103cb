//! `announce`: keeps a service registered while it runs, as a key with a lease.

use super::watch;
use crate::proto::v3::etcdserverpb as pb;
use crate::proto::v3::etcdserverpb::compare::{CompareTarget, TargetUnion};
use crate::proto::v3::etcdserverpb::request_op::Request;
use crate::proto::v3::etcdserverpb::watch_create_request::FilterType;
use crate::tools::cli::announcer::{self, Entry, Registry, Settings};
use crate::tools::ctl::cluster::Cluster;
use crate::tools::ctl::command::{Command, Context};
use crate::tools::ctl::error::{BAD_CONNECTION, Error, FAILED, Result};
use crate::tools::ctl::methods::{self, Method, Reply};
use crate::tools::ctl::settings::COMMAND_TIMEOUT;
use crate::v3_client::Call;
use bytes::Bytes;
use prost::Message;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// With a short TTL, a member still gets this long to answer.
const PATIENCE_MIN: Duration = Duration::from_secs(1);

const NOTES: &str = "\
It writes exactly KEY, renews its lease after a third of the TTL, and deletes it on SIGTERM or CTRL+C. While \
the check of the key /DIR/NAME fails, /DIR/_down/NAME says since when, and has the last line of the check's \
output. Programs that read all keys of the prefix see that key; --no-reason turns it off. A key without a / at \
its start has no such key, because Traefik would reject its whole configuration.";

pub(super) const COMMAND: Command = Command::new(
    "announce KEY VALUE",
    2..=2,
    "Keep a service registered until this command is stopped",
    |context| Box::pin(run(context)),
)
.flags(announcer::FLAGS)
.notes(NOTES);

async fn run(context: &Context<'_>) -> Result {
    let (key, value) = (context.line.text(0)?, context.line.text(1)?);
    if key.is_empty() {
        return Err(Error::bad_args("the key must not be empty"));
    }
    let mut settings = Settings::new(&context.line.flags).map_err(Error::bad_args)?;
    settings.stores_reason &= key.starts_with('/');
    let cluster = context.cluster().await?;
    let leases = Leases { cluster: &cluster, ttl: settings.ttl };

    // A wrong password or certificate must end the command. An outage must not.
    let probe = pb::RangeRequest { key: bytes(key), serializable: true, ..Default::default() };
    if let Err(error) = leases.call::<pb::RangeResponse>(methods::RANGE, &probe).await
        && (error.is("authentication failed, invalid user ID or password")
            || crate::tls::is_explained(&error.text))
    {
        return Err(error.with_code(BAD_CONNECTION));
    }
    let announced = announcer::run(&leases, key, value, &settings, announcer::stop_signal()?);
    cluster.lasting(Box::pin(announced)).await.map_err(|error| Error::new(FAILED, error))
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

#[derive(Clone, Copy)]
struct Leases<'a> {
    cluster: &'a Cluster,
    ttl: Duration,
}

impl Leases<'_> {
    /// Leaves a frozen member while there is still time to ask another one.
    async fn call<T: Message + Default>(self, method: Method, request: &impl Message) -> Result<T> {
        let patience = (self.ttl / 4).clamp(PATIENCE_MIN, COMMAND_TIMEOUT);
        let limit = self.cluster.settings.command_timeout.unwrap_or(patience);
        self.cluster.call_within(Call::new(method.path, method.kind, request), Some(limit)).await?.decode()
    }
}

impl<'a> Registry for Leases<'a> {
    type Entry = Leased<'a>;

    fn entry(&self, key: &str, value: &str) -> Leased<'a> {
        Leased { leases: *self, key: bytes(key), value: bytes(value), lease: None, seen: 0 }
    }

    async fn delete(&self, key: &str, value: Option<&str>) -> std::result::Result<(), String> {
        let has_value = value.map(|value| pb::Compare {
            key: bytes(key),
            target: CompareTarget::Value.into(),
            target_union: Some(TargetUnion::Value(bytes(value))),
            ..Default::default()
        });
        let delete =
            Request::RequestDeleteRange(pb::DeleteRangeRequest { key: bytes(key), ..Default::default() });
        let success = vec![pb::RequestOp { request: Some(delete) }];
        let request = pb::TxnRequest { compare: Vec::from_iter(has_value), success, failure: Vec::new() };
        match self.call::<pb::TxnResponse>(methods::TXN, &request).await {
            // A user who may only write cannot know whose key it is.
            Err(error) if !error.is("permission denied") => Err(error.text),
            _ => Ok(()),
        }
    }
}

struct Leased<'a> {
    leases: Leases<'a>,
    key: Bytes,
    value: Bytes,
    lease: Option<i64>,
    /// A revision at which the key existed.
    seen: i64,
}

impl Leased<'_> {
    /// Renews the lease, or gets a new one. Returns its ID and its TTL in seconds.
    async fn live_lease(&mut self) -> Result<(i64, i64)> {
        if let Some(id) = self.lease {
            let request = pb::LeaseKeepAliveRequest { id };
            let renewed: pb::LeaseKeepAliveResponse =
                self.leases.call(methods::LEASE_KEEP_ALIVE, &request).await?;
            if renewed.ttl > 0 {
                return Ok((id, renewed.ttl));
            }
        }
        let request = pb::LeaseGrantRequest { ttl: self.leases.ttl.as_secs().cast_signed(), id: 0 };
        let granted: pb::LeaseGrantResponse = self.leases.call(methods::LEASE_GRANT, &request).await?;
        self.lease = Some(granted.id);
        Ok((granted.id, granted.ttl))
    }

    /// Returns the present revision if the key has this value, and expires. Its lease may be that of an
    /// instance that replaces this one.
    async fn find(&self) -> Result<Option<i64>> {
        let request = pb::RangeRequest { key: self.key.clone(), ..Default::default() };
        let found: pb::RangeResponse = match self.leases.call(methods::RANGE, &request).await {
            // A user who may only write repeats the write.
            Err(error) if error.is("permission denied") => return Ok(None),
            found => found?,
        };
        let is_intact = found.kvs.iter().any(|pair| pair.value == self.value && pair.lease != 0);
        Ok(is_intact.then(|| found.header.unwrap_or_default().revision))
    }

    async fn register(&mut self) -> Result<Instant> {
        let (sent, earlier) = (Instant::now(), self.lease);
        let (lease, ttl) = self.live_lease().await?;
        let found = if earlier == Some(lease) { self.find().await? } else { None };
        self.seen = if let Some(revision) = found {
            revision
        } else {
            let (key, value) = (self.key.clone(), self.value.clone());
            let request = pb::PutRequest { key, value, lease, ..Default::default() };
            let put: pb::PutResponse = self.leases.call(methods::PUT, &request).await?;
            put.header.unwrap_or_default().revision
        };
        Ok(sent + Duration::from_secs(ttl.clamp(1, u32::MAX.into()).unsigned_abs()) / 3)
    }
}

impl Entry for Leased<'_> {
    async fn keep(&mut self) -> std::result::Result<Instant, String> {
        self.register().await.map_err(|error| error.text)
    }

    async fn removed(&mut self) {
        let request = pb::WatchCreateRequest {
            key: self.key.clone(),
            start_revision: self.seen.saturating_add(1),
            filters: vec![FilterType::Noput.into()],
            ..Default::default()
        };
        let deleted = Notify::new();
        let receive = async |_: &Reply, _: &pb::WatchResponse| {
            deleted.notify_one();
            Ok(())
        };
        tokio::select! {
            () = deleted.notified() => {}
            _ = Box::pin(watch::follow(self.leases.cluster, request, None, receive)) => std::future::pending().await,
        }
    }

    async fn release(&mut self) -> std::result::Result<(), String> {
        let Some(id) = self.lease else { return Ok(()) };
        let request = pb::LeaseRevokeRequest { id };
        match self.leases.call::<pb::LeaseRevokeResponse>(methods::LEASE_REVOKE, &request).await {
            Err(error) if !error.is("requested lease not found") => return Err(error.text),
            _ => self.lease = None,
        }
        Ok(())
    }
}
