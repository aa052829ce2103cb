//! Lets a client that runs for a long time learn of new members.

use super::builder::Client;
use super::error::Error;
use super::transport::parse_endpoint;
use reqwest::Url;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;

/// Time between two requests for the members.
pub(crate) const FOLLOW_INTERVAL: Duration = Duration::from_secs(10);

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
        let kept = kept.iter().map(|url| parse_endpoint(url)).collect::<Result<Vec<_>, _>>()?;
        self.replace_endpoints(kept, responded, announced);
        Ok(())
    }

    pub(super) fn replace_endpoints(&self, kept: Vec<Url>, responded: Url, announced: Vec<Url>) {
        let mut urls = kept;
        for url in usable(announced, &responded).into_iter().chain([responded]) {
            if !urls.contains(&url) {
                urls.push(url);
            }
        }
        self.transport.set_endpoints(urls.into());
    }
}

/// Drops the announced URLs that would give up TLS, or could lead to another cluster on this machine.
pub(crate) fn usable(mut announced: Vec<Url>, responded: &Url) -> Vec<Url> {
    // A local port that no member announces is that of a tunnel or a container.
    let runs_here =
        is_local(responded) && announced.iter().any(|url| is_local(url) && url.port() == responded.port());
    announced.retain(|url| runs_here || !is_local(url));
    announced.retain(|url| url.scheme() == "https" || responded.scheme() != "https");
    announced
}

fn is_local(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback() || ip.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announced_urls_keep_tls_and_lead_to_the_same_cluster() {
        let urls = |list: &str| -> Vec<Url> {
            list.split_whitespace().map(|url| parse_endpoint(url).unwrap()).collect()
        };
        for (responded, announced, expected) in [
            ("proxy:1", "a:1 https://b:1", "a:1 https://b:1"),
            ("https://a:1", "a:2 https://b:1", "https://b:1"),
            ("a:1", "localhost:1 127.0.0.1:1 [::1]:1 0.0.0.0:1 b:1", "b:1"),
            ("localhost:1", "127.0.0.1:1 127.0.0.1:2", "127.0.0.1:1 127.0.0.1:2"),
            ("127.0.0.1:9", "127.0.0.1:1", ""),
        ] {
            assert_eq!(usable(urls(announced), &urls(responded)[0]), urls(expected), "{responded}");
        }
    }
}
