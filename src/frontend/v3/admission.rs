//! Finds out what a write will need in the core, and waits for its turn.

use super::error::{self, Result};
use crate::frontend::shared::app::App;
use crate::frontend::shared::state::ConnectionState;
use crate::frontend::shared::write_turns::{SMALL_WRITE_BYTES, Turn};
use crate::member::Consistency;
use crate::member::long_work::Work;
use crate::store::v3::Command;

/// Whether a write is large, or may take long.
pub(super) fn needs_turn(command: &Command) -> bool {
    command.memory_bytes() > SMALL_WRITE_BYTES || command.visits_ranges()
}

/// Returns `None` at once for an ordinary write. The caller must have checked the client's rights.
pub(super) async fn turn(app: &App, connection: &ConnectionState, command: &Command) -> Result<Option<Turn>> {
    if !needs_turn(command) {
        return Ok(None);
    }
    Box::pin(async {
        let (bytes, mut visits) = (command.memory_bytes(), command.directory_visits());
        if command.visits_ranges() {
            let (view, command) = (app.member.read(Consistency::Local).await?, command.clone());
            let estimate = move |_: &_| view.store.cost(&command).map_err(error::of_store);
            visits += app.compute(connection, Work::Estimate(bytes), estimate).await?;
        }
        Ok(Some(app.write_turns.take(connection.id(), bytes, visits).await?))
    })
    .await
}
