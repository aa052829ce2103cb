//! Tells other programs to which member a data directory belongs, also while this member runs.

use super::data_dir::DataDir;
use super::error::StorageError;
use super::files;
use super::identity::Identity;
use std::path::Path;

/// Name of the note with the client URLs of the last start, one on each line.
const CLIENT_URLS: &str = "client-urls";

/// The member of a data directory.
#[derive(Debug)]
pub(crate) struct Owner {
    pub cluster_id: u64,
    pub member_id: u64,
    /// Those of its first start.
    pub peer_urls: Vec<String>,
    /// Only a hint: empty if the note is missing or damaged.
    pub client_urls: Vec<String>,
}

impl Owner {
    /// Returns `None` if the directory belongs to no member. Needs no lock, because both files are
    /// replaced atomically.
    pub(crate) fn of(data_dir: &Path) -> Result<Option<Self>, StorageError> {
        let member = data_dir.join("member");
        let note = files::read_verified(&member.join("notes").join(CLIENT_URLS), "").ok().flatten();
        let client_urls =
            String::from_utf8_lossy(&note.unwrap_or_default()).lines().map(str::to_owned).collect();
        let identity = Identity::read(&member.join("identity"))?;
        Ok(identity.map(|identity| Self {
            cluster_id: identity.cluster_id,
            member_id: identity.member_id,
            peer_urls: identity.peer_urls,
            client_urls,
        }))
    }

    /// Saves the client URLs if they have changed. A full disk must not prevent a start.
    pub(crate) fn save_client_urls(dir: &DataDir, urls: &[String]) {
        let note = urls.join("\n").into_bytes();
        if dir.note(CLIENT_URLS).ok().flatten().as_ref() != Some(&note)
            && let Err(error) = dir.save_note(CLIENT_URLS, &note)
        {
            tracing::warn!(%error, "could not save the client URLs, so `quorate v2 backup` needs --endpoints");
        }
    }
}
