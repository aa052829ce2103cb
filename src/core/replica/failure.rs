//! Why a request of a client fails.

use crate::replica::admission::capacity::LowSpace;
use crate::replica::state::alarms::AlarmKind;

/// Why a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The request was sent and not answered in time. A write may still be applied.
    Timeout,
    /// There was no leader to send the request to. It will not be applied.
    NoLeader,
    /// Too many requests are waiting. It will not be applied.
    Overloaded,
    /// This member was removed from the cluster. A write that was sent may still be applied.
    Removed,
    /// This member's state differs from the others', or its data directory was replaced. A write
    /// that was sent may still be applied.
    Diverged,
    /// This member does not know whether it still belongs to the cluster. A write that was sent may
    /// still be applied.
    Suspended,
    /// Some members do not support this command yet. It will not be applied.
    UnsupportedByMembers,
    /// The operator has not enabled this command yet. It will not be applied.
    UpgradeNotFinished,
    /// There is not enough space. It will not be applied.
    NoSpace(LowSpace),
    /// The leader refused it for lack of space. It will not be applied.
    RefusedByLeader(LowSpace),
    /// The leader refused it, because an operator has raised an alarm. It will not be applied.
    Alarm(AlarmKind),
}
