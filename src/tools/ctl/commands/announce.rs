//! `announce`: keeps a service registered while it runs, as a key with a lease.

use super::watch;
use crate::proto::v3::etcdserverpb as pb;
use crate::proto::v3::etcdserverpb::compare::{CompareTarget, TargetUnion};
use crate::proto::v3::etcdserverpb::request_op::Request;
use crate::tools::cli::announcer::{
    self, Entry, HiddenReason, Reason, ReasonKey, Registry, Settings, V2Keys,
};
use crate::tools::cli::log::queue_stderr;
use crate::tools::cli::signals::stop_signal;
use crate::tools::ctl::cluster::Limited;
use crate::tools::ctl::command::{Command, Context};
use crate::tools::ctl::error::{BAD_CONNECTION, Error, FAILED, Result};
use crate::tools::ctl::methods::{LEASE_REVOKE, RANGE, TXN};
use crate::tools::ctl::settings::COMMAND_TIMEOUT;
use crate::tools::lookup::DOWN;
use crate::v3_client::Cause;
use crate::v3_client::{Caller as _, Registration};
use bytes::Bytes;
use std::time::Duration;
use tokio::time::Instant;

/// With a short TTL, a member still gets this long to answer.
const PATIENCE_MIN: Duration = Duration::from_secs(1);

const NOTES: &str = "\
It writes exactly KEY, renews its lease after a third of the TTL, and deletes it on SIGTERM or CTRL+C. While \
the check of the key /DIR/NAME fails, the hidden key /DIR/_down/NAME says since when, and has the last line of \
the check's output. Programs that list /DIR/ do not see it. Only the v2 API can hide a key; without it, the key is \
/_down/DIR/NAME. A key without a leading / has no such key.";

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
    announcer::refuse_comments(key, value).map_err(Error::bad_args)?;
    let mut settings = Settings::new(&context.line.flags).map_err(Error::bad_args)?;
    settings.stores_reason &= key.starts_with('/');
    queue_stderr()?;
    let cluster = context.lasting_cluster().await?;
    // Leaves a frozen member while there is still time to ask another one.
    let patience = (settings.ttl / 4).clamp(PATIENCE_MIN, COMMAND_TIMEOUT);
    let patience = cluster.settings.command_timeout.unwrap_or(patience);
    let calls = cluster.limited(patience);

    // A wrong password or certificate must end the command. An outage must not.
    let probe = pb::RangeRequest { key: bytes(key), serializable: true, ..Default::default() };
    if let Err(error) = calls.call::<pb::RangeResponse>(RANGE.path, RANGE.kind, &probe).await
        && (error.is("authentication failed, invalid user ID or password") || error.cause == Cause::Tls)
    {
        return Err(error.with_code(BAD_CONNECTION));
    }
    let leases = Leases { calls, ttl: settings.ttl };
    let v2_keys = cluster.v2_client(patience).map(|client| V2Keys::new(client, settings.ttl));
    let reason = UnlistedReason {
        hidden: v2_keys.as_ref().map(|keys| HiddenReason::new(keys, key)),
        outside: ReasonKey::new(&leases, format!("/{DOWN}{key}")),
        is_hidden: None,
    };
    let announced = announcer::run(&leases, reason, key, value, &settings, stop_signal()?);
    Box::pin(announced).await.map_err(|error| Error::new(FAILED, error))
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// Keeps the reason out of every list of the service's prefix, because libraries take each key there for an
/// instance. The hidden key is preferred, because the permission for that prefix covers it.
struct UnlistedReason<'a> {
    hidden: Option<HiddenReason<'a>>,
    outside: ReasonKey<'a, Leases<'a>>,
    /// `None` until a member has answered, and again when the service is up.
    is_hidden: Option<bool>,
}

impl<'a> UnlistedReason<'a> {
    /// Returns `None` if the reason belongs outside the prefix.
    async fn choose(&mut self) -> std::result::Result<Option<&mut HiddenReason<'a>>, String> {
        let Some(hidden) = &mut self.hidden else { return Ok(None) };
        if self.is_hidden.is_none() {
            self.is_hidden = Some(hidden.is_possible().await?);
        }
        Ok((self.is_hidden == Some(true)).then_some(hidden))
    }
}

impl Reason for UnlistedReason<'_> {
    async fn keep(&mut self, value: &str) -> std::result::Result<Instant, String> {
        match self.choose().await? {
            Some(hidden) => hidden.keep(value).await,
            None => self.outside.keep(value).await,
        }
    }

    async fn release(&mut self) {
        if let Some(hidden) = &mut self.hidden {
            hidden.release().await;
        }
        self.outside.release().await;
    }

    async fn delete(&mut self) {
        match self.choose().await {
            Ok(Some(hidden)) => hidden.delete().await,
            Ok(None) => self.outside.delete().await,
            Err(_) => {}
        }
        self.is_hidden = None;
    }
}

struct Leases<'a> {
    calls: Limited<'a>,
    ttl: Duration,
}

impl<'a> Registry for Leases<'a> {
    type Entry = Leased<'a>;

    fn entry(&self, key: &str, value: &str) -> Leased<'a> {
        Leased { calls: self.calls, registration: Registration::new(bytes(key), bytes(value), self.ttl) }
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
        match self.calls.call::<pb::TxnResponse>(TXN.path, TXN.kind, &request).await {
            // A user who may only write cannot know whose key it is.
            Err(error) if !error.is("permission denied") => Err(error.text),
            _ => Ok(()),
        }
    }
}

struct Leased<'a> {
    calls: Limited<'a>,
    registration: Registration,
}

impl Entry for Leased<'_> {
    async fn keep(&mut self) -> std::result::Result<Instant, String> {
        self.registration.keep(&self.calls).await.map_err(|error| error.text)
    }

    fn replaced(&self) -> Option<&[u8]> {
        self.registration.replaced.as_deref()
    }

    async fn removed(&mut self) {
        watch::deletion(self.calls.cluster, self.registration.key.clone(), self.registration.seen).await;
    }

    async fn release(&mut self) -> std::result::Result<(), String> {
        let Some(lease) = self.registration.lease else { return Ok(()) };
        let request = pb::LeaseRevokeRequest { id: lease.id };
        match self.calls.call::<pb::LeaseRevokeResponse>(LEASE_REVOKE.path, LEASE_REVOKE.kind, &request).await
        {
            Err(error) if !error.is("requested lease not found") => return Err(error.text),
            _ => self.registration.lease = None,
        }
        Ok(())
    }
}
