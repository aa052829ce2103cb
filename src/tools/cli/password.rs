//! Asks for passwords, and refuses those that were emptied or cut by accident.

use super::failure::{BAD_ARGS, Failure};
use super::surplus_input::has_more_lines;
use crate::net::password::Password;
use std::fs::File;
use std::io::{self, BufRead, IsTerminal as _, Write};

/// Upper bound of a line with a password, in bytes. An input without line ends must not fill the memory.
const LINE_BYTES_MAX: u64 = 1 << 20;

/// Editors on Windows write this character at the start of a file.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// Reads a password from stdin. On a terminal, it is not visible. As in etcd's tool, the prompt is on stdout.
pub(crate) fn ask(prompt: &str) -> Result<String, Failure> {
    ask_on(io::stdout(), prompt)
}

/// Like [`ask`], but only a person gets a prompt. It is on stderr, because stdout may be data.
pub(crate) fn ask_for_login() -> Result<String, Failure> {
    if io::stdin().is_terminal() { ask_on(io::stderr(), "Password: ") } else { ask_on(io::sink(), "") }
}

fn ask_on(mut out: impl Write, prompt: &str) -> Result<String, Failure> {
    write!(out, "{prompt}")?;
    out.flush()?;
    let password = if io::stdin().is_terminal() { read_hidden() } else { read_line(io::stdin().lock()) };
    writeln!(out)?;
    password.map_err(|error| Failure::plain(BAD_ARGS, format_args!("cannot read the password: {error}")))
}

/// Fails for half a login, with which the command would run as a guest or as the user of a certificate.
pub(crate) fn check_login(user: &str, password: &str) -> Result<(), String> {
    match (user, password) {
        ("", "") => Ok(()),
        ("", _) => Err("the login has a password, but no user".to_owned()),
        (_, "") => Err(format!("the login has no password for the user {user}")),
        _ => Ok(()),
    }
}

/// Reads the file of `--password-file`. `user` and `given` are the other settings of the login.
pub(crate) fn of_file(path: &str, user: &str, given: &str) -> Result<Password, String> {
    if user.is_empty() {
        Err("--password-file needs --user".to_owned())
    } else if user.contains(':') || !given.is_empty() {
        Err("the login has both a password and --password-file; remove one".to_owned())
    } else {
        Password::from_file(path.as_ref())
    }
}

/// Fails for a new password that is empty, or that has parts of the file from which a shell has read it.
pub(crate) fn check_new(password: &str) -> Result<(), &'static str> {
    if password.is_empty() {
        Err("empty password")
    } else if password.ends_with('\r') || password.starts_with(BYTE_ORDER_MARK) {
        Err("the password has a carriage return or a byte order mark; pass its file on stdin instead")
    } else {
        Ok(())
    }
}

/// Fails if a pipe or a file goes on after a new password, except with its confirmation.
pub(crate) fn check_end_of_input(password: &str) -> Result<(), &'static str> {
    if has_more_lines(password) { Err("a password has one line, but stdin has more") } else { Ok(()) }
}

fn read_hidden() -> io::Result<String> {
    // A process in a session of its own has no /dev/tty.
    let path = if File::open("/dev/tty").is_ok() { "/dev/tty" } else { "/dev/stdin" };
    rpassword::read_password_with_config(
        rpassword::ConfigBuilder::new().input_file_path(path).output_discard().build(),
    )
}

/// Reads a line without a byte order mark, and without its LF or CRLF. `rpassword` would also drop the tabs in it.
pub(crate) fn read_line(input: impl BufRead) -> io::Result<String> {
    let mut line = String::new();
    if input.take(LINE_BYTES_MAX + 1).read_line(&mut line)? as u64 > LINE_BYTES_MAX {
        return Err(io::Error::other(format!("it has more than {LINE_BYTES_MAX} bytes")));
    }
    // UTF-16 without a byte order mark is valid UTF-8.
    if line.contains('\0') {
        return Err(io::Error::other("it contains a NUL byte; save it as UTF-8"));
    }
    let line = line.trim_start_matches(BYTE_ORDER_MARK);
    let line = line.strip_suffix('\n').unwrap_or(line);
    Ok(line.strip_suffix('\r').unwrap_or(line).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_the_first_line_without_its_end() {
        for end in ["", "\n", "\r\n", "\r", "\r\nnext\r\n"] {
            assert_eq!(read_line(format!(" p\tw {end}").as_bytes()).unwrap(), " p\tw ", "{end:?}");
        }
        assert!(read_line(&b"\xff\xfep\0"[..]).is_err());
        assert!(read_line(io::BufReader::new(io::repeat(0))).is_err());
    }
}
