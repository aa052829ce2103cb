//! Brings the cluster into each phase, and crashes a member at every crash point of that phase.

use super::cluster::Cluster;
use super::http::Request;
use super::load::Load;
use super::points::Phase::{
    Adding, Discovering, ForcingNewCluster, Forming, Joining, Leaving, Promoting, Recovering, Removing,
    SendingSnapshot, StandingBy, Stopping, Writing,
};
use super::points::Role::{self, Follower, Leader};
use super::points::points;
use rustix::process::Signal;
use std::time::Duration;

/// Number and size (in bytes) of the values that make a snapshot large enough for several chunks.
const BULK: (usize, usize) = (6, 100_000);

/// Forms the cluster, and starts clients that write continuously.
pub fn form_cluster(cluster: &mut Cluster) {
    (1..3).for_each(|at| cluster.start(at, &[]));
    for point in points(Forming) {
        cluster.arm(0, point);
        cluster.start(0, &[]);
        cluster.await_crash(0, point, |_| {});
    }
    cluster.start(0, &[]);
    cluster.check("forming the cluster");
    let mut connection = cluster.connect(1);
    for number in 0..BULK.0 {
        let (path, form) = (format!("/v2/keys/bulk/{number}"), format!("value={}", "b".repeat(BULK.1)));
        cluster.until(1, "bulk is written", |_| connection.put(&path, &form).ok());
    }
    let addresses: Vec<_> = cluster.members.iter().map(|at| cluster.slots[*at].address).collect();
    cluster.load = Some(Load::start_with_timeout(&addresses, 2, Duration::from_millis(400)));
}

fn choose_member(cluster: &mut Cluster, role: Role) -> usize {
    if role == Leader { cluster.leader() } else { cluster.follower() }
}

pub fn write(cluster: &mut Cluster) {
    for role in [Leader, Follower] {
        for point in points(Writing(role)) {
            let victim = choose_member(cluster, role);
            cluster.arm(victim, point);
            cluster.await_crash(victim, point, |_| {});
            cluster.start(victim, &[]);
            cluster.check(&format!("{point} of {role:?}"));
        }
    }
}

/// The number of checkpoints that the member has written, according to its log.
fn count_checkpoints(cluster: &Cluster, at: usize) -> usize {
    cluster.log(at).matches("wrote a checkpoint").count()
}

/// Kills a follower, waits until the others have compacted the log entries that it needs, and
/// returns it.
fn kill_until_compaction(cluster: &mut Cluster) -> usize {
    let follower = cluster.follower();
    cluster.kill(follower);
    let others: Vec<usize> = cluster.members.iter().copied().filter(|at| *at != follower).collect();
    let before: Vec<usize> = others.iter().map(|at| count_checkpoints(cluster, *at)).collect();
    for (at, before) in others.into_iter().zip(before) {
        // The first of these four checkpoints may have started before the kill. The log is kept
        // from the second to last checkpoint on, and compacted before the next one starts.
        cluster.until(at, "the others write checkpoints", |cluster| {
            (count_checkpoints(cluster, at) >= before + 4).then_some(())
        });
    }
    follower
}

/// Waits until the leader has crashed at a point that no follower reaches. Arms the new leader after
/// each election. Returns the member that crashed.
fn follow_leader(cluster: &mut Cluster, mut armed: usize, point: &str) -> usize {
    cluster.until(armed, point, |cluster| {
        if !cluster.is_running(armed) {
            return Some(());
        }
        let status = cluster.get(armed, "/v2/stats/self");
        let is_follower = status.is_some_and(|status| status.json()["state"] != "StateLeader");
        if is_follower && cluster.disarm(armed) {
            armed = cluster.leader();
            cluster.arm(armed, point);
        }
        None
    });
    armed
}

pub fn send_snapshot(cluster: &mut Cluster) {
    for role in [Leader, Follower] {
        for point in points(SendingSnapshot(role)) {
            let follower = kill_until_compaction(cluster);
            let mut victim = if role == Leader { cluster.leader() } else { follower };
            cluster.arm(victim, point);
            cluster.start(follower, &[]);
            if role == Leader {
                victim = follow_leader(cluster, victim, point);
            }
            cluster.await_crash(victim, point, |_| {});
            cluster.start(victim, &[]);
            cluster.check(&format!("{point} of {role:?}"));
        }
    }
    for point in points(Recovering) {
        let follower = kill_until_compaction(cluster);
        cluster.arm(follower, "install.checkpointed");
        cluster.start(follower, &[]);
        cluster.await_crash(follower, "install.checkpointed", |_| {});
        cluster.arm(follower, point);
        cluster.start(follower, &[]);
        cluster.await_crash(follower, point, |_| {});
        cluster.start(follower, &[]);
        cluster.check(point);
    }
}

/// Adds a member, waits until it has joined, and removes it again.
pub fn add_and_remove(cluster: &mut Cluster, role: Role) {
    let new = cluster.unused_slot();
    for point in points(Adding(role)) {
        let victim = choose_member(cluster, role);
        cluster.arm(victim, point);
        cluster.await_crash(victim, point, |cluster| request_add(cluster, victim, new));
        cluster.start(victim, &[]);
        cluster.check(&format!("{point} of {role:?}"));
    }
    cluster.slots[new].joins = true;
    cluster.until(new, "the new member is listed", |cluster| {
        let asked = cluster.members[0];
        request_add(cluster, asked, new);
        id_of(cluster, new).map(drop)
    });
    if role == Leader {
        for point in points(Joining) {
            cluster.arm(new, point);
            cluster.start(new, &[]);
            cluster.await_crash(new, point, |_| {});
        }
    }
    for point in points(Promoting(role)) {
        let victim = choose_member(cluster, role);
        cluster.arm(victim, point);
        cluster.start(new, &[]);
        cluster.await_crash(victim, point, |_| {});
        cluster.start(victim, &[]);
    }
    wait_for_vote(cluster, new);
    cluster.check(&format!("joining and promoting, {role:?}"));
    for point in points(Removing(role)) {
        if cluster.leader() == new {
            cluster.kill(new);
            cluster.leader();
            cluster.start(new, &[]);
        }
        let victim = loop {
            match choose_member(cluster, role) {
                chosen if chosen == new => {}
                chosen => break chosen,
            }
        };
        cluster.arm(victim, point);
        cluster.await_crash(victim, point, |cluster| request_remove(cluster, victim, new));
        cluster.start(victim, &[]);
    }
    remove(cluster, new);
    cluster.check(&format!("removing another member, {role:?}"));
}

/// Removes a member that crashes when it notices its removal. A new member replaces it.
pub fn remove_crashing(cluster: &mut Cluster, role: Role) {
    let new = cluster.unused_slot();
    cluster.slots[new].joins = true;
    cluster.until(new, "the new member is listed", |cluster| {
        let asked = cluster.members[0];
        request_add(cluster, asked, new);
        id_of(cluster, new).map(drop)
    });
    cluster.start(new, &[]);
    wait_for_vote(cluster, new);
    for point in points(Leaving(role)) {
        let removed = choose_member(cluster, role);
        let asked = cluster.members.iter().copied().find(|at| *at != removed).unwrap();
        cluster.arm(removed, point);
        cluster.await_crash(removed, point, |cluster| request_remove(cluster, asked, removed));
        cluster.start(removed, &[]);
        remove(cluster, removed);
        cluster.check(&format!("removing the {role:?}"));
    }
}

/// Waits until the new member has its vote.
fn wait_for_vote(cluster: &mut Cluster, new: usize) {
    let name = format!("m{new}");
    cluster.until(new, "the new member gets its vote", |cluster| {
        let listed = cluster.get(cluster.members[0], "/v2/members")?.json();
        let found = listed["members"].as_array()?.iter().find(|member| member["name"] == *name)?;
        (found["isLearner"] != true).then_some(())
    });
    cluster.members.push(new);
}

/// Removes a member, waits until it reports its removal and ends, and deletes its data.
fn remove(cluster: &mut Cluster, removed: usize) {
    cluster.members.retain(|at| *at != removed);
    let asked = cluster.members[0];
    cluster.until(asked, "the member is removed", |cluster| {
        request_remove(cluster, asked, removed);
        let listed = cluster.get(asked, "/v2/members")?.json();
        let members = listed["members"].as_array()?;
        members.iter().all(|member| member["peerURLs"][0] != *cluster.slots[removed].peer_url).then_some(())
    });
    cluster.until(removed, "the member reports its removal", |cluster| {
        (!cluster.is_running(removed) && cluster.log(removed).contains("was removed from its cluster"))
            .then_some(())
    });
    cluster.wipe(removed);
}

/// The ID of the member in this slot, if the cluster lists it.
fn id_of(cluster: &Cluster, at: usize) -> Option<String> {
    let listed = cluster.members.iter().find_map(|asked| cluster.get(*asked, "/v2/members"))?.json();
    let url = &cluster.slots[at].peer_url;
    let found = listed["members"].as_array()?.iter().find(|member| member["peerURLs"][0] == **url)?;
    found["id"].as_str().map(str::to_owned)
}

/// Sends the request and ignores the response. The callers repeat it until the member is listed.
fn request_add(cluster: &Cluster, asked: usize, new: usize) {
    if id_of(cluster, new).is_some() {
        return;
    }
    let body = serde_json::json!({ "peerURLs": [cluster.slots[new].peer_url] });
    let _ = cluster.connect(asked).request(&Request::new("POST", "/v2/members").json(&body));
}

fn request_remove(cluster: &Cluster, asked: usize, removed: usize) {
    let Some(id) = id_of(cluster, removed) else { return };
    let _ = cluster.connect(asked).request(&Request::new("DELETE", format!("/v2/members/{id}")));
}

pub fn stop(cluster: &mut Cluster) {
    for point in points(Stopping) {
        let victim = cluster.leader();
        cluster.arm(victim, point);
        cluster.signal(victim, Signal::TERM);
        cluster.await_crash(victim, point, |_| {});
        cluster.start(victim, &[]);
        cluster.check(point);
    }
}

/// Forms another cluster, with `service` as its discovery service.
pub fn discover(service: &mut Cluster) {
    let at = service.members[0];
    service.until(at, "the token is created", |service| {
        let answer = service.connect(at).put("/v2/keys/discovery/crashes/_config/size", "value=3").ok()?;
        answer.is_written().then_some(())
    });
    let mut cluster = Cluster::new();
    cluster.discovery = Some(format!("http://{}/v2/keys/discovery/crashes", service.slots[at].address));
    (1..3).for_each(|at| cluster.start(at, &[]));
    for point in points(Discovering) {
        cluster.arm(0, point);
        cluster.start(0, &[]);
        cluster.await_crash(0, point, |_| {});
    }
    cluster.start(0, &[]);
    cluster.check("forming with a discovery URL");
    let extra = cluster.unused_slot();
    for point in points(StandingBy) {
        cluster.arm(extra, point);
        cluster.start(extra, &[]);
        cluster.await_crash(extra, point, |_| {});
    }
    cluster.start(extra, &[]);
    cluster.members.push(extra);
    cluster.check("joining a full cluster");
    let listed = cluster.get(extra, "/v2/members").expect("it lists the members").json();
    let learners = listed["members"].as_array().unwrap().iter().filter(|m| m["isLearner"] == true).count();
    assert_eq!((listed["members"].as_array().unwrap().len(), learners), (4, 1), "{listed}");
    service.crashes += cluster.crashes;
}

/// Kills all members, and starts one again as a new cluster. It has all acknowledged writes,
/// because all members had the same state before.
pub fn force_new_cluster(cluster: &mut Cluster) {
    cluster.load.iter().for_each(|load| load.pause(true));
    // Longer than the duration of a request, so that none is still running.
    std::thread::sleep(Duration::from_secs(1));
    cluster.check_agreement("all other phases");
    let survivor = cluster.members[0];
    (0..cluster.slots.len()).for_each(|at| cluster.kill(at));
    cluster.members = vec![survivor];
    for point in points(ForcingNewCluster) {
        cluster.arm(survivor, point);
        cluster.start(survivor, &["--force-new-cluster"]);
        cluster.await_crash(survivor, point, |_| {});
    }
    cluster.start(survivor, &["--force-new-cluster"]);
    cluster.check("forcing a new cluster");
}
