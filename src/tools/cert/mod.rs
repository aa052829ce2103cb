//! `quorate cert`: creates the certificates of a cluster that uses TLS.
//!
//! Two certificate authorities sign them, because a client must not be able to connect to the peer
//! port: one for clients and the client port, and one for members and the peer port.
//!
//! ```text
//! certs/ca/client-ca.key       private keys of the two authorities
//! certs/ca/peer-ca.key
//! certs/ca/certificates.json   all certificates that were ever signed
//! certs/MEMBER/                everything that this member needs: certificates, keys, revocation
//!                              lists, and tls.env with its settings
//! certs/CLIENT/                certificate and key of a client, and the authority that it trusts
//! ```
//!
//! Invariants:
//! - A private key is never replaced. A renewed certificate has the same key, so a member can load
//!   the new files one after the other.
//! - A certificate is listed in `certificates.json` before it exists, so it can be revoked.
//! - The certificate of an authority is not stored. It is signed again, with the same name and key,
//!   whenever a directory is written. So an authority does not expire while it is in use.
//!
//! Members check revocation lists, but clients do not.

mod authority;
mod command;
mod directory;
mod error;
mod files;
mod names;
mod records;
#[cfg(test)]
mod tests;

pub(super) use command::Args;
