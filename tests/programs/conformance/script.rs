//! Sends the requests in `scripts/*.txt`. `scripts/*.answers` contain the responses of a real etcd.
//!
//! ```text
//! # a comment
//! PUT /v2/keys/a value=1               a request; the third word is a form
//! PUT /v2/keys/a value=1 @ HTTP/1.0 @ Content-Type: text/plain      with a version and headers
//! wait w GET /v2/keys/a?wait=true      a long poll with the name `w`; its response head
//! received w                           everything that `w` has received
//! finished w                           the same, after `w` has ended
//! repeat 9 PUT /v2/keys/a value=1      sends a request 9 times; the last response
//! sleep 1500                           sleeps for 1500 milliseconds
//! ```
//!
//! `\xNN` is a byte. Each script runs on a new server whose index is [`FIRST_INDEX`], so that
//! scripts can contain indexes.
//!
//! Only [`TIMED_SCRIPT`] may depend on the speed of the machine. In the others, `finished` waits for
//! the end of a short TTL before the next request.

use crate::conformance::compare;
use crate::conformance::differences;
use crate::conformance::servers::{advance, start};
use crate::support::http::{Connection, Request, Response};
use crate::support::single::{Product, Single};
use crate::support::wait::{HANG, wait_until};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const FIRST_INDEX: u64 = 10;
const TIMED_SCRIPT: &str = "timed.txt";
/// How long `received` waits until the long poll is complete.
const RECEIVED_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long `received` looks for surplus events if the expected ones are known.
const SURPLUS_TIMEOUT: Duration = Duration::from_millis(300);

/// Abbreviations in the files with responses. The longest come first.
const ABBREVIATIONS: [(&str, &str); 3] = [
    (
        "  Access-Control-Allow-Headers: accept, content-type, authorization\n  Access-Control-Allow-Methods: POST, GET, \
         OPTIONS, PUT, DELETE\n  Access-Control-Allow-Origin: *\n",
        "  cors\n",
    ),
    ("  cors\n  Content-Type: application/json\n  X-Etcd-Cluster-Id: *\n  X-Etcd-Index: ", "  keys "),
    ("\n  X-Raft-Index: *\n  X-Raft-Term: *\n", " raft\n"),
];

/// A line of a script, and the response.
type Exchange = (String, Response);

fn scripts() -> Vec<PathBuf> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/programs/conformance/scripts");
    let files = fs::read_dir(dir).expect("scripts").map(|file| file.expect("a file").path());
    let mut scripts: Vec<PathBuf> =
        files.filter(|path| path.extension().is_some_and(|end| end == "txt")).collect();
    scripts.sort();
    scripts
}

/// The lines of a script, without comments.
fn read_lines(script: &Path) -> Vec<String> {
    let text = fs::read_to_string(script).expect("a script");
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(str::to_owned).collect()
}

/// A new server, and the connections of one script.
struct Player {
    server: Single,
    connection: Connection,
    waits: BTreeMap<String, Connection>,
    received_timeout: Duration,
}

impl Player {
    fn start(product: Product, received_timeout: Duration) -> Self {
        let server = start(product);
        let mut connection = server.connect();
        advance(&mut connection, FIRST_INDEX);
        Self { server, connection, waits: BTreeMap::new(), received_timeout }
    }

    /// Executes a line that has a response.
    fn execute(&mut self, line: &str) -> Response {
        let Self { server, connection, waits, received_timeout } = self;
        let words: Vec<&str> = line.splitn(3, ' ').collect();
        let response = match words[..] {
            ["wait", name, line] => {
                let mut wait = server.connect();
                wait.send(&parse_request(line)).expect("it is sent");
                let head = wait.head();
                waits.insert(name.to_owned(), wait);
                head.map(|head| Response { body: Vec::new(), complete: true, ..head })
            }
            [verb @ ("received" | "finished"), name] => {
                let timeout = if verb == "finished" { HANG } else { *received_timeout };
                waits.get_mut(name).expect("a long poll with this name").response_within(timeout)
            }
            ["repeat", count, line] => {
                let request = parse_request(line);
                for _ in 1..count.parse().expect("a count") {
                    connection.request(&request).expect("a response");
                }
                connection.request(&request)
            }
            _ => connection.request(&parse_request(line)),
        };
        let response = response.unwrap_or_else(|error| {
            assert!(server.process.is_running(), "{line}: the server ended: {}", server.process.log_tail());
            Response { body: error.to_string().into_bytes(), complete: true, ..Response::default() }
        });
        let body = compare::without_negative_ttls(&compare::relative(&response.body));
        Response { body, ..response }
    }
}

/// Runs a script on a new server.
fn play(product: Product, script: &Path) -> Vec<Exchange> {
    let mut player = Player::start(product, RECEIVED_TIMEOUT);
    let mut exchanges = Vec::new();
    for line in read_lines(script) {
        if let Some(millis) = line.strip_prefix("sleep ") {
            std::thread::sleep(Duration::from_millis(millis.parse().expect("milliseconds")));
        } else {
            let response = player.execute(&line);
            exchanges.push((line, response));
        }
    }
    exchanges
}

/// Parses a line that contains a request.
fn parse_request(line: &str) -> Request {
    let mut parts = line.split(" @ ");
    let words: Vec<&str> = parts.next().unwrap_or_default().splitn(3, ' ').collect();
    let (&[method, target], form) = (words.first_chunk().expect("method and target"), words.get(2));
    let mut request = Request::new(method, bytes(target));
    for part in parts {
        match part.split_once(": ") {
            Some((name, value)) => request = request.header(name, bytes(value)),
            None if part == "HTTP/1.0" => request.version = "HTTP/1.0",
            None => panic!("{part:?} is not a header"),
        }
    }
    let Some(form) = form else { return request };
    if request.headers.iter().any(|(name, _)| name == "Content-Type") {
        request.headers.retain(|(_, value)| value != b"none");
        return Request { body: bytes(form), ..request };
    }
    request.form(bytes(form))
}

/// Replaces `\xNN` by the byte.
fn bytes(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut parts = text.split("\\x");
    bytes.extend(parts.next().unwrap_or_default().as_bytes());
    for part in parts {
        let (digits, rest) = part.split_at_checked(2).expect("two digits");
        bytes.push(u8::from_str_radix(digits, 16).expect("two digits"));
        bytes.extend(rest.as_bytes());
    }
    bytes
}

/// Records the responses of a real etcd to all scripts.
pub(crate) fn record() {
    std::thread::scope(|scope| {
        for script in scripts() {
            scope.spawn(move || {
                let text = format(&play(Product::Etcd, &script));
                fs::write(script.with_extension("answers"), text).expect("the file is written");
            });
        }
    });
}

/// Reads the recorded responses to a script.
fn recorded(script: &Path) -> Vec<Exchange> {
    let path = script.with_extension("answers");
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let exchanges = parse(&text);
    let lines = read_lines(script);
    let requests = lines.iter().filter(|line| !line.starts_with("sleep "));
    assert!(
        requests.eq(exchanges.iter().map(|(line, _)| line)),
        "{} has changed: record the responses again, see tests/README.md",
        script.display()
    );
    exchanges
}

/// Runs the scripts on a real etcd and on Quorate. Returns the number of responses and the
/// differences.
pub(crate) fn compare_live() -> (usize, Vec<String>) {
    compare_all(|script| {
        let started = Instant::now();
        (play(Product::Etcd, script), started.elapsed())
    })
}

/// Runs the scripts on Quorate, and compares with the recorded responses.
pub(crate) fn compare_recorded() -> (usize, Vec<String>) {
    compare_all(|script| (recorded(script), Duration::ZERO))
}

/// The same for [`TIMED_SCRIPT`], without any allowance for delays.
pub(crate) fn compare_timed() -> (usize, Vec<String>) {
    let script = scripts().into_iter().find(|path| path.ends_with(TIMED_SCRIPT)).expect("the script");
    let (theirs, ours) = (recorded(&script), play(Product::Quorate, &script));
    let mut waits = BTreeMap::new();
    let differences = theirs.iter().zip(&ours).filter_map(|(theirs, (line, ours))| {
        unintended_difference(&request_of(line, &mut waits), theirs, ours, Duration::ZERO)
    });
    (ours.len(), differences.collect())
}

/// Runs all scripts but the timed one at the same time, because they mostly wait.
///
/// `theirs` returns the responses of etcd, and an upper bound of their delay.
fn compare_all(theirs: impl Fn(&Path) -> (Vec<Exchange>, Duration) + Sync) -> (usize, Vec<String>) {
    let theirs = &theirs;
    std::thread::scope(|scope| {
        let compare = |script: PathBuf| {
            scope.spawn(move || {
                let (expected, delay) = theirs(&script);
                (expected.len(), replay(&script, &expected, delay))
            })
        };
        let scripts = scripts().into_iter().filter(|path| !path.ends_with(TIMED_SCRIPT));
        let scripts: Vec<_> = scripts.map(compare).collect();
        let compared: Vec<_> = scripts.into_iter().map(|script| script.join().expect("a script")).collect();
        let count = compared.iter().map(|(count, _)| count).sum();
        (count, compared.into_iter().flat_map(|(_, differences)| differences).collect())
    })
}

/// Sends the requests that etcd has answered to Quorate. Returns the unintended differences.
fn replay(script: &Path, expected: &[Exchange], their_delay: Duration) -> Vec<String> {
    let name = script.file_name().unwrap_or_default().display();
    let mut player = Player::start(Product::Quorate, SURPLUS_TIMEOUT);
    let (mut waits, mut differences) = (BTreeMap::new(), Vec::new());
    let started = Instant::now();
    for theirs in expected {
        let line = &theirs.0;
        let request = request_of(line, &mut waits);
        let difference = wait_until(&format!("the events of {name}"), || {
            let ours = player.execute(line);
            // No key has aged by more than the time that the script has taken so far.
            match unintended_difference(&request, theirs, &ours, their_delay + started.elapsed()) {
                // Only an open long poll is incomplete. Another look at it sends no request.
                Some(what) if !ours.complete && differences.is_empty() => Err(what),
                settled => Ok(settled),
            }
        });
        differences.extend(difference.map(|what| format!("{name}: {what}")));
    }
    differences
}

fn unintended_difference(
    request: &Request,
    (line, theirs): &Exchange,
    ours: &Response,
    delay: Duration,
) -> Option<String> {
    let what = compare::difference_with_delay(request, theirs, ours, delay)?;
    differences::explain(request, theirs, ours).is_none().then(|| {
        let both = format(&[(line.clone(), theirs.clone()), ("Quorate:".to_owned(), ours.clone())]);
        format!("{line}: {what}\n{both}")
    })
}

/// The request that belongs to the response to a line.
fn request_of(line: &str, waits: &mut BTreeMap<String, Request>) -> Request {
    let words: Vec<&str> = line.splitn(3, ' ').collect();
    match words[..] {
        ["wait", name, line] => {
            waits.insert(name.to_owned(), parse_request(line));
            parse_request(line)
        }
        ["received" | "finished", name] => waits[name].clone(),
        ["repeat", _, line] => parse_request(line),
        _ => parse_request(line),
    }
}

/// The content of a file with responses.
fn format(exchanges: &[Exchange]) -> String {
    let mut text = String::new();
    for (line, response) in exchanges {
        _ = writeln!(
            text,
            "{line}\n  {}{}",
            response.status,
            if response.complete { "" } else { " and more" }
        );
        for (name, value) in compare::headers(response) {
            _ = writeln!(text, "  {name}: {value}");
        }
        for line in response.text().split('\n') {
            _ = writeln!(text, "  | {line}");
        }
    }
    ABBREVIATIONS.iter().fold(text, |text, (long, short)| text.replace(long, short))
}

/// Parses the output of [`format`].
fn parse(text: &str) -> Vec<Exchange> {
    let mut exchanges: Vec<Exchange> = Vec::new();
    let text =
        ABBREVIATIONS.iter().rev().fold(text.to_owned(), |text, (long, short)| text.replace(short, long));
    for line in text.lines() {
        let Some(detail) = line.strip_prefix("  ") else {
            exchanges.push((line.to_owned(), Response { complete: true, ..Response::default() }));
            continue;
        };
        let (_, response) = exchanges.last_mut().expect("the line of a request comes first");
        if let Some(body) = detail.strip_prefix('|') {
            response.body.extend(&body.as_bytes()[1..]);
            response.body.push(b'\n');
        } else if let Some((name, value)) = detail.split_once(": ") {
            response.headers.push((name.to_owned(), value.to_owned()));
        } else {
            response.complete = !detail.ends_with(" and more");
            response.status =
                detail.split(' ').next().and_then(|status| status.parse().ok()).expect("a status");
        }
    }
    for (_, response) in &mut exchanges {
        response.body.pop(); // the newline after the last line
    }
    exchanges
}
