//! Members behind proxies.

use crate::support::certificates::Authority;
use crate::support::cluster::configs;
use crate::support::http::{Connection, Request};
use crate::support::single::{Product, Single};
use crate::support::wait::{wait_for, wait_until};
use quorate::Server;
use quorate::config::HttpUrl;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::json;
use std::path::Path;
use std::sync::Arc;
use tokio::io::{self, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

/// Ends TLS without ALPN, and forwards the bytes to a member. Returns its URL.
async fn tls_proxy(dir: &Path, member: &HttpUrl) -> HttpUrl {
    let chain = vec![CertificateDer::from_pem_file(dir.join("proxy.crt")).unwrap()];
    let key = PrivateKeyDer::from_pem_file(dir.join("proxy.key")).unwrap();
    let builder = rustls::ServerConfig::builder_with_provider(Arc::new(quorate::internals::tls::provider()));
    let config = builder
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, port) = (HttpUrl::from(listener.local_addr().unwrap()).to_https(), member.port());
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let handshake = acceptor.accept(socket);
            tokio::spawn(async move {
                io::copy_bidirectional(
                    &mut handshake.await?,
                    &mut TcpStream::connect(("127.0.0.1", port)).await?,
                )
                .await
            });
        }
    });
    url
}

#[tokio::test(flavor = "multi_thread")]
async fn members_work_behind_proxies_that_end_tls() {
    let dir = tempfile::tempdir().unwrap();
    Authority::new(dir.path(), "ca").issue("proxy", 1, &["127.0.0.1"]);
    let mut configs = configs(dir.path(), 2);
    let mut members = configs[0].initial_cluster.clone();
    for (config, member) in configs.iter_mut().zip(&mut members) {
        member.peer_urls = vec![tls_proxy(dir.path(), &config.listen_peer_urls[0]).await];
        config.initial_advertise_peer_urls.clone_from(&member.peer_urls);
        config.peer_tls.trusted_ca = Some(dir.path().join("ca.crt"));
    }
    let mut servers = Vec::new();
    for mut config in configs {
        config.initial_cluster.clone_from(&members);
        servers.push(Server::start(config).await.unwrap());
    }
    wait_for("a quorum", servers[0].ready()).await.unwrap();
    servers[0].client().set("/k", "v").await.unwrap();
    assert_eq!(servers[1].client().get("/k").await.unwrap().value, "v");

    let mut client = Connection::new(([127, 0, 0, 1], servers[0].client_urls()[0].port()).into());
    let url = client.request(&Request::get("/new").header("X-Forwarded-Proto", "https")).unwrap().text();
    assert!(url.starts_with("https://"), "{url}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_names_a_proxy_without_http2() {
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let peer = json!({"peerURLs": [format!("http://{}", proxy.local_addr().unwrap())]});
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = proxy.accept().await {
            _ = socket.read_u8().await;
            _ = socket.write_all(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n").await;
        }
    });
    let member = Single::start(Product::Quorate, &[]);
    assert_eq!(
        member.connect().request(&Request::new("POST", "/v2/members").json(&peer)).unwrap().status,
        201
    );
    wait_until("the warning", || {
        let is_logged = member.process.log_text().contains("a proxy without HTTP/2");
        is_logged.then_some(()).ok_or_else(|| member.process.log_tail())
    });
}
