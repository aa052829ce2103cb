//! Tests that need exact messages from a peer. `tests/sim` tests random ones.

use super::net::Net;
use super::*;
use crate::proto::command::Batch;
use crate::proto::peer::LeaderStatus;
use crate::replica::requests::batcher::RENEWAL_INTERVAL;
use crate::store::{Command, HistoryLimits, Key};
use raft::eraftpb::{Entry, HardState, Message, MessageType};

const LIMITS: HistoryLimits = HistoryLimits { events: 100, bytes: 1 << 20, v3_bytes: 1 << 20 };
const MS: Duration = Duration::from_millis(1);

fn founding() -> State {
    let infos = (1..=3).map(|id| (id, MemberInfo::default()));
    super::net::bootstrapped(State::founding(7, infos.collect(), LIMITS))
}

fn start(recovered: Recovered) -> Replica {
    let config = ReplicaConfig {
        incarnation: 7,
        strict_reconfig: true,
        hands_over: true,
        id: 1,
        session: 1,
        seed: 1,
        tick: Duration::from_millis(100),
        election_ticks: 10,
        request_timeout: Duration::from_secs(7),
        quota_bytes: 0,
        versions: CommandVersions::default(),
        thresholds: Thresholds::DEFAULT,
        log_held_bytes: 32 << 20,
    };
    Replica::new(config, recovered, Duration::ZERO).unwrap()
}

/// Starts a founding member with an empty log.
fn start_founding(state: State) -> Replica {
    let hard_state = HardState { term: 1, commit: 1, ..HardState::default() };
    let base = LogPosition::FOUNDING;
    start(Recovered { state, base, entries: vec![], hard_state, clock: None, lost_entries: false })
}

fn member() -> Replica {
    start_founding(founding())
}

/// Completes all log writes that the core has requested.
fn persist(replica: &mut Replica) {
    for write in replica.flush(MS).unwrap().writes {
        replica.step(MS, Input::Persisted { number: write.number });
    }
}

fn message(kind: MessageType, from: u64, term: u64) -> Message {
    let mut message = Message { from, to: 1, term, ..Message::default() };
    message.set_msg_type(kind);
    message
}

fn frame(replica: &mut Replica, message: Message) {
    let input =
        Input::Frame { from: message.from, messages: vec![message], forwarded: vec![], leader_status: None };
    replica.step(MS, input);
}

fn snapshot(from: u64, term: u64, index: u64) -> Input {
    let mut state = founding();
    state.applied = LogPosition { index, term };
    let mut message = message(MessageType::MsgSnapshot, from, term);
    let metadata = message.mut_snapshot().mut_metadata();
    (metadata.index, metadata.term) = (index, term);
    metadata.set_conf_state(state.membership.clone());
    Input::Snapshot { message: Box::new(message), state: Box::new(state) }
}

#[test]
fn the_newer_of_two_snapshots_is_installed_together_with_its_term() {
    let mut replica = member();
    replica.step(MS, snapshot(2, 3, 90));
    replica.step(MS, snapshot(2, 3, 40));
    let effects = replica.flush(MS).unwrap();
    assert_eq!(replica.state().applied.index, 90);
    let write = effects.writes.iter().find(|write| write.install.is_some()).unwrap();
    assert_eq!(write.hard_state.as_ref().map(|hs| (hs.term, hs.commit)), Some((3, 90)));
    assert!(write.sync && effects.send.is_empty(), "the answer waits for the disk");
    let number = write.number;
    replica.step(MS, Input::Persisted { number });
    assert!(sent(&replica.flush(MS).unwrap()).contains(&MessageType::MsgAppendResponse));
}

/// This member never applies the entries before a snapshot, so nobody else would answer.
#[test]
fn requests_that_a_snapshot_already_contains_are_answered() {
    let mut replica = member();
    frame(&mut replica, message(MessageType::MsgHeartbeat, 2, 3));
    let command =
        Command::Set { key: Key::parse(b"/k"), value: "v".into(), dir: false, ttl: None, refresh: false };
    replica.step(MS, Input::Write { token: Token(0), command: command.clone() });
    replica.step(MS, Input::Announce { token: Token(1), name: "n".into(), client_urls: vec![] });
    replica.step(MS, Input::Write { token: Token(2), command });
    let Input::Snapshot { message, mut state } = snapshot(2, 3, 90) else { unreachable!() };
    state.sessions.open(1, 0, 90);
    assert!(state.sessions.admit(1, 0) && state.sessions.admit(1, 1));
    replica.step(MS, Input::Snapshot { message, state });
    let replies = replica.flush(MS).unwrap().replies;
    assert!(
        matches!(
            replies[..],
            [
                Reply::Failed { token: Token(0), reason: Failure::Timeout },
                Reply::Announced { token: Token(1) }
            ]
        ),
        "{replies:?}"
    );
}

/// The storage writes the snapshot before the entries, and must not record them as committed in
/// between.
#[test]
fn a_snapshot_and_the_committed_entries_after_it_can_be_one_write() {
    let mut replica = member();
    replica.step(MS, snapshot(2, 3, 90));
    let mut append = message(MessageType::MsgAppend, 2, 3);
    (append.index, append.log_term, append.commit) = (90, 3, 91);
    append.mut_entries().push(Entry { index: 91, term: 3, ..Entry::default() });
    frame(&mut replica, append);
    let effects = replica.flush(MS).unwrap();
    let write = effects.writes.iter().find(|write| write.install.is_some()).unwrap();
    assert_eq!(write.entries.len(), 1);
    assert_eq!(write.hard_state.as_ref().map(|hard_state| hard_state.commit), Some(91));
}

#[test]
fn a_member_that_installs_a_snapshot_neither_campaigns_nor_panics() {
    let mut replica = member();
    replica.step(MS, snapshot(2, 3, 90));
    let number = replica.flush(MS).unwrap().writes.last().unwrap().number;
    for _ in 0..50 {
        replica.step(MS, Input::Tick);
    }
    frame(&mut replica, message(MessageType::MsgTimeoutNow, 2, 3));
    assert!(replica.flush(MS).unwrap().send.iter().all(|(_, outgoing)| outgoing.messages.is_empty()));
    replica.step(MS, Input::Persisted { number });
    for _ in 0..50 {
        replica.step(MS, Input::Tick);
    }
    let effects = replica.flush(MS).unwrap();
    assert!(
        sent(&effects).contains(&MessageType::MsgRequestPreVote),
        "it campaigns when the snapshot is on disk"
    );
}

#[test]
fn a_saved_clock_of_an_earlier_term_is_ignored() {
    let restart = |clock| {
        let mut state = founding();
        state.applied = LogPosition { index: 5, term: 4 };
        state.time = ClusterTime(1_000);
        let hard_state = HardState { term: 4, commit: 5, ..HardState::default() };
        let replica = start(Recovered {
            base: state.applied,
            state,
            entries: vec![],
            hard_state,
            clock,
            lost_entries: false,
        });
        replica.known_time(MS)
    };
    assert_eq!(restart(None), (4, ClusterTime(1_000)));
    assert_eq!(restart(Some((3, ClusterTime(60_000)))), (4, ClusterTime(1_000)));
    assert_eq!(restart(Some((4, ClusterTime(60_000)))), (4, ClusterTime(60_000)));
}

#[test]
fn invalid_messages_of_a_leader_are_ignored() {
    let lead = |replica: &mut Replica| {
        frame(replica, message(MessageType::MsgHeartbeat, 2, 3));
        replica.flush(MS).unwrap();
    };
    let mut replica = member();
    lead(&mut replica);
    // `raft` would treat the first message as its own and accept the commit index, and would index
    // an empty list for the second.
    let mut answer = message(MessageType::MsgReadIndexResp, 2, 0);
    answer.index = 1 << 40;
    answer.mut_entries().push(Entry::default());
    frame(&mut replica, answer);
    frame(&mut replica, message(MessageType::MsgReadIndex, 2, 0));
    let mut heartbeat = message(MessageType::MsgHeartbeat, 2, 3);
    heartbeat.commit = 1 << 40;
    frame(&mut replica, heartbeat);
    for index in [1, 1 << 40, u64::MAX] {
        let mut append = message(MessageType::MsgAppend, 2, 3);
        (append.index, append.log_term, append.commit) = (index, 1, u64::MAX);
        append.mut_entries().push(Entry { index: index.wrapping_add(2), term: 3, ..Entry::default() });
        frame(&mut replica, append);
    }
    replica.flush(MS).unwrap();
    assert_eq!(replica.status().commit, 1);
    lead(&mut replica);
    assert_eq!(replica.status().leader, 2, "it still follows");
}

#[test]
fn a_leader_ignores_invalid_acknowledgements() {
    let mut state = founding();
    state.membership = raft::eraftpb::ConfState::from((vec![1], vec![2]));
    let mut replica = start_only_voter(state);
    persist(&mut replica);
    assert!(replica.status().leads);
    let term = replica.status().term;
    let mut answer = message(MessageType::MsgAppendResponse, 2, term);
    answer.index = u64::MAX;
    frame(&mut replica, answer);
    // A rejection of the entry before the next one to send, with a hint beyond the end of the log.
    // `raft` would continue from there.
    let next = replica.node.raft().prs().get(2).unwrap().next_idx;
    let mut answer = message(MessageType::MsgAppendResponse, 2, term);
    (answer.index, answer.reject, answer.reject_hint) = (next - 1, true, u64::MAX);
    frame(&mut replica, answer);
    frame(&mut replica, message(MessageType::MsgReadIndex, 2, 0));
    replica.flush(MS).unwrap();
    assert!(replica.status().leads);
}

/// `raft` panics if a member becomes the leader before its whole log is on disk.
#[test]
fn a_member_does_not_lead_before_its_log_is_on_disk() {
    for sole in [true, false] {
        let mut state = founding();
        if sole {
            state.membership = raft::eraftpb::ConfState::from((vec![1], vec![2, 3]));
        }
        let mut replica = start_founding(state);
        persist(&mut replica);
        let log = replica.node.log().last_position();
        let mut append = message(MessageType::MsgAppend, 2, 9);
        (append.index, append.log_term) = (log.index, log.term);
        append.mut_entries().push(Entry { index: log.index + 1, term: 9, ..Entry::default() });
        frame(&mut replica, append);
        let writes = replica.flush(MS).unwrap().writes;
        frame(&mut replica, message(MessageType::MsgTimeoutNow, 2, 9));
        for _ in 0..30 {
            replica.step(MS, Input::Tick);
            for kind in [MessageType::MsgRequestPreVoteResponse, MessageType::MsgRequestVoteResponse] {
                for term in 9..13 {
                    frame(&mut replica, message(kind, 2, term));
                }
            }
        }
        assert!(!replica.status().leads);
        let numbers = writes
            .iter()
            .map(|write| write.number)
            .chain(replica.flush(MS).unwrap().writes.into_iter().map(|write| write.number));
        for number in numbers.collect::<Vec<_>>() {
            replica.step(MS, Input::Persisted { number });
        }
        for _ in 0..30 {
            replica.step(MS, Input::Tick);
        }
        replica.flush(MS).unwrap();
        assert_eq!(replica.status().leads, sole, "then a single voter leads");
    }
}

#[test]
fn a_different_digest_of_the_leader_makes_a_member_ask_the_others() {
    let leader_status =
        |digest_index, digest| LeaderStatus { term: 3, digest_index, digest, ..LeaderStatus::default() };
    let asks_after = |from: u64, leader_status: LeaderStatus| {
        let mut replica = member();
        replica.step(MS, Input::Tick);
        assert!(replica.flush(MS).unwrap().ask_members, "a member asks once after its start");
        frame(&mut replica, message(MessageType::MsgHeartbeat, 2, 3));
        let input =
            Input::Frame { from, messages: vec![], forwarded: vec![], leader_status: Some(leader_status) };
        replica.step(MS, input);
        (0..3).any(|_| {
            replica.step(MS, Input::Tick);
            replica.flush(MS).unwrap().ask_members
        })
    };
    let digest = founding().store.digest();
    assert!(asks_after(2, leader_status(1, digest ^ 1)), "a different state at the same index");
    assert!(!asks_after(2, leader_status(1, digest)));
    assert!(!asks_after(2, leader_status(2, digest ^ 1)), "the digest of another index");
    assert!(!asks_after(3, leader_status(1, digest ^ 1)), "not the leader");
}

/// The types of the messages to send.
fn sent(effects: &Effects) -> Vec<MessageType> {
    let messages = effects.send.iter().flat_map(|(_, outgoing)| &outgoing.messages);
    messages.map(Message::get_msg_type).collect()
}

#[test]
fn a_follower_does_not_answer_an_append_that_only_announces_a_commit() {
    let mut replica = member();
    let append = |index, commit, entries: Vec<Entry>| {
        let mut append = message(MessageType::MsgAppend, 2, 2);
        (append.index, append.log_term, append.commit) = (index, index, commit);
        append.set_entries(entries.into());
        append
    };
    frame(&mut replica, append(1, 1, vec![Entry { index: 2, term: 2, ..Entry::default() }]));
    let number = replica.flush(MS).unwrap().writes[0].number;
    replica.step(MS, Input::Persisted { number });
    assert_eq!(sent(&replica.flush(MS).unwrap()), [MessageType::MsgAppendResponse]);
    frame(&mut replica, append(2, 2, vec![]));
    let effects = replica.flush(MS).unwrap();
    assert_eq!((sent(&effects), replica.state().applied.index), (vec![], 2));
    frame(&mut replica, append(2, 2, vec![]));
    assert_eq!(sent(&replica.flush(MS).unwrap()), [MessageType::MsgAppendResponse]);
}

/// Executes the effects of a single member, with a disk that needs no time.
fn confirm(replica: &mut Replica, now: Duration) -> Effects {
    let mut all = Effects::default();
    loop {
        let effects = replica.flush(now).unwrap();
        all.events.extend(effects.events);
        all.wake_at = effects.wake_at;
        let Some(last) = effects.writes.last() else { return all };
        replica.step(now, Input::Persisted { number: last.number });
    }
}

#[test]
fn a_key_does_not_expire_a_fraction_of_a_millisecond_early() {
    let micros = Duration::from_micros;
    for part in [0, 1, 500, 999] {
        let infos = BTreeMap::from([(1, MemberInfo::default())]);
        let mut replica = start_founding(super::net::bootstrapped(State::founding(7, infos, LIMITS)));
        confirm(&mut replica, Duration::ZERO);
        let set = micros(10_000 + part);
        let (key, value) = (crate::store::Key::parse(b"/k"), "v".into());
        let command = crate::store::Command::Set { key, value, dir: false, ttl: Some(5), refresh: false };
        replica.step(set, Input::Write { token: Token(1), command });
        let mut wake_at = confirm(&mut replica, set).wake_at.expect("the key has a deadline");
        assert!(confirm(&mut replica, set + micros(4_999)).events.is_empty(), "{part}: early");
        loop {
            let effects = confirm(&mut replica, wake_at);
            if !effects.events.is_empty() {
                break;
            }
            assert!(effects.wake_at.is_some_and(|next| next > wake_at), "{part}: the driver would spin");
            wake_at = effects.wake_at.unwrap_or_default();
        }
        let lived = wake_at.checked_sub(set).unwrap();
        assert!(lived >= micros(5_000) && lived <= micros(6_000), "{part}: {lived:?}");
    }
}

/// Returns a leader whose only follower is a standby, member 2, with the complete log.
fn leader_of_a_standby() -> Replica {
    let infos = (1..=2).map(|id| (id, MemberInfo { standby: id == 2, ..MemberInfo::default() }));
    let mut state = super::net::bootstrapped(State::founding(7, infos.collect(), LIMITS));
    state.membership = raft::eraftpb::ConfState::from((vec![1], vec![2]));
    let mut replica = start_only_voter(state);
    confirm(&mut replica, MS);
    acknowledge_all(&mut replica);
    confirm(&mut replica, MS);
    assert!(replica.status().leads);
    replica
}

/// The standby acknowledges everything.
fn acknowledge_all(replica: &mut Replica) {
    let mut answer = message(MessageType::MsgAppendResponse, 2, replica.status().term);
    answer.index = replica.log_entries().last().map_or(1, |entry| entry.index);
    frame(replica, answer);
}

/// `raft` does not change the state of the progress to `Replicate` if a learner that already has
/// the whole log receives a snapshot.
#[test]
fn a_learner_gets_its_vote_without_another_write() {
    let mut state = founding();
    std::sync::Arc::make_mut(&mut state.members).get_mut(&2).unwrap().incarnation = 2;
    state.membership = raft::eraftpb::ConfState::from((vec![1], vec![2]));
    let mut replica = start_only_voter(state);
    persist(&mut replica);
    replica.flush(MS).unwrap();
    acknowledge_all(&mut replica);
    replica.node.raft_mut().mut_prs().get_mut(2).unwrap().become_probe();
    let sent = replica.flush(MS).unwrap().send.into_iter().flat_map(|(_, outgoing)| outgoing.messages);
    for question in sent.filter(|message| message.msg_type == MessageType::MsgHeartbeat) {
        let answer = message(MessageType::MsgHeartbeatResponse, 2, question.term);
        frame(&mut replica, Message { context: question.context, ..answer });
    }
    for _ in 0..3 {
        persist(&mut replica);
        acknowledge_all(&mut replica);
    }
    assert_eq!(replica.state().membership.voters, [1, 2]);
}

fn write(replica: &mut Replica, now: Duration) {
    let (key, value) = (crate::store::Key::parse(b"/k"), "v".into());
    let command = crate::store::Command::Set { key, value, dir: false, ttl: None, refresh: false };
    replica.step(now, Input::Write { token: Token(1), command });
}

/// Number of entries and commit index of each append message to the standby.
fn appends(effects: &Effects) -> Vec<(usize, u64)> {
    let messages = effects.send.iter().flat_map(|(_, outgoing)| &outgoing.messages);
    let appends = messages.filter(|message| message.get_msg_type() == MessageType::MsgAppend);
    appends.map(|append| (append.entries.len(), append.commit)).collect()
}

#[test]
fn a_commit_is_announced_with_the_next_entries_or_after_a_delay() {
    let mut replica = leader_of_a_standby();
    let mut commit = |now: Duration| {
        write(&mut replica, now);
        let effects = replica.flush(now).unwrap();
        let number = effects.writes.last().unwrap().number;
        replica.step(now, Input::Persisted { number });
        (appends(&effects), replica.flush(now).unwrap(), replica.status().commit)
    };
    let now = MS * 10;
    let (_, applied, first) = commit(now);
    assert_eq!(applied.replies.len(), 1, "the client is answered at once");
    assert_eq!(appends(&applied), [], "no client of the standby waits");
    let (entries, applied, second) = commit(now);
    assert_eq!(entries, [(1, first)]);
    assert_eq!(appends(&applied), []);
    let wake_at = applied.wake_at.expect("the commit must be announced later");
    assert!(wake_at > now && wake_at <= now + 2 * MS);
    let later = replica.flush(wake_at).unwrap();
    assert_eq!((appends(&later), later.wake_at), (vec![(0, second)], None));
}

#[test]
fn the_commit_of_a_slow_entry_is_announced_before_the_leader_applies_it() {
    use crate::store::v3::{Command, KeyRange, Op, Txn, Write};
    let mut replica = leader_of_a_standby();
    let write = Write::new(Command::Txn(Txn::of(Op::Delete(KeyRange::all()))));
    let body = crate::proto::command::request::Body::WriteV3(crate::replica::state::codec_v3::encode(write));
    let requests = vec![crate::proto::command::Request { number: 0, body: Some(body) }];
    let forwarded = vec![Batch { session: 99, floor: 0, requests, version: 1 }];
    replica.step(MS, Input::Frame { from: 2, messages: vec![], forwarded, leader_status: None });
    let number = replica.flush(MS).unwrap().writes.last().unwrap().number;
    replica.step(MS, Input::Persisted { number });
    let (effects, commit) = (replica.flush(MS).unwrap(), replica.status().commit);
    assert_eq!((appends(&effects), replica.state().applied.index), (vec![(0, commit)], commit - 1));
    let later = replica.flush(effects.wake_at.unwrap()).unwrap();
    assert_eq!((later.wake_at, replica.state().applied.index), (None, commit));
}

#[test]
fn a_commit_that_a_follower_waits_for_is_announced_at_once() {
    let mut replica = leader_of_a_standby();
    write(&mut replica, MS);
    let number = replica.flush(MS).unwrap().writes.last().unwrap().number;
    replica.step(MS, Input::Persisted { number });
    replica.flush(MS).unwrap();
    let mut read = message(MessageType::MsgReadIndex, 2, 0);
    read.mut_entries().push(Entry { data: vec![7; 16].into(), ..Entry::default() });
    frame(&mut replica, read);
    let commit = replica.status().commit;
    assert_eq!(appends(&replica.flush(MS).unwrap()), [(0, commit)], "a read of the standby needs the commit");
    let requests = vec![crate::proto::command::Request { number: 0, body: None }];
    let forwarded = vec![Batch { session: 99, floor: 0, requests, version: 1 }];
    let input = Input::Frame { from: 2, messages: vec![], forwarded, leader_status: None };
    replica.step(MS, input);
    let number = replica.flush(MS).unwrap().writes.last().unwrap().number;
    replica.step(MS, Input::Persisted { number });
    assert_eq!(
        appends(&replica.flush(MS).unwrap()),
        [(0, commit + 1)],
        "a write of the standby needs the commit"
    );
}

#[test]
fn renewals_share_an_entry_after_a_delay_or_with_another_write() {
    let mut net = Net::founded(1..=3);
    let leader = net.leader();
    let set = |ttl| {
        let key = Key::parse(b"/k");
        let command = Command::Set { key, value: "v".into(), dir: false, ttl, refresh: false };
        Input::Write { token: Token(98), command }
    };
    // Renewals wait only while entries are frequent.
    (0..100).for_each(|_| net.step(leader, set(None)));
    net.run(1);
    net.silent.extend((1..=3).filter(|id| *id != leader));
    let entries = |net: &Net| net.members[&leader].log_entries().len();
    let before = entries(&net);
    for gone in [1, 2, 2] {
        net.step(leader, set(Some(60_000)));
        assert_eq!(entries(&net), before + gone);
    }
    let effects = net.members.get_mut(&leader).unwrap().flush(net.now).unwrap();
    assert_eq!(effects.wake_at, Some(net.now + RENEWAL_INTERVAL));
    net.now += RENEWAL_INTERVAL;
    net.step(leader, Input::DiskSpace { level: crate::replica::SpaceLevel::Ample });
    assert_eq!(entries(&net), before + 3);
    net.step(leader, set(Some(60_000)));
    assert_eq!(entries(&net), before + 3);
    net.step(leader, set(None));
    assert_eq!(entries(&net), before + 4);
}

#[test]
fn rare_renewals_do_not_wait() {
    let mut net = Net::founded(1..=3);
    let leader = net.leader();
    net.silent.extend((1..=3).filter(|id| *id != leader));
    let before = net.members[&leader].log_entries().len();
    for sent in 1..=3 {
        let (key, ttl) = (Key::parse(b"/k"), Some(60_000));
        let command = Command::Set { key, value: "v".into(), dir: false, ttl, refresh: false };
        net.step(leader, Input::Write { token: Token(98), command });
        assert_eq!(net.members[&leader].log_entries().len(), before + sent);
    }
}

/// Starts the only voter of a cluster with a standby. It would otherwise wait for its first survey.
fn start_only_voter(state: State) -> Replica {
    let mut replica = start_founding(state);
    replica.node.campaign().unwrap();
    replica
}
