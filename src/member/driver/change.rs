//! The rare requests that change the cluster instead of its keys.

use crate::auth::{Auth, TokenChange};
use crate::member::{BackendError, Member};
use crate::proto::command::LimitChange;
use crate::replica::{ChangeError, Input, MemberChange, MigrationStep, Token};
use tokio::sync::oneshot;

pub(crate) type ChangeReply = oneshot::Sender<Result<Changed, BackendError>>;

pub(crate) enum Change {
    /// Announces the name and client URLs of this member.
    Announce {
        name: String,
        client_urls: Vec<String>,
    },
    Migrate(MigrationStep),
    FinishUpgrade,
    Members(MemberChange),
    /// Replaces the users and roles.
    Auth(Box<Auth>),
    Tokens(TokenChange),
    Limit(LimitChange),
}

/// The result of a [`Change`] whose log entry this member has applied.
pub(crate) enum Changed {
    Applied,
    /// The change has no effect, because others have changed the users before, or there are too many limits.
    Outdated,
    /// The result of [`Change::Members`].
    Members(Result<Member, ChangeError>),
}

impl Change {
    /// Whether the change continues although nobody waits for its result.
    pub(super) fn is_lasting(&self) -> bool {
        matches!(self, Self::Members(MemberChange::Move { .. }))
    }

    pub(super) fn into_input(self, token: Token) -> Input {
        match self {
            Self::Announce { name, client_urls } => Input::Announce { token, name, client_urls },
            Self::Migrate(step) => Input::Migrate { token, step },
            Self::FinishUpgrade => Input::FinishUpgrade { token },
            Self::Members(change) => {
                crash_point!("change.requested");
                Input::Change { token, change }
            }
            Self::Auth(auth) => Input::ChangeAuth { token, auth },
            Self::Tokens(change) => Input::ChangeTokens { token, change },
            Self::Limit(change) => Input::ChangeLimit { token, change },
        }
    }
}
