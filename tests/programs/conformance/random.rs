//! Sends the same random requests to a new etcd and to a new Quorate.

use crate::conformance::compare;
use crate::conformance::differences;
use crate::conformance::generate::{Generator, Step};
use crate::conformance::servers::{advance, start};
use crate::support::http::{Connection, Request, Response};
use crate::support::single::{Product, Single};
use crate::support::wait::wait_until;
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::io;
use std::time::Duration;

/// Number of long polls at the same time.
const WAITS_MAX: usize = 8;
/// A long poll ends after this many further requests.
const WAIT_STEPS: usize = 200;
/// The run ends after this many differences.
const DIFFERENCES_MAX: usize = 25;

/// The two servers, with a connection to each.
struct Pair {
    etcd: Single,
    quorate: Single,
    to_etcd: Connection,
    to_quorate: Connection,
}

impl Pair {
    fn start() -> Self {
        let (etcd, quorate) = (start(Product::Etcd), start(Product::Quorate));
        let (to_etcd, to_quorate) = (etcd.connect(), quorate.connect());
        Self { etcd, quorate, to_etcd, to_quorate }
    }

    /// Advances both servers to the same index, and returns it.
    fn align(&mut self) -> u64 {
        let index = |connection: &mut Connection| {
            connection.get("/v2/keys/").expect("a response").index().expect("an index")
        };
        let (theirs, ours) = (index(&mut self.to_etcd), index(&mut self.to_quorate));
        if theirs == ours {
            return ours;
        }
        let index = theirs.max(ours) + 2;
        advance(&mut self.to_etcd, index);
        advance(&mut self.to_quorate, index);
        index
    }

    /// Sends a request to both servers, and returns both responses.
    fn request(&mut self, request: &Request) -> (Response, Response) {
        let sent = (self.to_etcd.send(request), self.to_quorate.send(request));
        let (theirs, ours) = (self.to_etcd.response(), self.to_quorate.response());
        (or_error(sent.0.and(theirs), &mut self.etcd), or_error(sent.1.and(ours), &mut self.quorate))
    }

    /// The request as command lines for both servers, with both responses.
    fn show(&self, request: &Request, theirs: &Response, ours: &Response) -> String {
        let side = |server: &Single, response: &Response| {
            format!("  {}\n{}", request.curl(server.address), indent(response))
        };
        format!("{}{}", side(&self.etcd, theirs), side(&self.quorate, ours))
    }
}

/// Turns a connection that ended without a response into a response that can be compared.
fn or_error(response: io::Result<Response>, server: &mut Single) -> Response {
    response.unwrap_or_else(|error| {
        assert!(server.process.is_running(), "a server ended: {}", server.process.log_tail());
        assert!(error.kind() != io::ErrorKind::TimedOut, "no response from {}", server.address);
        let body = format!("no response: {error}").into_bytes();
        Response { body, complete: true, ..Response::default() }
    })
}

fn indent(response: &Response) -> String {
    let headers: Vec<String> =
        response.headers.iter().map(|(name, value)| format!("{name}: {value}")).collect();
    let body: String = response.text().chars().take(1500).collect();
    let body = body.trim_end().replace('\n', "\n    ");
    format!("    {}  [{}]\n    {body}\n", response.status, headers.join(", "))
}

/// A long poll at both servers.
struct Wait {
    request: Request,
    to_etcd: Connection,
    to_quorate: Connection,
    since: usize,
}

/// Sends the requests of one seed.
pub(crate) struct Run {
    seed: u64,
    pair: Pair,
    generator: Generator,
    waits: Vec<Wait>,
    step: usize,
    tally: Tally,
}

#[derive(Default)]
pub(crate) struct Tally {
    requests: usize,
    /// Number of responses by status.
    statuses: BTreeMap<u16, usize>,
    waits_completed: usize,
    /// Number of occurrences of each intended difference.
    intended: BTreeMap<&'static str, usize>,
    pub(crate) differences: Vec<String>,
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { requests, statuses, waits_completed, intended, differences } = self;
        write!(f, "{requests} requests, statuses {statuses:?}, {waits_completed} long polls completed")?;
        for (what, count) in intended {
            write!(f, "\n  intended, {count} times: {what}")?;
        }
        differences.iter().try_for_each(|difference| write!(f, "\n\n{difference}"))
    }
}

impl Run {
    pub(crate) fn new(seed: u64) -> Self {
        let mut pair = Pair::start();
        let generator = Generator::new(seed, pair.align());
        Self { seed, pair, generator, waits: Vec::new(), step: 0, tally: Tally::default() }
    }

    /// Sends this many requests.
    pub(crate) fn play(mut self, requests: usize) -> Tally {
        while self.step < requests && self.tally.differences.len() < DIFFERENCES_MAX {
            self.step += 1;
            self.tally.requests += 1;
            match self.generator.step() {
                Step::Request(request) => self.request(&request),
                Step::Wait(request) => self.wait(request),
            }
            if self.step.is_multiple_of(10) {
                self.check_waits(Duration::ZERO);
            }
        }
        self.check_waits(Duration::from_millis(200));
        self.tally
    }

    fn request(&mut self, request: &Request) {
        let (theirs, ours) = self.pair.request(request);
        *self.tally.statuses.entry(theirs.status).or_default() += 1;
        let is_write = !matches!(&request.method[..], "GET" | "HEAD") && theirs.is_written();
        if let Some(index) = theirs.index().filter(|_| is_write) {
            self.generator.learn(request, index, &escaped_value(&theirs));
        }
        if !self.compare(request, &theirs, &ours) {
            self.pair.align();
        }
    }

    /// Compares two responses and records a difference. Returns whether they are equal.
    fn compare(&mut self, request: &Request, theirs: &Response, ours: &Response) -> bool {
        let Some(what) = compare::difference(request, theirs, ours) else { return true };
        if let Some(intended) = differences::explain(request, theirs, ours) {
            *self.tally.intended.entry(intended.what).or_default() += 1;
        } else {
            let shown = self.pair.show(request, theirs, ours);
            self.tally.differences.push(format!("request {}: {what}\n{shown}", self.step));
        }
        false
    }

    fn wait(&mut self, request: Request) {
        if self.waits.len() == WAITS_MAX {
            self.waits.remove(0);
        }
        let (mut to_etcd, mut to_quorate) = (self.pair.etcd.connect(), self.pair.quorate.connect());
        let sent = (to_etcd.send(&request), to_quorate.send(&request));
        let (theirs, ours) = (to_etcd.head(), to_quorate.head());
        let theirs = or_error(sent.0.and(theirs), &mut self.pair.etcd);
        let ours = or_error(sent.1.and(ours), &mut self.pair.quorate);
        let head = |response: Response| Response { body: Vec::new(), complete: false, ..response };
        if self.compare(&request, &head(theirs), &head(ours)) {
            self.waits.push(Wait { request, to_etcd, to_quorate, since: self.step });
        }
    }

    /// Compares what the long polls have received. Waits up to `timeout` for each.
    fn check_waits(&mut self, timeout: Duration) {
        for mut wait in std::mem::take(&mut self.waits) {
            let (theirs, ours) = wait.received(timeout, &mut self.pair, self.seed);
            let same = self.compare(&wait.request, &theirs, &ours);
            self.tally.waits_completed += usize::from(same && theirs.complete);
            if same && !theirs.complete && self.step < wait.since + WAIT_STEPS {
                self.waits.push(wait);
            }
        }
    }
}

impl Wait {
    /// What both connections have received. If it differs, waits for the slower server.
    fn received(&mut self, mut timeout: Duration, pair: &mut Pair, seed: u64) -> (Response, Response) {
        wait_until(&format!("the same events with seed {seed}"), || {
            let theirs = or_error(self.to_etcd.response_within(timeout), &mut pair.etcd);
            let ours = or_error(self.to_quorate.response_within(timeout), &mut pair.quorate);
            // A timeout of zero returns only the bytes that were read earlier.
            timeout = Duration::from_millis(10);
            let is_settled = (theirs.complete && ours.complete)
                || compare::difference(&self.request, &theirs, &ours).is_none()
                || differences::explain(&self.request, &theirs, &ours).is_some();
            if is_settled { Ok((theirs, ours)) } else { Err(pair.show(&self.request, &theirs, &ours)) }
        })
    }
}

/// The value that a write has set, escaped for a query.
fn escaped_value(response: &Response) -> String {
    let body = response.json();
    let value = body["node"]["value"].as_str().unwrap_or_default();
    value.bytes().fold(String::new(), |mut escaped, byte| {
        _ = write!(escaped, "%{byte:02x}");
        escaped
    })
}
