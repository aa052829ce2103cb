//! Reads the body of an HTTP response, within limits of size and time.

use crate::text::root_cause;
use bytes::{Bytes, BytesMut};
use reqwest::Response;
use std::time::Duration;

/// Why a body is incomplete.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyError {
    #[error("it stopped sending")]
    Silent,
    #[error("{}", root_cause(.0))]
    Broken(reqwest::Error),
    #[error("the response has more than {0} bytes")]
    TooLarge(usize),
}

/// Returns the next piece of a body, or `None` at its end. The server may send nothing for the time `idle`.
pub(crate) async fn next_piece(response: &mut Response, idle: Duration) -> Result<Option<Bytes>, BodyError> {
    let piece = tokio::time::timeout(idle, response.chunk()).await.map_err(|_| BodyError::Silent)?;
    piece.map_err(|error| BodyError::Broken(error.without_url()))
}

/// Reads a body of at most `limit` bytes. The server may send nothing for the time `idle`.
pub(crate) async fn read(response: &mut Response, limit: usize, idle: Duration) -> Result<Bytes, BodyError> {
    read_after(Bytes::new(), response, limit, idle).await
}

/// Like [`read`], for a body whose `first` piece has arrived already.
pub(crate) async fn read_after(
    first: Bytes,
    response: &mut Response,
    limit: usize,
    idle: Duration,
) -> Result<Bytes, BodyError> {
    let mut body = BytesMut::from(first);
    while body.len() <= limit {
        match next_piece(response, idle).await? {
            Some(piece) => body.extend_from_slice(&piece),
            None => return Ok(body.freeze()),
        }
    }
    Err(BodyError::TooLarge(limit))
}

#[cfg(test)]
#[tokio::test]
async fn a_body_may_reach_its_limit_but_not_exceed_it() {
    let read = async |first: &'static str, limit| {
        let mut response = Response::from(hyper::Response::new("cde"));
        read_after(first.into(), &mut response, limit, Duration::MAX).await
    };
    assert_eq!(read("ab", 5).await.unwrap(), "abcde");
    assert!(matches!(read("ab", 4).await, Err(BodyError::TooLarge(4))));
    assert!(matches!(read("", 2).await, Err(BodyError::TooLarge(2))));
}
