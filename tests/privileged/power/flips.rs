//! Flips a bit in each kind of file of a stopped member.
//!
//! The member and `quorate check` must report the damaged file. The remedy in the message must
//! work. No member may ever return a wrong value.

use crate::power::cluster::{Cluster, server};
use crate::support::http::Request;
use crate::support::wait::wait_until;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const KEYS: u64 = 150;
const VICTIM: usize = 2;

/// How a member reacts to a damaged file.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    /// It reports the damage and starts: it has another copy, or does not need the file.
    Starts,
    /// It starts without reading the file.
    StartsSilently,
    /// It refuses to start. The operator must remove it, delete its data, and add it again.
    MustRejoin,
}

struct Kind {
    file: fn(&Path) -> PathBuf,
    outcome: Outcome,
}

const KINDS: [Kind; 8] = [
    Kind { file: |member| newest(&member.join("log"), ".raftlog", 0), outcome: Outcome::MustRejoin },
    Kind { file: |member| member.join("log/synced"), outcome: Outcome::Starts },
    Kind { file: |member| checkpoint(member, 0).join("db"), outcome: Outcome::Starts },
    Kind { file: |member| checkpoint(member, 0).join("conf"), outcome: Outcome::Starts },
    Kind { file: |member| checkpoint(member, 0).join("MANIFEST"), outcome: Outcome::Starts },
    Kind { file: |member| checkpoint(member, 1).join("db"), outcome: Outcome::StartsSilently },
    Kind { file: |member| member.join("identity"), outcome: Outcome::MustRejoin },
    Kind { file: |member| member.join("clock"), outcome: Outcome::Starts },
];

/// The files that have a hexadecimal number as their name, oldest first.
fn numbered(dir: &Path, suffix: &str) -> Vec<PathBuf> {
    let names = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let is_number = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        name.strip_suffix(suffix).is_some_and(|number| number.chars().all(|c| c.is_ascii_hexdigit()))
    };
    let mut found: Vec<PathBuf> = names.filter(is_number).collect();
    found.sort();
    found
}

/// The newest of these, or the one `older` places before it.
fn newest(dir: &Path, suffix: &str, older: usize) -> PathBuf {
    let mut found = numbered(dir, suffix);
    found.swap_remove(found.len() - 1 - older)
}

fn checkpoint(member: &Path, older: usize) -> PathBuf {
    newest(&member.join("state"), "", older)
}

/// Damages each kind of file `rounds` times.
pub fn run(seed: u64, rounds: u64) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut cluster = Cluster::new(3, &["--snapshot-count", "20"]);
    cluster.start_all();
    let mut connection = cluster.members[0].connect(Duration::from_secs(5));
    let mut keys = 0;
    for _ in 0..rounds {
        for kind in &KINDS {
            // New writes create checkpoints and log entries to damage. After it rejoined, the
            // victim has a single checkpoint until it writes the next one.
            let state = cluster.members[VICTIM].data().join("member/state");
            let mut write = || {
                let form = format!("value={keys}&ttl=9999");
                let written = connection.put(&format!("/v2/keys/flip/{keys}"), &form);
                assert!(written.is_ok_and(|response| response.status == 201));
                keys += 1;
            };
            for _ in 0..KEYS / KINDS.len() as u64 * 3 {
                write();
            }
            wait_until("a second checkpoint", || {
                let has_two = numbered(&state, "").len() >= 2;
                if !has_two {
                    write();
                }
                has_two
            });
            check_values(&cluster, keys);
            damage(&mut cluster, kind, keys, &mut rng);
            check_values(&cluster, keys);
        }
    }
    cluster.discard();
}

/// Waits until the member writes no checkpoint. While it writes one, it has only one other.
fn wait_for_two_checkpoints(state: &Path) {
    let mut complete_since = Instant::now();
    wait_until("the end of the checkpoint", || {
        if numbered(state, "").len() < 2 {
            complete_since = Instant::now();
        }
        complete_since.elapsed() >= Duration::from_millis(300)
    });
}

fn damage(cluster: &mut Cluster, kind: &Kind, keys: u64, rng: &mut ChaCha8Rng) {
    wait_for_two_checkpoints(&cluster.members[VICTIM].data().join("member/state"));
    cluster.members[VICTIM].kill();
    let data = cluster.members[VICTIM].data();
    let path = (kind.file)(&data.join("member"));
    let at = flip(&path, rng);
    let name = format!("{}, byte {at}", path.display());

    let checked = Command::new(server()).arg("check").arg(&data).output().unwrap();
    let text = String::from_utf8_lossy(&[checked.stdout, checked.stderr].concat()).into_owned();
    assert!(text.contains(&path.display().to_string()), "`quorate check` does not report {name}: {text}");

    let log_len = cluster.members[VICTIM].log().len();
    cluster.members[VICTIM].start();
    let serves = cluster.serves(VICTIM);
    let text = cluster.members[VICTIM].log()[log_len..].to_owned();
    assert!(!text.contains("panicked"), "{name}: {text}");
    // For a checkpoint, the member reports the directory.
    let named = path.ancestors().take(2).any(|part| text.contains(&part.display().to_string()));
    assert!(named || kind.outcome == Outcome::StartsSilently, "{name} is not reported: {text}");
    match kind.outcome {
        Outcome::Starts | Outcome::StartsSilently => assert!(serves, "{name}: {text}"),
        Outcome::MustRejoin => {
            assert!(!serves && text.contains("add it again"), "{name}: {text}");
            rejoin(cluster);
        }
    }
    check_values(cluster, keys);
}

/// Flips one bit before the trailing zeros of the file. Returns the position of the byte.
fn flip(path: &Path, rng: &mut ChaCha8Rng) -> usize {
    let mut bytes = fs::read(path).unwrap();
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    // The header of a log file contains only the alignment, which is not checked.
    let first = if path.extension().is_some_and(|extension| extension == "raftlog") { used / 2 } else { 0 };
    let at = rng.random_range(first..used);
    bytes[at] ^= 1 << rng.random_range(0..8);
    let file = fs::OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(&bytes[at..=at], at as u64).unwrap();
    file.sync_all().unwrap();
    at
}

/// Follows the instructions in the error message: removes the member, deletes its data, and adds
/// it.
fn rejoin(cluster: &mut Cluster) {
    let mut peer = cluster.members[0].connect(Duration::from_secs(10));
    let victim = &mut cluster.members[VICTIM];
    victim.kill();
    let listed = peer.get("/v2/members").unwrap().json();
    let is_victim = |member: &&serde_json::Value| member["peerURLs"][0] == *victim.peer_url;
    let found = listed["members"].as_array().unwrap().iter().find(is_victim).unwrap();
    peer.remove_member(found["id"].as_str().unwrap());
    fs::remove_dir_all(victim.data()).unwrap();
    let body = serde_json::json!({ "peerURLs": [victim.peer_url] });
    let added = peer.request(&Request::new("POST", "/v2/members").json(&body)).unwrap();
    assert_eq!(added.status, 201, "{}", added.text());
    victim.join_existing_cluster();
    victim.start();
    assert!(cluster.serves(VICTIM), "{}", cluster.members[VICTIM].log_tail());
}

/// Waits until every member has all keys. No value may be wrong in the meantime.
fn check_values(cluster: &Cluster, keys: u64) {
    for (at, member) in cluster.members.iter().enumerate() {
        let mut connection = member.connect(Duration::from_secs(5));
        wait_until(&format!("{keys} keys on member {at}"), || {
            let listed = connection.get("/v2/keys/flip?recursive=true&quorum=false");
            let Some(listed) = listed.ok().filter(|response| response.status == 200) else { return false };
            let body = listed.json();
            let nodes = body["node"]["nodes"].as_array().unwrap();
            for node in nodes {
                let (key, value) = (node["key"].as_str().unwrap(), node["value"].as_str().unwrap());
                assert_eq!(key, format!("/flip/{value}"), "a wrong value on member {at}");
            }
            nodes.len() as u64 >= keys
        });
    }
}
