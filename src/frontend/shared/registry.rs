//! Rules for the keys of the discovery service, below [`REGISTRY`].
//!
//! Everybody who knows a token can register a member, so tokens are secret: they cannot be listed.
//! A registration decides which members form a cluster, so nobody can remove it or change its name.
//! Its peer URLs are only hints once the cluster exists, because members prove their identity.
//!
//! Requests to `/v2/keys/_etcd/registry` and to the discovery URLs of `GET /new` have the same
//! rules. These writes are allowed:
//!
//! | key below the token | write |
//! | --- | --- |
//! | `_config/size` | creates the token |
//! | `<machine>` | registers a machine. The same value again renews the TTL of the registration |
//! | `<machine>` with `prevExist=true` | replaces the peer URLs of a machine that has moved, but not its name. A permanent registration stays permanent |
//! | `_state` | created once, by etcd 0.4 |
//! | the token itself | is deleted, if its size is 0 and no machine has registered |
//!
//! Beside each token, machines may create and swap the key `<token>_waiting`. See `discovery::waiting_room`.
//!
//! A new token expires after a day, unless a machine has registered or waited by then.

use super::access::Refusal;
use super::app::App;
use crate::discovery::{ROOM_SUFFIX, parse_members};
use crate::member::{BackendError, Consistency};
use crate::store::{Command, Compare, ErrorCode, Key, Node, REGISTRY, Store, StoreError};
use bytes::Bytes;

/// Time until an unused token expires, and the shortest TTL of a registration, in milliseconds.
const DAY_MS: u64 = 86_400_000;

/// Maximum size of a new cluster. A cluster of Quorate cannot have more members.
const SIZE_MAX: u32 = 64;

/// The program discovery.etcd.io checks the health of its store with a token of this size, which it
/// creates and deletes. No cluster can form with it.
const PROBE_SIZE: &str = "0";

/// Nobody can delete a registration, so their number and their size in bytes are limited.
const REGISTRATIONS_MAX: usize = 2_000;
const REGISTRATION_BYTES_MAX: usize = 4 << 10;

const UNCHANGEABLE: Refusal =
    Refusal::Forbidden("discovery tokens and registrations cannot be changed or deleted");

/// Returns whether a request for this key must be checked: tokens, and the directories above them.
pub(crate) fn contains(key: &Key) -> bool {
    let key = key.as_bytes();
    key.starts_with(b"/_etcd") && (key.starts_with(REGISTRY.as_bytes()) || is_above_tokens(key))
}

fn is_above_tokens(key: &[u8]) -> bool {
    matches!(key, b"/_etcd" | b"/_etcd/registry")
}

/// Refuses a read or watch that would list tokens.
pub(super) fn check_read(key: &Key, recursive: bool) -> Result<(), Refusal> {
    let key = key.as_bytes();
    if is_above_tokens(key) && (recursive || key != b"/_etcd") {
        return Err(Refusal::Forbidden("discovery tokens are secret, and cannot be listed"));
    }
    Ok(())
}

/// An allowed write.
pub(crate) struct CheckedWrite {
    /// Creates the directory of the token or makes it permanent. If that directory exists, the write goes on.
    pub(crate) first: Option<Command>,
    /// The command to execute instead of the requested one.
    pub(crate) command: Command,
}

impl CheckedWrite {
    /// Executes the first step, and returns the command.
    pub(crate) async fn prepare(self, app: &App) -> Result<Command, BackendError> {
        let Some(first) = self.first else { return Ok(self.command) };
        match app.member.write(first).await {
            Err(BackendError::Store(StoreError { code: ErrorCode::NodeExist, .. })) | Ok(_) => {
                Ok(self.command)
            }
            Err(error) => Err(error),
        }
    }
}

/// Checks a write. Returns the command to execute instead.
pub(super) async fn check_write(app: &App, command: Command) -> Result<Command, Refusal> {
    let view = app.member.read(Consistency::Linearizable).await?;
    Ok(judge_write(&view.store, command)?.prepare(app).await?)
}

/// Applies the rules to a write. Contains no I/O.
pub(crate) fn judge_write(store: &Store, command: Command) -> Result<CheckedWrite, Refusal> {
    if let [name] = segments(command.key())[..]
        && let Some(token) = name.strip_suffix(ROOM_SUFFIX.as_bytes()).map(token_key)
        && let Command::Create { dir: false, .. } | Command::CompareAndSwap { .. } = command
    {
        if !store.contains(&token.child(b"_config")) {
            return Err(UNCHANGEABLE);
        }
        return Ok(CheckedWrite { first: keep_token(store, token), command });
    }

    if command.key().as_bytes().len() + command.value().map_or(0, Bytes::len) > REGISTRATION_BYTES_MAX {
        return Err(Refusal::Forbidden("a registration may have at most 4 KiB"));
    }
    let (key, value, ttl, can_renew) = match command {
        Command::Update { key, value, ttl, refresh: false } if is_registration(&key) => {
            let found = store.get(&key).map_err(BackendError::Store)?;
            if !found.value().is_some_and(|found| is_same_machine(found, &value)) {
                return Err(UNCHANGEABLE);
            }
            let command = Command::Update { key, value, ttl: renewed_ttl(&found, ttl), refresh: false };
            return Ok(CheckedWrite { first: None, command });
        }
        Command::Delete { ref key, recursive: true, .. }
            if segments(key).len() == 1 && !is_above_tokens(key.as_bytes()) =>
        {
            let size = store.get(&key.child(b"_config").child(b"size"));
            let is_probe =
                size.is_ok_and(|size| size.value().is_some_and(|size| size == PROBE_SIZE.as_bytes()));
            let is_unused = store.children(key).count() == 1;
            return (is_probe && is_unused)
                .then_some(CheckedWrite { first: None, command })
                .ok_or(UNCHANGEABLE);
        }
        Command::Set { key, value, dir: false, ttl, refresh: false } => (key, value, ttl, true),
        Command::Create { key, value, dir: false, ttl, .. } => (key, value, ttl, false),
        _ => return Err(UNCHANGEABLE),
    };
    match segments(&key)[..] {
        [token, b"_config", b"size"] => {
            let invalid =
                |cause: String| BackendError::Store(StoreError::new(ErrorCode::InvalidField, cause, 0));
            let size = if value == PROBE_SIZE {
                0
            } else {
                parse_size(&String::from_utf8_lossy(&value)).map_err(invalid)?
            };
            Ok(create_token(token, size))
        }
        [token, name] if name == b"_state" || !name.starts_with(b"_") => {
            // One child is `_config`.
            if !store.contains(&key) && store.children(&token_key(token)).nth(REGISTRATIONS_MAX).is_some() {
                return Err(Refusal::Forbidden("a discovery token may have at most 2,000 registrations"));
            }
            let first = keep_token(store, token_key(token));
            Ok(CheckedWrite { first, command: register(store, Registration { key, value, ttl, can_renew }) })
        }
        _ => Err(UNCHANGEABLE),
    }
}

/// The parts of a key below the registry: the token, and what follows it.
fn segments(key: &Key) -> Vec<&[u8]> {
    let path = key.as_bytes().strip_prefix(REGISTRY.as_bytes()).unwrap_or_default();
    path.split(|byte| *byte == b'/').collect()
}

fn is_registration(key: &Key) -> bool {
    matches!(segments(key)[..], [_, machine] if !machine.starts_with(b"_"))
}

/// Returns whether two registrations are equal, or differ only in the URLs. Their form is
/// `name=URL,name=URL`.
fn is_same_machine(one: &[u8], other: &[u8]) -> bool {
    let name = |registration: &[u8]| match &parse_members(&String::from_utf8_lossy(registration)).ok()?[..] {
        [(name, _)] => Some(name.clone()),
        _ => None,
    };
    one == other || name(one).is_some_and(|one| name(other) == Some(one))
}

/// Parses the size of a new cluster.
pub(crate) fn parse_size(text: &str) -> Result<u32, String> {
    match text.parse() {
        Ok(size @ 1..=SIZE_MAX) => Ok(size),
        _ => Err(format!("size must be a number of machines from 1 to {SIZE_MAX}, not {text:?}")),
    }
}

fn token_key(token: &[u8]) -> Key {
    Key::parse(&[REGISTRY.as_bytes(), token].concat())
}

/// Creates the directory of a token, which expires if no machine registers, and then its size. That fails if the
/// token exists.
pub(crate) fn create_token(token: &[u8], size: u32) -> CheckedWrite {
    let key = token_key(token);
    let size_key = key.child(b"_config").child(b"size");
    let create = |key, value, dir, ttl| Command::Create { key, value, dir, ttl, refresh: false };
    CheckedWrite {
        first: Some(create(key, Bytes::new(), true, Some(DAY_MS))),
        command: create(size_key, size.to_string().into(), false, None),
    }
}

struct Registration {
    key: Key,
    value: Bytes,
    ttl: Option<u64>,
    /// Whether the request may renew an existing registration.
    can_renew: bool,
}

/// Returns the command that creates or renews the registration. It fails if there is a registration with
/// another value.
fn register(store: &Store, registration: Registration) -> Command {
    let Registration { key, value, ttl, can_renew } = registration;
    match store.get(&key).ok().filter(|found| can_renew && found.value() == Some(&value)) {
        Some(found) => {
            let compare = Compare { prev_value: Bytes::new(), prev_index: found.modified() };
            let ttl = renewed_ttl(&found, ttl);
            Command::CompareAndSwap { key, compare, value, ttl, refresh: true }
        }
        None => Command::Create { key, value, dir: false, ttl: ttl.map(at_least_a_day), refresh: false },
    }
}

/// Returns the command that makes a token permanent, unless it is.
fn keep_token(store: &Store, token: Key) -> Option<Command> {
    let expires = store.get(&token).is_ok_and(|token| token.expires());
    // With `refresh`, watchers do not get this event. etcd would take it for a registration.
    expires.then_some(Command::Update { key: token, value: Bytes::new(), ttl: None, refresh: true })
}

/// Returns the TTL of a registration after a renewal. One without a TTL never expires.
fn renewed_ttl(found: &Node, ttl: Option<u64>) -> Option<u64> {
    found.deadline().and(ttl).map(at_least_a_day)
}

fn at_least_a_day(ttl: u64) -> u64 {
    ttl.max(DAY_MS)
}
