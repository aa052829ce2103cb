//! What `upgrade status` and `upgrade finish` print.

use crate::v2_client::CommandVersions;

/// Describes the result of an attempt to finish the upgrade.
pub(crate) fn describe_finished(versions: CommandVersions) -> Result<&'static str, &'static str> {
    if versions.enabled < versions.newest {
        return Err(
            "The upgrade is not finished: some members have not started with the new program yet. Upgrade or remove \
             them, also standbys that have stopped, and repeat this command.",
        );
    }
    Ok(describe(versions))
}

pub(crate) fn describe(CommandVersions { enabled, supported, newest }: CommandVersions) -> &'static str {
    if enabled >= newest {
        "No upgrade is open. The cluster uses all features of its members."
    } else if supported < newest {
        "Some members still have the old program. All members can go back to it."
    } else {
        "All members have the new program, and can go back. Run `quorate ctl upgrade finish` to use its new features."
    }
}
