//! The addresses of this machine. The packaged unit forbids netlink, so these functions ask the routing table through UDP
//! sockets, which send nothing.

use ipnet::IpNet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// Any port will do for a route.
const PORT: u16 = 9;

// The flags of an IPv6 address, from `linux/if_addr.h`.
const TEMPORARY: u32 = 0x01;
const WITHOUT_DUPLICATE_CHECK: u32 = 0x02;
const DUPLICATE: u32 = 0x08;
const DEPRECATED: u32 = 0x20;

/// Whether this machine has an address. A successful `bind` does not show that, because of `ip_nonlocal_bind`.
pub(crate) fn has_address(ip: IpAddr) -> bool {
    match ip {
        _ if ip.is_unspecified() => true,
        // A route needs a source of this machine.
        IpAddr::V4(_) => UdpSocket::bind((ip, 0)).and_then(|socket| socket.connect((ip, PORT))).is_ok(),
        // IPv6 does not check that. But it always chooses an address of this machine as its own source.
        IpAddr::V6(_) => source_for((ip, PORT).into()).is_ok_and(|source| source == ip),
    }
}

fn source_for(target: SocketAddr) -> io::Result<IpAddr> {
    let any: IpAddr =
        if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(target)?;
    Ok(socket.local_addr()?.ip())
}

/// The address of this machine on the route to a target. It is the `kept` one, if that serves as well.
///
/// A temporary or floating IPv6 address is replaced by one that stays, on the same interface and in the same network. The
/// kernel prefers the newest address. For IPv4, it takes the first one.
pub(crate) fn address_towards(target: SocketAddr, kept: Option<IpAddr>) -> io::Result<IpAddr> {
    let mut source = source_for(target)?;
    if source == target.ip() && !source.is_loopback() {
        // Each machine may have this address, as with kube-proxy's IPVS. The route to a neighbour shows the machine's own.
        source = neighbours(source)
            .filter(|ip| !has_address(*ip))
            .find_map(|ip| source_for((ip, PORT).into()).ok())
            .unwrap_or(source);
    }
    Ok(if source.is_ipv4() { source } else { lasting_in(&ipv6_table(), source, kept) })
}

/// The other addresses of the same /24 or /120, beginning with those of the smallest network.
fn neighbours(ip: IpAddr) -> impl Iterator<Item = IpAddr> {
    (1..=u8::MAX).map(move |bits| match ip {
        IpAddr::V4(ip) => Ipv4Addr::from_bits(ip.to_bits() ^ u32::from(bits)).into(),
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() ^ u128::from(bits)).into(),
    })
}

/// Returns an address that was chosen earlier, or its replacement if it is a temporary one.
pub(crate) fn unless_temporary(ip: IpAddr) -> IpAddr {
    lasting_in(&ipv6_table(), ip, Some(ip))
}

fn ipv6_table() -> String {
    std::fs::read_to_string("/proc/self/net/if_inet6").unwrap_or_default()
}

/// A line of `/proc/net/if_inet6`.
struct Assigned {
    network: IpNet,
    interface: u32,
    flags: u32,
}

impl Assigned {
    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split_whitespace().map(|field| u128::from_str_radix(field, 16).ok());
        let (ip, interface, prefix, flags) =
            (fields.next()??, fields.next()??, fields.next()??, fields.nth(1)??);
        let network = IpNet::new(Ipv6Addr::from_bits(ip).into(), prefix as u8).ok()?;
        Some(Self { network, interface: interface as u32, flags: flags as u32 })
    }

    /// Lower is better. keepalived adds its addresses without a check for duplicates, and often without a network. But
    /// DHCPv6 gives no network either, so these signs never count against the `kept` address.
    fn rank(&self, kept: Option<IpAddr>) -> [bool; 4] {
        let has = |flags| self.flags & flags != 0;
        [
            has(TEMPORARY | DUPLICATE | DEPRECATED),
            kept != Some(self.network.addr()),
            has(WITHOUT_DUPLICATE_CHECK),
            self.network.prefix_len() == 128,
        ]
    }
}

fn lasting_in(table: &str, ip: IpAddr, kept: Option<IpAddr>) -> IpAddr {
    let all: Vec<Assigned> = table.lines().filter_map(Assigned::parse).collect();
    let Some(own) = all.iter().find(|it| it.network.addr() == ip) else { return ip };
    let is_kept = |it: &Assigned| kept == Some(it.network.addr()) && are_neighbours(ip, it.network.addr());
    let candidates =
        all.iter().filter(|it| it.interface == own.interface && (it.network.contains(&ip) || is_kept(it)));
    candidates
        .min_by_key(|it| (it.rank(kept), it.network.addr() != ip))
        .map_or(ip, |best| best.network.addr())
}

/// Whether hosts on the internet may be able to reach an address.
pub(crate) fn is_public(ip: IpAddr) -> bool {
    match ip {
        _ if ip.is_loopback() => false,
        // 100.64.0.0/10 is for carrier-grade NAT, and some VPNs use it.
        IpAddr::V4(ip) => !ip.is_private() && !ip.is_link_local() && ip.to_bits() >> 22 != 0x191,
        IpAddr::V6(ip) => !ip.is_unique_local() && !ip.is_unicast_link_local(),
    }
}

/// Whether two addresses are in one network of the usual size.
pub(crate) fn are_neighbours(one: IpAddr, other: IpAddr) -> bool {
    IpNet::new(one, if one.is_ipv4() { 24 } else { 64 }).is_ok_and(|network| network.contains(&other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lasting_address_of_the_same_network_has_priority() {
        let line = |(ip, fields): (&str, &str)| {
            format!("{:032x} {fields} eth\n", ip.parse::<Ipv6Addr>().unwrap().to_bits())
        };
        let table: String = [
            ("fd00::7e", "02 40 00 01"),
            ("fd00::f1", "02 80 00 80"),
            ("fd00::f2", "02 40 00 82"),
            ("fd00::1", "02 40 00 00"),
            ("fd00::2", "02 40 00 80"),
            ("fd00::3", "03 80 00 80"),
            ("fd01::7e", "02 40 00 01"),
        ]
        .map(line)
        .concat();
        for (source, expected) in [
            ("fd00::7e", "fd00::1"),
            ("fd00::f1", "fd00::1"),
            ("fd00::f2", "fd00::1"),
            ("fd00::2", "fd00::2"),
            ("fd00::3", "fd00::3"),
            ("fd01::7e", "fd01::7e"),
            ("fd02::1", "fd02::1"),
        ] {
            assert_eq!(lasting_in(&table, source.parse().unwrap(), None).to_string(), expected, "{source}");
        }
        for (source, kept, expected) in [
            ("fd00::f1", "fd00::f1", "fd00::f1"),
            ("fd00::2", "fd00::f1", "fd00::f1"),
            ("fd00::7e", "fd00::2", "fd00::2"),
            ("fd00::7e", "fd00::7e", "fd00::1"),
            ("fd00::2", "fd00::3", "fd00::2"),
            ("fd00::2", "fd00::99", "fd00::2"),
            ("fd01::7e", "fd00::1", "fd01::7e"),
        ] {
            let chosen = lasting_in(&table, source.parse().unwrap(), kept.parse().ok());
            assert_eq!(chosen.to_string(), expected, "{source} instead of {kept}");
        }
    }

    #[test]
    fn private_networks_are_not_public() {
        for (ip, expected) in [
            ("127.0.0.1", false),
            ("10.0.0.1", false),
            ("100.64.0.1", false),
            ("100.128.0.1", true),
            ("fd00::1", false),
            ("2001:db8::1", true),
        ] {
            assert_eq!(is_public(ip.parse().unwrap()), expected, "{ip}");
        }
    }

    #[test]
    fn the_machine_has_only_its_own_addresses() {
        let found = ["127.0.0.1", "127.0.1.1", "0.0.0.0", "192.0.2.77", "2001:db8::77"]
            .map(|ip| has_address(ip.parse().unwrap()));
        assert_eq!(found, [true, true, true, false, false]);
    }
}
