//! Formats log messages that contain text from other hosts.

use h2::Reason;
use std::error::Error;
use std::io;
use std::io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
use std::iter::successors;

use crate::text::{is_unprintable, root_cause};

/// The longest error text, in characters.
const TEXT_CHARS_MAX: usize = 300;

/// How many lines about other hosts are logged in one minute, for each kind of line.
pub(super) const LINES_PER_MINUTE: u32 = 30;

/// A member ends its streams with this text when it stops. Its peers compare the text, so it must not change.
pub(super) const SHUTTING_DOWN: &str = "this member is shutting down";

/// The reason that a peer records for [`SHUTTING_DOWN`].
pub(super) const HAS_SHUT_DOWN: &str = "the peer has shut down";

/// Whether a failed connection only shows that the process or its machine is off. Any other failure, such as
/// a wrong certificate, needs an operator.
pub(super) fn shows_absence(reason: &str) -> bool {
    const SIGNS: [&str; 10] = [
        "connection refused",
        "no route to host",
        "unreachable",
        "timed out",
        "deadline has elapsed",
        "does not answer",
        "cannot look up",
        "has not answered",
        "closed the connection",
        HAS_SHUT_DOWN,
    ];
    let reason = reason.to_lowercase();
    SIGNS.iter().any(|sign| reason.contains(sign))
}

/// Says in one line why a connection failed. The layers of the libraries above the cause are left out.
pub(super) fn error_text(error: &(dyn Error + 'static)) -> String {
    let words = successors(Some(error), |&error| error.source()).find_map(in_words);
    words.map_or_else(|| one_line(&root_cause(error)), str::to_owned)
}

/// Describes the failures of a connection whose own messages mean little to an operator.
fn in_words(error: &(dyn Error + 'static)) -> Option<&'static str> {
    const CLOSED: &str = "the other side closed the connection";
    if let Some(error) = error.downcast_ref::<hyper::Error>() {
        return if error.is_timeout() {
            Some("the other side does not answer")
        } else {
            (error.is_closed() || error.is_canceled() && error.source().is_none()).then_some(CLOSED)
        };
    }
    let h2 = error.downcast_ref::<h2::Error>();
    if let Some(reason) = h2.and_then(h2::Error::reason) {
        return [Reason::NO_ERROR, Reason::CANCEL].contains(&reason).then_some(CLOSED);
    }
    let io = h2.and_then(h2::Error::get_io).or_else(|| error.downcast_ref::<io::Error>())?;
    matches!(io.kind(), BrokenPipe | ConnectionReset | UnexpectedEof).then_some(CLOSED)
}

/// Removes control characters, and truncates the text to [`TEXT_CHARS_MAX`].
pub(super) fn one_line(text: &str) -> String {
    text.chars().filter(|c| !is_unprintable(*c)).take(TEXT_CHARS_MAX).collect()
}
