//! `GET /v2/archive`: the state and the log, for [`crate::transfer::archive`].

use super::backup;
use super::parameters::{Failure, Parameters};
use crate::frontend::http::response::{self, Content, Response};
use crate::frontend::shared::access::{Caller, Refusal};
use crate::frontend::shared::app::App;
use crate::frontend::shared::gate;
use crate::member::Consistency;
use crate::member::handle::LogError;
use crate::proto::archive::Position;
use crate::transfer::backup::BackupStream;
use crate::transfer::tokens::Tokens;
use hyper::StatusCode;
use prost::Message as _;
use std::time::UNIX_EPOCH;

/// Sends a base, or the entries after a position.
pub(crate) async fn handle(app: &App, query: Option<&str>, caller: Caller) -> Response {
    serve(app, query, &caller).await.unwrap_or_else(Failure::respond)
}

async fn serve(app: &App, query: Option<&str>, caller: &Caller) -> Result<Response, Failure> {
    let given = Parameters::parse(query, &["base", "cluster", "index", "term"])?;
    let permit = gate::root(app, caller).await?;
    let (summary, own) = (app.member.summary(), app.ids().0);
    if let Some(other) = given.get::<u64>("cluster")?.filter(|id| *id != own) {
        let text =
            format!("it is in cluster {own:x}, but the archive is of {other:x}; use another directory");
        return Err(Failure::new(StatusCode::CONFLICT, text));
    }
    if summary.migration.as_ref().is_some_and(|migration| !migration.is_finished()) {
        return Err(Refusal::Migrating.into());
    }
    if given.get("base")? == Some(true) {
        let view = app.member.read(Consistency::Linearizable).await?;
        let state = app.member.whole_state().await?;
        // Authentication may have been enabled since the check.
        if state.auth.enabled && !permit.auth.enabled {
            return Err(Refusal::Denied.into());
        }
        let head = state.base_head(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64);
        let tokens = if state.auth.enabled { Tokens::Shown } else { Tokens::Aliased };
        return backup::send(app, &view, BackupStream::with_tokens(head, state.store, tokens))
            .map_err(|error| Failure::new(StatusCode::SERVICE_UNAVAILABLE, error));
    }
    let after = match (given.get("index")?, given.get("term")?) {
        (Some(index), Some(term)) => Some(Position { index, term }),
        (None, None) => None,
        _ => return Err(Failure::invalid("index and term need each other")),
    };
    match app.member.log_after(after, permit.auth.enabled).await {
        Ok(chunk) => Ok(response::octets(Content::Full(chunk.encode_to_vec().into()))),
        Err(error @ LogError::Gone) => Err(Failure::new(StatusCode::GONE, error)),
        Err(error @ LogError::Diverged) => Err(Failure::new(StatusCode::PRECONDITION_FAILED, error)),
        Err(error) => Err(Failure::new(StatusCode::SERVICE_UNAVAILABLE, error)),
    }
}
