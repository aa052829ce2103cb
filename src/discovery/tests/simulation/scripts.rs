//! Faults that random runs reach only once in thousands of seeds.

use super::accidents::{Accident, UNREACHABLE};
use super::service::{Kind, Service};
use super::{Host, Outcome, Rules, World, url_of};
use crate::fleet::start::{Past, Record};

/// Machines without faults, and a quick service.
fn calm(size: usize, machines: u64, accidents: &[Accident]) -> World {
    World {
        hosts: (1..=machines).map(|number| Host::new(number, number, 1_000 + number)).collect(),
        service: Service::new(Kind::Quorate, size, 0),
        is_calm: true,
        ..World::new(0, Rules::Present, accidents, Kind::Quorate)
    }
}

fn run_until(world: &mut World, is_done: impl Fn(&World) -> bool) {
    while !is_done(world) {
        assert!(world.now < 600_000, "it does not happen");
        world.step().unwrap();
    }
}

#[test]
fn a_member_catches_up_from_the_disk_of_its_leader() {
    let mut world = World { log_held_bytes: 0, ..calm(3, 3, &[]) };
    assert_eq!(world.run_calm(), Ok(Outcome::Formed));
    world.stop(2);
    let end = world.now + 20_000;
    run_until(&mut world, |world| world.now >= end);
    assert_eq!(world.run_calm(), Ok(Outcome::Formed));
    assert!(world.hosts.iter().any(|host| host.member.as_ref().is_some_and(|member| member.has_read_log)));
}

/// The ID of a restored leader is no fingerprint, and the new member has no entry that records its key.
#[test]
fn a_new_member_finds_a_leader_that_has_moved_since_the_join() {
    let mut world = calm(3, 2, &[]);
    world.hosts[0].background.restores = true;
    world.start(0);
    run_until(&mut world, |world| world.hosts[0].acknowledged_at > 0);
    world.start(1);
    run_until(&mut world, |world| world.hosts[1].data.is_some());
    assert_eq!(world.hosts[1].data.as_ref().unwrap().state.applied.index, 0);
    world.stop(0);
    world.move_to(0, 9);
    assert_eq!(world.run_calm(), Ok(Outcome::Formed));
}

#[test]
fn the_only_member_corrects_the_automatic_address_of_its_last_start() {
    let mut world = calm(1, 1, &[Accident::LateNetwork]);
    assert_eq!(world.run_calm(), Ok(Outcome::Formed));
    world.stop(0);
    let peer_urls = Some(vec![url_of(UNREACHABLE)]);
    world.hosts[0].record = Record::Member(Past { peer_urls, ..world.hosts[0].record.past() });
    world.hosts.push(Host::new(2, 2, 1_002));
    assert_eq!(world.run_calm(), Ok(Outcome::Formed));
    assert_eq!(world.hosts[0].advertised, 1);
}
