//! The endpoints and settings that the v3 client shares with this one.

use super::builder::Client;
use super::endpoints::Endpoints;
use crate::net::password::Password;
use crate::tls::ClientTls;
use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "server")]
impl super::ClientBuilder {
    /// Like [`Self::build`], with the list of a v3 client.
    pub(crate) fn build_sharing(self, endpoints: Arc<Endpoints>) -> Result<Client, super::Error> {
        let mut client = self.build(endpoints.urls().iter())?;
        Arc::get_mut(&mut client.transport).expect("a new client has no clone").endpoints = endpoints;
        Ok(client)
    }
}

impl Client {
    pub(crate) fn shared_endpoints(&self) -> Arc<Endpoints> {
        Arc::clone(&self.transport.endpoints)
    }

    /// The timeouts for one endpoint and for a whole call.
    pub(crate) fn timeouts(&self) -> (Duration, Duration) {
        let settings = &self.transport.settings;
        (settings.timeout.unwrap_or(Duration::MAX), settings.total_timeout.unwrap_or(Duration::MAX))
    }

    /// The user and the password, from the settings or else from an endpoint.
    pub(crate) fn credentials(&self) -> Option<(String, Password)> {
        let settings = &self.transport.settings;
        let in_url = || crate::text::user_input::login(&settings.logins, &self.transport.endpoints.urls());
        settings.credentials.clone().or_else(|| in_url().map(|(name, password)| (name, password.into())))
    }

    pub(crate) fn tls(&self) -> &ClientTls {
        &self.transport.settings.tls
    }
}
