//! How `quorate recover` and `quorate reset-password` talk to a running daemon: through notes in its data directory.
//!
//! Only somebody who may write that directory can give an order, whatever the ports, the certificates and the users
//! of the cluster are. The daemon deletes each order that it reads. A confirmation needs the ticket that this very
//! process has given with its plan, so an order that was left behind does nothing. A new password that was left behind
//! is deleted at the start.

use crate::member::{Consistency, Handle};
use crate::server::recover::RecoveryPlan;
use crate::server::running::Server;
use crate::storage::{StorageError, UnlockedNote};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::error::Error;
use std::path::Path;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// How often the daemon looks for an order.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What the command wants.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Order {
    /// Random. The answer repeats it.
    pub number: u64,
    /// `None` asks for a plan.
    pub ticket: Option<u64>,
    pub small_revisions: bool,
}

/// A new password for root.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PasswordOrder {
    /// See [`Order::number`].
    pub number: u64,
    pub hash: String,
}

/// What the daemon has done with an order.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// It has read the order, and works on it.
    Taken,
    Plan {
        text: String,
        ticket: u64,
    },
    Failed(String),
    /// The recovered member accepts writes, or root has the new password.
    Done,
}

/// The notes.
#[derive(Clone, Debug)]
pub(crate) struct Mailbox {
    pub order: UnlockedNote,
    /// Has a [`PasswordOrder`].
    pub password: UnlockedNote,
    /// Has the number of the order, and the [`Answer`].
    pub answer: UnlockedNote,
}

impl Mailbox {
    pub(crate) fn new(data_dir: &Path) -> Self {
        let note = |name| UnlockedNote::new(data_dir, name);
        Self {
            order: note("recover-order"),
            password: note("password-order"),
            answer: note("recover-answer"),
        }
    }

    /// Answers orders until one confirms a plan that still holds, and returns both.
    pub(super) async fn await_confirmation(&self, server: &Server) -> (Order, RecoveryPlan) {
        self.fail_interrupted_order().await;
        let mut offer: Option<(u64, RecoveryPlan)> = None;
        loop {
            sleep(POLL_INTERVAL).await;
            let take_both = |mailbox: &Self| (take::<Order>(&mailbox.order), take(&mailbox.password));
            let (order, password) = self.on_thread(take_both).await.unwrap_or_default();
            if let Some(PasswordOrder { number, hash }) = password {
                let changed = reset_password(&server.handle(), &hash).await;
                self.write_answer(
                    number,
                    changed.map_or_else(|error| Answer::Failed(error.to_string()), |()| Answer::Done),
                )
                .await;
            }
            let Some(order) = order else { continue };
            self.reply(order, Answer::Taken).await;
            let answer = match (order.ticket, offer.take()) {
                (None, _) => server.plan_recovery().await.map(|plan| {
                    let (ticket, plan) = offer.insert((rand::random(), plan));
                    Answer::Plan { text: plan.to_string(), ticket: *ticket }
                }),
                (Some(ticket), Some((offered, plan))) if ticket == offered => {
                    match server.check_plan(&plan).await {
                        Ok(()) => return (order, plan),
                        Err(error) => Err(error),
                    }
                }
                _ => Ok(Answer::Failed(
                    "the member has restarted, or has got another order: begin again".to_owned(),
                )),
            };
            self.reply(order, answer.unwrap_or_else(|error| Answer::Failed(error.to_string()))).await;
        }
    }

    /// Ends the wait of a command whose order this daemon had taken before it restarted.
    async fn fail_interrupted_order(&self) {
        if let Some(Some(PasswordOrder { number, .. })) =
            self.on_thread(|mailbox| take(&mailbox.password)).await
        {
            self.write_answer(number, Answer::Failed("the member has just started: try again".to_owned()))
                .await;
        }
        if let Some(Ok(Some((number, Answer::Taken)))) = self.on_thread(|mailbox| mailbox.answer.read()).await
        {
            let reason =
                "the member has restarted meanwhile: begin again, unless `quorate status` shows a leader";
            self.write_answer(number, Answer::Failed(reason.to_owned())).await;
        }
    }

    pub(super) async fn reply(&self, order: Order, answer: Answer) {
        self.write_answer(order.number, answer).await;
    }

    async fn write_answer(&self, number: u64, answer: Answer) {
        if let Some(Err(error)) = self.on_thread(move |mailbox| mailbox.answer.write(&(number, answer))).await
        {
            tracing::error!(%error, "cannot answer a command in the data directory");
        }
    }

    /// Returns the answer to an order, if the daemon has written one.
    pub(crate) fn answer_to(&self, order: u64) -> Result<Option<Answer>, StorageError> {
        Ok(self.answer.read::<(u64, Answer)>()?.filter(|(number, _)| *number == order).map(|(_, it)| it))
    }

    /// A disk that hangs must not block the runtime.
    async fn on_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Option<T> {
        let mailbox = self.clone();
        spawn_blocking(move || work(&mailbox)).await.ok()
    }
}

/// An order of root is not readable for a moment, so errors only delay it.
fn take<T: DeserializeOwned>(note: &UnlockedNote) -> Option<T> {
    let order = note.read().ok()??;
    note.remove().ok().map(|()| order)
}

async fn reset_password(member: &Handle, hash: &str) -> Result<(), Box<dyn Error + Send + Sync>> {
    loop {
        let view = member.read(Consistency::Linearizable).await?;
        let (next, _) =
            view.summary.auth.changed(|auth| auth.update_user("root", Some(hash.to_owned()), &[], &[]))?;
        if member.change_auth(next).await? {
            tracing::warn!("`quorate reset-password` has given root a new password");
            return Ok(());
        }
    }
}
