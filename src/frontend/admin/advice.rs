//! What each alarm means, and what an operator should do. `quorate status` and the web page both show this table.

use crate::text::quoted;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::time::Duration;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Advice {
    /// Begins in lower case, and has no full stop.
    pub(crate) meaning: Cow<'static, str>,
    pub(crate) remedy: Cow<'static, str>,
}

/// Before command version 9, the removal of one of three voters has this result.
pub(crate) const TWO_VOTERS: Advice = Advice {
    meaning: Cow::Borrowed(
        "the cluster keeps only two voters and survives no failure, although a standby could vote",
    ),
    remedy: Cow::Borrowed("Run `quorate healing --size 3`."),
};

/// The discovery service has dropped the token for this reason, and does not take it again.
pub(crate) fn of_gone_token(reason: &str) -> Advice {
    Advice {
        meaning: format!("no new machine can join, because the discovery token is gone: {reason}").into(),
        remedy: "etcd's public service drops a token after 12 hours. Give all machines -peers, or a token of your own service (healing.md).".into(),
    }
}

/// The member keeps its old TLS files for this reason.
pub(crate) fn of_tls_files(reason: &str) -> Advice {
    Advice {
        meaning: format!("the new TLS files are not in use: {reason}").into(),
        remedy: "Correct them before this member restarts. It then loads them by itself.".into(),
    }
}

/// A notice, because self-healing has found no better voter.
pub(crate) fn of_crowded_zone(zone: &str) -> String {
    format!(
        "the quorum does not survive the loss of the zone {zone}. The standbys of the other zones cannot take a vote \
         now: check that they run, and have enough free space"
    )
}

/// Why a member without a state refuses a request. `quorate status` looks for this text.
pub(crate) const USERS_UNKNOWN: &str =
    "this member does not know the users of the cluster yet; /readyz says what it waits for";

/// The meaning of [`of_refusal`]. `quorate status` looks for this text.
pub(crate) const REFUSED: &str = "the cluster runs without this member, and does not take it back";

/// A member has missed its removal, or a recovery that it cannot tell from one of a copy.
pub(crate) fn of_refusal(data_dir: &str, heals: bool) -> Advice {
    let join = if heals { "start it again" } else { "add the machine as a new member" };
    let remedy = format!(
        "If a copy of the cluster runs for practice, stop that. Otherwise, do not recover this member: stop its daemon, \
         move {} away, and {join}. Keep that directory, because it may have the only copy of some writes (repair.md).",
        quoted(data_dir)
    );
    Advice { meaning: REFUSED.into(), remedy: remedy.into() }
}

/// An operator has forgotten the last step of a runbook for etcd.
pub(crate) const FLAG_LEFT_OVER: Advice = Advice {
    meaning: Cow::Borrowed(
        "a member still has -force-new-cluster, which it ignores because its last start had it too",
    ),
    remedy: Cow::Borrowed("Remove the flag or ETCD_FORCE_NEW_CLUSTER from its settings, and restart it."),
};

/// The clock of the member with this name is ahead of that of its leader, or behind it.
pub(crate) fn of_clock(name: &str, seconds_ahead: i64) -> Advice {
    let difference = humantime::format_duration(Duration::from_secs(seconds_ahead.unsigned_abs()));
    let side = if seconds_ahead > 0 { "ahead of" } else { "behind" };
    Advice {
        meaning: format!("the clock of {name} is {difference} {side} that of the leader").into(),
        remedy: "Synchronize both, for example with chrony. Keys expire on time, but logs and histories have wrong times.".into(),
    }
}

/// Returns the advice for an alarm by its name. `heals` says whether the cluster heals itself.
pub(crate) fn of_alarm(name: &str, heals: bool) -> Advice {
    const FREE_SPACE: &str =
        "Free some space on the disk of its data directory, or some inodes if `df -i` shows few.";
    const READ_LOG: &str = "If this lasts, read its log.";
    let (meaning, remedy) = match name {
        "NOSPACE" => ("its disk is nearly full", FREE_SPACE),
        "DISKFULL" => ("its disk is full", FREE_SPACE),
        "DISKFAILED" => (
            "its data directory is gone, or its disk has failed",
            "Unless other members are healthy, first run `quorate backup --local --out FILE` on its machine. Then repair \
             its disk, and restart it. Its log names the cause (repair.md).",
        ),
        "QUOTA" => {
            ("the keys have reached the quota", "Delete keys, or raise -quota-backend-bytes on all members.")
        }
        "WRITESREFUSED" => (
            "the cluster refuses writes that need space",
            "Free some disk space, or delete keys if the quota is reached.",
        ),
        "RAISED" => ("an operator has stopped the writes", "Run `quorate ctl alarm disarm`."),
        "CORRUPT" => (
            "its keys differ from those of the others",
            if heals {
                "Stop it, move its data directory away, and start it again (repair.md)."
            } else {
                "Remove it with `quorate ctl member remove`, move its data directory away, and add it again (members.md)."
            },
        ),
        "REMOVED" => (
            "it is no longer a member",
            if heals {
                "Stop it. To use the machine again, move its data directory away, and start it."
            } else {
                "Stop it. To use the machine again, move its data directory away, and add it as a new member (members.md)."
            },
        ),
        "SUSPENDED" => (
            "it checks whether it still is a member",
            "Start the other members, so that it can ask them. If this lasts, read its log.",
        ),
        "OUTDATED" => ("its program is too old", "Install the version of the other members."),
        "SPLIT" => (
            "there is a second cluster with this ID or token",
            "Stop one of the two; the log names the other. Keep the recovered one if you can: otherwise revisions and \
             fencing tokens go back (repair.md).",
        ),
        _ => ("unknown", READ_LOG),
    };
    Advice { meaning: meaning.into(), remedy: remedy.into() }
}
