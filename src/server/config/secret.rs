//! What the cluster secret means for the other settings.

use super::{Config, HttpUrl};
use crate::text::setting::{Remedy, Setting};
use crate::tls::ClusterSecret;

impl Config {
    /// Encrypts the connections between the members, and admits only those that have this secret. It needs at least
    /// 32 random characters, as `quorate cert secret` prints them. The peer URLs stay the same.
    ///
    /// With an [`initial_cluster`](Self::initial_cluster()), the cluster then heals itself without a discovery
    /// service: emptied and further members join through that list. The first start returns when all members of
    /// the list have answered, so start them at the same time.
    ///
    /// To change the secret, pass several lines. A member uses the first one, and accepts all.
    ///
    /// ```
    /// # let secret = "only an example, not random".replace(' ', "---");
    /// let list = [("n1", ("10.0.0.1", 7001)), ("n2", ("10.0.0.2", 7001)), ("n3", ("10.0.0.3", 7001))];
    /// let config = quorate::Config::new("n1", "/var/lib/app")
    ///     .peer_url(("10.0.0.1", 7001))
    ///     .initial_cluster(list)
    ///     .cluster_secret(secret);
    /// assert_eq!(config.validate(), Ok(()));
    /// ```
    #[must_use]
    pub fn cluster_secret(mut self, secret: impl Into<String>) -> Self {
        self.cluster_secret = Some(secret.into());
        self
    }

    /// `None` if there is none. An invalid secret has failed [`Self::validate`].
    pub(in crate::server) fn secret(&self) -> Option<ClusterSecret<'_>> {
        ClusterSecret::parse(self.cluster_secret.as_deref()?).ok()
    }

    /// What the log and the status show of the secret.
    pub(in crate::server) fn secret_fingerprints(&self) -> String {
        ClusterSecret::fingerprints(self.secret().as_ref())
    }

    pub(super) fn check_secret(&self) -> Result<(), String> {
        let Some(text) = &self.cluster_secret else { return Ok(()) };
        let name = self.name_of(Setting::ClusterSecret);
        let remedy = Remedy::NewSecret.text(self.audience);
        ClusterSecret::parse(text).map_err(|problem| format!("{name} is invalid: {problem}. {remedy}"))?;

        // Anybody with the token can name a peer URL with https://, and such a URL does not use the secret.
        let [_, members] = self.ports();
        if members.settings().is_some() && (self.peer_tls.trusted_ca.is_none() || members.is_self_signed()) {
            return Err(format!(
                "{name} does not protect peer URLs with https://: use http:// and remove the other TLS settings of the \
                 peer port, or set {}",
                self.name_of(Setting::PeerTrustedCaFile)
            ));
        }
        Ok(())
    }

    pub(super) fn secret_warning(&self) -> Option<String> {
        let name = self.name_of(Setting::ClusterSecret);
        if self.secret()?.accepts_plain() {
            Some(format!(
                "{name} still accepts hosts without the secret: remove the line `none` when all machines use it"
            ))
        } else {
            let is_unused = self.listen_peer_urls.iter().all(HttpUrl::is_https);
            is_unused.then(|| {
                format!("{name} has no effect on peer URLs with https://: remove it, or use http://")
            })
        }
    }

    /// Warns of a plain client port on all interfaces. An operator may expect the secret to protect that port too.
    pub(super) fn open_port_warning(&self) -> Option<String> {
        let is_open = |url: &&HttpUrl| url.is_unspecified() && !url.is_https();
        let url = self.listen_client_urls.iter().find(is_open).filter(|_| self.cluster_secret.is_some())?;
        Some(format!(
            "the cluster secret does not protect clients, and every host can connect to {url} without TLS: name single \
             addresses in {}, unless a firewall closes that port",
            self.name_of(Setting::ListenClientUrls)
        ))
    }

    /// Whether forwarders may pass clients without TLS to this member. That must not get around a rule of its own ports.
    pub(in crate::server) fn accepts_tunnels(&self) -> bool {
        !self.listen_client_urls.iter().all(HttpUrl::is_https)
    }

    /// Whether the list of the founders and the secret take the place of a discovery token.
    pub(in crate::server) fn has_list_for_token(&self) -> bool {
        !self.initial_cluster.is_empty()
            && self.discovery_service().is_none()
            && self.secret().is_some_and(|secret| !secret.calls_plain())
    }

    fn calls_peers_with_https(&self) -> bool {
        self.initial_advertise_peer_urls.iter().all(HttpUrl::is_https)
    }

    /// Whether the members have certificates from an authority of their own.
    pub(in crate::server) fn checks_peer_certificates(&self) -> bool {
        if self.calls_peers_with_https() {
            self.peer_tls.trusted_ca.is_some()
        } else {
            self.secret().is_some_and(|secret| !secret.calls_plain())
        }
    }

    /// The URLs for `-peers`, which has no scheme in etcd 0.4.
    pub(in crate::server) fn peer_urls_to_ask(&self) -> Vec<HttpUrl> {
        let uses_tls = self.calls_peers_with_https();
        self.peers.iter().map(|url| if uses_tls { url.to_https() } else { url.clone() }).collect()
    }

    /// Whether this member finds its cluster by itself, also if that has other members by now.
    pub(in crate::server) fn can_join_by_itself(&self) -> bool {
        self.discovery_service().is_some() || self.has_list_for_token()
    }
}
