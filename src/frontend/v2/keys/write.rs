//! Writes of keys.

use super::render;
use super::reply::{self, Indexes};
use crate::frontend::http::response::Response;
use crate::frontend::shared::access::{Caller, Refusal};
use crate::frontend::shared::app::App;
use crate::frontend::shared::gate::{self, Previous, Write};
use crate::frontend::shared::state::ConnectionState;
use crate::frontend::shared::statistics::counters::Operation;
use crate::frontend::shared::write_turns::SMALL_WRITE_BYTES;
use crate::member::long_work::Work;
use crate::member::{BackendError, Written};
use crate::store::{Action, Command, Event, Node, Parts};
use bytes::Bytes;
use hyper::StatusCode;
use std::sync::Arc;

/// Replicates a command, and responds with the event.
pub(super) async fn handle(
    app: &App,
    caller: &Caller,
    command: Command,
    no_value_on_success: bool,
    connection: &ConnectionState,
) -> Response {
    let operation = Operation::of(&command);
    let bytes = command.key().as_bytes().len() + command.value().map_or(0, Bytes::len);
    let result = if bytes <= SMALL_WRITE_BYTES {
        gate::write(app, caller, command).await
    } else {
        Box::pin(async {
            let client = connection.id();
            let _memory =
                app.client_memory.for_request(client, bytes).await.ok_or(BackendError::Overloaded)?;
            let _turn = app.write_turns.take(client, bytes, 0).await?;
            gate::write(app, caller, command).await
        })
        .await
    };
    app.counters.count(operation, result.is_ok());
    let response_bytes = match &result {
        Ok(Write { written: Written { event, .. }, .. }) => {
            event.node.value_len() + event.prev_node.as_ref().map_or(0, Node::value_len)
        }
        Err(Refusal::Backend(BackendError::Store(error))) => error.cause.len(),
        Err(_) => 0,
    };
    connection.affinity().prepare(Work::Copy(response_bytes)).await;
    match result {
        Ok(Write { written: Written { event, raft_index, raft_term }, previous }) => {
            let creates =
                event.action == Action::Create || (event.action == Action::Set && event.prev_node.is_none());
            let status = if creates { StatusCode::CREATED } else { StatusCode::OK };
            let event = if previous == Previous::All { event } else { without_previous(&event, previous) };
            let without_nodes = no_value_on_success && !event.action.removes();
            let body = render::event(&event, &app.member.clock(), without_nodes);
            let indexes = Indexes { etcd_index: event.index, raft_index, raft_term };
            reply::keys(status, indexes, body.into_content())
        }
        Err(refusal) => refusal.respond_for_key(),
    }
}

/// Removes the values that the client did not write: the previous one, and the current one after a
/// refresh. The previous node itself stays, because `etcdctl rm` of etcd crashes without it.
fn without_previous(event: &Event, shown: Previous) -> Arc<Event> {
    let mut event = event.clone();
    if let Some(previous) = &mut event.prev_node {
        let mut parts = Parts { value: None, ..previous.parts() };
        if shown == Previous::Existence {
            (parts.created, parts.modified, parts.deadline) = (0, 0, None);
            event.node = event.node.derive(Parts { created: event.node.modified(), ..event.node.parts() });
        }
        *previous = previous.derive(parts);
    }
    if event.refresh {
        event.node = event.node.derive(Parts { value: None, ..event.node.parts() });
    }
    Arc::new(event)
}
