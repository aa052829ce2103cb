//! A migration from an etcd, with several members.

use super::net::{Net, add};
use super::*;

fn migrate(net: &mut Net, at: u64, step: MigrationStep) {
    net.replies.clear();
    net.step(at, Input::Migrate { token: Token(7), step });
    net.run(10);
    assert_eq!(net.replies.len(), 1, "{:?}", net.replies);
}

fn event(key: &'static str, index: u64, ttl: u64) -> ImportedEvent {
    let (created_index, modified_index) = (index, index);
    let (key, value, ttl_plus_one) = (key.into(), "v".into(), ttl);
    let node = ImportedNode { key, value, directory: false, ttl_plus_one, created_index, modified_index };
    ImportedEvent { action: "set".into(), node: Some(node), prev_node: None }
}

#[test]
fn all_members_have_the_same_copy() {
    let mut net = Net::founded(1..=3);
    let follower = (1..=3).find(|id| *id != net.leader()).unwrap();
    migrate(&mut net, follower, MigrationStep::Begin(MigrationSource::default()));
    migrate(&mut net, follower, MigrationStep::Claim(5));
    let import = |events| MigrationStep::Import(Import { copier: 5, events, index: 50, ..Import::default() });
    migrate(&mut net, follower, import(vec![event("/a", 42, 0), event("/b", 44, 9001)]));
    assert!(!net.write(follower, "refused"), "the keys belong to the etcd");

    // This member receives the copy in a snapshot, and the rest in the log.
    net.change(follower, add(4)).unwrap();
    net.join(4);
    net.run(50);
    migrate(&mut net, 4, MigrationStep::CutOver(MigrationCutOver { force: false }));
    let finish = MigrationFinish { copier: 5, last_index: 50, ..MigrationFinish::default() };
    migrate(&mut net, 4, MigrationStep::Finish(finish));
    assert!(net.write(follower, "accepted"));
    let expected = net.members[&1].state();
    assert_eq!(expected.store.index(), 51);
    for member in net.members.values() {
        let state = member.state();
        assert!(!state.is_migrating());
        assert_eq!(state.store.digest(), expected.store.digest());
        assert_eq!(state.next_deadline(), expected.next_deadline());
        assert!(state.store.nodes().eq(expected.store.nodes()));
    }
}

#[test]
fn the_ttls_of_a_copy_start_at_the_cut_over() {
    let mut net = Net::founded(1..=3);
    migrate(&mut net, 1, MigrationStep::Begin(MigrationSource::default()));
    migrate(&mut net, 1, MigrationStep::Claim(5));
    let events = vec![event("/a", 42, 5_001)];
    migrate(&mut net, 1, MigrationStep::Import(Import { copier: 5, events, index: 50, ..Import::default() }));
    net.run(200);
    migrate(&mut net, 1, MigrationStep::CutOver(MigrationCutOver { force: false }));
    let finish = MigrationFinish { copier: 5, last_index: 50, ..MigrationFinish::default() };
    migrate(&mut net, 1, MigrationStep::Finish(finish));
    for (ticks, exists) in [(35, true), (10, false)] {
        net.run(ticks);
        assert_eq!(net.members[&1].state().store.contains(&crate::store::Key::parse(b"/a")), exists);
    }
}
