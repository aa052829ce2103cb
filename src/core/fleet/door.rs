//! How a member answers a machine that has proved that it knows the token.
//!
//! The caller first tries [`Door::answer_at_once`]. Otherwise it makes a linearizable read, calls [`Door::judge`]
//! on the new state, and passes the result of a proposed change to [`Door::conclude`].

use super::protocol::{AnsweredMember, JoinAnswer, JoinRequest, Verdict};
use crate::replica::{
    ChangeError, Healing, Lineage, MemberChange, MemberInfo, Newcomer, Outlook, Safety, gives_way,
};
use std::collections::{BTreeMap, BTreeSet};

/// What a member knows at one moment.
#[derive(Clone, Debug)]
pub struct Door<'a> {
    /// The id of the cluster.
    pub cluster: u64,
    /// The id of the member.
    pub id: u64,
    /// The history of its data.
    pub lineage: Lineage,
    /// The members of the cluster.
    pub members: &'a BTreeMap<u64, MemberInfo>,
    /// The ids that an operator or a recovery has removed.
    pub removed: &'a BTreeSet<u64>,
    /// `None` until the cluster has settings for self-healing.
    pub healing: Option<Healing>,
    /// The command version that a newcomer must support.
    pub enabled_version: u32,
    /// Whether authentication is enabled.
    pub has_users: bool,
    /// The last entry that the member has applied.
    pub applied: u64,
    /// The report of its leader.
    pub outlook: Option<&'a Outlook>,
    /// Whether the member follows a working leader, or is one.
    pub is_current: bool,
    /// Whether it fails its health check anyway, because of its [`Probation`](crate::replica::Probation) or a full disk.
    pub is_unfit: bool,
    /// Whether it has found a second cluster with the same id. It may then belong to the outdated one.
    pub is_split: bool,
    /// Whether the machine that asks has a certificate for members.
    pub is_certified: bool,
}

/// What a member does with a question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Judgement {
    /// It answers.
    Answer(Verdict),
    /// It proposes this change first.
    Propose(MemberChange),
}

impl Door<'_> {
    /// Returns the verdict if the state of this member is enough for it. Many machines may wait for a place, and a
    /// read costs a message to every member.
    #[must_use]
    pub fn answer_at_once(&self, request: &JoinRequest) -> Option<Verdict> {
        if let Some(verdict) = self.judge_history(request) {
            return Some(verdict);
        }
        match self.judge(request) {
            Judgement::Answer(full @ Verdict::Full { .. }) if self.is_current => Some(full),
            _ if !request.only_checks => None,
            // An old state may still list a member that was dropped.
            Judgement::Answer(Verdict::Admitted { .. }) if !self.is_current => Some(self.full()),
            Judgement::Answer(verdict) => Some(verdict),
            Judgement::Propose(_) => Some(self.full()),
        }
    }

    /// Decides about a machine.
    #[must_use]
    pub fn judge(&self, request: &JoinRequest) -> Judgement {
        if let Some(verdict) = self.judge_history(request).or_else(|| self.judge_identity(request)) {
            return Judgement::Answer(verdict);
        }
        if let Err(error) = self.settings().check_token_suffices(self.has_users, self.is_certified) {
            return Judgement::Answer(self.refusal(&error));
        }
        let needs_entry = request.needs_entry && self.settings().guards_updates();
        if !needs_entry && !self.has_room(request) {
            return Judgement::Answer(self.full());
        }
        let (id, newcomer) = (request.id, self.newcomer(request));
        let (peer_urls, zone) = (request.peer_urls.clone(), request.zone.clone());
        Judgement::Propose(MemberChange::Join { id, peer_urls, newcomer, zone })
    }

    /// Returns the verdict after this member has applied a proposed change.
    #[must_use]
    pub fn conclude(&self, request: &JoinRequest, result: &Result<(), ChangeError>) -> Verdict {
        match result {
            Ok(()) | Err(ChangeError::IdExists) if self.members.contains_key(&request.id) => {
                Verdict::Admitted { id: request.id }
            }
            Ok(()) => Verdict::Wait { reason: "it has dropped this machine again".to_owned() },
            Err(error) => self.refusal(error),
        }
    }

    /// Adds what the machine needs besides the verdict.
    #[must_use]
    pub fn answer(&self, request: &JoinRequest, verdict: Verdict) -> JoinAnswer {
        let member = |(id, info): (&u64, &MemberInfo)| {
            let is_silent = self.outlook.is_some_and(|outlook| !outlook.silence_of(*id).is_zero());
            let client_urls =
                if is_silent || info.departure().is_some() { Vec::new() } else { info.client_urls.clone() };
            AnsweredMember {
                id: *id,
                name: info.name.clone(),
                peer_urls: info.peer_urls.clone(),
                client_urls,
                has_run: info.incarnation != 0,
            }
        };
        let safety = if self.is_current {
            // If the standbys of a full cluster are unfit, this machine could help as soon as one of them stops.
            let helper = (!request.declines_vote).then_some(request.id);
            Safety::of(self.healing, self.members.keys().copied().chain(helper), self.outlook)
        } else {
            Some(Safety::UNKNOWN)
        };
        JoinAnswer {
            cluster: self.cluster,
            heals: self.settings().is_on,
            members: self.members.iter().map(member).collect(),
            is_unwell: !self.is_current || self.is_unfit,
            offers_place: self.is_current
                && matches!(verdict, Verdict::Full { .. })
                && self.has_room(request),
            // That depends on its listeners, so the caller sets it.
            accepts_tunnels: false,
            applied: self.applied,
            safety,
            verdict,
        }
    }

    fn settings(&self) -> Healing {
        Healing::or_defaults(self.healing, self.members)
    }

    fn newcomer(&self, request: &JoinRequest) -> Newcomer {
        Newcomer {
            incarnation: request.incarnation,
            declines_vote: request.declines_vote,
            is_certified: self.is_certified,
            // Only the secret shows that a machine may claim this.
            is_on_list: request.is_on_list && self.is_certified,
        }
    }

    /// Whether a place is free, or a standby gives way.
    fn has_room(&self, request: &JoinRequest) -> bool {
        let newcomer = self.newcomer(request);
        self.settings().has_place(self.members, self.enabled_version, &newcomer, &request.zone)
            || self.outlook.is_some_and(|outlook| gives_way(self.members, outlook, &newcomer).is_some())
    }

    /// Returns the verdict if the data of the machine has another history. A leader must never replace such data.
    fn judge_history(&self, request: &JoinRequest) -> Option<Verdict> {
        let foreign = Some(Verdict::Foreign { member: self.id });
        if request.cluster.is_some_and(|cluster| cluster != self.cluster) {
            return foreign;
        }
        let of = |lineage: &Lineage, runs| if runs { lineage.clone().running() } else { lineage.clone() };
        let (ours, theirs) = (of(&self.lineage, self.is_current), of(&request.lineage, request.leads));

        // A member that a recovery has left behind is no second cluster, unless it has a leader.
        match (ours.missed(&theirs), theirs.missed(&ours)) {
            (None, None) => None,
            (Some(missed), None) if missed.is_recovery && !self.is_current => {
                Some(Verdict::Wait { reason: "it has the data from before a recovery".to_owned() })
            }
            (None, Some(missed)) if missed.is_recovery && !request.leads => Some(Verdict::Refused {
                reason:
                    "it was recovered from older data than this member has (see SPLIT in deploy/repair.md)"
                        .to_owned(),
            }),
            _ => foreign,
        }
    }

    /// Returns the verdict if it does not depend on a free place.
    fn judge_identity(&self, request: &JoinRequest) -> Option<Verdict> {
        let JoinRequest { id, incarnation, .. } = *request;
        let wait = |reason: &str| Some(Verdict::Wait { reason: reason.to_owned() });
        if request.command_version < self.enabled_version {
            let reason = "its program is too old for this cluster: upgrade it".to_owned();
            return Some(Verdict::Refused { reason });
        }
        if let Some(info) = self.members.get(&id) {
            let is_same = [0, incarnation].contains(&info.incarnation);
            return Some(if is_same { Verdict::Admitted { id } } else { Verdict::Replaced { id } });
        }
        // Even in a full cluster: as a forwarder, the machine would keep this member, and start it again later.
        if incarnation != 0 && self.removed.contains(&id) {
            return Some(self.refusal(&ChangeError::Removed));
        }
        if self.is_split || self.outlook.is_some_and(|outlook| outlook.is_split) {
            return wait("it has the alarm SPLIT, and may be the outdated one of two clusters");
        }
        if self.healing.is_none() {
            return wait("it is still forming, or needs `quorate healing on`");
        }
        if incarnation == 0 { self.judge_empty_machine(request) } else { None }
    }

    /// Looks for members with the address or the name of a machine that has no data.
    fn judge_empty_machine(&self, request: &JoinRequest) -> Option<Verdict> {
        let urls = BTreeSet::from_iter(&request.peer_urls);
        let same_place =
            || self.members.iter().filter(|(_, info)| BTreeSet::from_iter(&info.peer_urls) == urls);
        // An address does not prove that the cluster waits for this machine: the data directory that took the place
        // may have moved, and both would vote. So it counts only if an operator has added that address, or if the
        // place belongs to a name and an address, as with a list.
        let is_awaited = |id: u64, info: &MemberInfo| {
            let is_added = info.name.is_empty() && !info.is_spare();
            let is_derived = info.name == request.name && (request.is_on_list || id == request.derived_id);
            info.incarnation == 0 && (is_added || is_derived)
        };
        if let Some((id, _)) = same_place().find(|(id, info)| is_awaited(**id, info)) {
            return Some(Verdict::Admitted { id: *id });
        }

        // Without self-healing, nothing would clear the earlier member of this machine away.
        if !self.settings().is_on {
            if let Some((id, _)) = same_place().next() {
                return Some(Verdict::Replaced { id: *id });
            }
            if self.members.values().any(|info| info.name == request.name) {
                let name = &request.name;
                let reason = format!(
                    "another member has the name {name:?}: choose another name, or remove that member"
                );
                return Some(Verdict::Refused { reason });
            }
        }
        let reason = "it could only become a standby, which -discovery-fallback exit forbids".to_owned();
        (!request.may_be_standby).then_some(Verdict::Refused { reason })
    }

    fn full(&self) -> Verdict {
        Verdict::Full { sync_interval_ms: self.settings().sync_interval.as_millis() as u64 }
    }

    fn refusal(&self, error: &ChangeError) -> Verdict {
        let reason = match error {
            ChangeError::TooMany => return self.full(),
            ChangeError::NotCertified => return Verdict::NotCertified,
            ChangeError::Closed => {
                "it is closed to newcomers: run `quorate healing --newcomers guarded` as root".to_owned()
            }
            ChangeError::Removed => {
                "an operator has removed this member: it can join again after its data directory is moved away"
                    .to_owned()
            }
            other => other.to_string(),
        };
        Verdict::Refused { reason }
    }
}
