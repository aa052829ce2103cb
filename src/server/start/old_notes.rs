//! Converts between a [`Record`] and the nine notes in which 0.10.0 and earlier releases store the same facts.

use super::bootstrap::first_key;
use crate::fleet::start::{FirstKey, Origin, Past, Record};
use crate::storage::{DataDir, StorageError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

/// The 32 bytes of [`FirstKey::secret`].
const FIRST_KEY: &str = "first-key";

// These notes are empty.
const FOUNDED_BY_TOKEN: &str = "founded-by-token";
const RESTORED: &str = "restored";
const MOVING: &str = "moving";

// These notes have a field of the record, as JSON.
const FIRST_KEY_OWNER: &str = "first-key-owner";
const TOKEN_SIZE: &str = "token-size";
const PEER_URLS: &str = "peer-urls";
const BOOTSTRAP_SETTINGS: &str = "bootstrap-settings";

/// The address in an open claim. The record has no such field, because an address never grants a token.
const TOKEN_CLAIM: &str = "token-claim";

/// The order in which 0.10.0 writes them. It removes a note only after it has written the others.
const NAMES: [&str; 9] = [
    FIRST_KEY,
    FIRST_KEY_OWNER,
    RESTORED,
    TOKEN_CLAIM,
    TOKEN_SIZE,
    FOUNDED_BY_TOKEN,
    MOVING,
    PEER_URLS,
    BOOTSTRAP_SETTINGS,
];

/// The content of a note, or `None` if it does not exist.
pub(super) type Note = Result<Option<Vec<u8>>, StorageError>;

/// The content of each note that exists.
#[derive(Default, PartialEq, Eq)]
pub(super) struct OldNotes(BTreeMap<&'static str, Vec<u8>>);

impl OldNotes {
    pub(super) fn read(note: impl Fn(&str) -> Note) -> Result<Self, StorageError> {
        let mut notes = BTreeMap::new();
        for name in NAMES {
            notes.extend(note(name)?.map(|content| (name, content)));
        }
        Ok(Self(notes))
    }

    pub(super) fn of(record: &Record) -> Self {
        let (key, past) = (record.key(), record.past());
        let notes = [
            (FIRST_KEY, key.map(|key| key.secret.to_vec())),
            (FIRST_KEY_OWNER, key.and_then(|key| key.owner.as_ref()).map(to_json)),
            (RESTORED, (past.origin == Origin::Backup).then(Vec::new)),
            (TOKEN_SIZE, past.size.map(to_json)),
            (FOUNDED_BY_TOKEN, (past.origin == Origin::Fleet).then(Vec::new)),
            (MOVING, past.is_moving.then(Vec::new)),
            (PEER_URLS, past.peer_urls.map(to_json)),
            (BOOTSTRAP_SETTINGS, past.settings.map(to_json)),
        ];
        Self(notes.into_iter().filter_map(|(name, content)| Some((name, content?))).collect())
    }

    pub(super) fn to_record(&self) -> Record {
        let origin = if self.0.contains_key(FOUNDED_BY_TOKEN) {
            Origin::Fleet
        } else if self.0.contains_key(RESTORED) {
            Origin::Backup
        } else {
            Origin::Other
        };
        let past = Past {
            origin,
            settings: self.parse(BOOTSTRAP_SETTINGS),
            size: self.parse(TOKEN_SIZE),
            peer_urls: self.parse(PEER_URLS),
            is_moving: self.0.contains_key(MOVING),
        };
        let secret = self.0.get(FIRST_KEY).and_then(|secret| secret[..].try_into().ok());
        let key = secret.map(|secret| FirstKey { owner: self.parse(FIRST_KEY_OWNER), ..first_key(secret) });
        match (key, past == Past::default()) {
            (None, true) => Record::New,
            (None, false) => Record::Member(past),
            (Some(key), true) => Record::Seeking(key),
            (Some(key), false) => Record::Creating(key, past),
        }
    }

    /// Lets the directory have exactly these notes.
    pub(super) fn write(&self, dir: &DataDir) -> Result<(), StorageError> {
        let stored = Self::read(|name| dir.note(name))?;
        for name in NAMES {
            if let Some(content) = self.0.get(name).filter(|content| stored.0.get(name) != Some(content)) {
                dir.save_note(name, content)?;
            }
        }
        let mut outdated = stored.0.keys().filter(|name| !self.0.contains_key(*name));
        outdated.try_for_each(|name| dir.remove_note(name))
    }

    fn parse<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        serde_json::from_slice(self.0.get(name)?).ok()
    }
}

fn to_json(value: impl Serialize) -> Vec<u8> {
    serde_json::to_vec(&value).expect("all keys are texts")
}

#[cfg(test)]
#[test]
fn each_record_but_an_open_claim_survives_the_conversion() {
    let key = FirstKey { owner: Some(crate::fleet::KeyOwner::default()), ..first_key([7; 32]) };
    let past = |origin| Past {
        origin,
        settings: Some(u64::MAX),
        size: Some(3),
        peer_urls: Some(vec!["url".to_owned()]),
        is_moving: true,
    };
    for record in [
        Record::New,
        Record::Seeking(first_key([7; 32])),
        Record::Seeking(key.clone()),
        Record::Creating(key, past(Origin::Backup)),
        Record::Member(past(Origin::Fleet)),
        Record::Member(Past { settings: Some(0), ..Past::default() }),
    ] {
        assert_eq!(OldNotes::of(&record).to_record(), record);
    }
    let claiming = Record::Claiming(past(Origin::Other));
    assert_eq!(OldNotes::of(&claiming).to_record(), Record::Member(past(Origin::Other)));
}
