//! The directory with all certificates of a cluster.

use super::authority::Authority;
use super::error::CertError;
use super::files;
use super::names::{AUTHORITIES, Member};
use super::records::{Record, Records, Usage};
use std::fs::File;
use std::path::{Path, PathBuf};
use time::{Duration, OffsetDateTime};

/// Hosts in the server certificate of every member, for clients on the same machine.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The flags of a member. Some values are files in its directory.
pub(super) const SETTINGS: [(&str, &str); 10] = [
    ("cert-file", "server.crt"),
    ("key-file", "server.key"),
    ("trusted-ca-file", "ca.crt"),
    ("client-cert-auth", "true"),
    ("client-crl-file", "ca.crl"),
    ("peer-cert-file", "peer.crt"),
    ("peer-key-file", "peer.key"),
    ("peer-trusted-ca-file", "peer-ca.crt"),
    ("peer-client-cert-auth", "true"),
    ("peer-crl-file", "peer-ca.crl"),
];

/// The variables with which the commands connect to the member on the same machine. The member
/// may use either port.
const TOOL_VARIABLES: [(&str, &str); 4] = [
    ("ETCDCTL_ENDPOINTS", crate::tools::connection::LOCAL_TLS_ENDPOINTS),
    ("ETCDCTL_CA_FILE", "ca.crt"),
    ("ETCDCTL_CERT_FILE", "server.crt"),
    ("ETCDCTL_KEY_FILE", "server.key"),
];

/// All files in the directory of a member or a client.
const FILES: [&str; 11] = [
    "server.crt",
    "server.key",
    "peer.crt",
    "peer.key",
    "client.crt",
    "client.key",
    "ca.crt",
    "ca.crl",
    "peer-ca.crt",
    "peer-ca.crl",
    ENVIRONMENT_FILE,
];

/// The file with the settings of a member, as environment variables.
pub(super) const ENVIRONMENT_FILE: &str = "tls.env";

/// New certificates of a member or a client.
pub(super) struct Issued {
    pub(super) name: String,
    /// The directory with the certificates and keys.
    pub(super) dir: PathBuf,
    pub(super) expires: OffsetDateTime,
}

/// The directory with all certificates of a cluster, locked.
pub(super) struct CertDirectory {
    root: PathBuf,
    /// For the client port.
    clients: Authority,
    /// For the peer port.
    peers: Authority,
    records: Records,
    /// Two processes must not change the records at the same time.
    _lock: File,
}

impl CertDirectory {
    /// Opens the directory. Creates it, and the authorities, if they do not exist.
    pub(super) fn create(root: &Path) -> Result<Self, CertError> {
        files::create_dir(&root.join(AUTHORITIES))?;
        Self::open(root)
    }

    /// Opens a directory with authorities.
    pub(super) fn open(root: &Path) -> Result<Self, CertError> {
        let dir = root.join(AUTHORITIES);
        if !dir.exists() {
            return Err(CertError::NoAuthorities(root.to_owned()));
        }
        let lock = File::open(&dir).and_then(|file| file.lock().map(|()| file));
        let lock = lock.map_err(|error| CertError::io(&dir, error))?;
        let records = Records::open(&dir.join("certificates.json"))?;
        let open = |title, file| {
            let path = dir.join(file);
            // With a new key, members would refuse new certificates.
            if !path.exists() && !records.is_empty() {
                return Err(CertError::damaged(&path, &"the key is missing; restore it from a backup"));
            }
            Authority::new(title, files::open_key(&path)?)
        };
        Ok(Self {
            root: root.to_owned(),
            clients: open("Quorate client CA", "client-ca.key")?,
            peers: open("Quorate peer CA", "peer-ca.key")?,
            records,
            _lock: lock,
        })
    }

    /// Whether the authorities have issued nothing yet, so that no cluster can trust them.
    pub(super) fn is_new(&self) -> bool {
        self.records.is_empty()
    }

    /// Writes the directory of a member. `install_dir` is its path on the member's machine.
    pub(super) fn issue_member(
        &mut self,
        member: &Member,
        validity: Duration,
        install_dir: &Path,
    ) -> Result<Issued, CertError> {
        if self.records.current(&member.name, Usage::Client).is_some() {
            return Err(CertError::IsClient(member.name.clone()));
        }
        let issued = self.write_member(&member.name, &member.hosts, validity)?;
        files::replace(&issued.dir.join(ENVIRONMENT_FILE), &environment(install_dir))?;
        Ok(issued)
    }

    /// Writes the directory of a client.
    pub(super) fn issue_client(&mut self, name: &str, validity: Duration) -> Result<Issued, CertError> {
        if self.records.current(name, Usage::Server).is_some() {
            return Err(CertError::IsMember(name.to_owned()));
        }
        let dir = self.create_own_dir(name, Usage::Client)?;
        self.sign(&dir, name, Usage::Client, &[], validity)?;
        files::replace(&dir.join("ca.crt"), &self.clients.certificate())?;
        Ok(Issued { name: name.to_owned(), dir, expires: OffsetDateTime::now_utc() + validity })
    }

    /// Replaces the certificates with these names, or all certificates if there are no names.
    pub(super) fn renew(&mut self, names: &[String], validity: Duration) -> Result<Vec<Issued>, CertError> {
        let mut names = names.to_vec();
        if names.is_empty() {
            names = self.records.names(Usage::Server);
            names.extend(self.records.names(Usage::Client));
        }
        self.expect_known(&names)?;
        let mut issued = Vec::new();
        for name in names {
            let hosts = self.records.current(&name, Usage::Peer).map(|record| record.hosts.clone());
            issued.push(match hosts {
                Some(hosts) => self.write_member(&name, &hosts, validity)?,
                None => self.issue_client(&name, validity)?,
            });
        }
        Ok(issued)
    }

    /// Revokes all certificates with these names, and deletes their files. Returns the directories of the
    /// remaining members, which contain new revocation lists.
    pub(super) fn revoke(&mut self, names: &[String]) -> Result<Vec<PathBuf>, CertError> {
        self.expect_known(names)?;
        self.records.revoke(names, OffsetDateTime::now_utc().unix_timestamp())?;
        for name in names {
            // Without the old keys, the same name can get new certificates.
            files::remove(&self.root.join(name), &FILES)?;
        }
        let members = self.records.names(Usage::Server);
        members.iter().map(|name| self.create_dir(name)).map(|dir| self.write_lists(&dir?)).collect()
    }

    /// The current certificates of members and clients, with their hosts.
    pub(super) fn current(&self) -> Vec<&Record> {
        let of = |usage| {
            self.records.names(usage).into_iter().filter_map(move |name| self.records.current(&name, usage))
        };
        of(Usage::Peer).chain(of(Usage::Client)).collect()
    }

    fn expect_known(&self, names: &[String]) -> Result<(), CertError> {
        let usages = [Usage::Server, Usage::Client];
        let is_known = |name: &str| usages.iter().any(|&usage| self.records.current(name, usage).is_some());
        match names.iter().find(|name| !is_known(name)) {
            Some(name) => Err(CertError::Unknown(name.clone())),
            None => Ok(()),
        }
    }

    fn write_member(
        &mut self,
        name: &str,
        hosts: &[String],
        validity: Duration,
    ) -> Result<Issued, CertError> {
        let dir = self.create_own_dir(name, Usage::Server)?;
        let mut server_hosts = hosts.to_vec();
        server_hosts.extend(LOOPBACK.map(str::to_owned).into_iter().filter(|host| !hosts.contains(host)));
        self.sign(&dir, name, Usage::Server, &server_hosts, validity)?;
        // A member may only speak for these hosts, so this certificate has no loopback address.
        self.sign(&dir, name, Usage::Peer, hosts, validity)?;
        files::replace(&dir.join("ca.crt"), &self.clients.certificate())?;
        files::replace(&dir.join("peer-ca.crt"), &self.peers.certificate())?;
        self.write_lists(&dir)?;
        Ok(Issued { name: name.to_owned(), dir, expires: OffsetDateTime::now_utc() + validity })
    }

    /// Signs a certificate for the key in `dir`, which is created if it does not exist.
    fn sign(
        &mut self,
        dir: &Path,
        name: &str,
        usage: Usage,
        hosts: &[String],
        validity: Duration,
    ) -> Result<(), CertError> {
        let record = Record {
            name: name.to_owned(),
            usage,
            hosts: hosts.to_vec(),
            serial: rand::random(),
            expires: (OffsetDateTime::now_utc() + validity).unix_timestamp(),
            revoked: None,
        };
        self.records.add(record.clone())?;
        let path = dir.join(usage.file_stem());
        let key = files::open_key(&path.with_extension("key"))?;
        let authority = if usage == Usage::Peer { &self.peers } else { &self.clients };
        files::replace(&path.with_extension("crt"), &authority.sign(&record, validity, &key)?)
    }

    /// Writes the revocation lists of both authorities. Returns `dir`.
    fn write_lists(&self, dir: &Path) -> Result<PathBuf, CertError> {
        let (peers, clients): (Vec<_>, Vec<_>) =
            self.records.revoked().partition(|record| record.usage == Usage::Peer);
        files::replace(&dir.join("ca.crl"), &self.clients.revocation_list(&clients)?)?;
        files::replace(&dir.join("peer-ca.crl"), &self.peers.revocation_list(&peers)?)?;
        Ok(dir.to_owned())
    }

    /// Creates the directory of a member or a client. Fails if it contains the files of somebody else.
    fn create_own_dir(&self, name: &str, usage: Usage) -> Result<PathBuf, CertError> {
        let dir = self.create_dir(name)?;
        let is_new = self.records.current(name, usage).is_none();
        match FILES.iter().map(|file| dir.join(file)).find(|path| is_new && path.exists()) {
            Some(path) => Err(CertError::Exists(path)),
            None => Ok(dir),
        }
    }

    fn create_dir(&self, name: &str) -> Result<PathBuf, CertError> {
        let dir = self.root.join(name);
        files::create_dir(&dir)?;
        Ok(dir)
    }
}

/// The value of a setting, if the member's files are in `dir`.
pub(super) fn setting(value: &str, dir: &Path) -> String {
    if FILES.contains(&value) { dir.join(value).display().to_string() } else { value.to_owned() }
}

fn environment(install_dir: &Path) -> String {
    let variable = |flag: &str| format!("ETCD_{}", flag.to_uppercase().replace('-', "_"));
    let server = SETTINGS.iter().map(|(flag, value)| (variable(flag), value));
    let tools = TOOL_VARIABLES.iter().map(|(name, value)| ((*name).to_owned(), value));
    let line = |(name, value): (String, &&str)| format!("{name}={}\n", setting(value, install_dir));
    server.chain(tools).map(line).collect()
}
