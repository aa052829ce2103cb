//! This version opens what command version 4 has brought: the users of changes and leases, their limits, and
//! a restored directory whose numbers have yet to rise.

use super::limits::quorate;
use super::{extract, recorded, samples, tar};
use crate::support::single::{Product, Single};
use crate::support::wait::wait_until;
use std::fs;

fn as_root(member: &Single, line: &str) -> String {
    quorate(&member.data_dir, &member.client_url, &format!("{line} --user root:secret")).unwrap()
}

fn limit(member: &Single, line: &str) -> String {
    quorate(&member.data_dir, &member.client_url, &format!("limit -u root:secret{line}")).unwrap()
}

#[test]
#[ignore = "only for a release"]
fn record() {
    let mut member = Single::start(Product::Quorate, &["--snapshot-count=20"]);
    for line in ["ctl user add root:secret", "ctl user grant-role root root", "ctl auth enable"] {
        quorate(&member.data_dir, &member.client_url, line).unwrap();
    }
    for (key, limits) in [("/checkpoint", "--leases 5"), ("/log", "--byte-rate 9000")] {
        limit(&member, &format!(" --user root {limits}"));
        as_root(&member, &format!("ctl put {key} v"));
        as_root(&member, "ctl lease grant 1000000");
        wait_until("a checkpoint", || {
            as_root(&member, "ctl del /none");
            member.process.log_text().contains("wrote a checkpoint")
        });
    }
    fs::write(member.data_dir.join("changes.txt"), as_root(&member, "changes")).unwrap();
    as_root(&member, "backup --out backup.gz");
    quorate(&member.data_dir, "", "restore backup.gz -name m1 -data-dir restored").unwrap();
    member.process.kill();
    let file = recorded().join(concat!("origins/", env!("CARGO_PKG_VERSION"), ".tar.gz"));
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    tar(
        &["--create", "--gzip", "--sparse", "--owner=0", "--group=0"],
        &file,
        member.data_dir.parent().unwrap(),
    );
}

#[test]
fn changes_and_leases_keep_their_users() {
    for sample in samples("origins") {
        let member = Single::start_with(Product::Quorate, &[], |dir| extract(&sample, dir));
        let changes = fs::read_to_string(member.data_dir.join("changes.txt")).unwrap();
        assert_eq!(changes.matches(" root ").count(), 2);
        assert_eq!(as_root(&member, "changes"), changes);
        let restored = Single::start_with(Product::Quorate, &[], |dir| {
            fs::rename(member.data_dir.join("restored"), dir.join("data")).unwrap();
        });
        for member in [&member, &restored] {
            assert_eq!(limit(member, ""), "user root: 9000 bytes per second on each member, 2 of 5 leases\n");
        }
        let found: serde_json::Value =
            serde_json::from_str(&as_root(&restored, "ctl get /log -w json")).unwrap();
        assert!(found["header"]["revision"].as_u64() > Some(1_000_000_000), "{found}");
    }
}
