//! Lets large puts and transactions wait for memory while most of their bytes are still at the client.

use super::request::RequestBody;
use super::window::{STREAM_BYTES, Window};
use crate::frontend::shared::client_memory::ClientMemory;
use crate::member::BackendError;
use crate::member::shares::{ClientId, Share};
use bytes::Buf as _;
use futures_util::{StreamExt as _, TryFutureExt as _, stream};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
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
        if let Some(length) = length.filter(|length| *length > STREAM_BYTES) {
            let _window = window.extend_for_stream();
            let granted = memory.for_upload(client, length as usize, STREAM_BYTES as usize);
            _ = share.set(granted.await.ok_or(BackendError::Overloaded)?);
        }
        Ok::<_, Status>(stream::iter(first.map(Ok)).chain(BodyStream::new(body)))
    };
    (Body::new(StreamBody::new(frames.try_flatten_stream())), kept)
}
