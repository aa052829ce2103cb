//! Which instances the DNS cannot show, although their values are addresses.

use super::address::{Address, Host, is_label};
use super::convention::Instance;

/// What `quorate dns` leaves out, and why. The texts follow "KEY is".
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Omission {
    #[error("left out: the name of a service must have at most 62 letters, digits, `-` and `_`")]
    Service,
    #[error("left out: the host is not an IP address, and there is no port")]
    AllRecords,
    /// The server does not recurse.
    #[error("left out of the A and AAAA records: the host is not an IP address")]
    Addresses,
    #[error("left out of the SRV records: there is no port")]
    Locations,
    #[error(
        "left out of the SRV records over UDP: the service has more instances than an answer of 8 KiB holds"
    )]
    NoRoom,
}

/// The room for records in the largest answer over UDP, in bytes. The rest is for the header and the question.
const UDP_RECORD_BYTES: usize = 8192 - 128;

/// The size of an SRV record without the name of its target, in bytes.
const LOCATION_BYTES: usize = 18;

/// The encoder compresses the name of the question only in this many records.
const COMPRESSED_RECORDS: usize = 119;

/// The size of the default domain in a record, in bytes.
const DOMAIN_BYTES: usize = "quorate.internal".len() + 2;

/// Returns the instances of one service for which an answer over UDP has no room, with the default domain.
pub(crate) fn without_room<'a>(
    instances: impl Iterator<Item = (&'a Instance, &'a Address)>,
) -> Vec<&'a Instance> {
    let located = instances.filter(|(_, address)| address.port.is_some());
    let mut located: Vec<_> =
        located.map(|(instance, address)| (instance.label(instance.name()), instance, address)).collect();
    located.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    let (mut bytes, mut count) = (0, 0);
    located.retain(|(label, instance, address)| {
        bytes += LOCATION_BYTES
            + match &address.host {
                Host::Ip(_) => label.len() + instance.service().len() + 2 + DOMAIN_BYTES,
                Host::Name(name) => name.len() + 2,
            };
        count += 1;
        if count > COMPRESSED_RECORDS {
            bytes += instance.service().len() + "_._tcp".len() + DOMAIN_BYTES;
        }
        bytes > UDP_RECORD_BYTES
    });
    located.into_iter().map(|(_, instance, _)| instance).collect()
}

impl Omission {
    pub(crate) fn of(instance: &Instance, address: &Address) -> Option<Self> {
        // The name of the SRV records has an underscore more.
        if !is_label(instance.service()) || !is_label(&format!("_{}", instance.service())) {
            return Some(Self::Service);
        }
        match (&address.host, address.port) {
            (Host::Name(_), None) => Some(Self::AllRecords),
            (Host::Name(_), Some(_)) => Some(Self::Addresses),
            (Host::Ip(_), None) => Some(Self::Locations),
            (Host::Ip(_), Some(_)) => None,
        }
    }
}
