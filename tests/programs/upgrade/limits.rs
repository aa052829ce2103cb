//! This version opens what command version 3 has brought: limits, v3 keys below `/_etcd`, archives, and the
//! plans of an undo.

use super::v3::{call, encoded};
use super::{extract, recorded, samples, tar};
use crate::support::http::Request;
use crate::support::process::Process;
use crate::support::single::{Product, Single};
use crate::support::wait::{HANG_FLAG, wait_until};
use serde_json::json;
use std::path::Path;
use std::process::Command;

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

/// The limits of the first round are in a checkpoint, and those of the second one only in the log.
const CHECKPOINT: &str = "--snapshot-count=20";

const LIMITS: &str = "\
prefix /checkpoint/: 18 of 100 bytes, 1 of 1 keys
prefix /log/: 11 of 100 bytes, 1 of 1 keys
user checkpoint: 7 requests per second on each member
user log: 7 requests per second on each member
";

/// Runs the program in `dir`, and returns its output if it succeeds.
pub(super) fn quorate(dir: &Path, url: &str, line: &str) -> Result<String, String> {
    let mut command = Command::new(QUORATE);
    command.env("ETCDCTL_COMMAND_TIMEOUT", HANG_FLAG);
    let output =
        command.args(line.split(' ')).current_dir(dir).env("ETCDCTL_ENDPOINTS", url).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

#[test]
#[ignore = "only for a release"]
fn record() {
    let mut member = Single::start(Product::Quorate, &[CHECKPOINT]);
    let (dir, url, connection) =
        (&member.data_dir.clone(), &member.client_url.clone(), &mut member.connect());
    let archive = dir.join("archive");
    let command = [QUORATE, "archive", archive.to_str().unwrap(), "--endpoints", url, "--keep", "36500d"];
    let mut archiver = Process::new(command, dir.with_file_name("archiver"));
    archiver.start().unwrap();
    wait_until("a base", || archiver.log_text().contains("saved a base"));
    for name in ["checkpoint", "log"] {
        call(connection, "auth/user/add", &json!({"name": name, "options": {"no_password": true}}));
        quorate(dir, url, &format!("limit --prefix /{name}/ --bytes 100 --keys 1")).unwrap();
        quorate(dir, url, &format!("limit --user {name} --rate 7")).unwrap();
        for key in [
            format!("/{name}/key"),
            format!("/{name}/refused"),
            format!("/_etcd/{name}"),
            format!("/undo/{name}"),
        ] {
            call(connection, "kv/put", &json!({"key": encoded(&key), "value": encoded("old")}));
        }
        wait_until("a checkpoint", || {
            call(connection, "auth/role/add", &json!({"name": "root"}));
            connection.get("/metrics").unwrap().text().contains("quorate_checkpoint_duration_seconds_count 1")
        });
    }
    connection.request(&Request::new("DELETE", "/v2/keys/undo?recursive=true")).unwrap();
    quorate(dir, url, "undo /undo/ --to 7 --plan undo.plan").unwrap();
    quorate(dir, url, "backup --out backup.gz").unwrap();
    wait_until("the archiver", || {
        quorate(dir, url, "check archive").is_ok_and(|report| report.contains("(revision 8)"))
    });
    archiver.kill();
    member.process.kill();
    let file = recorded().join(concat!("limits/", env!("CARGO_PKG_VERSION"), ".tar.gz"));
    tar(&["--create", "--gzip", "--sparse", "--owner=0", "--group=0"], &file, dir.parent().unwrap());
}

fn check_limits(member: &Single) {
    let run = |line| quorate(&member.data_dir, &member.client_url, line);
    assert_eq!(run("limit").as_deref(), Ok(LIMITS));
    assert!(run("ctl put /log/second 2").unwrap_err().contains("the quota of the prefix"));
    assert_eq!(run("ctl get --prefix /_etcd/").unwrap(), "/_etcd/checkpoint\nold\n/_etcd/log\nold\n");
}

fn undone(member: &Single) -> String {
    quorate(&member.data_dir, &member.client_url, "ctl get --prefix /undo/").unwrap()
}

#[test]
fn a_data_directory_has_its_limits_and_accepts_its_plan() {
    for sample in samples("limits") {
        let member = Single::start_with(Product::Quorate, &[], |dir| extract(&sample, dir));
        check_limits(&member);
        assert_eq!(undone(&member), "");
        quorate(&member.data_dir, &member.client_url, "undo --apply undo.plan").unwrap();
        assert_eq!(undone(&member), "/undo/checkpoint\nold\n/undo/log\nold\n");
    }
}

#[test]
fn a_backup_and_an_archive_have_the_limits() {
    for sample in samples("limits") {
        for (source, keys) in [("backup.gz", 0), ("archive --until 7", 2), ("archive --until 8", 0)] {
            let member = Single::start_with(Product::Quorate, &[], |dir| {
                extract(&sample, dir);
                std::fs::rename(dir.join("data"), dir.join("old")).unwrap();
                quorate(dir, "", "check old/archive").unwrap();
                quorate(dir, "", &format!("restore old/{source} -name m1 -data-dir data")).unwrap();
            });
            check_limits(&member);
            assert_eq!(undone(&member).matches("old").count(), keys, "{source} of {}", sample.display());
        }
    }
}
