//! Hides discovery tokens from an archive that has no login.
//!
//! An archive applies the log to a base, and compares the index and the size of the result with the member's. So
//! the keys of a token cannot be left out. They get an *alias* instead: a hash of the token, with the same length.

use crate::proto::command::Entry;
use crate::proto::command::request::Body;
use crate::store::REGISTRY;
use bytes::Bytes;
use prost::Message as _;
use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};

/// A shorter token keeps its name. No hash would hide it, and two aliases could be equal.
const TOKEN_BYTES_MIN: usize = 4;

/// The first part of a key below the registry.
pub(crate) fn token_of(key: &[u8]) -> Option<&[u8]> {
    key.strip_prefix(REGISTRY.as_bytes())?.split(|byte| *byte == b'/').next()
}

/// An alias has only the bytes that continue a character in UTF-8, so no text is taken for one.
pub(crate) fn alias(token: &[u8]) -> Vec<u8> {
    if token.len() < TOKEN_BYTES_MIN || is_alias(token) {
        return token.to_vec();
    }
    let mut hash = Context::new(&SHA256);
    hash.update(b"alias of a discovery token: ");
    hash.update(token);
    let hash = hash.finish();
    (0..token.len()).map(|at| 0x80 | (hash.as_ref()[at % SHA256_OUTPUT_LEN] & 0x3f)).collect()
}

pub(crate) fn is_alias(name: &[u8]) -> bool {
    name.iter().all(|byte| byte & 0xc0 == 0x80)
}

/// Returns the key with another name for its token. `None` if it is not below the registry.
pub(crate) fn renamed(key: &[u8], rename: &impl Fn(&[u8]) -> Vec<u8>) -> Option<Bytes> {
    let token = token_of(key)?;
    Some([REGISTRY.as_bytes(), &rename(token), &key[REGISTRY.len() + token.len()..]].concat().into())
}

/// Renames the tokens in the data of a log entry that does not change the members.
pub(crate) fn rename_in_entry(data: Bytes, rename: &impl Fn(&[u8]) -> Vec<u8>) -> Bytes {
    if memchr::memmem::find(&data, REGISTRY.as_bytes()).is_none() {
        return data;
    }
    let Ok(mut entry) = Entry::decode(data.clone()) else { return data };
    for request in entry.batches.iter_mut().flat_map(|batch| &mut batch.requests) {
        match &mut request.body {
            Some(Body::Write(write)) => {
                write.key = renamed(&write.key, rename).unwrap_or_else(|| write.key.clone());
            }
            // These are copies of an etcd's keys. No archive has them, because it begins after the cut-over.
            Some(Body::Migration(migration)) => migration.step = None,
            _ => {}
        }
    }
    entry.encode_to_vec().into()
}

#[cfg(test)]
#[test]
fn an_alias_has_the_length_of_its_token_and_stays_the_same() {
    for token in ["abcd", "0123456789abcdef0123456789abcdef", "0123456789abcdef0123456789abcdef_waiting"] {
        let hidden = alias(token.as_bytes());
        assert!(is_alias(&hidden) && !is_alias(token.as_bytes()), "{token}");
        assert_eq!((hidden.len(), alias(&hidden)), (token.len(), hidden.clone()), "{token}");
        assert_ne!(alias(token.to_uppercase().as_bytes()), hidden, "{token}");
        let key = renamed(format!("{REGISTRY}{token}/_config/size").as_bytes(), &alias).unwrap();
        assert_eq!(key, [REGISTRY.as_bytes(), &hidden, b"/_config/size"].concat());
    }
    assert_eq!(renamed(b"/_etcd/registry", &alias), None);
}
