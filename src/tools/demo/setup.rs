//! The ports and the temporary directory of the demonstration.

use super::args::{Args, MEMBERS};
use super::error::Failure;
use std::fs::Permissions;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use tempfile::TempDir;

/// The loopback ports of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ports {
    pub(super) client: u16,
    pub(super) peer: u16,
}

impl Ports {
    pub(super) fn client_url(self) -> String {
        format!("http://127.0.0.1:{}", self.client)
    }

    pub(super) fn peer_url(self) -> String {
        format!("http://127.0.0.1:{}", self.peer)
    }
}

/// The ports of all members. Fails if one of them is in use.
pub(super) fn member_ports(args: &Args) -> Result<Vec<Ports>, Failure> {
    let ports = |i| Ports { client: args.client_port_base + i, peer: args.peer_port_base + i };
    let all: Vec<Ports> = (0..MEMBERS).map(ports).collect();
    let mut in_use = Vec::new();
    for (i, ports) in all.iter().enumerate() {
        for (port, what) in [(ports.client, "clients"), (ports.peer, "other members")] {
            if let Err(error) = TcpListener::bind((Ipv4Addr::LOCALHOST, port)) {
                in_use.push(format!("port {port} (m{}, for {what}): {error}", i + 1));
            }
        }
    }
    if in_use.is_empty() {
        return Ok(all);
    }
    Err(Failure(format!(
        "cannot listen on {}.\nStop the program that uses it (see `ss -ltnp`) or choose other ports: quorate demo \
         --client-port-base {} --peer-port-base {}",
        in_use.join(", "),
        other_base(args.client_port_base),
        other_base(args.peer_port_base),
    )))
}

fn other_base(base: u16) -> u16 {
    if base < 60_000 { base + 1000 } else { base - 1000 }
}

/// Two unused ports, for the discovery service.
pub(super) fn free_ports() -> Result<Ports, Failure> {
    let listen = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    let find = || -> std::io::Result<Ports> {
        let (client, peer) = (listen()?, listen()?);
        Ok(Ports { client: client.local_addr()?.port(), peer: peer.local_addr()?.port() })
    };
    find().map_err(|error| Failure(format!("no free port on the loopback interface: {error}")))
}

/// Creates the directory for the data and logs of the members.
pub(super) fn temp_dir() -> Result<TempDir, Failure> {
    let created =
        tempfile::Builder::new().prefix("quorate-demo-").permissions(Permissions::from_mode(0o700)).tempdir();
    created.map_err(|error| {
        Failure(format!("cannot create the directory: {error}; set TMPDIR to use another one"))
    })
}
