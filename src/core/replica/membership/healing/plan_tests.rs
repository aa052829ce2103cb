//! The rules for votes and places, as tables.
//!
//! Each word is a member, and the first one leads. Its first letter is the role: `v` for a voter, `s` for a
//! spare standby, `m` for one that an operator has added, and `l` for a learner that waits for its vote.
//! Properties follow after colons.

#![expect(clippy::redundant_closure_for_method_calls, reason = "a path would fix the lifetime of `Cluster`")]

use super::*;
use crate::proto::command::Newcomer;
use crate::proto::peer::Attendance;
use crate::proto::state::StandbyKind;
use crate::replica::membership::healing::places::gives_way;

fn has(word: &str, property: &str) -> bool {
    word.split(':').skip(1).any(|part| part == property)
}

fn value(word: &str, name: &str) -> Option<String> {
    word.split(':').find_map(|part| part.strip_prefix(name)).map(str::to_owned)
}

fn number(word: &str, name: &str) -> Option<u64> {
    value(word, name).map(|text| text.parse().unwrap())
}

fn info(word: &str) -> MemberInfo {
    let mut info = MemberInfo { name: value(word, "name=").unwrap_or_default(), ..MemberInfo::default() };
    info.peer_urls.extend(value(word, "url="));
    info.standby = word.starts_with(['s', 'm']);
    info.standby_kind = if word.starts_with('s') { StandbyKind::Spare } else { StandbyKind::Manual };
    info.description.zone = value(word, "zone=").unwrap_or_default();
    info.description.declines_vote = has(word, "declines");
    info.description.set_presence(match () {
        () if has(word, "stops") => Presence::Stopping,
        () if has(word, "leaves") => Presence::Leaving,
        () if has(word, "joins") => Presence::Unknown,
        () => Presence::Running,
    });
    info
}

fn healing(size: usize) -> Healing {
    Healing { is_on: true, members_max: 6, ..Healing::off(size) }
}

fn with_cluster<T>(size: usize, members: &str, judge: impl Fn(&Cluster) -> T) -> T {
    let infos: Vec<_> = members.split(' ').map(info).collect();
    let seats = members.split(' ').zip(&infos).zip(1..).map(|((word, info), id)| {
        let silence = Duration::from_secs(number(word, "silent=").unwrap_or(0));
        let runs = silence.is_zero() && info.description.presence() == Presence::Running;
        Seat {
            id,
            info,
            is_voter: word.starts_with('v'),
            matched: number(word, "log=").unwrap_or(9),
            knows_members: !has(word, "unaware"),
            contact: match () {
                () if !silence.is_zero() => Contact::Quiet(silence),
                () if has(word, "new") => Contact::Recent,
                () => Contact::Stable,
            },
            flaps: has(word, "flaps"),
            disk: match () {
                () if has(word, "failed") => Disk::Failed,
                () if has(word, "stuck") => Disk::Stuck,
                () => Disk::Stores,
            },
            space: match () {
                () if has(word, "full") => SpaceLevel::Exhausted,
                () if has(word, "low") => SpaceLevel::Low,
                () if has(word, "filling") => SpaceLevel::Filling,
                () => SpaceLevel::Ample,
            },
            fitness: match () {
                () if has(word, "full") || has(word, "low") => Fitness::Unfit,
                () if runs && info.may_get_vote() && !has(word, "failed") => Fitness::Ready,
                () => Fitness::Fit,
            },
        }
    });
    judge(&Cluster { healing: healing(size), leader: 1, seats: seats.collect() })
}

fn plan(size: usize, members: &str) -> String {
    let step = with_cluster(size, members, |cluster| cluster.next_step());
    step.map_or_else(String::new, |step| format!("{:?} {} {:?}", step.kind, step.member, step.reason))
}

#[test]
fn the_next_step_follows_the_rules() {
    for (size, members, expected) in [
        (3, "v v v s", ""),
        // A silent voter.
        (3, "v v v:silent=29 s", ""),
        (3, "v v v:silent=30 s", "Demote 3 Silent"),
        (3, "v v s:silent=30 s", "Vote 4 TooFewVoters"),
        (3, "v v v:silent=9999", ""),
        (3, "v v v:silent=30 s:new m s:declines", ""),
        // A voter that stores nothing.
        (3, "v v v:stuck s", ""),
        (3, "v v v:failed s", "Demote 3 Silent"),
        (3, "v v v:failed s:failed s:full", ""),
        (3, "v v v s:failed s s", ""),
        (3, "v v:stuck v v", "Demote 2 TooManyVoters"),
        // A voter whose disk is nearly full.
        (3, "v v v:filling s", ""),
        (3, "v v v:low s:filling s", "Vote 5 LowSpace"),
        (3, "v:low v:low v:low s", "Vote 4 LowSpace"),
        (3, "v:low v v v", "Demote 1 LowSpace"),
        (3, "v:low v:full v:low v", "Demote 2 LowSpace"),
        (3, "v v:low v:low s:filling s:low s:new s:flaps", ""),
        (3, "v v:low v:full s:filling", "Vote 4 LowSpace"),
        (3, "v v:full v:full s:low", ""),
        (3, "v v:low v:silent=2 s", ""),
        (3, "v v s:filling s", "Vote 4 TooFewVoters"),
        (3, "v:zone=a v:zone=b v:zone=c:low s:zone=a s:zone=c", "Vote 5 LowSpace"),
        (3, "v:zone=a v:zone=a v:zone=b s:zone=c:filling", ""),
        (3, "v:zone=a:filling v:zone=a:filling v:zone=b:filling s:zone=c:filling", "Vote 4 Zones"),
        // A voter that stops or leaves.
        (3, "v v v:stops s:new", "Vote 4 Stops"),
        (3, "v v v:stops v", "Demote 3 Stops"),
        (3, "v:stops v v:stops v", "Demote 3 Stops"),
        (3, "v v v:stops s:stops", ""),
        (3, "v v v:stops:silent=2 s", "Demote 3 Stops"),
        (3, "v:leaves v v:leaves", "Demote 3 Leaves"),
        (3, "v:leaves s:leaves", ""),
        (1, "v:stops s", "Vote 2 Stops"),
        // Another size.
        (5, "v v v s:new", ""),
        (5, "v v v v s:new", "Vote 5 TooFewVoters"),
        (5, "v v v s", "Vote 4 TooFewVoters"),
        (5, "v v v:silent=2 s", ""),
        (5, "v v v:silent=30 s", "Demote 3 Silent"),
        (5, "v v v:failed s s", "Demote 3 Silent"),
        (5, "v v v v:silent=2 s", "Vote 5 TooFewVoters"),
        (4, "v v v:silent=30 s", "Vote 4 TooFewVoters"),
        (4, "v v v l s", ""),
        (3, "v v v l", ""),
        (3, "v v:silent=2 v v", "Demote 2 TooManyVoters"),
        // Zones, and voters that decline.
        (3, "v:zone=a v:zone=b s:zone=a s:zone=c", "Vote 4 TooFewVoters"),
        (3, "v:zone=a v:zone=b v:zone=c:stops s:zone=a s:zone=c", "Vote 5 Stops"),
        (3, "v:zone=a v:zone=a v:zone=b s:zone=c", "Vote 4 Zones"),
        (3, "v:zone=a v:zone=a v:zone=b v:zone=c", "Demote 2 TooManyVoters"),
        (3, "v:zone=a v:zone=a v:zone=b s:zone=b s", ""),
        (3, "v:zone=a v:zone=a v:zone=b:silent=2 s:zone=c", ""),
        // A voter that has not described itself may be in the zone of the standby.
        (3, "v:zone=a v:zone=a v:joins s:zone=c", ""),
        (3, "v:zone=a v:zone=a v s:zone=c", "Vote 4 Zones"),
        (3, "v:zone=a v:zone=a v:zone=b:joins s:zone=c", "Vote 4 Zones"),
        (5, "v:zone=a v:zone=a v:zone=a v:zone=b v:joins s:zone=c", "Vote 6 Zones"),
        (3, "v:declines v v s", "Vote 4 Declines"),
        (3, "v:declines v v v", "Demote 1 Declines"),
        // A machine with a new disk, and machines that flap.
        (3, "v v v:silent=2:url=x s:url=x", "Demote 3 Superseded"),
        (3, "v v v:silent=2:name=x s:name=x", ""),
        (3, "v v v:flaps:silent=2 s", "Demote 3 Silent"),
        (3, "v v v:flaps s", "Vote 4 Silent"),
        (3, "v v:flaps v v", "Demote 2 Silent"),
        (3, "v v v:flaps s:flaps", ""),
        (3, "v v s:flaps s", "Vote 4 TooFewVoters"),
        (3, "v v s:flaps", "Vote 3 TooFewVoters"),
        (3, "v:zone=a v:zone=a v:zone=b s:zone=c:flaps", ""),
        // Dead standbys.
        (3, "v v v s:silent=1799 m:silent=9999", ""),
        (3, "v v v s:silent=1800", "Drop 4 Expired"),
        (3, "v v v s:leaves:silent=2", "Drop 4 Leaves"),
        (3, "v v v s:name=x:silent=30 s:name=x", "Drop 4 Superseded"),
        (3, "v v v s:silent=30 s:silent=40 s", "Drop 5 Full"),
    ] {
        assert_eq!(plan(size, members), expected, "size {size}: {members}");
    }
}

#[test]
fn the_safe_index_survives_the_loss_of_a_voter() {
    for (size, members, expected) in [
        (3, "v v v s", "9"),
        (3, "v v v:log=4 s", "4"),
        (3, "v v:unaware v s", "0"),
        (3, "v v v:silent=2 s", "0 repairs"),
        (3, "v v v:stuck s", "0 repairs"),
        (3, "v v v:stops s:joins", "0 repairs"),
        (3, "v v v:stops v", "0 repairs"),
        (3, "v v s:new", "0 repairs"),
        (3, "v v l", "0 repairs"),
        (5, "v v v v:log=7 v:silent=2 s", "7 repairs"),
        (5, "v v v", "9"),
        // A member that is listed as stopping, and answers, may have restarted.
        (3, "v v v:stops", "0"),
        (3, "v v v:silent=2 s:stops", "0 repairs"),
        // Nobody can take the vote.
        (3, "v v", "0 helpless"),
        (3, "v v l:silent=2 s", "0 helpless"),
        (3, "v v v:stuck s:declines s:full", "0 helpless"),
        (3, "v v v:silent=2 m s:silent=2", "0 helpless"),
        // A machine that forwards may take the place of the silent standby.
        (3, "v v v:silent=2 m m s:silent=2", "0 repairs"),
        (2, "v v s", ""),
    ] {
        let Outlook { safety, helpless, .. } = with_cluster(size, members, |cluster| cluster.outlook(1));
        let mut found = Vec::from_iter(safety.map(|safety| safety.safe_index.to_string()));
        found.extend(safety.is_some_and(|safety| safety.is_repairing).then(|| "repairs".to_owned()));
        found.extend((!helpless.is_empty()).then(|| "helpless".to_owned()));
        assert_eq!(found.join(" "), expected, "size {size}: {members}");
    }
}

#[test]
fn a_stopped_standby_gives_way_only_if_no_other_one_can_vote() {
    for (members, declines_vote, expected) in [
        ("v v v s", false, ""),
        ("v v v s:silent=29", false, ""),
        ("v v v s:stops", false, ""),
        ("v v v s:stops:silent=2", false, "4 Stops"),
        ("v v v s:stops:silent=2", true, ""),
        ("v v v s:stops:silent=2 s", false, ""),
        ("v v v s:stops:silent=2 s:stops:silent=3 s:declines m", false, "5 Stops"),
        ("v v v:stops:silent=99 m:stops:silent=99", false, ""),
    ] {
        let words = || (1..).zip(members.split(' '));
        let silent = |(member, word)| {
            Some(Attendance { member, silent_ms: 1000 * number(word, "silent=")?, ..Attendance::default() })
        };
        let outlook = Outlook { attendance: words().filter_map(silent).collect(), ..Outlook::default() };
        let infos = words().map(|(id, word)| (id, info(word))).collect();
        let chosen = gives_way(&infos, &outlook, &Newcomer { declines_vote, ..Newcomer::default() });
        let chosen = chosen.map_or_else(String::new, |(id, reason)| format!("{id} {reason:?}"));
        assert_eq!(chosen, expected, "{members}");
    }
}
