//! Lets large puts and transactions wait for memory while most of their bytes are still at the client.

use super::request::RequestBody;
use super::window::Window;
use crate::frontend::http::incoming::StreamWindow as _;
use crate::frontend::shared::client_memory::{ClientMemory, Pace};
use crate::member::BackendError;
use crate::member::shares::{ClientId, Share};
use bytes::{Buf as _, Bytes};
use futures_util::{StreamExt as _, TryFutureExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use std::sync::{Arc, OnceLock};
use tonic::Status;
use tonic::body::Body;

/// Whether the request of a method is one message that may be large.
pub(super) fn may_be_large(path: &str) -> bool {
    matches!(path, "/etcdserverpb.KV/Put" | "/etcdserverpb.KV/Txn")
}

/// Returns a body that begins when there is memory for its message. The caller must keep the second value
/// until the response is ready.
pub(super) fn wait_for_memory(
    mut body: RequestBody,
    memory: Arc<ClientMemory>,
    client: ClientId,
    window: Arc<Window>,
) -> (Body, Arc<OnceLock<Share>>) {
    let kept = Arc::<OnceLock<Share>>::default();
    let share = Arc::clone(&kept);
    let frames = async move {
        let first = body.frame().await.transpose()?;
        // A message begins with a flag and its length.
        let length = first.as_ref().and_then(|frame| Some(frame.data_ref()?.get(1..5)?.get_u32()));
        let mut pace = None;
        if let Some(length) = length.filter(|length| *length > window.stream_bytes) {
            let _window = window.set_aside();
            let granted = memory.for_upload(client, length as usize, window.stream_bytes as usize);
            let granted = granted.await.ok_or(BackendError::Overloaded)?;
            _ = share.set(granted.0);
            pace = Some(granted.1);
        }
        Ok::<_, Status>(stream::iter(first.map(Ok)).chain(stream::try_unfold((body, pace), next_frame)))
    };
    (Body::new(StreamBody::new(frames.try_flatten_stream())), kept)
}

type Rest = (RequestBody, Option<Pace>);

async fn next_frame((mut body, mut pace): Rest) -> Result<Option<(Frame<Bytes>, Rest)>, Status> {
    let frame = match &pace {
        Some(pace) => pace.next(body.frame()).await.ok_or(BackendError::Overloaded)?,
        None => body.frame().await,
    };
    let Some(frame) = frame.transpose()? else { return Ok(None) };
    if let Some(pace) = &mut pace {
        pace.advance(frame.data_ref().map_or(0, Bytes::len));
    }
    Ok(Some((frame, (body, pace))))
}
