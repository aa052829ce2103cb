//! Tests that connect rustls clients and servers with the created certificates.

use super::directory::CertDirectory;
use super::names::member;
use rustls::client::WebPkiServerVerifier;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection};
use std::fs;
use std::ops::DerefMut;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use time::Duration;

const YEAR: Duration = Duration::days(365);

fn roots(path: &Path) -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(path).unwrap()).unwrap();
    Arc::new(roots)
}

fn identity(dir: &Path, stem: &str) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
    let path = dir.join(stem);
    let certificate = CertificateDer::from_pem_file(path.with_extension("crt")).unwrap();
    (vec![certificate], PrivateKeyDer::from_pem_file(path.with_extension("key")).unwrap())
}

/// A connection from the certificate `client` in one directory to the certificate `server` in another.
struct Connection<'a> {
    client: (&'a Path, &'a str),
    server: (&'a Path, &'a str),
    authority: &'a str,
    host: &'a str,
}

impl Connection<'_> {
    /// Completes the handshake. Both sides check the other one.
    fn connect(&self) -> Result<(), rustls::Error> {
        let provider = Arc::new(crate::tls::provider());
        let file = |dir: &Path, extension| dir.join(self.authority).with_extension(extension);
        let list = CertificateRevocationListDer::from(fs::read(file(self.server.0, "crl")).unwrap());
        let verifier =
            WebPkiClientVerifier::builder_with_provider(roots(&file(self.server.0, "crt")), provider.clone())
                .with_crls([list])
                .build()
                .unwrap();
        let (certificate, key) = identity(self.server.0, self.server.1);
        let server = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier)
            .with_single_cert(certificate, key)?;
        let (certificate, key) = identity(self.client.0, self.client.1);
        let verifier =
            WebPkiServerVerifier::builder_with_provider(roots(&file(self.client.0, "crt")), provider.clone());
        let client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_webpki_verifier(verifier.build().unwrap())
            .with_client_auth_cert(certificate, key)?;
        let name = ServerName::try_from(self.host.to_owned()).unwrap();
        let mut client = ClientConnection::new(Arc::new(client), name)?;
        let mut server = ServerConnection::new(Arc::new(server))?;
        while client.is_handshaking() || server.is_handshaking() {
            transfer(&mut client, &mut server)?;
            transfer(&mut server, &mut client)?;
        }
        Ok(())
    }
}

fn transfer<A, B, C, D>(from: &mut A, to: &mut B) -> Result<(), rustls::Error>
where
    A: DerefMut<Target = rustls::ConnectionCommon<C>>,
    B: DerefMut<Target = rustls::ConnectionCommon<D>>,
{
    let mut sent = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut sent).unwrap();
    }
    let mut rest = sent.as_slice();
    while !rest.is_empty() {
        to.read_tls(&mut rest).unwrap();
        to.process_new_packets()?;
    }
    Ok(())
}

/// Creates the members n1 and n2 and the client `admin`.
fn create(root: &Path) -> CertDirectory {
    let mut certs = CertDirectory::create(root).unwrap();
    for text in ["n1=10.0.0.1,n1.example.com", "n2=10.0.0.2"] {
        certs.issue_member(&member(text).unwrap(), YEAR, Path::new("/etc/quorate/tls")).unwrap();
    }
    certs.issue_client("admin", YEAR).unwrap();
    certs
}

#[test]
fn members_and_clients_accept_each_other() {
    let root = tempfile::tempdir().unwrap();
    create(root.path());
    let [n1, n2, admin] = ["n1", "n2", "admin"].map(|name| root.path().join(name));
    for host in ["10.0.0.1", "n1.example.com", "127.0.0.1", "localhost"] {
        let connection =
            Connection { client: (&admin, "client"), server: (&n1, "server"), authority: "ca", host };
        assert_eq!(connection.connect(), Ok(()), "{host}");
    }
    let peers = |client, server, host| Connection { client, server, authority: "peer-ca", host }.connect();
    assert_eq!(peers((&n1, "peer"), (&n2, "peer"), "10.0.0.2"), Ok(()));
    assert_eq!(peers((&n2, "peer"), (&n1, "peer"), "10.0.0.1"), Ok(()));
    // n2 is not n1, also on the same machine, and a certificate for the client port is not valid here.
    assert!(peers((&n1, "peer"), (&n2, "peer"), "10.0.0.1").is_err());
    assert!(peers((&n1, "peer"), (&n2, "peer"), "127.0.0.1").is_err());
    assert!(peers((&n1, "server"), (&n2, "peer"), "10.0.0.2").is_err());
}

#[test]
fn a_revoked_certificate_is_refused_even_after_a_renewal() {
    let root = tempfile::tempdir().unwrap();
    let mut certs = create(root.path());
    let [n1, admin, copy] = ["n1", "admin", "copy"].map(|name| root.path().join(name));
    fs::create_dir(&copy).unwrap();
    for file in ["client.crt", "client.key", "ca.crt"] {
        fs::copy(admin.join(file), copy.join(file)).unwrap();
    }
    let connect = |client: &Path| {
        let (client, server) = ((client, "client"), (n1.as_path(), "server"));
        Connection { client, server, authority: "ca", host: "10.0.0.1" }.connect()
    };
    certs.renew(&["admin".to_owned()], YEAR).unwrap();
    assert_eq!((connect(&admin), connect(&copy)), (Ok(()), Ok(())));
    // Members have copies of the list, so it must be written for all of them.
    assert_eq!(certs.revoke(&["admin".to_owned()]).unwrap(), [n1.clone(), root.path().join("n2")]);
    assert!(connect(&copy).is_err());
    assert!(!admin.exists());
    assert!(certs.renew(&["admin".to_owned()], YEAR).is_err());

    certs.issue_client("admin", YEAR).unwrap();
    assert_eq!(connect(&admin), Ok(()), "the same name with a new key");
}

#[test]
fn renewed_certificates_have_the_same_keys_and_hosts() {
    let root = tempfile::tempdir().unwrap();
    let mut certs = create(root.path());
    drop(certs);
    let [n1, admin] = ["n1", "admin"].map(|name| root.path().join(name));
    let read = |name| fs::read(n1.join(name)).unwrap();
    let before = ["server.key", "peer.key", "server.crt"].map(read);
    certs = CertDirectory::open(root.path()).unwrap();
    assert_eq!(certs.renew(&[], YEAR).unwrap().len(), 3);
    let after = ["server.key", "peer.key", "server.crt"].map(read);
    assert_eq!(after[..2], before[..2]);
    assert_ne!(after[2], before[2]);
    let connection = Connection {
        client: (&admin, "client"),
        server: (&n1, "server"),
        authority: "ca",
        host: "n1.example.com",
    };
    assert_eq!(connection.connect(), Ok(()));
}

#[test]
fn only_the_owner_can_read_private_keys() {
    let root = tempfile::tempdir().unwrap();
    create(root.path());
    let mut keys = 0;
    for dir in fs::read_dir(root.path()).unwrap() {
        for file in fs::read_dir(dir.unwrap().path()).unwrap() {
            let path = file.unwrap().path();
            if path.extension().is_some_and(|extension| extension == "key") {
                assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600, "{path:?}");
                keys += 1;
            }
        }
    }
    assert_eq!(keys, 7);
}

#[test]
fn a_name_belongs_to_a_member_or_to_a_client() {
    let root = tempfile::tempdir().unwrap();
    let mut certs = create(root.path());
    assert!(certs.issue_client("n1", YEAR).is_err());
    assert!(certs.issue_member(&member("admin=10.0.0.3").unwrap(), YEAR, root.path()).is_err());
}

#[test]
fn a_lost_authority_is_not_replaced() {
    let root = tempfile::tempdir().unwrap();
    drop(create(root.path()));
    fs::remove_file(root.path().join("ca/peer-ca.key")).unwrap();
    let error = CertDirectory::create(root.path()).err().unwrap();
    assert!(error.to_string().contains("peer-ca.key is damaged: the key is missing"), "{error}");
}

#[test]
fn other_files_are_not_replaced() {
    let root = tempfile::tempdir().unwrap();
    assert!(CertDirectory::open(root.path()).is_err(), "there are no authorities");
    let mut certs = create(root.path());
    let foreign = root.path().join("n3/server.crt");
    fs::create_dir(root.path().join("n3")).unwrap();
    fs::write(&foreign, "x").unwrap();
    let error = certs.issue_member(&member("n3=10.0.0.3").unwrap(), YEAR, root.path()).err().unwrap();
    assert!(error.to_string().contains("n3/server.crt exists"), "{error}");
    assert_eq!(fs::read(&foreign).unwrap(), b"x");
}
