//! Carries out the actions of [`step`] for each process, as `server::start::driver` does.

use super::member::Data;
use super::service::Write;
use super::{Rules, World, url_of};
use crate::discovery::registry::{CLUSTER_NAME, registration_value};
use crate::fleet::start::{
    Action, Content, Entry, Facts, FirstKey, Found, Identity, Obstacle, Origin, Others, Record, Settings,
    step,
};
use crate::fleet::{Holder, KeyOwner, key_url, urls_of_original};
use crate::member::ids;
use crate::replica::{HealingSettings, LogPosition, MemberChange, MemberInfo};

/// The hash of the settings with the token.
const WITH_TOKEN: u64 = 1;

/// All restored machines have this ID. Real restores get different IDs, but the key alone must decide who has the token.
pub(super) const RESTORED_ID: u64 = 500;

pub(super) fn first_key(fingerprint: u64, owner: Option<KeyOwner>) -> FirstKey {
    FirstKey { secret: [0; 32], fingerprint, owner }
}

impl World {
    fn facts(&mut self, at: usize) -> Facts {
        let is_checked = self.rules == Rules::Present;
        // A key is new until the directory has stored it.
        let spare = if self.hosts[at].record.key().is_some() { self.fresh() } else { self.hosts[at].key };
        let host = &self.hosts[at];
        let settings = Settings {
            hash: WITH_TOKEN,
            others: if is_checked { Others::AtToken } else { Others::Nowhere },
            joins_by_itself: is_checked,
            machine: KeyOwner { name: host.name(), peer_urls: host.peer_urls(), ..KeyOwner::default() },
            has_automatic_address: self.chooses_addresses(),
            restores: host.background.restores,
            is_forced: false,
            is_recovery: false,
        };
        let identity = host.data.as_ref().map(|data| Identity {
            has_begun_alone: data.state.cluster_id == ids::cluster_id(&[data.id]),
            peer_urls: data.first_urls.clone(),
        });
        let answers = host.process.as_ref().unwrap().answers.clone();
        Facts { settings, identity, spare_key: first_key(spare, None), answers }
    }

    /// Saves the record as often as needed, and returns the first other action.
    fn next_action(&mut self, at: usize) -> Action {
        loop {
            let facts = self.facts(at);
            let action = step(&self.hosts[at].record, &facts);
            let Action::Save(record) = action else { return action };
            self.trace(at, &record);
            if let Some(key) = record.key().filter(|key| key.fingerprint != self.hosts[at].key) {
                self.seen.insert("a machine creates a key of its own");
                self.losses.insert(self.hosts[at].key, self.service.index());
                self.hosts[at].key = key.fingerprint;
            }
            self.hosts[at].record = record;
        }
    }

    /// Continues until the start waits for an answer, or the member runs.
    pub(super) fn continue_start(&mut self, at: usize) {
        loop {
            match self.next_action(at) {
                Action::Inspect => self.process(at).answers.content = Some(self.content(at)),
                Action::ReadToken => return self.ask_for_holder(at, false),
                Action::Claim => return self.ask_for_holder(at, true),
                Action::Seek | Action::Join => return self.seek(at),
                Action::Create => {
                    let place = self.process(at).place.take();
                    let data = place.unwrap_or_else(|| self.restored(at, self.hosts[at].peer_urls()));
                    self.hosts[at].data = Some(data);
                    self.process(at).answers.is_open = true;
                }
                Action::Open => self.process(at).answers.is_open = true,
                Action::AskOriginal { earlier, .. } => {
                    let has_original = self.rules == Rules::Present && self.has_original(at, &earlier);
                    self.process(at).answers.has_original = Some(has_original);
                }
                Action::Serve => return self.become_member(at),
                // The operator empties a machine that refuses to start.
                Action::Discard | Action::Refuse(Obstacle::OtherCluster) => {
                    self.seen.insert("a lone member begins again");
                    self.stop(at);
                    let (key, host) = (self.fresh(), &mut self.hosts[at]);
                    (host.data, host.record, host.key) = (None, Record::New, key);
                    return;
                }
                Action::Refuse(Obstacle::Original) => return self.stop(at),
                action => unreachable!("{action:?} without a list or a running member"),
            }
        }
    }

    pub(super) fn on_found(&mut self, at: usize, place: Option<(Data, Origin)>) {
        let process = self.process(at);
        process.answers.found = Some(place.as_ref().map_or(Found::NoCluster, |it| Found::Place(it.1)));
        process.place = place.map(|(data, _)| data);
        self.continue_start(at);
    }

    /// Returns the registration that a machine still has to write if it `claims` the token.
    pub(super) fn on_holder(&mut self, at: usize, claims: bool) -> Option<Write> {
        let host = &self.hosts[at];
        let id = host.data.as_ref().map_or(RESTORED_ID, |data| data.id);
        let cluster = ids::cluster_id(&[id]);
        let holder = self.service.token().holder(self.service.size as u32, cluster, host.key);
        if claims && holder == Holder::Nobody {
            let urls = [host.peer_urls(), vec![key_url(host.key)]].concat();
            return Some(Write::Register(cluster, registration_value(CLUSTER_NAME, &urls)));
        }
        if claims && holder != Holder::Other {
            self.seen.insert("a lone member takes the token");
        }
        self.process(at).answers.holder = Some(holder);
        self.continue_start(at);
        None
    }

    /// The data of a cluster with one member and the keys of a backup.
    pub(super) fn restored(&self, at: usize, peer_urls: Vec<String>) -> Data {
        let info = MemberInfo { name: self.hosts[at].name(), peer_urls, ..MemberInfo::default() };
        Data { has_keys: true, ..Data::founding(RESTORED_ID, [(RESTORED_ID, info)].into()) }
    }

    fn content(&self, at: usize) -> Content {
        let data = self.hosts[at].data.as_ref().unwrap();
        let state = data.replayed();
        Content {
            has_others: state.members.len() > 1,
            has_data: data.has_keys || !state.is_unused(),
            has_healing: state.healing.is_some(),
            has_run: state.applied != LogPosition::FOUNDING,
            has_id_of_token: data.id == ids::member_id(&data.first_urls, "token"),
        }
    }

    fn has_original(&self, at: usize, earlier: &[String]) -> bool {
        let (host, data) = (&self.hosts[at], self.hosts[at].data.as_ref().unwrap());
        let voters = data.replayed().membership.voters;
        let urls =
            urls_of_original(data.id, &voters, &host.peer_urls(), earlier, |url| url != url_of(host.address));
        let mut others = urls.iter().filter_map(|url| self.host_at(url)).map(|other| &self.hosts[other]);
        others.any(|other| other.member.is_some() && other.key == host.key)
    }

    /// Returns the next change that the start of an announced member needs.
    pub(super) fn change_for_start(&mut self, at: usize) -> Option<MemberChange> {
        let member = self.hosts[at].member.as_ref().unwrap();
        let (id, members, present) = (member.id, &member.replica.state().members, self.hosts[at].peer_urls());
        let entry = Entry {
            peer_urls: members.get(&id).map_or(&present, |own| &own.peer_urls).clone(),
            has_one_voter: members.values().filter(|member| !member.standby).count() == 1,
        };
        self.process(at).answers.entry = Some(entry);
        let action = self.next_action(at);
        let process = self.process(at);
        process.has_address = action != Action::Move;
        match action {
            Action::Move => {
                process.answers.has_proposed_move = true;
                self.seen.insert("the only voter has moved");
                Some(MemberChange::Move { id, peer_urls: present })
            }
            Action::Resize(size) => {
                process.answers.has_size = true;
                let settings =
                    HealingSettings { is_on: Some(true), size: Some(size), ..HealingSettings::default() };
                Some(MemberChange::Configure { id, settings, only_if_unset: false })
            }
            _ => None,
        }
    }
}
