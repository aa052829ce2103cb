//! Says why there is no leader, and what to do. A recovery is the last step, because a needless one splits the cluster.

use super::answer::{Answer, Cause};
use super::problem::{COMPARE_SECRETS, Problem};
use crate::text::quoted;
use crate::tools::local_daemon::PACKAGE_DIR;

const NO_LEADER: &str = "there is no leader, so all writes fail";

pub(super) struct LostLeader {
    pub(super) problem: Problem,
    /// Whether no election can succeed, so that no other advice about missing members would work.
    pub(super) lacks_quorum: bool,
    /// The name of the member that an operator could recover.
    pub(super) survivor: Option<String>,
}

impl LostLeader {
    pub(super) fn new(answers: &[Answer]) -> Self {
        if let Some(problem) = shut_out(answers) {
            return Self { problem, lacks_quorum: true, survivor: None };
        }
        let waiting =
            answers.iter().filter(|answer| !answer.awaited_voters.is_empty() || answer.survivor.is_some());
        let Some(informed) = waiting.max_by_key(|it| (it.survivor.is_some(), it.term, it.applied)) else {
            if let Some(problem) = unreachable(answers) {
                return Self { problem, lacks_quorum: true, survivor: None };
            }
            let remedy = "Start or reconnect a majority of the members. If they run or are lost, repeat this command \
                          in a few seconds.";
            return Self { problem: Problem::new(NO_LEADER, remedy), lacks_quorum: false, survivor: None };
        };
        let text = match &informed.awaited_voters[..] {
            [] => NO_LEADER.to_owned(),
            voters => format!("{NO_LEADER}: there is no quorum without these voters: {}", voters.join(", ")),
        };
        let problem = Problem { text, remedy: steps(informed, answers) };
        Self { problem, lacks_quorum: true, survivor: informed.survivor.clone() }
    }
}

/// Returns a member that has a connection error with this cause, and the text of the problem.
fn find_error(answers: &[Answer], cause: Cause) -> Option<(&Answer, String)> {
    answers.iter().find_map(|answer| {
        let mut errors = answer.members.iter().flat_map(|link| &link.connection_error);
        Some((answer, format!("{NO_LEADER}: {}", errors.find(|error| Cause::of(error) == cause)?)))
    })
}

/// Returns the problem if the missing members run, and may have a leader. A recovery would split the cluster.
fn shut_out(answers: &[Answer]) -> Option<Problem> {
    if let Some((_, text)) = find_error(answers, Cause::Secret) {
        return Some(Problem::new(text, COMPARE_SECRETS));
    }
    let (name, advice) = answers.iter().find_map(|answer| Some((&answer.name, answer.exclusion()?)))?;
    Some(Problem::new(format!("{NO_LEADER}: on {name}, {}", advice.meaning), &*advice.remedy))
}

/// Returns the problem if the other members get the calls of one that they cannot call back.
fn unreachable(answers: &[Answer]) -> Option<Problem> {
    if let Some((answer, text)) = find_error(answers, Cause::OtherAddress) {
        return Some(Problem::new(
            text,
            format!("Correct the peer address of {} (members.md).", answer.name),
        ));
    }
    let (answer, text) = find_error(answers, Cause::OneWay)?;
    let name = &answer.name;
    Some(Problem::new(
        text,
        format!("Open the peer port of {name}, or correct its peer address (failures.md)."),
    ))
}

/// What to do about the voters that the `informed` member waits for.
fn steps(informed: &Answer, answers: &[Answer]) -> Vec<String> {
    const START: &str = "Start the voters with their data directories.";
    let is_alone = answers.iter().all(|answer| answer.id == informed.id || answer.members.is_empty());
    match &informed.survivor {
        None if answers.iter().all(|answer| answer.committed == 1) => vec![
            "No member that answers has ever had a leader. Start the other initial members. If they are lost for good, \
             move all data directories away, and begin again with a new token or list (discovery.md)."
                .to_owned(),
        ],
        None => vec![format!("{START} If they are lost for good, repeat this command in a few seconds (repair.md).")],
        // Each machine may be in this state, and would then name itself.
        Some(name) if is_alone && *name == informed.name => vec![
            format!(
                "No other member has answered, so first check their addresses. If these have changed, restart all \
                 daemons with `-initial-cluster {}` in place of -discovery, after you have put in the new ones \
                 (members.md).",
                member_list(informed)
            ),
            format!(
                "{START} If they are lost for good, run `{}` on {name} (repair.md).",
                recover_command(name, answers)
            ),
            "Only one machine may recover, even if others print this too: two recoveries cause a split brain."
                .to_owned(),
        ],
        Some(name) => vec![format!(
            "{START} If they are lost for good, run `{}` on {name}, which has the newest log (repair.md).",
            recover_command(name, answers)
        )],
    }
}

/// The value of `-initial-cluster`, with the addresses that this member knows.
fn member_list(answer: &Answer) -> String {
    let named = answer.members.iter().filter(|member| !member.name.is_empty());
    let mut entries = Vec::new();
    for member in named {
        let has_moved = member.id == answer.id && answer.has_unlisted_address();
        let urls = if has_moved { &answer.peer_urls } else { &member.peer_urls };
        entries.extend(urls.iter().map(|url| format!("{}={url}", member.name)));
    }
    entries.sort_unstable();
    entries.join(",")
}

/// The command works in any working directory.
fn recover_command(survivor: &str, answers: &[Answer]) -> String {
    let own = answers.iter().find(|answer| answer.name == survivor);
    match own.and_then(|answer| answer.survivor_dir.as_ref()).filter(|dir| *dir != PACKAGE_DIR) {
        Some(dir) => format!("quorate recover {}", quoted(dir)),
        None => "quorate recover".to_owned(),
    }
}
