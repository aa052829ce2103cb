//! The handshake: metadata in every request between members.
//!
//! The receiver checks the handshake before it reads the body. The error message of a refusal names
//! both members, so that one log line shows the cause: data of another cluster, an address that now
//! belongs to another member, or a member that was removed.
//!
//! The caller signs the handshake together with random bytes, which the receiver chose for the
//! connection. So a recorded handshake is worthless on another connection and at another member.

use tonic::metadata::{Ascii, Binary, MetadataMap, MetadataValue};
use tonic::{Code, Status};

use super::inbox::{ClaimedIdentity, PeerIdentity};
use super::keys::{Purpose, signer};
use super::logging::{error_text, one_line};

const CLUSTER: &str = "quorate-cluster-id";
const FROM: &str = "quorate-from";
const TO: &str = "quorate-to";
const VERSION: &str = "quorate-version";
const COMMAND_VERSION: &str = "quorate-command-version";
/// The URLs at which the caller can be reached, separated by commas.
const URLS: &str = "quorate-peer-urls";
const SIGNED: [&str; 6] = [CLUSTER, FROM, TO, VERSION, COMMAND_VERSION, URLS];
/// The public key of the caller's data directory, and its signature.
const DATA_KEY: [&str; 2] = ["quorate-public-key-bin", "quorate-signature-bin"];
/// The same for the key of the caller's process.
const PROCESS_KEY: [&str; 2] = ["quorate-process-key-bin", "quorate-process-signature-bin"];

/// The oldest release that can be a peer, as its major and minor number.
const OLDEST_PEER: (u32, u32) = (0, 10);

/// The end of the refusal of a removed member.
pub(crate) const REMOVED: &str = "it was removed from this cluster";

/// The longest version text, in characters.
const VERSION_CHARS_MAX: usize = 64;

/// How many URLs of a caller are tried.
const URLS_MAX: usize = 8;

/// The sender of a request. It has the keys of `incarnation` and `process`. The rest is what it says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Caller {
    pub member: u64,
    pub incarnation: u64,
    pub process: u64,
    pub urls: Vec<String>,
    pub version: String,
    /// The newest command version that the caller supports.
    pub command_version: u32,
}

impl Caller {
    pub(super) fn claim(&self) -> ClaimedIdentity {
        ClaimedIdentity {
            member: self.member,
            incarnation: self.incarnation,
            command_version: self.command_version,
        }
    }
}

/// Returns the metadata of requests to a member on one connection. `connection` are the random bytes
/// that the member chose for it.
pub fn write(identity: &PeerIdentity, to: u64, connection: &[u8]) -> MetadataMap {
    let mut metadata = MetadataMap::new();
    metadata.insert(CLUSTER, hex(identity.cluster_id));
    metadata.insert(FROM, hex(identity.member_id));
    metadata.insert(TO, hex(to));
    metadata.insert(VERSION, MetadataValue::from_static(env!("CARGO_PKG_VERSION")));
    metadata.insert(COMMAND_VERSION, hex(identity.command_version.into()));
    // A URL that is not ASCII cannot be sent.
    if let Ok(urls) = identity.peer_urls.join(",").parse() {
        metadata.insert(URLS, urls);
    }
    let content = signed_content(&metadata, identity.process_key.public(), connection);
    for ([public_key, signature], key) in [(DATA_KEY, &identity.key), (PROCESS_KEY, &identity.process_key)] {
        metadata.insert_bin(public_key, MetadataValue::from_bytes(key.public()));
        metadata.insert_bin(signature, MetadataValue::from_bytes(&key.sign(Purpose::Call, &content)));
    }
    metadata
}

/// Reads the handshake. Checks its signatures, and that the request is meant for this member.
pub(super) fn read(
    metadata: &MetadataMap,
    identity: &PeerIdentity,
    connection: &[u8],
) -> Result<Caller, Status> {
    let cluster = id(metadata, CLUSTER)?;
    let from = id(metadata, FROM)?;
    let to = id(metadata, TO)?;
    let PeerIdentity { cluster_id, member_id, .. } = *identity;
    if cluster != cluster_id {
        return Err(Status::failed_precondition(format!(
            "member {member_id:x} belongs to cluster {cluster_id:x}, member {from:x} to cluster {cluster:x}"
        )));
    }
    if to != member_id {
        return Err(Status::failed_precondition(format!(
            "member {from:x} called member {to:x}, but this is member {member_id:x}"
        )));
    }
    if from == member_id {
        return Err(Status::failed_precondition(format!(
            "a caller claims to be member {from:x}, which is this member"
        )));
    }
    let content = signed_content(metadata, &bytes(metadata, PROCESS_KEY[0])?, connection);
    let signer = |[public_key, signature]: [&'static str; 2]| {
        signer(Purpose::Call, &bytes(metadata, public_key)?, &content, &bytes(metadata, signature)?)
            .ok_or_else(|| Status::unauthenticated(format!("the signature of member {from:x} is wrong")))
    };
    let (incarnation, process) = (signer(DATA_KEY)?, signer(PROCESS_KEY)?);
    let version: String = text(metadata, VERSION).chars().take(VERSION_CHARS_MAX).collect();
    check_release(from, &version)?;
    let command_version = u32::try_from(id(metadata, COMMAND_VERSION)?).unwrap_or(u32::MAX);
    let urls = text(metadata, URLS).split(',').filter(|url| !url.is_empty()).take(URLS_MAX);
    let urls = urls.map(str::to_owned).collect();
    Ok(Caller { member: from, incarnation, process, urls, version, command_version })
}

fn check_release(from: u64, version: &str) -> Result<(), Status> {
    let mut numbers = version.split('.').map(|number| number.parse().unwrap_or(0));
    if (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)) >= OLDEST_PEER {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "member {from:x} runs release {version}, which is too old for a rolling upgrade. Take a backup, stop all \
         members, and start them with the new binary (deploy/upgrade.md)"
    )))
}

/// Returns what the signatures cover. It includes the public key of the process, so that both signatures
/// belong together.
fn signed_content(metadata: &MetadataMap, process_key: &[u8], connection: &[u8]) -> Vec<u8> {
    let mut content = Vec::new();
    for name in SIGNED {
        // A value contains no line break.
        content.extend_from_slice(text(metadata, name).as_bytes());
        content.push(b'\n');
    }
    content.extend_from_slice(process_key);
    content.extend_from_slice(connection);
    content
}

/// Returns the error for a caller that this member does not admit.
pub(super) fn refusal(member: u64, from: u64, reason: &str) -> Status {
    Status::permission_denied(format!("member {member:x} does not admit member {from:x}: {reason}"))
}

/// Returns the member id that the caller claims to have, or 0.
pub(super) fn claimed_sender(metadata: &MetadataMap) -> u64 {
    id(metadata, FROM).unwrap_or(0)
}

/// Returns whether a status means that the peer refused the request. Other errors mean that the
/// peer is unreachable or temporarily unavailable.
pub(super) fn is_refusal(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::FailedPrecondition | Code::PermissionDenied | Code::InvalidArgument | Code::Unimplemented
    )
}

/// Formats a status for the log: the message of the peer, or why the connection failed.
pub(super) fn status_text(status: &Status) -> String {
    match std::error::Error::source(status) {
        Some(cause) => error_text(cause),
        None if status.message().is_empty() => status.code().description().to_lowercase(),
        None => one_line(status.message()),
    }
}

fn hex(id: u64) -> MetadataValue<Ascii> {
    format!("{id:x}").parse().expect("hex digits are visible ASCII")
}

fn text<'a>(metadata: &'a MetadataMap, key: &'static str) -> &'a str {
    metadata.get(key).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn bytes(metadata: &MetadataMap, key: &'static str) -> Result<Vec<u8>, Status> {
    let value: Option<&MetadataValue<Binary>> = metadata.get_bin(key);
    let bytes = value.and_then(|value| value.to_bytes().ok());
    let bytes =
        bytes.ok_or_else(|| Status::invalid_argument(format!("metadata {key} is missing or invalid")))?;
    Ok(bytes.to_vec())
}

fn id(metadata: &MetadataMap, key: &'static str) -> Result<u64, Status> {
    let text = metadata.get(key).and_then(|value| value.to_str().ok());
    let text = text.ok_or_else(|| Status::invalid_argument(format!("metadata {key} is missing")))?;
    // `from_str_radix` accepts a sign.
    let hex = text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let id = if hex { u64::from_str_radix(text, 16).ok() } else { None };
    id.ok_or_else(|| Status::invalid_argument(format!("metadata {key} is not a hexadecimal id")))
}

#[cfg(test)]
mod tests {
    use super::super::keys::MemberKey;
    use super::*;

    const CONNECTION: &[u8] = b"connection 1";

    fn identity(cluster_id: u64, member_id: u64) -> PeerIdentity {
        PeerIdentity {
            cluster_id,
            member_id,
            command_version: 3,
            peer_urls: vec!["http://a:1".to_owned(), "http://a:2".to_owned()],
            key: MemberKey::new(&[1; 32]),
            process_key: MemberKey::new(&[2; 32]),
        }
    }

    fn here() -> PeerIdentity {
        identity(0xc1, 0xb)
    }

    #[test]
    fn read_returns_the_written_handshake() {
        let sender = identity(0xc1, u64::MAX);
        let caller = read(&write(&sender, 0xb, CONNECTION), &here(), CONNECTION).unwrap();
        let version = env!("CARGO_PKG_VERSION").to_owned();
        let (incarnation, process) = (sender.key.fingerprint(), sender.process_key.fingerprint());
        let (urls, command_version) = (sender.peer_urls, 3);
        let expected = Caller { member: u64::MAX, incarnation, process, urls, version, command_version };
        assert_eq!(caller, expected);
    }

    #[test]
    fn a_handshake_is_valid_on_one_connection_and_unchanged() {
        let metadata = write(&identity(0xc1, 0xa), 0xb, CONNECTION);
        let refused = read(&metadata, &here(), b"connection 2").unwrap_err();
        assert_eq!(refused.code(), Code::Unauthenticated);
        for (key, value) in [(FROM, "d"), (URLS, "http://b:1"), (COMMAND_VERSION, "4")] {
            let mut changed = metadata.clone();
            changed.insert(key, value.parse().unwrap());
            let refused = read(&changed, &here(), CONNECTION).unwrap_err();
            assert_eq!(refused.code(), Code::Unauthenticated, "{key}");
        }
    }

    #[test]
    fn a_release_before_the_last_one_is_refused_with_the_upgrade_step() {
        for version in ["0.10.0", "1.0.0", env!("CARGO_PKG_VERSION")] {
            assert!(check_release(0xa, version).is_ok(), "{version}");
        }
        for version in ["0.9.0", "0.1.0", ""] {
            let refused = check_release(0xa, version).unwrap_err();
            assert!(is_refusal(&refused) && refused.message().contains("stop all members"), "{refused}");
        }
    }

    /// A copy of a data directory contains only one of the keys.
    #[test]
    fn both_keys_sign_the_handshake() {
        let original = identity(0xc1, 0xa);
        let copy = PeerIdentity { process_key: MemberKey::new(&[3; 32]), ..original.clone() };
        let (original, copy) = (write(&original, 0xb, CONNECTION), write(&copy, 0xb, CONNECTION));
        for replaced in [&PROCESS_KEY[..1], &PROCESS_KEY[1..], &PROCESS_KEY[..], &DATA_KEY[1..]] {
            let mut forged = copy.clone();
            for key in replaced {
                forged.insert_bin(*key, original.get_bin(*key).unwrap().clone());
            }
            let refused = read(&forged, &here(), CONNECTION).unwrap_err();
            assert_eq!(refused.code(), Code::Unauthenticated, "{replaced:?}");
        }
    }

    #[test]
    fn refusals_name_both_members() {
        let table = [
            (write(&identity(0xc2, 0xa), 0xb, CONNECTION), ["cluster c1", "cluster c2"]),
            (write(&identity(0xc1, 0xa), 0xd, CONNECTION), ["member d", "member b"]),
            (write(&identity(0xc1, 0xb), 0xb, CONNECTION), ["claims to be", "member b"]),
        ];
        for (metadata, texts) in table {
            let status = read(&metadata, &here(), CONNECTION).unwrap_err();
            assert!(is_refusal(&status));
            for text in texts {
                assert!(status.message().contains(text), "{text:?} in {:?}", status.message());
            }
        }
    }

    #[test]
    fn invalid_ids_are_refused() {
        for (key, value) in [(CLUSTER, "+c1"), (FROM, ""), (TO, "10000000000000000"), (FROM, "xyz")] {
            let mut metadata = write(&identity(0xc1, 0xa), 0xb, CONNECTION);
            metadata.insert(key, value.parse().unwrap());
            let status = read(&metadata, &here(), CONNECTION).unwrap_err();
            assert_eq!(status.code(), Code::InvalidArgument, "{key}: {value:?}");
            assert!(status.message().contains(key));
        }
        for key in [&[TO], &DATA_KEY[..], &PROCESS_KEY[..]].concat() {
            let mut metadata = write(&identity(0xc1, 0xa), 0xb, CONNECTION);
            metadata.as_mut().remove(key);
            assert_eq!(read(&metadata, &here(), CONNECTION).unwrap_err().code(), Code::InvalidArgument);
        }
    }
}
