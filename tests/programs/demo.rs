//! Runs `quorate demo`.

use crate::support::wait::wait_until;
use std::io::{BufReader, Read as _};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Output, Stdio};

const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate");

fn demo(args: &[&str], client: u16, peer: u16, temp: &std::path::Path) -> Command {
    let mut command = Command::new(PROGRAM);
    command.arg("demo").args(args).env("TMPDIR", temp);
    command.args(["--client-port-base", &client.to_string(), "--peer-port-base", &peer.to_string()]);
    // The members must not inherit these variables.
    command.env("ETCD_NAME", "other").env("ETCD_DISCOVERY", "http://127.0.0.1:1/none");
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// The first of three consecutive free ports.
fn free_ports(from: u16) -> u16 {
    let free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
    (from..from + 400).step_by(10).find(|base| (*base..*base + 3).all(free)).unwrap()
}

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

fn is_open(port: u16) -> bool {
    TcpStream::connect(("127.0.0.1", port)).is_ok()
}

#[test]
fn the_demo_succeeds() {
    let temp = tempfile::tempdir().unwrap();
    let (client, peer) = (free_ports(21_100), free_ports(21_600));
    let output = demo(&["--plain"], client, peer, temp.path()).output().unwrap();
    let text = text(&output);
    assert_eq!(output.status.code(), Some(0), "{text}");
    for line in [
        "1. Three machines find each other",
        &format!("clients {}, peers {}", client + 2, peer + 2),
        &format!("open http://127.0.0.1:{client}/ in a browser"),
        "the discovery service keeps running",
        "2. Services announce themselves",
        "set /announce/services/apache80 = 10.0.0.11:80",
        "v3 client: PUT /announce/services/mail25 = 10.0.0.14:25",
        "DNS: SRV _mail25._tcp.quorate.internal -> 10.0.0.14:25",
        "3. A service dies",
        "DNS: SRV _mail25._tcp.quorate.internal -> no such name",
        "v3 client: DELETE /announce/services/mail25",
        "expire /announce/services/mail25",
        "4. The leader dies",
        "5. The dead member comes back",
        "6. A machine is lost for good",
        "a new one had its vote after",
        "late, never early",
        "3 running services",
        "two watchers received the same",
        "time(s); 0 events were missing, repeated or out of order",
        "acknowledged writes are missing in these events",
        "a v3 client saw the v2 announcements of 4 services and the expiry of mail25",
        "All checks passed.",
    ] {
        assert!(text.contains(line), "no {line:?} in\n{text}");
    }
    assert_eq!(text.matches("  ok  ").count() + text.matches("  slow  ").count(), 11, "{text}");
    assert!(!text.contains('\u{1b}'), "plain lines have no escape sequences");
    assert_eq!(std::fs::read_dir(temp.path()).unwrap().count(), 0, "the demo must delete its directory");
    assert!((client..client + 3).all(|port| !is_open(port)), "the demo must stop its members");
}

/// Elections and expiries are prompt, local reads never pause, and no running service expires.
#[test]
#[ignore = "needs an idle machine: tests/run timed"]
fn timed_nothing_is_slow_in_the_demo() {
    let temp = tempfile::tempdir().unwrap();
    let text =
        text(&demo(&["--plain"], free_ports(21_250), free_ports(21_750), temp.path()).output().unwrap());
    assert_eq!(text.matches("  ok  ").count(), 11, "{text}");
    assert!(!text.contains("still waiting"), "{text}");
}

#[test]
fn a_used_port_is_reported_before_the_start() {
    let temp = tempfile::tempdir().unwrap();
    let (client, peer) = (free_ports(21_130), free_ports(21_630));
    let _taken = TcpListener::bind(("127.0.0.1", peer + 1)).unwrap();
    let output = demo(&["--plain"], client, peer, temp.path()).output().unwrap();
    let text = text(&output);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains(&format!("port {} (m2, for other members)", peer + 1)), "{text}");
    assert!(
        text.contains(&format!("--client-port-base {} --peer-port-base {}", client + 1000, peer + 1000)),
        "{text}"
    );
    assert_eq!(std::fs::read_dir(temp.path()).unwrap().count(), 0);
}

#[test]
fn help_and_wrong_arguments() {
    let run = |args: &[&str]| Command::new(PROGRAM).arg("demo").args(args).output().unwrap();
    let help = run(&["--help"]);
    assert!(help.status.success() && text(&help).contains("--peer-port-base <PORT>"), "{}", text(&help));
    let wrong = run(&["--fast"]);
    assert_eq!(wrong.status.code(), Some(2));
    assert!(text(&wrong).contains("--fast"), "{}", text(&wrong));
}

/// Sends a signal to a demo after its members have started. Returns the exit code, and the number
/// of remaining directories.
fn interrupt(signal: &str, client: u16, peer: u16) -> (Option<i32>, usize) {
    let temp = tempfile::tempdir().unwrap();
    let mut demo = demo(&["--plain"], client, peer, temp.path()).spawn().unwrap();
    let mut lines = BufReader::new(demo.stdout.take().unwrap());
    read_until(&mut lines, "m3 starts");
    let sent = Command::new("kill").args([signal, &demo.id().to_string()]).status().unwrap();
    assert!(sent.success());
    lines.read_to_string(&mut String::new()).unwrap();
    let status = demo.wait().unwrap();
    wait_until("the end of the members", || !(client..client + 3).any(is_open));
    (status.code(), std::fs::read_dir(temp.path()).unwrap().count())
}

/// Reads lines until one contains `what`, and returns it.
fn read_until(lines: &mut impl std::io::BufRead, what: &str) -> String {
    let mut line = String::new();
    while !line.contains(what) {
        line.clear();
        assert_ne!(lines.read_line(&mut line).unwrap(), 0, "the demo ended before {what:?}");
    }
    line
}

#[test]
fn a_failed_demo_reports_the_error_and_keeps_its_logs() {
    let temp = tempfile::tempdir().unwrap();
    let mut demo = demo(&["--plain"], free_ports(21_220), free_ports(21_720), temp.path()).spawn().unwrap();
    let mut lines = BufReader::new(demo.stdout.take().unwrap());
    let line = read_until(&mut lines, "m2 starts: process ");
    let pid: String =
        line.rsplit("process ").next().unwrap().chars().take_while(char::is_ascii_digit).collect();
    assert!(Command::new("kill").args(["-KILL", &pid]).status().unwrap().success());
    let mut rest = String::new();
    lines.read_to_string(&mut rest).unwrap();
    let output = demo.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(rest.contains("FAILED in step ") && rest.contains("m2 has ended by itself"), "{rest}");
    let errors = String::from_utf8_lossy(&output.stderr);
    let kept = std::fs::read_dir(temp.path()).unwrap().next().unwrap().unwrap().path();
    assert!(
        errors.contains(&format!("kept in {}", kept.display())) && kept.join("m2.log").exists(),
        "{errors}"
    );
}

#[test]
fn an_interrupted_demo_cleans_up() {
    let ended = interrupt("-INT", free_ports(21_160), free_ports(21_660));
    assert_eq!(ended, (Some(130), 0));
}

/// The kernel stops the members in this case.
#[test]
fn the_members_end_when_the_demo_is_killed() {
    let (code, directories) = interrupt("-KILL", free_ports(21_190), free_ports(21_690));
    assert_eq!((code, directories), (None, 1));
}
