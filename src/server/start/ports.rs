//! Opens all ports of a member.

use super::listen::{Chosen, KeptPorts, addresses_of, listen, listen_on_bridges, listen_on_sockets};
use crate::server::StartError;
use crate::server::config::Config;
use crate::server::tls::TlsPorts;
use crate::tls::{Listener, TlsPort};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::UnixListener;

/// The sockets on which a member listens.
pub(in crate::server) struct Ports {
    /// Includes the listeners for metrics.
    pub clients: Vec<Listener>,
    pub client_sockets: Vec<(UnixListener, Option<Arc<TlsPort>>)>,
    pub peers: Vec<Listener>,
    /// The addresses in `clients` that are for metrics.
    pub metrics_addresses: Vec<SocketAddr>,
    /// The addresses in `clients` that serve both HTTP and HTTPS.
    pub optional_tls_addresses: Vec<SocketAddr>,
}

impl Ports {
    /// Also writes the ports that the system has chosen into `config`.
    pub(in crate::server) async fn open(
        config: &mut Config,
        tls: &TlsPorts,
        kept: &mut KeptPorts,
    ) -> Result<Self, StartError> {
        kept.begin_start();
        let (urls, client_tls) = (config.client_sockets(), tls.clients.as_ref());
        let like_etcd = config.is_etcd3;
        let mut clients =
            listen(&urls, Chosen::for_clients(config), like_etcd, client_tls, "clients", kept).await?;
        let client_sockets = listen_on_sockets(&config.listen_client_sockets, client_tls, kept).await?;
        let bound = addresses_of(&clients).into_iter().zip(&urls);
        let optional_tls_addresses =
            bound.filter_map(|(address, url)| config.has_both_schemes(url).then_some(address)).collect();

        let (urls, chosen) = (&config.listen_peer_urls, Chosen::for_peers(config));
        let mut peers = listen(urls, chosen, like_etcd, tls.members.as_ref(), "peers", kept).await?;
        for listener in peers.iter_mut().filter(|listener| listener.tls.is_none()) {
            listener.tls.clone_from(&tls.secret);
        }
        config.set_ports(&addresses_of(&clients), &addresses_of(&peers));

        if let Some(first) = config.listen_client_urls.first() {
            clients.extend(listen_on_bridges(&config.container_bridges, first, client_tls, kept).await?);
        }
        let metrics =
            listen(&config.listen_metrics_urls, Chosen::Directly, like_etcd, client_tls, "metrics", kept)
                .await?;
        let metrics_addresses = addresses_of(&metrics);
        clients.extend(metrics);
        kept.end_start();
        Ok(Self { clients, client_sockets, peers, metrics_addresses, optional_tls_addresses })
    }
}
