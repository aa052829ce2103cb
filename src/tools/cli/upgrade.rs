//! What `upgrade status` and `upgrade finish` print.

use crate::text::printable;
use crate::v2_client::CommandVersions;

/// Describes the result of an attempt to finish the upgrade.
pub(crate) fn describe_finished(versions: &CommandVersions) -> Result<String, String> {
    if versions.enabled < versions.newest {
        return Err(format!(
            "The upgrade is not finished: some members have not started with the new program yet{}. Upgrade or \
             remove them, also standbys that have stopped, and repeat this command.",
            list_outdated(versions)
        ));
    }
    Ok(describe(versions))
}

pub(crate) fn describe(versions: &CommandVersions) -> String {
    if versions.enabled >= versions.newest {
        "No upgrade is open. The cluster uses all features of its members.".to_owned()
    } else if versions.supported < versions.newest {
        format!(
            "Some members still have the old program{}. All members can go back to it.",
            list_outdated(versions)
        )
    } else {
        "All members have the new program, and can go back. Run `quorate ctl upgrade finish` to use its new features."
            .to_owned()
    }
}

/// The members that block the upgrade, after a colon.
fn list_outdated(versions: &CommandVersions) -> String {
    let members: Vec<String> = versions
        .outdated
        .iter()
        .map(|member| {
            // A member that has never started has no name.
            let name = if member.name.is_empty() { member.peer_urls.join(",") } else { member.name.clone() };
            printable(&format!("{name} ({})", member.id)).into_owned()
        })
        .collect();
    format!(": {}", members.join(", "))
}
