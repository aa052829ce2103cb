//! Lets a client that runs for a long time learn of new members.

use super::builder::Client;
use super::endpoints::FOLLOW_INTERVAL;
use super::error::Error;
use super::transport::parse_endpoint;
use std::sync::Arc;
use tokio::task::JoinHandle;

impl Client {
    /// Starts a task that calls [`Client::sync_and_keep`] until all clones of the client are dropped.
    pub(crate) fn follow_members(&self, kept: Vec<String>) -> JoinHandle<()> {
        let transport = Arc::downgrade(&self.transport);
        tokio::spawn(async move {
            while let Some(transport) = transport.upgrade() {
                // After an error, the client continues with the known endpoints.
                let _ = Self { transport }.sync_and_keep(&kept).await;
                tokio::time::sleep(FOLLOW_INTERVAL).await;
            }
        })
    }

    /// Like [`Client::sync`], but keeps the endpoints `kept` and the one that has responded, because this
    /// host may not reach the announced URLs.
    ///
    /// # Errors
    /// Those of [`Client::members`]. After an error, the endpoints are unchanged.
    pub async fn sync_and_keep(&self, kept: &[String]) -> Result<(), Error> {
        let (responded, announced) = self.announced_urls().await?;
        let responded = parse_endpoint(&responded)?;
        let kept = kept.iter().map(|url| self.transport.listed_url(url)).collect::<Result<Vec<_>, _>>()?;
        self.transport.endpoints.learn(kept, responded, announced);
        Ok(())
    }
}
