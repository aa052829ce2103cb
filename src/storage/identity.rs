//! The identity of a member. It is written once, when the member creates or joins a cluster.

use std::fmt;
use std::path::Path;

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::error::{ADVICE_REJOIN, StorageError};
use super::files;

/// The member and the cluster to which a data directory belongs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// Format of the data directory; [`Identity::FORMAT`] for a new one.
    pub format: u32,
    /// Id of the cluster.
    pub cluster_id: u64,
    /// Id of the member.
    pub member_id: u64,
    /// Name of the member when the identity was written.
    pub name: String,
    /// Peer URLs with which the member has entered its cluster.
    pub peer_urls: Vec<String>,
    /// Fingerprint of the public key. With it, the cluster detects a member that lost its data
    /// directory.
    pub incarnation: u64,
    /// The member proves its identity to other members with this key.
    pub key: PrivateKey,
}

/// The seed of an Ed25519 key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrivateKey(pub [u8; 32]);

impl PrivateKey {
    /// Derives a key from the random incarnation of a member in a keyless data directory.
    ///
    /// All members compute the same key, so this formula must never change.
    pub(crate) fn of_keyless(member_id: u64, incarnation: u64) -> Self {
        let input =
            [&b"quorate keyless\n"[..], &member_id.to_be_bytes(), &incarnation.to_be_bytes()].concat();
        Self(digest(&SHA256, &input).as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }
}

/// Does not print the key.
impl fmt::Debug for PrivateKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("PrivateKey(..)")
    }
}

/// The fields that decide the format.
#[derive(Deserialize)]
struct Format {
    format: u64,
    key: Option<serde::de::IgnoredAny>,
}

/// An identity from before members had keys.
#[derive(Deserialize)]
struct Keyless {
    cluster_id: u64,
    member_id: u64,
    name: String,
    peer_urls: Vec<String>,
    /// A random number that the other members have recorded, or 0.
    #[serde(default)]
    incarnation: u64,
}

impl Keyless {
    fn with_key(self) -> Identity {
        let Self { cluster_id, member_id, name, peer_urls, incarnation } = self;
        let key = match incarnation {
            0 => PrivateKey(rand::random()),
            _ => PrivateKey::of_keyless(member_id, incarnation),
        };
        Identity { format: Identity::KEYLESS, cluster_id, member_id, name, peer_urls, incarnation, key }
    }
}

impl Identity {
    /// The format of a new data directory.
    pub const FORMAT: u32 = 1;

    /// Stands for a file that has the format 1, but no key. Its incarnation is no fingerprint.
    pub(crate) const KEYLESS: u32 = 0;

    /// The format of a directory that was keyless. Its log and its checkpoints may still be from that
    /// time. This is the newest format that this program reads.
    pub(crate) const CONVERTED: u32 = 2;

    pub(crate) fn read(path: &Path) -> Result<Option<Identity>, StorageError> {
        let Some(json) = files::read_verified(path, ADVICE_REJOIN)? else { return Ok(None) };
        let unreadable = |e: serde_json::Error| {
            StorageError::corrupt(path, format!("it cannot be decoded ({e}); {ADVICE_REJOIN}"))
        };
        let Format { format, key } = serde_json::from_slice(&json).map_err(unreadable)?;
        if format > u64::from(Identity::CONVERTED) {
            let supported = u64::from(Identity::CONVERTED);
            return Err(StorageError::NewerFormat { path: path.to_path_buf(), found: format, supported });
        }
        if format == u64::from(Identity::FORMAT) && key.is_none() {
            return serde_json::from_slice(&json).map(Keyless::with_key).map(Some).map_err(unreadable);
        }
        serde_json::from_slice(&json).map(Some).map_err(unreadable)
    }

    pub(crate) fn write(&self, path: &Path) -> Result<(), StorageError> {
        let json = serde_json::to_vec(self).map_err(|e| StorageError::io("encoding", path, e.into()))?;
        files::write_atomically(path, &json)
    }
}
