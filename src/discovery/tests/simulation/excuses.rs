//! The two cases in which machines cannot form a cluster without an operator.

use super::service::Kind;
use super::{Host, World};
use crate::discovery::registry::{Registration, registration_value};
use crate::fleet::key_url;
use crate::member::ids;
use std::collections::BTreeSet;

impl World {
    /// Looks at the voters of the member that has applied the most. If none has a state, it looks at a complete token.
    pub(super) fn has_lost_majority(&self) -> bool {
        let states = self.hosts.iter().filter_map(|host| Some(host.member.as_ref()?.replica.state()));
        let newest = states.filter(|state| state.applied.index > 0).max_by_key(|state| state.applied.index);
        let groups = if let Some(state) = newest {
            vec![state.membership.voters.clone(), state.membership.voters_outgoing.clone()]
        } else {
            match self.service.owner() {
                None => Vec::new(),
                Some(owner) if owner.founders.is_empty() => {
                    return self
                        .losses
                        .keys()
                        .any(|key| self.service.created[&owner.id].contains(&key_url(*key)));
                }
                Some(owner) => vec![owner.founders.into_keys().collect()],
            }
        };
        let is_lost = |id: &&u64| self.losses.contains_key(self.owners.get(id).unwrap_or(id));
        groups.iter().any(|ids| !ids.is_empty() && 2 * ids.iter().filter(is_lost).count() >= ids.len())
    }

    /// Whether abandoned or outdated registrations keep a token of etcd incomplete, are half of its founders, or have
    /// the name of another founder. Such a service has no waiting room that would free them.
    pub(super) fn has_abandoned_places(&self) -> bool {
        let (registry, owner) = (self.service.registry(), self.service.owner());
        let is_abandoned = |place: &&Registration| !self.hosts.iter().any(|host| self.can_use(host, place));
        let abandoned = registry.registrations.iter().take(registry.size).filter(is_abandoned).count();
        let Some(owner) = owner else { return self.service.kind != Kind::Quorate && abandoned > 0 };

        // As in etcd, all machines refuse such a list, and ask for a new token.
        let names: BTreeSet<_> = owner.founders.values().map(|(name, _)| name).collect();
        let is_refused = self.service.kind == Kind::EtcdV2 && names.len() < owner.founders.len();
        let lacks_majority = !owner.founders.is_empty() && 2 * abandoned >= registry.size;
        self.service.kind != Kind::Quorate && (is_refused || lacks_majority)
    }

    fn can_use(&self, host: &Host, place: &Registration) -> bool {
        let is_own = |id: u64| format!("{id:x}") == place.id;
        let is_current = place.value == registration_value(&host.name(), &host.peer_urls());
        if self.service.kind == Kind::EtcdV3 {
            // Until the token is complete, an outdated name or address can keep another machine out.
            return is_own(host.key) && (is_current || self.service.owner().is_some());
        }
        let has_address = is_own(ids::member_id(&host.peer_urls(), "token"));
        match &host.data {
            Some(data) => is_own(data.id) && (has_address || self.have_all_places_keys()),
            // Once the cluster has run, only its leader can tell an empty founder from a wiped one.
            None => has_address && is_current && !self.has_run(),
        }
    }

    /// Whether the token or a member shows that the cluster has had a leader.
    fn has_run(&self) -> bool {
        let mut members = self.hosts.iter().filter_map(|host| host.member.as_ref());
        self.service.owner().is_some_and(|owner| owner.present_urls.is_some())
            || members.any(|member| member.replica.state().healing.is_some())
    }

    /// Whether the token leads to a running cluster, and each member knows the keys of all.
    pub(super) fn have_all_places_keys(&self) -> bool {
        let mut states = self.hosts.iter().filter_map(|host| Some(host.data.as_ref()?.replayed()));
        self.service.owner().is_some_and(|owner| owner.present_urls.is_some())
            && states.all(|state| state.members.values().all(|member| member.incarnation != 0))
    }
}
