//! The records that answer a question.
//!
//! | name | records |
//! | --- | --- |
//! | `web.DOMAIN` | A and AAAA of all instances |
//! | `_web._tcp.DOMAIN` | SRV of all instances, with the addresses of their targets attached |
//! | `1.web.DOMAIN` | A or AAAA of one instance. It is the target of its SRV record |
//! | `web.team.DOMAIN`, `_web._tcp.team.DOMAIN` | the same for the instances in the directory `team/web` |
//! | `DOMAIN` | SOA and NS, which name the domain itself as the server, and A or AAAA of this server |

use super::zone::{Service, Zone};
use crate::tools::lookup::{Host, is_label};
use hickory_server::proto::op::ResponseCode;
use hickory_server::proto::rr::rdata::{NS, SOA, SRV};
use hickory_server::proto::rr::{Name, RData, Record, RecordType};
use std::collections::HashSet;
use std::net::IpAddr;
use std::str::FromStr;

/// How long a resolver may keep an answer, also a negative one, in seconds. It adds to the time for which
/// a dead instance gets traffic.
const TTL: u32 = 1;

/// Upper bound of the domain, in bytes. It leaves room for the labels of a service and an instance.
const DOMAIN_BYTES_MAX: usize = 125;

/// The header, the type and class of the question, and the OPT record of EDNS, in bytes.
const MESSAGE_BYTES: usize = 12 + 4 + 11;
/// The type, class, TTL and length of a record, in bytes.
const RECORD_BYTES: usize = 10;
/// An A record with a compressed name, in bytes.
const SMALLEST_RECORD_BYTES: usize = 2 + RECORD_BYTES + 4;

/// The name below which the services are.
#[derive(Clone, Debug)]
pub(crate) struct Domain(Name);

impl FromStr for Domain {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
        let is_valid = text.len() <= DOMAIN_BYTES_MAX && text.split('.').all(is_label);
        let name = absolute_name(&text).filter(|_| is_valid);
        name.map(Self).ok_or("it must be a name such as quorate.internal, with at most 125 characters")
    }
}

impl std::fmt::Display for Domain {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

pub(super) struct Question<'a> {
    /// As the client has spelled it. Some resolvers vary the case, and expect the same in the answer.
    pub(super) name: &'a Name,
    pub(super) kind: RecordType,
    /// The address at which the question has arrived, if that is known.
    pub(super) server: Option<IpAddr>,
    /// Upper bound of the response, in bytes.
    pub(super) size_limit: usize,
    /// Chooses the first address, because many clients only use that one.
    pub(super) turn: usize,
}

#[derive(Debug, Default)]
pub(super) struct Answer {
    pub(super) code: ResponseCode,
    /// If they exceed the size limit, some may be missing. The encoder then sets the truncation flag.
    pub(super) records: Vec<Record>,
    /// The SOA record, which tells a resolver how long it may keep a negative answer.
    pub(super) authority: Option<Record>,
    pub(super) additionals: Vec<Record>,
}

impl Answer {
    pub(super) fn error(code: ResponseCode) -> Self {
        Self { code, ..Self::default() }
    }

    fn of(records: Vec<Record>) -> Self {
        Self { records, ..Self::default() }
    }
}

impl Question<'_> {
    fn wants(&self, kind: RecordType) -> bool {
        self.kind == kind || self.kind == RecordType::ANY
    }

    /// A number of records that is too large for the response. Building more would be wasted.
    fn too_many(&self) -> usize {
        self.size_limit / SMALLEST_RECORD_BYTES + 1
    }
}

impl Domain {
    /// `zone` is `None` until the first keys have arrived.
    pub(super) fn answer(&self, zone: Option<&Zone>, question: &Question<'_>) -> Answer {
        if !self.0.zone_of(question.name) || matches!(question.kind, RecordType::AXFR | RecordType::IXFR) {
            return Answer::error(ResponseCode::Refused);
        }
        let Some(zone) = zone else { return Answer::error(ResponseCode::ServFail) };
        let mut answer =
            self.look_up(zone, question).unwrap_or_else(|| Answer::error(ResponseCode::NXDomain));
        if answer.records.is_empty() {
            answer.authority = Some(self.soa());
        }
        answer
    }

    /// Returns `None` if the name does not exist. A name that only lacks the type has an empty answer.
    fn look_up(&self, zone: &Zone, question: &Question<'_>) -> Option<Answer> {
        let name = question.name.to_lowercase();
        let own_labels = name.iter().take(name.iter().len() - self.0.iter().len());
        let labels = own_labels.map(|label| str::from_utf8(label).ok().filter(|label| !label.contains('.')));
        let labels: Vec<&str> = labels.collect::<Option<_>>()?;
        Some(match &labels[..] {
            [] => self.apex(question),
            // NXDOMAIN for `_tcp` would tell a resolver that no name below it exists (RFC 8020).
            ["_tcp", outer @ ..] if outer.is_empty() || zone.service(&outer.join(".")).is_some() => {
                Answer::default()
            }
            [service, "_tcp", outer @ ..] => {
                let name = [&[service.strip_prefix('_')?], outer].concat().join(".");
                let service = zone.service(&name)?;
                if question.wants(RecordType::SRV) {
                    locations(service, &absolute_name(&name)?.append_domain(&self.0).ok()?, question)
                } else {
                    Answer::default()
                }
            }
            [first, outer @ ..] => {
                match zone.service(&outer.join(".")).and_then(|service| service.get(*first)) {
                    Some(instance) => addresses([&instance.host], question),
                    None => addresses(
                        zone.service(&labels.join("."))?.values().map(|address| &address.host),
                        question,
                    ),
                }
            }
        })
    }

    /// The records of the domain itself. Each zone needs an NS record (RFC 1034).
    fn apex(&self, question: &Question<'_>) -> Answer {
        let mut answer = addresses(&question.server.map(Host::Ip), question);
        if question.wants(RecordType::SOA) {
            answer.records.push(self.soa());
        }
        if question.wants(RecordType::NS) {
            answer.records.push(Record::from_rdata(
                question.name.clone(),
                TTL,
                RData::NS(NS(self.0.clone())),
            ));
        }
        if question.kind == RecordType::NS {
            answer.additionals.extend(question.server.map(|ip| address_record(self.0.clone(), ip)));
        }
        answer
    }

    fn soa(&self) -> Record {
        // There are no zone transfers, so only the last number matters.
        let soa = SOA::new(self.0.clone(), self.0.clone(), 1, 3600, 600, 86400, TTL);
        Record::from_rdata(self.0.clone(), TTL, RData::SOA(soa))
    }
}

/// The A and AAAA records of some hosts. A host with a name has none, because this server does not recurse.
fn addresses<'a>(hosts: impl IntoIterator<Item = &'a Host>, question: &Question<'_>) -> Answer {
    let wanted = |host: &Host| match host {
        Host::Ip(ip @ IpAddr::V4(_)) if question.wants(RecordType::A) => Some(*ip),
        Host::Ip(ip @ IpAddr::V6(_)) if question.wants(RecordType::AAAA) => Some(*ip),
        _ => None,
    };
    let mut ips: Vec<IpAddr> = hosts.into_iter().filter_map(wanted).collect();
    ips.sort_unstable();
    ips.dedup();
    let first = question.turn % ips.len().max(1);
    ips.rotate_left(first);
    ips.truncate(question.too_many());
    Answer::of(ips.into_iter().map(|ip| address_record(question.name.clone(), ip)).collect())
}

/// The SRV records of a service whose instances have their names below `parent`.
fn locations(service: &Service, parent: &Name, question: &Question<'_>) -> Answer {
    let located = service.iter().filter_map(|(label, address)| {
        let (target, ip) = match &address.host {
            Host::Ip(ip) => (parent.prepend_label(label.as_bytes()).ok()?, Some(*ip)),
            Host::Name(name) => (absolute_name(name)?, None),
        };
        Some((target, ip, address.port?))
    });
    // Two instances can have the same host name and port, but no record may appear twice (RFC 2181).
    let mut known = HashSet::new();
    let located = located.filter(|(target, ip, port)| ip.is_some() || known.insert((target.clone(), *port)));

    // The sizes are upper bounds, because they assume that no name is compressed.
    let mut answer = Answer::default();
    let mut size = MESSAGE_BYTES + wire_size(question.name);
    for (target, ip, port) in located.take(question.too_many()) {
        size += wire_size(question.name) + RECORD_BYTES + 6 + wire_size(&target);
        answer.additionals.extend(ip.map(|ip| address_record(target.clone(), ip)));
        // HAProxy sends no traffic to a server with the weight 0.
        let location = RData::SRV(SRV::new(1, 1, port, target));
        answer.records.push(Record::from_rdata(question.name.clone(), TTL, location));
    }

    // The encoder would set the truncation flag for an address that does not fit, and some clients then
    // ignore the whole answer. Without the address, they ask for it.
    answer.additionals.retain(|record| {
        let address_bytes = if record.record_type() == RecordType::A { 4 } else { 16 };
        size += wire_size(&record.name) + RECORD_BYTES + address_bytes;
        size <= question.size_limit
    });
    answer
}

fn address_record(name: Name, ip: IpAddr) -> Record {
    Record::from_rdata(name, TTL, ip.into())
}

fn absolute_name(text: &str) -> Option<Name> {
    Name::from_labels(text.split('.').map(str::as_bytes)).ok()
}

fn wire_size(name: &Name) -> usize {
    name.iter().map(|label| label.len() + 1).sum::<usize>() + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zone() -> Zone {
        let mut zone = Zone::default();
        for (path, value) in [
            ("web/1", "10.0.0.1:80"),
            ("web/2", "10.0.0.1:81"),
            ("web/3", "10.0.0.3:80"),
            ("web/4", "[fd00::4]:80"),
            ("web/5", "broken"),
            ("db/a", "db.example.com:5432"),
            ("db/b", "DB.example.com:5432"),
            ("sky/a", r#"{"host":"10.0.1.1"}"#),
            ("Mail", "10.0.2.1:25"),
        ] {
            zone.put(path, Some(value));
        }
        zone
    }

    fn ask(zone: Option<&Zone>, name: &str, kind: RecordType, turn: usize) -> Answer {
        let server = Some([10, 0, 0, 53].into());
        let question =
            Question { name: &Name::from_ascii(name).unwrap(), kind, server, size_limit: 512, turn };
        "Q.internal.".parse::<Domain>().unwrap().answer(zone, &question)
    }

    fn shown(records: &[Record]) -> String {
        records.iter().map(|record| record.data.to_string()).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn names_have_their_records() {
        use RecordType::{A, AAAA, ANY, AXFR, MX, NS, SOA, SRV};
        use ResponseCode::{NXDomain, NoError, Refused};
        let web = "1 1 80 1.web.q.internal., 1 1 81 2.web.q.internal., 1 1 80 3.web.q.internal., \
                   1 1 80 4.web.q.internal.";
        let zone = zone();
        for (name, kind, code, records) in [
            ("web.q.internal.", A, NoError, "10.0.0.1, 10.0.0.3"),
            ("wEb.Q.inTernal.", AAAA, NoError, "fd00::4"),
            ("web.q.internal.", ANY, NoError, "10.0.0.1, 10.0.0.3, fd00::4"),
            ("web.q.internal.", MX, NoError, ""),
            ("_web._tcp.q.internal.", SRV, NoError, web),
            ("_web._tcp.q.internal.", A, NoError, ""),
            ("3.web.q.internal.", A, NoError, "10.0.0.3"),
            ("3.web.q.internal.", AAAA, NoError, ""),
            ("5.web.q.internal.", A, NXDomain, ""),
            ("db.q.internal.", A, NoError, ""),
            ("_db._tcp.q.internal.", SRV, NoError, "1 1 5432 db.example.com."),
            ("sky.q.internal.", A, NoError, "10.0.1.1"),
            ("_sky._tcp.q.internal.", SRV, NoError, ""),
            ("mail.q.internal.", A, NoError, "10.0.2.1"),
            ("_tcp.q.internal.", A, NoError, ""),
            ("q.internal.", A, NoError, "10.0.0.53"),
            ("q.internal.", MX, NoError, ""),
            ("q.internal.", NS, NoError, "q.internal."),
            ("q.internal.", SOA, NoError, "q.internal. q.internal. 1 3600 600 86400 1"),
            ("none.q.internal.", A, NXDomain, ""),
            ("*.q.internal.", A, NXDomain, ""),
            ("web._tcp.q.internal.", SRV, NXDomain, ""),
            ("_none._tcp.q.internal.", SRV, NXDomain, ""),
            ("a.1.web.q.internal.", A, NXDomain, ""),
            ("q.internal.", AXFR, Refused, ""),
            ("example.com.", A, Refused, ""),
            ("internal.", A, Refused, ""),
            (".", A, Refused, ""),
        ] {
            let answer = ask(Some(&zone), name, kind, 0);
            assert_eq!((answer.code, &*shown(&answer.records)), (code, records), "{name} {kind}");
            assert_eq!(answer.authority.is_some(), records.is_empty() && code != Refused, "{name} {kind}");
            assert!(answer.records.iter().all(|record| record.name.to_ascii() == name), "{name} {kind}");
        }
    }

    #[test]
    fn each_target_has_its_address() {
        let zone = zone();
        for (name, addresses) in [("_web", "10.0.0.1, 10.0.0.1, 10.0.0.3, fd00::4"), ("_mail", "10.0.2.1")] {
            let attached =
                ask(Some(&zone), &format!("{name}._tcp.q.internal."), RecordType::SRV, 0).additionals;
            assert_eq!(shown(&attached), addresses);
            for record in attached {
                assert_eq!(ask(Some(&zone), &record.name.to_ascii(), RecordType::ANY, 0).records, [record]);
            }
        }
    }

    #[test]
    fn the_addresses_take_turns() {
        let ask = |turn| shown(&ask(Some(&zone()), "web.q.internal.", RecordType::A, turn).records);
        assert_eq!([1, 2].map(ask), ["10.0.0.3, 10.0.0.1", "10.0.0.1, 10.0.0.3"]);
    }

    #[test]
    fn no_name_is_denied_before_the_first_keys() {
        assert_eq!(ask(None, "web.q.internal.", RecordType::A, 0).code, ResponseCode::ServFail);
    }

    #[test]
    fn the_longest_domain_has_room_for_the_longest_labels() {
        let longest = format!("{}.{}", "d".repeat(63), "d".repeat(61));
        let Domain(name) = longest.parse().unwrap();
        assert!(name.prepend_label(&[b's'; 62][..]).unwrap().prepend_label(&[b'i'; 63][..]).is_ok());
        for text in ["", ".", "a..b", "a b", &(longest + "d")] {
            assert!(text.parse::<Domain>().is_err(), "{text}");
        }
    }
}
