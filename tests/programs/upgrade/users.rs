//! This version opens what command version 5 has brought for users: entries with only the users and roles
//! that have changed, in the log and in an archive.

use super::limits::quorate;
use super::{extract, recorded, samples, tar};
use crate::support::process::Process;
use crate::support::single::{Product, Single};
use crate::support::wait::wait_until;
use std::path::Path;

/// Each kind of change. The archive gets the password of `early` only when authentication is enabled.
const BEFORE_ENABLING: [&str; 4] =
    ["user add root:secret", "user add early:first", "role add gone", "auth enable"];
const AFTER_ENABLING: [&str; 16] = [
    "role add app",
    "role grant-permission app --prefix readwrite /a/",
    "role grant-permission app --prefix read /z/",
    "role grant-permission app write b bz",
    "role grant-permission app read d dz",
    "role grant-permission app --prefix readwrite /app/",
    "role revoke-permission app --prefix /a/",
    "role revoke-permission app d dz",
    "user add late:second",
    "user add gone --no-password",
    "user grant-role early gone",
    "user grant-role early app",
    "user grant-role late app",
    "user delete gone",
    "role delete gone",
    "put /app/key value",
];

fn write_sample(file: &Path) {
    let mut member = Single::start(Product::Quorate, &[]);
    let (dir, url) = (&member.data_dir.clone(), &member.client_url.clone());
    let archive = dir.join("archive");
    let program = env!("CARGO_BIN_EXE_quorate");
    let command = [program, "archive", archive.to_str().unwrap(), "--endpoints", url, "-u", "root:secret"];
    let mut archiver = Process::new(command, dir.with_file_name("archiver"));
    archiver.start().unwrap();
    wait_until("a base", || archiver.log_text().contains("saved a base"));
    for line in BEFORE_ENABLING {
        quorate(dir, url, &format!("ctl {line}")).unwrap();
    }
    for line in AFTER_ENABLING {
        quorate(dir, url, &format!("ctl {line} --user root:secret")).unwrap();
    }
    wait_until("the archiver", || {
        quorate(dir, url, "check archive").is_ok_and(|report| report.contains("(revision 2)"))
    });
    archiver.kill();
    member.process.kill();
    tar(&["--create", "--gzip", "--sparse", "--owner=0", "--group=0"], file, dir.parent().unwrap());
}

#[test]
#[ignore = "only for a release"]
fn record() {
    std::fs::create_dir_all(recorded().join("users")).unwrap();
    write_sample(&recorded().join(concat!("users/", env!("CARGO_PKG_VERSION"), ".tar.gz")));
}

fn check_sample(sample: &Path) {
    let resumed = Single::start_with(Product::Quorate, &[], |dir| extract(sample, dir));
    let restored = Single::start_with(Product::Quorate, &[], |dir| {
        let archive = resumed.data_dir.join("archive");
        quorate(dir, "", &format!("restore {} --until 2 -name m1 -data-dir data", archive.display()))
            .unwrap();
    });
    for member in [&resumed, &restored] {
        let run = |line| quorate(&member.data_dir, &member.client_url, line).unwrap();
        assert_eq!(run("ctl user list --user root:secret"), "early\nlate\nroot\n");
        assert_eq!(run("ctl role list --user root:secret"), "app\nroot\n");
        let rights = run("ctl role get app --user root:secret");
        let read = "\t[/app/, /app0) (prefix /app/)\n\t[/z/, /z0) (prefix /z/)\n";
        let write = "\t[/app/, /app0) (prefix /app/)\n\t[b, bz)\n";
        assert_eq!(rights, format!("Role app\nKV Read:\n{read}KV Write:\n{write}"));
        assert_eq!(run("ctl user get early --user root:secret"), "User: early\nRoles: app\n");
        assert_eq!(run("ctl get /app/key --user early:first"), "/app/key\nvalue\n");
        assert_eq!(run("ctl get /app/key --user late:second"), "/app/key\nvalue\n");
    }
}

#[test]
fn the_log_and_an_archive_have_each_change_of_users() {
    let dir = tempfile::tempdir().unwrap();
    let own = dir.path().join("own.tar.gz");
    write_sample(&own);
    check_sample(&own);
    for sample in samples("users") {
        check_sample(&sample);
    }
}
