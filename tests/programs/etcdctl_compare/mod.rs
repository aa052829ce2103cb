//! Runs the same command lines with our `etcdctl` and with the one of etcd 3.4, and compares
//! stdout, stderr and exit codes.
//!
//! Each tool has its own etcd. Both start empty and receive the same commands in the same order, so
//! that even the indexes must be equal. Ports, member IDs, times, versions, the layout of help
//! texts, and the parameter `quorum=false` are normalized or ignored.

mod help;
mod lines;
mod side;

use crate::support::single::{Product, Single};
use crate::support::wait::{HANG_FLAG, wait_until};
use lines::{
    ENVIRONMENTS, FAKE_SERVERS, LINES, REFUSED, STDIN, TIMEOUTS_AT_ONCE, TIMEOUTS_IN_SILENCE, WATCHES,
};
use side::{Outcome, Side, replace_after, start_fake_server, wait_for_output};
use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

const OURS: &str = env!("CARGO_BIN_EXE_etcdctl");
const REAL: &str = "etcdctl";
const LONG_TIMEOUTS: [&str; 4] = ["--timeout", HANG_FLAG, "--total-timeout", HANG_FLAG];

/// Runs all command lines with one tool. Returns the outcomes with labels.
fn run_all(side: &Side<'_>, servers: &[String], silent_server: &str) -> Vec<(String, Outcome)> {
    let endpoint = Some(side.etcd.client_url.as_str());
    let mut outcomes = Vec::new();
    for line in LINES {
        // Lines with their own endpoint must not get another one from the environment.
        let endpoint = if line.contains("{E}") { None } else { endpoint };
        outcomes.push(((*line).to_owned(), side.run(side.command(line, &[], endpoint), "")));
    }
    for line in TIMEOUTS_AT_ONCE {
        let outcome = side.run(side.command(line, &[], endpoint), "");
        outcomes.push(((*line).to_owned(), Outcome { stderr: String::new(), ..outcome }));
    }
    for line in TIMEOUTS_IN_SILENCE {
        let outcome = side.run(side.command(line, &[], Some(silent_server)), "");
        outcomes.push((format!("silent server: {line}"), outcome));
    }
    for (line, stdin) in STDIN {
        let outcome = side.run(side.command(line, &[], endpoint), stdin);
        outcomes.push((format!("{line} < {stdin:?}"), outcome));
    }
    for (env, line) in ENVIRONMENTS {
        outcomes.push((format!("{env:?} {line}"), side.run(side.command(line, env, None), "")));
    }
    for (line, change) in WATCHES {
        outcomes.push((format!("{line} | {change}"), side.run_watch(line, change)));
    }
    for (server, (_, lines)) in servers.iter().zip(FAKE_SERVERS) {
        for line in *lines {
            let outcome = side.run(side.command(line, &[], Some(server)), "");
            outcomes.push((format!("fake server: {line}"), outcome));
        }
    }
    // Must be the last line, because the cluster then has no quorum.
    let line = "member add m2 http://127.0.0.1:9";
    let mut outcome = side.run(side.command(line, &[], endpoint), "");
    outcome.stdout = replace_after(&outcome.stdout, "with ID ", ' ');
    // Members are sorted by ID, and the ID of the new member depends on the time.
    let mut cluster: Vec<&str> = outcome.stdout.split([',', '"']).collect();
    cluster.sort_unstable();
    outcome.stdout = cluster.join(" ");
    outcomes.push((line.to_owned(), outcome));
    outcomes
}

#[test]
#[ignore = "needs etcd 3.4"]
fn both_tools_do_the_same() {
    let [(for_real, real_id), (for_ours, our_id)] = [(); 2].map(|()| {
        let etcd = Single::start(Product::Etcd, &[]);
        let members = etcd.connect().get("/v2/members").unwrap().json();
        (etcd, members["members"][0]["id"].as_str().unwrap().to_owned())
    });
    let servers: Vec<String> = FAKE_SERVERS.iter().map(|(replies, _)| start_fake_server(replies)).collect();
    // The kernel accepts its connections, and nobody reads them.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent_server = format!("http://{}", listener.local_addr().unwrap());
    let real = Side { tool: REAL, etcd: &for_real, member_id: &real_id };
    let ours = Side { tool: OURS, etcd: &for_ours, member_id: &our_id };
    let (mut expected, got) = std::thread::scope(|scope| {
        let real = scope.spawn(|| run_all(&real, &servers, &silent_server));
        let ours = scope.spawn(|| run_all(&ours, &servers, &silent_server));
        (real.join().unwrap(), ours.join().unwrap())
    });
    // Quorate's default reads need a quorum, so our tool also names the way to read without one.
    for (line, outcome) in &mut expected {
        let lacks_quorum =
            ["has no leader\n", "exceeded header timeout\n"].iter().any(|end| outcome.stderr.contains(end));
        if line.ends_with("get /a") && lacks_quorum && outcome.code == Some(4) {
            outcome.stderr += "--quorum=false reads the data of one member, which may be outdated\n";
        }
    }
    let differences: Vec<String> = expected
        .iter()
        .zip(&got)
        .filter(|(expected, got)| expected != got)
        .map(|((line, expected), (_, got))| format!("etcdctl {line}\n  real: {expected:?}\n  ours: {got:?}"))
        .collect();
    let total = expected.len();
    assert!(differences.is_empty(), "{} of {total} differ:\n{}", differences.len(), differences.join("\n"));
    println!("{total} command lines compared");
}

/// An intended difference: the real tool requires a scheme.
#[test]
fn an_endpoint_needs_no_scheme() {
    let server = start_fake_server(FAKE_SERVERS[2].0);
    let bare = server.trim_start_matches("http://");
    let output =
        Command::new(OURS).args(LONG_TIMEOUTS).args(["--peers", bare, "get", "/a"]).output().unwrap();
    assert_eq!((String::from_utf8_lossy(&output.stdout).as_ref(), output.status.code()), ("old\n", Some(0)));
}

#[test]
fn what_the_real_tool_ignores_is_refused() {
    let server = start_fake_server(FAKE_SERVERS[2].0);
    for (line, text) in REFUSED {
        let output = Command::new(OURS).args(["-C", &server]).args(line.split(' ')).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains(text), "{line}: {output:?}");
        assert_eq!((output.stdout.as_slice(), output.status.code()), (&b""[..], Some(1)), "{line}");
    }
}

/// An intended difference: the real tool only says "parse error".
#[test]
fn a_duration_without_a_unit_gets_its_cause() {
    let output = Command::new(OURS).args(["--timeout", "1", "get", "/a"]).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("it needs a unit"), "{output:?}");
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn a_closed_stdout_causes_no_panic() {
    let server = start_fake_server(FAKE_SERVERS[2].0);
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let output = Command::new(OURS)
        .args(LONG_TIMEOUTS)
        .args(["-C", &server, "get", "/a"])
        .stdout(writer)
        .output()
        .unwrap();
    assert_eq!((output.stderr.as_slice(), output.status.code()), (&b""[..], Some(1)));
}

/// If the commands never end, `exec-watch` runs at most 64 of them, and kills them when it ends.
#[test]
fn exec_watch_limits_and_kills_its_commands() {
    // The server responds to every watch at once, so that there is always another change.
    let server = start_fake_server(FAKE_SERVERS[2].0);
    let scratch = tempfile::tempdir().unwrap();
    let path = scratch.path().join("pids");
    let child = Command::new(OURS)
        .args(LONG_TIMEOUTS)
        .args(["-C", &server, "exec-watch", "/a", "--", "sh", "-c", "echo $$; exec sleep 1000"])
        .stdout(std::fs::File::create(&path).unwrap())
        .spawn()
        .unwrap();
    let pids = || std::fs::read_to_string(&path).unwrap().lines().map(str::to_owned).collect::<Vec<_>>();
    wait_until("64 commands run", || pids().len() >= 64);
    std::thread::sleep(Duration::from_millis(200));
    let pid = rustix::process::Pid::from_child(&child);
    rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
    let output = wait_for_output(child);
    assert_eq!((pids().len(), output.status.code()), (64, Some(0)));
    let left: Vec<_> =
        pids().into_iter().filter(|pid| std::path::Path::new("/proc").join(pid).exists()).collect();
    assert_eq!(left, [""; 0]);
}
