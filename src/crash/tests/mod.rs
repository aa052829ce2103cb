//! Crashes the members of a real cluster of three at every crash point.
//!
//! After each crash the member is started again. Then every member must accept writes and have all
//! acknowledged writes, and all members must have the same state.

#![allow(dead_code, unreachable_pub, reason = "some modules are shared with the integration tests")]

mod cluster;
#[path = "../../../tests/support/http.rs"]
mod http;
#[path = "../../../tests/support/load.rs"]
mod load;
mod points;
mod scenarios;

use crate::server::config::{Invocation, parse};
use crate::wait;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Instant;

/// Ignored because it must run alone: the processes that it starts briefly inherit the open and
/// locked files of other tests.
#[test]
#[ignore = "must run alone, see tests/run"]
fn a_member_recovers_from_a_crash_at_every_point() {
    let started = Instant::now();
    let mut cluster = cluster::Cluster::new();
    let mut run = |name: &str, scenario: &mut dyn FnMut(&mut cluster::Cluster)| {
        scenario(&mut cluster);
        println!("{:5.1} s  {} crashes, after {name}", started.elapsed().as_secs_f64(), cluster.crashes);
    };
    run("forming the cluster", &mut scenarios::form_cluster);
    run("writing", &mut scenarios::write);
    run("sending snapshots", &mut scenarios::send_snapshot);
    for role in [points::Role::Leader, points::Role::Follower] {
        run("adding and removing a member", &mut |cluster| scenarios::add_and_remove(cluster, role));
        run("removing a crashing member", &mut |cluster| scenarios::remove_crashing(cluster, role));
    }
    run("forming with a discovery URL", &mut scenarios::discover);
    run("stopping", &mut scenarios::stop);
    run("enough writes", &mut |cluster| {
        let load = cluster.load.as_ref().unwrap();
        wait::wait_until("1,000 acknowledged writes", || load.acknowledged() > 1_000);
    });
    run("forcing a new cluster", &mut scenarios::force_new_cluster);
    cluster.load.take().unwrap().stop();
}

#[test]
fn the_table_contains_every_crash_point_of_the_source() {
    let mut found = Vec::new();
    find_points(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), &mut found);
    let unique: BTreeSet<&str> = found.iter().map(String::as_str).collect();
    assert_eq!(unique.len(), found.len(), "a name is used twice: {found:?}");
    let table: BTreeSet<&str> = points::POINTS.iter().map(|(point, _)| *point).collect();
    assert_eq!(unique, table);
    assert!(points::POINTS.iter().all(|(_, phases)| !phases.is_empty()));
}

/// Collects the names of all crash points below `dir`.
fn find_points(dir: &Path, found: &mut Vec<String>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            // The names in this module are examples.
            if !path.ends_with("src/crash") {
                find_points(&path, found);
            }
            continue;
        }
        if path.extension().is_none_or(|extension| extension != "rs") {
            continue;
        }
        let text = std::fs::read_to_string(&path).unwrap();
        found.extend(
            text.split("crash_point!(\"")
                .skip(1)
                .filter_map(|rest| rest.split('"').next())
                .map(str::to_owned),
        );
    }
}

/// Not a test: runs a member in a separate process.
#[test]
#[ignore = "started by a_member_recovers_from_a_crash_at_every_point"]
fn member() {
    let Ok(arguments) = std::env::var(cluster::MEMBER_VARIABLE) else { return };
    let Ok(Invocation::Serve(config, _)) =
        parse(arguments.lines().map(str::to_owned), [], &|path| std::fs::read_to_string(path))
    else {
        panic!("invalid flags: {arguments}");
    };
    println!("{:?}", crate::server::serve(*config, Vec::new()));
}
