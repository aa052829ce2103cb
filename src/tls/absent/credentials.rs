//! The rustls configurations of a port, in a build that can read no files.

use super::config::Settings;
use super::error::TlsError;
use super::expiry::Expiry;
use rustls::{ClientConfig, ServerConfig};
use std::sync::Arc;

pub(crate) struct Credentials {
    pub(super) server: Option<Arc<ServerConfig>>,
    pub(super) client: Arc<ClientConfig>,
    pub(super) expiries: Vec<Expiry>,
}

impl Credentials {
    pub(crate) fn read(_: &Settings) -> Result<Self, TlsError> {
        Err(TlsError::Unsupported)
    }

    pub(super) fn of_secret(server: ServerConfig, client: ClientConfig) -> Self {
        Self { server: Some(Arc::new(server)), client: Arc::new(client), expiries: Vec::new() }
    }
}
