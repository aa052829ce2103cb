//! The TLS files of a client, in a build that can read none.

use super::error::TlsError;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) enum ClientFiles {}

impl ClientFiles {
    pub(crate) fn read<P>(_: Option<P>, _: Option<(P, P)>, _: fn(&str)) -> Result<Arc<Self>, TlsError> {
        Err(TlsError::Unsupported)
    }
}
