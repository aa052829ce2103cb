//! This version opens what command version 9 has brought: a size that outlasts the removal of a voter. It also reads the
//! settings of self-healing in a backup, and the note of the token with which a member has run.

use super::limits::quorate;
use super::{DEFAULT_ELECTION, extract, recorded, samples, tar};
use crate::support::single::{Product, Single};
use crate::support::wait::wait_until;

/// Has the flag with the token.
pub(super) const TOKEN_FILE: &str = "token";
pub(super) const BACKUP_FILE: &str = "healing-backup.gz";

fn healing(member: &Single) -> serde_json::Value {
    member.connect().get("/v2/healing").unwrap().json()
}

#[test]
#[ignore = "only for a release"]
fn record() {
    let service = Single::start(Product::Quorate, &[]);
    let url = service.connect().get("/new?size=1").unwrap().text();
    let token = format!("--discovery={}", url.replace("http://localhost", &service.client_url));
    let mut member = Single::start(Product::Quorate, &[DEFAULT_ELECTION, "--initial-cluster=", &token]);
    let dir = member.data_dir.parent().unwrap().to_owned();
    let run = |command: &str| quorate(&dir, &member.client_url, command).unwrap();
    wait_until("self-healing", || quorate(&dir, &member.client_url, "healing --newcomers closed"));
    run("ctl member add added --peer-urls http://127.0.0.1:9");
    let members = member.connect().get("/v2/members").unwrap().json();
    let added = members["members"].as_array().unwrap().iter().find(|it| it["name"] == "").unwrap();
    run(&format!("ctl member remove {}", added["id"].as_str().unwrap()));
    run(&format!("backup --out {BACKUP_FILE}"));
    std::fs::write(dir.join(TOKEN_FILE), token).unwrap();
    member.process.kill();
    let file = recorded().join(concat!("sizes/", env!("CARGO_PKG_VERSION"), ".tar.gz"));
    std::fs::create_dir_all(file.parent().unwrap()).unwrap();
    tar(&["--create", "--gzip", "--sparse", "--owner=0", "--group=0"], &file, &dir);
}

#[test]
fn the_size_outlasts_a_removal_and_the_settings_a_restore() {
    for sample in samples("sizes") {
        let files = tempfile::tempdir().unwrap();
        extract(&sample, files.path());
        // The member starts although the service of its token is gone.
        let token = std::fs::read_to_string(files.path().join(TOKEN_FILE)).unwrap();
        let flags = [DEFAULT_ELECTION, "--initial-cluster=", &token];
        let member = Single::start_with(Product::Quorate, &flags, |dir| extract(&sample, dir));
        quorate(&member.data_dir, &member.client_url, "ctl put /key v").unwrap();
        assert_eq!(healing(&member)["activeSize"], 2);

        let restore = format!(
            "restore {} -data-dir {}",
            files.path().join(BACKUP_FILE).display(),
            member.data_dir.file_name().unwrap().display()
        );
        let restored =
            Single::start_with(Product::Quorate, &[], |dir| _ = quorate(dir, "", &restore).unwrap());
        assert_eq!(healing(&restored)["newcomers"], "closed");
    }
}
