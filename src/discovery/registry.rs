//! The registrations of a discovery URL, and the next step of the local member. Contains no I/O.

use super::error::DiscoveryError;
use crate::fleet::TokenOwner;
use crate::net::url::HttpUrl;
use crate::v2_client::Node;
use std::collections::BTreeMap;

/// The name in the registration of a running cluster; see `running`.
pub(super) const CLUSTER_NAME: &str = "quorate-cluster";

/// Upper bound of the URLs that members without a leader collect: an old and a new one for each member.
const URLS_MAX: usize = 128;

/// The name and the peer URLs of a member.
pub type FoundMember = (String, Vec<String>);

/// Parses `name=url,name=url`, the format of registrations and of `-initial-cluster`.
///
/// A member with several URLs has one pair for each URL. Members are returned in the order of their
/// first URL. URLs are not validated. The error messages are those of etcd.
pub fn parse_members(text: &str) -> Result<Vec<FoundMember>, String> {
    let mut members: Vec<FoundMember> = Vec::new();
    for pair in text.split(',').map(str::trim).filter(|pair| !pair.is_empty()) {
        let (name, url) = pair.split_once('=').unwrap_or((pair, ""));
        if url.is_empty() {
            return Err(format!("Empty URL given for {name:?}"));
        }
        if name.is_empty() {
            return Err(format!("Empty name given for {url:?}"));
        }
        match members.iter_mut().find(|(known, _)| known == name) {
            Some((_, urls)) => urls.push(url.to_owned()),
            None => members.push((name.to_owned(), vec![url.to_owned()])),
        }
    }
    Ok(members)
}

/// The value of a member's registration.
pub(super) fn registration_value(name: &str, peer_urls: &[String]) -> String {
    peer_urls.iter().map(|url| format!("{name}={url}")).collect::<Vec<_>>().join(",")
}

/// Parses the value of `_config/size`.
pub(super) fn parse_size(text: &str) -> Option<usize> {
    text.parse().ok().filter(|size| *size > 0)
}

/// The registration of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Registration {
    /// The last segment of the key: the member's ID in hexadecimal.
    pub(super) id: String,
    pub(super) value: String,
    /// The index or revision at which the key was created.
    pub(super) created: u64,
}

/// The registrations of a discovery URL, in the order of creation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Registry {
    pub(super) url: String,
    pub(super) size: usize,
    pub(super) registrations: Vec<Registration>,
}

/// The member that calls [`join`](super::join).
#[derive(Clone, Copy, Debug)]
pub(super) struct LocalMember<'a> {
    pub(super) id: u64,
    pub(super) name: &'a str,
    /// The value of its registration.
    pub(super) value: &'a str,
    /// Whether its data directory has stored the ID. Then a registration with this ID is its own, whatever its value.
    pub(super) is_stored: bool,
}

/// State of the local member's registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// The local member is not registered, and there is a free place.
    NotRegistered,
    /// The local member is registered, but other members are missing.
    Waiting { registered: usize },
    /// The cluster is complete and contains the local member. The members by ID.
    Complete(BTreeMap<u64, FoundMember>),
}

impl Registry {
    pub(super) fn new(url: &str, size: usize, directory: Node) -> Self {
        Self::sorted(url, size, directory.nodes.into_iter().filter_map(Registration::from_node).collect())
    }

    pub(super) fn sorted(url: &str, size: usize, mut registrations: Vec<Registration>) -> Self {
        registrations.sort_by(|a, b| (a.created, &a.id).cmp(&(b.created, &b.id)));
        Self { url: url.to_owned(), size, registrations }
    }

    /// The registrations that form the cluster. Those beyond its size do not count.
    fn founders(&self) -> &[Registration] {
        &self.registrations[..self.size.min(self.registrations.len())]
    }

    /// The id of a cluster that has registered before the founders were complete. The token belongs to it.
    fn claimant(&self) -> Option<u64> {
        let mut registered = self.founders().iter().filter_map(|registration| registration.member().ok());
        registered.find(|(_, (name, _))| name == CLUSTER_NAME).map(|(id, _)| id)
    }

    /// Returns the cluster to which the token belongs, unless it still lacks founders. `cluster_id` derives
    /// the id of a cluster from those of its founders.
    pub(super) fn owner(&self, cluster_id: fn(&[u64]) -> u64) -> Option<TokenOwner> {
        let (id, founders) = if let Some(id) = self.claimant() {
            (id, BTreeMap::new())
        } else {
            let founders = self.members().ok().filter(|all| all.len() == self.size)?;
            (cluster_id(&founders.keys().copied().collect::<Vec<_>>()), founders)
        };
        Some(TokenOwner { id, founders, present_urls: self.addresses().remove(&id) })
    }

    /// The error for a member that finds no place among the founders.
    pub(super) fn full(&self) -> DiscoveryError {
        let holders = self.founders().iter().map(|registration| registration.value.clone()).collect();
        DiscoveryError::Full { url: self.url.clone(), size: self.size, holders }
    }

    /// Returns the state of the local member's registration.
    pub(super) fn progress(&self, local: LocalMember<'_>) -> Result<Progress, DiscoveryError> {
        if self.claimant().is_some() {
            return Err(self.full());
        }
        let (cluster, members) = (self.founders(), self.members()?);
        let place = self.registrations.iter().position(|registration| registration.is_of(local.id));
        if !local.is_stored {
            self.check_collisions(local)?;
        }
        match place {
            Some(place)
                if !local.is_stored && !same_member(&self.registrations[place].value, local.value) =>
            {
                Err(DiscoveryError::DuplicateId {
                    id: local.id,
                    theirs: self.registrations[place].value.clone(),
                    ours: local.value.to_owned(),
                })
            }
            None if cluster.len() < self.size => {
                self.check_free(local.id, local.value).map(|()| Progress::NotRegistered)
            }
            Some(place) if place < cluster.len() => {
                if cluster.len() == self.size {
                    return Ok(Progress::Complete(members));
                }
                Ok(Progress::Waiting { registered: cluster.len() })
            }
            Some(_) | None => Err(self.full()),
        }
    }

    pub(super) fn has(&self, id: u64) -> bool {
        self.registrations.iter().any(|registration| registration.is_of(id))
    }

    /// Whether a member is registered with its ID, its name and its URLs.
    pub(super) fn has_member(&self, local: LocalMember<'_>) -> bool {
        self.registrations.iter().any(|it| it.is_of(local.id) && same_member(&it.value, local.value))
    }

    /// Fails if another initial member has the name or a URL in this value.
    pub(super) fn check_free(&self, id: u64, value: &str) -> Result<(), DiscoveryError> {
        let mut others = self.founders().iter().filter(|registration| !registration.is_of(id));
        others.try_for_each(|other| check_distinct((id, value), (&other.id, &other.value)))
    }

    /// Returns the new value if a member is registered with other URLs. The name stays, because a Quorate refuses to
    /// change it.
    pub(super) fn updated_value(&self, id: u64, peer_urls: &[String]) -> Option<String> {
        let own = self.registrations.iter().find(|registration| registration.is_of(id))?;
        let (_, (name, _)) = own.member().ok()?;
        Some(registration_value(&name, peer_urls)).filter(|value| !same_member(&own.value, value))
    }

    /// Returns the registrations that a member with these URLs replaces: its own, and that of the cluster in which it
    /// has moved.
    pub(super) fn updates(&self, id: u64, peer_urls: &[String], moved_in: Option<u64>) -> Vec<(u64, String)> {
        let of_cluster = moved_in.and_then(|cluster| {
            let urls = self.addresses().remove(&cluster)?;
            // The newest addresses come first, because callers try them in this order.
            let others = urls.iter().filter(|url| !peer_urls.contains(url)).take(URLS_MAX);
            let all: Vec<String> = peer_urls.iter().chain(others).cloned().collect();
            let is_missing = !peer_urls.iter().all(|url| urls.contains(url));
            is_missing.then(|| (cluster, registration_value(CLUSTER_NAME, &all)))
        });
        self.updated_value(id, peer_urls).map(|value| (id, value)).into_iter().chain(of_cluster).collect()
    }

    /// Returns the peer URLs of all valid registrations, by member id.
    pub(super) fn addresses(&self) -> BTreeMap<u64, Vec<String>> {
        let address = |registration: &Registration| {
            let (id, (_, urls)) = registration.member().ok()?;
            Some((id, urls))
        };
        self.registrations.iter().filter_map(address).collect()
    }

    /// Returns the initial members that have registered so far.
    fn members(&self) -> Result<BTreeMap<u64, FoundMember>, DiscoveryError> {
        self.founders().iter().map(Registration::member).collect()
    }

    /// Fails if another member has the name of the local one, or if two registrations have a name or a URL in
    /// common. Members with derived IDs cannot correct either.
    fn check_collisions(&self, local: LocalMember<'_>) -> Result<(), DiscoveryError> {
        // The keys are URLs, and names as `name NAME`.
        let mut taken: BTreeMap<String, &Registration> = BTreeMap::new();
        for registration in self.founders() {
            let (_, (name, urls)) = registration.member()?;
            if name == local.name && !registration.is_of(local.id) {
                check_distinct((local.id, local.value), (&registration.id, &registration.value))?;
            }
            for unique in urls.into_iter().chain([format!("name {name}")]) {
                if let Some(other) = taken.insert(unique.clone(), registration) {
                    return Err(DiscoveryError::Collision {
                        url: self.url.clone(),
                        first: other.value.clone(),
                        second: registration.value.clone(),
                        what: unique,
                    });
                }
            }
        }
        Ok(())
    }
}

/// Fails if the values of two registrations have their name or a URL in common.
pub(super) fn check_distinct(
    (id, ours): (u64, &str),
    (their_id, theirs): (&str, &str),
) -> Result<(), DiscoveryError> {
    let parse = |value| parse_members(value).unwrap_or_default().pop().unwrap_or_default();
    let ((name, urls), (their_name, their_urls)) = (parse(ours), parse(theirs));
    let (ours, theirs) = (ours.to_owned(), theirs.to_owned());
    if name == their_name {
        return Err(DiscoveryError::DuplicateName { name, id, ours, their_id: their_id.to_owned(), theirs });
    }
    let common = urls.into_iter().find(|url| their_urls.contains(url));
    common.map_or(Ok(()), |peer_url| Err(DiscoveryError::DuplicateUrl { peer_url, theirs, ours }))
}

impl Registration {
    /// Returns `None` for directories and for hidden keys such as `_config`.
    fn from_node(node: Node) -> Option<Self> {
        let id = node.key.rsplit('/').next().unwrap_or_default();
        if node.dir || id.is_empty() || id.starts_with('_') {
            return None;
        }
        Some(Self { id: id.to_owned(), value: node.value.unwrap_or_default(), created: node.created_index })
    }

    fn is_of(&self, id: u64) -> bool {
        u64::from_str_radix(&self.id, 16) == Ok(id)
    }

    /// Returns the member and its ID.
    fn member(&self) -> Result<(u64, FoundMember), DiscoveryError> {
        let bad = |reason: String| DiscoveryError::BadRegistration {
            key: self.id.clone(),
            value: self.value.clone(),
            reason,
        };
        let mut members = parse_members(&self.value).map_err(bad)?;
        let (Some((name, urls)), true) = (members.pop(), members.is_empty()) else {
            return Err(bad("it is not of the form <name>=<peer url>".to_owned()));
        };
        for url in &urls {
            let valid = reqwest::Url::parse(url).is_ok_and(|parsed| {
                matches!(parsed.scheme(), "http" | "https") && parsed.port_or_known_default().is_some()
            });
            if !valid && HttpUrl::parse_peer(url).is_err() {
                return Err(bad(format!("invalid URL {url:?}")));
            }
        }
        match u64::from_str_radix(&self.id, 16) {
            Ok(id) if id > 0 => Ok((id, (name, urls))),
            _ => Err(bad("the key is not the ID of a member".to_owned())),
        }
    }
}

/// Whether two values have the same name and the same URLs, in any order.
fn same_member(a: &str, b: &str) -> bool {
    let parts = |value: &str| {
        let mut members = parse_members(value).ok()?;
        for (_, urls) in &mut members {
            urls.sort_unstable();
        }
        Some(members)
    };
    a == b || parts(a).is_some_and(|members| parts(b) == Some(members))
}
