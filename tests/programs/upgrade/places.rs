//! This version opens what command version 7 has brought: a place beyond the limit for a missing zone.

use super::limits::quorate;
use super::{DEFAULT_ELECTION, extract, recorded, samples, tar};
use crate::support::single::{Product, Single};
use crate::support::wait::wait_until;

fn names(member: &Single) -> Vec<String> {
    let list = member.connect().get("/v2/members").unwrap().json();
    let mut names: Vec<_> = list["members"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["name"].as_str().unwrap().to_owned())
        .collect();
    names.sort();
    names
}

#[test]
#[ignore = "only for a release"]
fn record() {
    let service = Single::start(Product::Quorate, &[]);
    // The URL has the host that the request has named.
    let url = service.connect().get("/new?size=1").unwrap().text();
    let token = format!("--discovery={}", url.replace("http://localhost", &service.client_url));
    let start = |name: &str, zone: &str| {
        let (name, zone) = (format!("--name={name}"), format!("--zone={zone}"));
        Single::start(Product::Quorate, &[DEFAULT_ELECTION, "--initial-cluster=", &token, &name, &zone])
    };
    let mut member = start("m1", "");
    quorate(&member.data_dir, &member.client_url, "healing --max-members 2 --vote-delay 20min").unwrap();
    let _standbys = [start("spare", ""), start("zoned", "z")];
    wait_until("both have joined", || names(&member) == ["m1", "spare", "zoned"]);
    member.process.kill();
    let file = recorded().join(concat!("places/", env!("CARGO_PKG_VERSION"), ".tar.gz"));
    std::fs::create_dir_all(file.parent().unwrap()).unwrap();
    tar(
        &["--create", "--gzip", "--sparse", "--owner=0", "--group=0"],
        &file,
        member.data_dir.parent().unwrap(),
    );
}

#[test]
fn a_machine_of_a_missing_zone_keeps_its_place_beyond_the_limit() {
    for sample in samples("places") {
        let member = Single::start_with(Product::Quorate, &[DEFAULT_ELECTION], |dir| extract(&sample, dir));
        // The write comes after all entries of the log.
        quorate(&member.data_dir, &member.client_url, "ctl put /key v").unwrap();
        assert_eq!(names(&member), ["m1", "spare", "zoned"]);
    }
}
