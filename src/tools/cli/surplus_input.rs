//! Finds lines on stdin that a command would ignore.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _};
use std::sync::mpsc;
use std::time::Duration;

/// How long a command waits for the end of stdin. A program may keep its pipe open.
const END_TIMEOUT: Duration = Duration::from_secs(1);

/// Upper bound of the input that is examined, in bytes.
const BYTES_MAX: u64 = 1 << 20;

/// Whether a pipe or a file goes on with a line that is neither blank nor `allowed`. Nothing may read stdin
/// afterwards.
pub(crate) fn has_more_lines(allowed: &str) -> bool {
    if io::stdin().is_terminal() {
        return false;
    }
    let (allowed, (sender, receiver)) = (allowed.trim_ascii().to_owned(), mpsc::channel());
    _ = std::thread::Builder::new().spawn(move || {
        let mut lines = io::stdin().lock().take(BYTES_MAX).split(b'\n').map_while(Result::ok);
        sender
            .send(lines.any(|line| !line.trim_ascii().is_empty() && line.trim_ascii() != allowed.as_bytes()))
    });
    receiver.recv_timeout(END_TIMEOUT).unwrap_or(false)
}
