//! Runs command lines with one of the two tools, and makes the outcomes comparable.

use crate::etcdctl_compare::lines::Reply;
use crate::support::single::Single;
use crate::support::wait::wait_until;
use std::collections::HashMap;
use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

/// Starts a server that responds from a table of paths, and with 404 to all other paths. It runs
/// until the test's process ends.
pub(crate) fn start_fake_server(replies: &'static [Reply]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let own = url.clone();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let _ = respond(&stream, &own, replies);
        }
    });
    url
}

fn respond(stream: &TcpStream, own_url: &str, replies: &[Reply]) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    let (mut first, mut line, mut length) = (String::new(), String::new(), 0);
    reader.read_line(&mut first)?;
    while reader.read_line(&mut line)? > 2 {
        if let Some(value) = line.to_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().unwrap_or(0);
        }
        line.clear();
    }
    reader.take(length).read_to_end(&mut Vec::new())?;
    let path = first.split([' ', '?']).nth(1).unwrap_or_default();
    let found = replies.iter().find(|(known, ..)| *known == path);
    let (status, body) = found.map_or((404, "404 page not found\n"), |&(_, status, body)| (status, body));
    let body = body.replace("{S}", own_url);
    let mut out = stream;
    write!(out, "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

/// One of the two tools, with its own etcd.
pub(crate) struct Side<'a> {
    pub(crate) tool: &'a str,
    pub(crate) etcd: &'a Single,
    /// The ID of the etcd.
    pub(crate) member_id: &'a str,
}

impl Side<'_> {
    pub(crate) fn command(&self, line: &str, env: &[(&str, &str)], endpoint: Option<&str>) -> Command {
        let mut command = Command::new(self.tool);
        let inherited = std::env::vars().filter(|(name, _)| !name.starts_with("ETCDCTL_"));
        let mut vars: HashMap<String, String> = inherited.collect();
        vars.insert("ETCDCTL_API".to_owned(), "2".to_owned());
        if let Some(endpoint) = endpoint {
            vars.insert("ETCDCTL_ENDPOINTS".to_owned(), endpoint.to_owned());
        }
        for (name, value) in env {
            vars.insert((*name).to_owned(), self.replace_placeholders(value));
        }
        command.env_clear().envs(vars).args(words(&self.replace_placeholders(line)));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    fn replace_placeholders(&self, text: &str) -> String {
        text.replace("{E}", &self.etcd.client_url).replace("{ID}", self.member_id)
    }

    pub(crate) fn run(&self, mut command: Command, stdin: &str) -> Outcome {
        let mut child = command.spawn().unwrap();
        let mut pipe = child.stdin.take().unwrap();
        // It fails if the tool has already ended.
        let _ = pipe.write_all(stdin.as_bytes());
        drop(pipe);
        self.outcome(&wait_for_output(child))
    }

    /// Starts a watch, changes a key, and interrupts the watch after it has printed something.
    pub(crate) fn run_watch(&self, line: &str, change: &str) -> Outcome {
        let endpoint = Some(self.etcd.client_url.as_str());
        let capture = tempfile::tempdir().unwrap();
        let paths = ["stdout", "stderr"].map(|name| capture.path().join(name));
        let [stdout, stderr] = paths.each_ref().map(|path| std::fs::File::create(path).unwrap());
        let mut command = self.command(line, &[], endpoint);
        wait_until("the previous watch ends", || self.watchers() == 0);
        let mut child = command.stdin(Stdio::null()).stdout(stdout).stderr(stderr).spawn().unwrap();
        wait_until("the watch starts", || self.watchers() > 0);
        self.run(self.command(change, &[], endpoint), "");
        let printed = || paths.each_ref().map(|path| std::fs::metadata(path).unwrap().len());
        wait_until("the watch prints something", || printed() != [0, 0]);
        // The tool may print an event in several pieces.
        let (mut before, mut quiet_since) = (printed(), Instant::now());
        wait_until("the end of the output", || {
            if printed() != before {
                (before, quiet_since) = (printed(), Instant::now());
            }
            quiet_since.elapsed() >= Duration::from_millis(150) || child.try_wait().unwrap().is_some()
        });
        if child.try_wait().unwrap().is_none() {
            let pid = rustix::process::Pid::from_child(&child);
            rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
        }
        let mut output = wait_for_output(child);
        [output.stdout, output.stderr] = paths.map(|path| std::fs::read(path).unwrap());
        self.outcome(&output)
    }

    /// Number of watchers of the etcd.
    fn watchers(&self) -> u64 {
        let stats = self.etcd.connect().get("/v2/stats/store").unwrap().json();
        stats["watchers"].as_u64().unwrap()
    }

    fn outcome(&self, output: &Output) -> Outcome {
        let text = |bytes: &[u8]| self.normalize(&String::from_utf8_lossy(bytes));
        Outcome {
            stdout: summarize_help(&text(&output.stdout)),
            stderr: text(&output.stderr),
            code: output.status.code(),
        }
    }

    fn normalize(&self, text: &str) -> String {
        // With the colon, because other numbers may contain the digits.
        let port = |url: &str| url[url.rfind(':').unwrap()..].to_owned();
        let text = text
            .replace(&port(&self.etcd.client_url), ":CLIENT")
            .replace(&port(&self.etcd.peer_url), ":PEER")
            .replace(self.member_id, "MEMBER")
            .replace("quorum=false&", "");
        let text = replace_after(&text, "\"expiration\":\"", '"');
        // etcd's tool runs `stty` before and after it reads a password.
        let text = text.replace("stty: 'standard input': Inappropriate ioctl for device\n", "");
        // A TTL of 600 seconds may be lower on one side. No key expires during the test.
        (500..600).fold(text, |text, left| {
            text.replace(&format!("\"ttl\":{left}}}"), "\"ttl\":600}")
                .replace(&format!("TTL: {left}\n"), "TTL: 600\n")
        })
    }
}

/// The normalized output of a tool.
#[derive(Debug, PartialEq)]
pub(crate) struct Outcome {
    pub(crate) stdout: String,
    pub(crate) stderr: String,
    pub(crate) code: Option<i32>,
}

/// The layout of the help texts differs. Only the name of the command is compared.
fn summarize_help(stdout: &str) -> String {
    if stdout.starts_with("Incorrect Usage") {
        return stdout.lines().next().unwrap_or_default().to_owned();
    }
    if let Some(help) = stdout.strip_prefix("NAME:\n   ") {
        let name = help.split(" - ").next().unwrap_or_default();
        return format!("help for {name}");
    }
    replace_after(stdout, "etcdctl version: ", '\n')
}

/// Replaces the text between each `start` and the next `end` by `*`.
pub(crate) fn replace_after(text: &str, start: &str, end: char) -> String {
    let mut parts = text.split(start);
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let _ = write!(out, "{start}*{}", &part[part.find(end).unwrap_or(part.len())..]);
    }
    out
}

/// Waits until the process ends.
pub(crate) fn wait_for_output(child: Child) -> Output {
    let waiter = std::thread::spawn(move || child.wait_with_output().unwrap());
    wait_until("the end of the tool", || waiter.is_finished());
    waiter.join().unwrap()
}

/// Splits a line into words. Single quotes group words.
fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let (mut word, mut quoted, mut started) = (String::new(), false, false);
    for c in line.chars() {
        match c {
            '\'' => (quoted, started) = (!quoted, true),
            ' ' if !quoted => {
                if started {
                    words.push(std::mem::take(&mut word));
                }
                started = false;
            }
            c => {
                word.push(c);
                started = true;
            }
        }
    }
    if started {
        words.push(word);
    }
    words
}
