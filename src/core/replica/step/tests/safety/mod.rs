//! Scripted interleavings. Each test fails if one safety condition is removed; see the
//! README of `replica`.

mod disks;
mod leases;
mod reads;
mod replication;
mod restores;
mod votes;

use super::net::{LIMITS, Net, TICK, frame, info};
use super::recovery::{copy, followers};
use super::*;
use crate::store::{Command, Key};
use raft::eraftpb::{HardState, Message, MessageType};

/// Returns whether the write is acknowledged at once.
fn set(net: &mut Net, at: u64, value: &str) -> bool {
    net.replies.clear();
    let (key, value) = (Key::parse(b"/k"), value.to_owned().into());
    let command = Command::Set { key, value, dir: false, ttl: None, refresh: false };
    net.step(at, Input::Write { token: Token(1), command });
    is_acknowledged(net)
}

fn is_acknowledged(net: &Net) -> bool {
    net.replies.iter().any(|(_, reply)| matches!(reply, Reply::Write { result: Ok(_), .. }))
}

/// The result of a linearizable read, if it is answered at once.
fn read(net: &mut Net, at: u64) -> Option<String> {
    net.replies.clear();
    net.step(at, Input::Read { token: Token(2) });
    result_of_read(net, at)
}

fn result_of_read(net: &Net, at: u64) -> Option<String> {
    net.replies.iter().find(|(from, reply)| *from == at && matches!(reply, Reply::Read { .. }))?;
    let found = net.members[&at].state().store.get(&Key::parse(b"/k")).unwrap();
    Some(String::from_utf8_lossy(found.value().unwrap()).into_owned())
}

/// Returns what is sent on a link during `action`, instead of delivering it.
fn intercept(net: &mut Net, from: u64, to: u64, action: impl FnOnce(&mut Net)) -> Vec<Outgoing> {
    net.delayed = Some((from, to));
    action(net);
    net.delayed = None;
    std::mem::take(&mut net.under_way)
}

fn deliver(net: &mut Net, from: u64, to: u64, frames: &[Outgoing]) {
    for outgoing in frames {
        net.step(to, frame(from, outgoing.clone()));
        net.step(to, Input::Signals { from, signals: outgoing.signals.clone() });
    }
}

fn deliver_message(net: &mut Net, message: Message) {
    deliver(net, message.from, message.to, &[Outgoing { messages: vec![message], ..Outgoing::default() }]);
}

fn messages(frames: &[Outgoing], kind: MessageType) -> impl Iterator<Item = &Message> {
    frames.iter().flat_map(|outgoing| &outgoing.messages).filter(move |message| message.msg_type == kind)
}

fn close_port(net: &mut Net, at: u64, peer: u64) {
    net.step_all(vec![(at, Input::Unreachable { peer }), (at, Input::PortClosed { peer })]);
}

/// Lets a disk in `Net::full` finish its writes.
fn repair_disk(net: &mut Net, id: u64) {
    for write in net.full.remove(&id).unwrap() {
        net.step(id, Input::Persisted { number: write.number });
    }
}

/// The voters 1 to 3 and these standbys have the value "old".
fn with_standbys(standbys: &[u64]) -> Net {
    let mut net = Net::founded(1..=3);
    for &id in standbys {
        let add = MemberChange::Add { id, peer_urls: info(id).peer_urls, standby: true };
        net.change(net.leader(), add).unwrap();
        net.join(id);
        net.run(40);
    }
    assert!(net.write(net.leader(), "old"));
    net
}

/// Three voters have the value "old". Also returns the leader and the followers.
fn three_voters() -> (Net, u64, [u64; 2]) {
    let net = with_standbys(&[]);
    let (leader, followers) = (net.leader(), followers(&net));
    (net, leader, followers)
}

/// The members 1 and 2 have enabled the newest commands. Member 3 is cut off, and has no entry.
fn with_absent_member() -> Net {
    let mut net = Net::with_programs(&[COMMAND_VERSION; 3]);
    net.cut.insert(3);
    net.run(40);
    for id in [1, 2] {
        net.step(id, Input::Announce { token: Token(1), name: format!("m{id}"), client_urls: vec![] });
        net.run(5);
    }
    net
}
