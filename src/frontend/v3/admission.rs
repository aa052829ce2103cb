//! Finds out what a write will need in the core, and waits for its turn.

use super::blocking;
use super::error::Result;
use crate::frontend::shared::app::App;
use crate::frontend::shared::shares::ClientId;
use crate::frontend::shared::write_turns::{SMALL_WRITE_BYTES, Turn};
use crate::member::Consistency;
use crate::store::v3::Command;

/// The cost of a larger command is estimated on another thread, in bytes.
const ESTIMATED_INLINE_BYTES: usize = 8192;

/// Returns `None` at once for an ordinary write. The caller must have checked the client's rights.
pub(super) async fn turn(app: &App, client: ClientId, command: &Command) -> Result<Option<Turn>> {
    let (bytes, visits_ranges) = (command.memory_bytes(), command.visits_ranges());
    if bytes <= SMALL_WRITE_BYTES && !visits_ranges {
        return Ok(None);
    }
    Box::pin(async {
        let mut visits = 0;
        if visits_ranges {
            let (view, command) = (app.member.read(Consistency::Local).await?, command.clone());
            let estimate = move || Ok(view.store.cost(&command)?);
            visits = blocking::unless(client, bytes <= ESTIMATED_INLINE_BYTES, estimate).await?;
        }
        Ok(Some(app.write_turns.take(client, bytes, visits).await?))
    })
    .await
}
