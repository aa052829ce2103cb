//! Why a change of users or roles is refused.

use super::{BYTES_MAX, LOGGED_BYTES_MAX};

/// Maximum length of a new password, in bytes. It must fit into the headers of a request.
pub(super) const PASSWORD_BYTES_MAX: usize = 32 << 10;

/// Why a change of users or roles is refused. The texts are those of etcd 3.4, except for limits that
/// etcd does not have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the texts say what they mean")]
pub enum AuthError {
    #[error("auth: already enabled")]
    AlreadyEnabled,
    #[error("auth: already disabled")]
    AlreadyDisabled,
    #[error("auth: No root user available, please create one")]
    NoRootUser,
    #[error("auth: Cannot delete root user while auth is enabled.")]
    RootUserNeeded,
    #[error("auth: User {0} does not exist.")]
    NoUser(String),
    /// The same, for a deletion. etcd's texts differ.
    #[error("auth: User {0} does not exist")]
    NoUserToDelete(String),
    #[error("auth: User {0} already exists.")]
    UserExists(String),
    #[error("auth: Cannot create user {0} with an empty password")]
    EmptyPassword(String),
    #[error("auth: the user {0} has no password; to give it one, delete the user and add it again")]
    NoPasswordUser(String),
    #[error("auth: Granting duplicate role {role} for user {user}")]
    RoleGranted { role: String, user: String },
    #[error("auth: Revoking ungranted role {role} for user {user}")]
    RoleNotGranted { role: String, user: String },
    #[error("auth: User not updated. Use grant/revoke/password to update the user.")]
    UserUnchanged,
    #[error("auth: Cannot modify role root: is root role.")]
    RootRole,
    #[error("auth: Role {0} does not exist.")]
    NoRole(String),
    /// The same, for a deletion. etcd's texts differ.
    #[error("auth: Role {0} doesn't exist.")]
    NoRoleToDelete(String),
    #[error("auth: Role {0} already exists.")]
    RoleExists(String),
    #[error("auth: Granting duplicate {access} permission {pattern}")]
    PermissionGranted { access: &'static str, pattern: String },
    #[error("auth: Role not updated. Use grant/revoke to update the role.")]
    RoleUnchanged,
    #[error("auth: a password has at most {PASSWORD_BYTES_MAX} bytes")]
    PasswordLength,
    #[error("auth: the users and roles together are too large: they may have {} MiB", BYTES_MAX >> 20)]
    TooLarge,
    #[error("auth: the user or role is too large: each may have {} MiB", LOGGED_BYTES_MAX >> 20)]
    EntryTooLarge,
}
