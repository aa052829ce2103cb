//! What a service knows about a call, and its access to the keys.

use super::error::{self, Result};
use super::interruption::Interruptions;
use super::lease_rights;
use super::messages::{Encoded, Format, Reply};
use crate::frontend::shared::access::{Caller, Permit};
use crate::frontend::shared::app::App;
use crate::frontend::shared::client_memory::Reserved;
use crate::frontend::shared::gate;
use crate::frontend::shared::member_list::Origin;
use crate::frontend::shared::state::ConnectionState;
use crate::frontend::shared::statistics::calls::ObservedCall;
use crate::member::long_work::Work;
use crate::member::{Consistency, V3Error, View};
use crate::proto::v3::etcdserverpb::ResponseHeader;
use crate::store::Node;
use crate::store::v3::{Applied, Cancellation, Command, Error, Op, Txn, Write};
use std::collections::BTreeSet;
use std::sync::Arc;

/// How often a write is proposed if the users and roles change each time.
const WRITE_ATTEMPTS: usize = 5;

/// Whether a client may do what it asks for.
pub(crate) type IsAllowed<'a> = &'a (dyn Fn(&Permit) -> bool + Send + Sync);

/// One call of a method.
#[derive(Clone)]
pub(crate) struct Call {
    pub(super) app: Arc<App>,
    pub(super) caller: Caller,
    pub(super) connection: ConnectionState,
    pub(super) observed: Arc<ObservedCall>,
    pub(super) format: Format,
    pub(super) interruptions: Interruptions,
    /// Only for the calls that list the members.
    pub(super) origin: Option<Arc<Origin>>,
}

impl Call {
    #[expect(clippy::unnecessary_wraps, reason = "the type of the field in each response")]
    pub(super) fn header(&self, revision: i64) -> Option<ResponseHeader> {
        let (cluster_id, member_id) = self.app.ids();
        let raft_term = self.app.member.summary().raft_term;
        Some(ResponseHeader { cluster_id, member_id, revision, raft_term })
    }

    /// The header with the revision that this member has applied.
    pub(super) fn current_header(&self) -> Option<ResponseHeader> {
        self.header(self.app.member.summary().revision)
    }

    pub(super) fn encode(&self, response: impl Reply) -> Result<Encoded> {
        response.into_encoded(&self.format)
    }

    /// Maximum size of the keys and values in one response, in bytes. A response must fit into the
    /// memory for clients, also as JSON, and gRPC clients accept at most 2 GiB.
    pub(super) fn response_bytes_max(&self) -> usize {
        (self.app.config.limits.client_memory_bytes / 2).min(i32::MAX as usize)
    }

    /// Like [`Self::response_bytes_max`], after a write. Other writes may have added keys since its size was checked.
    pub(super) fn result_bytes_max(&self) -> usize {
        (self.response_bytes_max() / 4 * 5).min(i32::MAX as usize)
    }

    /// Counts a request for a key, or for a range that begins with it.
    pub(super) fn count_key(&self, key: &[u8]) {
        self.observed.key(key, || self.caller.known_user(&self.app));
    }

    /// Counts memory that this call keeps for a long time.
    pub(super) fn reserve(&self, bytes: usize) -> Result<Reserved> {
        self.app.client_memory.reserve(self.connection.user_id(), bytes).ok_or_else(error::too_many_requests)
    }

    /// See [`App::compute`].
    pub(super) fn compute<T: Send + 'static>(
        &self,
        work: Work,
        compute: impl FnOnce(&Cancellation) -> Result<T> + Send + 'static,
    ) -> impl Future<Output = Result<T>> {
        self.app.compute(&self.connection, work, compute)
    }

    /// Checks the right to a request that is not about keys.
    pub(super) async fn permit(&self, is_allowed: impl Fn(&Permit) -> bool + Send + Sync) -> Result<Permit> {
        Ok(gate::permit(&self.app, &self.caller, is_allowed).await?)
    }

    /// Returns a state in which v3 is on, and by whose rights the request is allowed.
    pub(super) async fn read(
        &self,
        consistency: Consistency,
        is_allowed: IsAllowed<'_>,
    ) -> Result<(Arc<View>, Permit)> {
        if consistency == Consistency::Local {
            self.connection.affinity().note(Work::Local);
        }
        loop {
            let view = match self.format {
                Format::Typed => self.app.member.read_for_program(consistency != Consistency::Local).await?,
                _ => self.app.member.read(consistency).await?,
            };
            let (view, permit) =
                gate::check_view(&self.app, &self.caller, consistency, view, is_allowed).await?;
            if view.store.revision() != 0 {
                return Ok((view, permit));
            }
            drop(view);
            // This fails, unless a new cluster is about to turn v3 on.
            Box::pin(self.app.member.read_v3(consistency)).await?;
        }
    }

    /// Fails if the user has written more than its rate of bytes.
    async fn pay_for(&self, txn: &Txn, is_allowed: IsAllowed<'_>) -> Result<()> {
        let mut stored = txn.sum_of_puts(&|put| put.key.len() + put.value.len());
        // The history gets a copy of a value that is kept.
        if txn.any(&|op| matches!(op, Op::Put(put) if put.ignore_value)) {
            // Otherwise, the price would reveal the size of any value.
            gate::admit(&self.app, &self.caller, is_allowed).await?;
            let view = self.app.member.read(Consistency::Local).await?;
            stored += txn.sum_of_puts(&|put| {
                view.store.pair(&put.key).filter(|_| put.ignore_value).map_or(0, Node::value_len)
            });
        }
        match gate::refuse_flood(&self.app, &self.caller, gate::Cost::of_write(stored, txn.bytes())) {
            Some(refusal) => Err(tonic::Status::resource_exhausted(refusal.await.to_string())),
            None => Ok(()),
        }
    }

    /// Fails if one of the leases belongs to another user.
    async fn refuse_foreign(&self, leases: &BTreeSet<i64>, permit: &Permit) -> Result<()> {
        // A local read is enough for the usual case, but this member may not have the lease or its first key yet.
        for consistency in [Consistency::Local, Consistency::Linearizable] {
            let view = self.app.member.read_v3(consistency).await?;
            let is_known =
                |lease: &i64| consistency != Consistency::Local || view.store.lease(*lease).is_some();
            if leases
                .iter()
                .all(|lease| is_known(lease) && !lease_rights::is_foreign(&view.store, *lease, permit))
            {
                return Ok(());
            }
        }
        Err(error::of_store(Error::PermissionDenied))
    }

    /// Replicates a command, if the rights at its place in the log allow it.
    pub(super) async fn write(&self, command: Command, is_allowed: IsAllowed<'_>) -> Result<Applied> {
        if let (Command::Txn(txn), Some(_)) = (&command, self.app.member.summary_with_rates()) {
            Box::pin(self.pay_for(txn, is_allowed)).await?;
        }
        let leases = lease_rights::leases(&command);
        for _ in 0..WRITE_ATTEMPTS {
            let permit = gate::admit(&self.app, &self.caller, is_allowed).await?;
            if !leases.is_empty() && !permit.is_root() && !matches!(command, Command::KeepAlive(_)) {
                Box::pin(self.refuse_foreign(&leases, &permit)).await?;
            }
            let _turn = super::admission::turn(&self.app, &self.connection, &command).await?;
            let has_many = !leases.is_empty() && permit.write_ranges_max() > lease_rights::SHORT_COUNT;
            let mut rights = if leases.is_empty() || has_many { None } else { permit.write_ranges() };
            let is_long = has_many || rights.take_if(|rights| !lease_rights::is_short(rights)).is_some();
            if is_long {
                let view = Box::pin(self.app.member.read_v3(Consistency::Linearizable)).await?;
                if view.summary.auth.revision != permit.auth.revision {
                    continue;
                }
                for lease in &leases {
                    let needed =
                        lease_rights::needed_for(&view.store, *lease, &permit).map_err(error::of_store)?;
                    rights = matches!(command, Command::Revoke(_)).then_some(needed);
                }
            }
            let is_partial = is_long && rights.is_some();
            // Renewals are frequent, and change no key.
            let user = permit.user().filter(|_| !matches!(command, Command::KeepAlive(_)));
            let write = Write {
                user: bytes::Bytes::copy_from_slice(user.unwrap_or_default().as_bytes()),
                auth_revision: Some(permit.auth_revision()),
                writable: rights.map(lease_rights::for_log),
                ..Write::new(command.clone())
            };
            match self.app.member.write_v3(write).await {
                Err(V3Error::Store(Error::RightsChanged)) => {}
                // The lease has got another key since the read.
                Err(V3Error::Store(Error::PermissionDenied)) if is_partial => {}
                result => return Ok(result?),
            }
        }
        Err(error::of_store(Error::RightsChanged))
    }
}
