//! Decides a start: who this machine is, which cluster is its own, and at which address.
//!
//! [`step`] returns the next [`Action`] for the stored [`Record`] and the [`Facts`] of this process. The caller carries it
//! out, adds the result to the facts, and asks again. A crash loses only the answers, so no step needs a recovery of its own.
//!
//! Invariants, which `tests/model` explores:
//! - A directory stores its key before it shows it to anybody.
//! - A cluster of one member serves under a token only if the token names its key, or lists it as the founder.
//! - Each transition is one write of the record, before the action that relies on it.

use super::copies::KeyOwner;
use super::token::Holder;
use serde::{Deserialize, Serialize};

/// What a data directory remembers of its starts. `src/README.md` has a picture of the states.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Record {
    /// Nothing is stored.
    #[default]
    New,
    /// The machine asks for a place in the name of this key.
    Seeking(FirstKey),
    /// The machine has a place, or takes a token for its backup. It is a member as soon as the directory has an identity.
    Creating(FirstKey, Past),
    /// The directory belongs to a member, if it has an identity.
    Member(Past),
    /// The only member of a cluster takes an unused token.
    Claiming(Past),
}

/// The key of a machine that is no member yet.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FirstKey {
    /// The private key.
    pub secret: [u8; 32],
    /// The ID with which the machine asks for a place.
    pub fingerprint: u64,
    /// The machine that last started with it. Releases before 0.10.0 did not store that.
    pub owner: Option<KeyOwner>,
}

/// How a member began, and how it last ran.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Past {
    /// Decides whether its cluster heals itself by default.
    pub origin: Origin,
    /// The [hash](Settings::hash) of the settings that it has accepted. Data of etcd and of earlier releases may lack it.
    pub settings: Option<u64>,
    /// The size of a token that it has taken, until the cluster has that size.
    pub size: Option<u32>,
    /// Its peer URLs when it last reached its cluster. They may be missing while they equal those in its identity.
    pub peer_urls: Option<Vec<String>>,
    /// The cluster may list other URLs, because the member has not finished a move.
    pub is_moving: bool,
}

/// How a member got its place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Origin {
    /// It began alone or with a plain list, has joined, or has taken over from an etcd.
    #[default]
    Other,
    /// It has bootstrapped its cluster with a token or with a list and a secret, or has taken a token later.
    Fleet,
    /// It was restored, and could [join by itself](Settings::joins_by_itself) at each start since then.
    Backup,
}

/// What one process knows beside the record.
#[derive(Clone, Debug)]
pub struct Facts {
    /// The settings of this start.
    pub settings: Settings,
    /// `None` while the directory belongs to no member.
    pub identity: Option<Identity>,
    /// A random key that no directory has stored.
    pub spare_key: FirstKey,
    /// The results of the actions so far.
    pub answers: Answers,
}

/// The settings that decide a start.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Covers the token, the list and the domain of the SRV records.
    pub hash: u64,
    /// Where the settings expect the other members.
    pub others: Others,
    /// The machine has a token, or a list and a secret.
    pub joins_by_itself: bool,
    /// The name, the peer URLs and the ID of the machine.
    pub machine: KeyOwner,
    /// The daemon has chosen its address, and needs the record for its next choice.
    pub has_automatic_address: bool,
    /// An empty directory gets the keys of a backup, unless a cluster runs.
    pub restores: bool,
    /// The operator wants this member to run without the others, wherever its settings lead.
    pub is_forced: bool,
    /// That order is new, so the member may be a copy of one that still runs.
    pub is_recovery: bool,
}

/// Where other members can be found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Others {
    /// The settings name no other machine.
    Nowhere,
    /// On a list, or in SRV records.
    Listed,
    /// At a discovery token.
    AtToken,
}

/// The part of the file `identity` that decides a start.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The member was the only initial member of its cluster.
    pub has_begun_alone: bool,
    /// Those of its first start.
    pub peer_urls: Vec<String>,
}

/// The results of actions. Each [`Action`] names the field that it sets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Answers {
    /// What the stored state contains.
    pub content: Option<Content>,
    /// To whom the token belongs.
    pub holder: Option<Holder>,
    /// Whether a member answers at another address of the list.
    pub is_list_taken: Option<bool>,
    /// The result of the last search for a place.
    pub found: Option<Found>,
    /// The data of the member is loaded.
    pub is_open: bool,
    /// Whether another process runs with a copy of this directory.
    pub has_original: Option<bool>,
    /// The entry of the running member.
    pub entry: Option<Entry>,
    /// The member has proposed its present address, with or without success.
    pub has_proposed_move: bool,
    /// The cluster has the size of the token.
    pub has_size: bool,
}

/// A summary of the stored state of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Content {
    /// The cluster has further members.
    pub has_others: bool,
    /// A client has stored something, or the cluster was restored.
    pub has_data: bool,
    /// The cluster has settings of self-healing. A restore has them before it has run.
    pub has_healing: bool,
    /// The member has applied an entry.
    pub has_run: bool,
    /// The ID of the member is derived from the present token.
    pub has_id_of_token: bool,
}

/// What a machine without data has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Found {
    /// A place in a new or in a running cluster.
    Place(Origin),
    /// No cluster, so it may restore its backup.
    NoCluster,
    /// A member has the key with this fingerprint, so this directory is a copy.
    KeyInUse(u64),
}

/// How the cluster lists a running member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    /// The listed peer URLs.
    pub peer_urls: Vec<String>,
    /// With more voters, another one has accepted a new address and records it.
    pub has_one_voter: bool,
}

/// The next thing to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Replace the record. Once the data is open, a full disk only delays that.
    Save(Record),
    /// Set `content`.
    Inspect,
    /// Set `holder`.
    ReadToken,
    /// Register the cluster and its key if the token is unused, and set `holder`.
    Claim,
    /// Set `is_list_taken`.
    AskList,
    /// Empty the data directory, and start again.
    Discard,
    /// Bootstrap or join a cluster, or with a backup look for one. Set `found`.
    Seek,
    /// Wait for a place in the cluster that has the token, and set `found`. Fail if there is none.
    Join,
    /// Write the first state and the identity, and set `is_open`.
    Create,
    /// Load the data, and set `is_open`.
    Open,
    /// Set `has_original`. The only voter asks at these URLs, and also at those that its token lists.
    AskOriginal {
        /// The peer URLs of the last start.
        earlier: Vec<String>,
        /// Whether the token may list further URLs.
        at_token: bool,
    },
    /// Run the member, and set `entry` when it has announced itself.
    Serve,
    /// Propose the present peer URLs. Update `entry`, and set `has_proposed_move`.
    Move,
    /// Give the cluster this number of voters, and set `has_size`.
    Resize(u32),
    /// Keep the data, and do not run.
    Refuse(Obstacle),
    /// The start is complete.
    Done,
}

/// Why a member must not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Its token or its list leads to another cluster.
    OtherCluster,
    /// Its original runs.
    Original,
}

/// Returns the next action of a start.
#[must_use]
pub fn step(record: &Record, facts: &Facts) -> Action {
    let Some(identity) = &facts.identity else { return create(record, facts) };
    match &facts.answers.entry {
        None if !facts.answers.is_open => check_settings(record, identity, facts),
        None => prepare(record, identity, facts),
        Some(entry) => settle(record.past(), identity, entry, facts),
    }
}

/// The directory belongs to no member. It gets a key, a place, a record of both, and only then its identity.
fn create(record: &Record, Facts { settings, spare_key, answers, .. }: &Facts) -> Action {
    let is_own = |key: &&FirstKey| {
        key.owner.as_ref().is_none_or(|owner| settings.machine.is_same_machine(owner))
            && answers.found != Some(Found::KeyInUse(key.fingerprint))
    };
    let owned = |key: &FirstKey| FirstKey { owner: Some(settings.machine.clone()), ..key.clone() };
    let key = match record.key().filter(is_own) {
        _ if !settings.joins_by_itself => None,
        None => return Action::Save(Record::Seeking(owned(spare_key))),
        Some(key) if *key != owned(key) => return Action::Save(record.with_key(owned(key))),
        Some(key) => Some(key),
    };

    // The claim of an earlier start may have arrived, or may still arrive. A search would then wait for this very cluster.
    let needs_token = settings.restores && settings.others == Others::AtToken;
    let Past { origin, settings: accepted, .. } = record.past();
    let may_have_claimed = needs_token && origin == Origin::Backup && accepted == Some(settings.hash);
    let record_of = |origin, size| {
        let past = Past { origin, settings: Some(settings.hash), size, ..Past::default() };
        key.map_or(Record::Member(past.clone()), |key| Record::Creating(key.clone(), past))
    };
    let next = match (answers.found, answers.holder) {
        (Some(Found::Place(origin)), _) => record_of(origin, None),
        (_, Some(Holder::Own { size })) => record_of(Origin::Backup, Some(size)),
        (None, None) if may_have_claimed => return Action::ReadToken,
        (None, Some(Holder::Nobody)) if may_have_claimed => return Action::Claim,
        (None | Some(Found::KeyInUse(_)), _) => return Action::Seek,
        (Some(Found::NoCluster), _) if !needs_token => record_of(Origin::Backup, None),
        (Some(Found::NoCluster), Some(Holder::Other)) => return Action::Join,
        (Some(Found::NoCluster), _) if may_have_claimed => return Action::Claim,
        (Some(Found::NoCluster), _) => return Action::Save(record_of(Origin::Backup, None)),
    };
    if next == *record { Action::Create } else { Action::Save(next) }
}

/// A daemon that runs before it has its settings is a cluster of one member. It must not serve beside the cluster to which
/// its new settings lead.
fn check_settings(record: &Record, identity: &Identity, Facts { settings, answers, .. }: &Facts) -> Action {
    let past = record.past();
    let has_new_settings = settings.others != Others::Nowhere && past.settings != Some(settings.hash);
    if !identity.has_begun_alone || !has_new_settings || settings.is_forced {
        return Action::Open;
    }

    // Without recorded settings, only these signs show that the data has run with the present ones.
    let Some(content) = answers.content else { return Action::Inspect };
    let has_sign =
        past.origin == Origin::Fleet || (content.has_healing && content.has_run) || content.has_id_of_token;
    if content.has_others || (past.settings.is_none() && has_sign) {
        return Action::Open;
    }

    let is_claiming = matches!(record, Record::Claiming(_));
    match (settings.others, answers.holder, answers.is_list_taken) {
        (Others::AtToken, None, _) => Action::ReadToken,
        (Others::AtToken, Some(Holder::Own { size }), _) => {
            // A cluster that returns to its token keeps the size that its operator has chosen.
            let size = if is_claiming || past.origin != Origin::Fleet { Some(size) } else { past.size };
            let settings = Some(settings.hash);
            Action::Save(Record::Member(Past { origin: Origin::Fleet, settings, size, ..past }))
        }
        _ if !content.has_data => Action::Discard,
        (Others::AtToken, Some(Holder::Nobody), _) if is_claiming => Action::Claim,
        (Others::AtToken, Some(Holder::Nobody), _) => Action::Save(Record::Claiming(past)),
        (Others::AtToken, ..) | (.., Some(true)) => Action::Refuse(Obstacle::OtherCluster),
        (.., None) => Action::AskList,
        (.., Some(false)) => Action::Open,
    }
}

/// The data is open. The member makes sure that it is no copy, and records the settings with which it serves.
fn prepare(record: &Record, identity: &Identity, Facts { settings, answers, .. }: &Facts) -> Action {
    let mut past = record.past();
    if record.key().is_some() {
        return Action::Save(Record::Member(past));
    }

    let present = &settings.machine.peer_urls;
    if !settings.is_recovery {
        let Some(has_original) = answers.has_original else {
            let earlier = past.last_urls(identity).to_vec();
            return Action::AskOriginal { earlier, at_token: settings.joins_by_itself };
        };
        if has_original {
            return Action::Refuse(Obstacle::Original);
        }
    } else if past.last_urls(identity) != present {
        // The original may keep running at the earlier address, so the next start must not ask there.
        (past.peer_urls, past.is_moving) = (Some(present.clone()), true);
    }

    // Silence on the list proves nothing, so the next start asks again.
    if answers.is_list_taken.is_none() {
        past.settings = Some(settings.hash);
    }
    // A cluster that has run without a fleet must not begin to move votes only because it gets a secret.
    if past.origin == Origin::Backup && !settings.joins_by_itself {
        past.origin = Origin::Other;
    }
    let next = Record::Member(past);
    if next == *record { Action::Serve } else { Action::Save(next) }
}

/// The member runs. It gives its cluster its address and the size of its token.
///
/// A listed address that differs from unchanged settings stays. An operator has set it, as behind NAT.
fn settle(past: Past, identity: &Identity, entry: &Entry, Facts { settings, answers, .. }: &Facts) -> Action {
    let save = |past| Action::Save(Record::Member(past));
    let present = &settings.machine.peer_urls;
    let has_moved = past.is_moving || past.last_urls(identity) != present;
    if has_moved && entry.has_one_voter && entry.peer_urls != *present {
        // If the process ends after the change, the next start must not take the listed URLs for those of an operator.
        if !past.is_moving {
            return save(Past { is_moving: true, ..past });
        }
        if !answers.has_proposed_move {
            return Action::Move;
        }
    } else if has_moved || (settings.has_automatic_address && past.peer_urls.is_none()) {
        return save(Past { peer_urls: Some(present.clone()), is_moving: false, ..past });
    }

    match past.size {
        Some(size) if !answers.has_size => Action::Resize(size),
        Some(_) => save(Past { size: None, ..past }),
        None => Action::Done,
    }
}

impl Record {
    /// The key of a machine that is no member yet.
    #[must_use]
    pub fn key(&self) -> Option<&FirstKey> {
        if let Self::Seeking(key) | Self::Creating(key, _) = self { Some(key) } else { None }
    }

    /// How the member began, and how it last ran.
    #[must_use]
    pub fn past(&self) -> Past {
        match self {
            Self::New | Self::Seeking(_) => Past::default(),
            Self::Creating(_, past) | Self::Member(past) | Self::Claiming(past) => past.clone(),
        }
    }

    fn with_key(&self, key: FirstKey) -> Self {
        if let Self::Creating(_, past) = self {
            Self::Creating(key, past.clone())
        } else {
            Self::Seeking(key)
        }
    }
}

impl Past {
    fn last_urls<'a>(&'a self, identity: &'a Identity) -> &'a [String] {
        self.peer_urls.as_deref().unwrap_or(&identity.peer_urls)
    }
}

impl std::fmt::Debug for FirstKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "key {:x}", self.fingerprint)
    }
}
