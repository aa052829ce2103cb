//! Asks for passwords.

use super::failure::{BAD_ARGS, Failure};
use std::fs::File;
use std::io::{self, BufRead, IsTerminal as _, Write as _};

/// Upper bound of a line with a password, in bytes. An input without line ends must not fill the memory.
const LINE_BYTES_MAX: u64 = 1 << 20;

/// Splits `USER:PASSWORD`. Asks for the password if it is missing.
pub(crate) fn split(text: &str, prompt: &str) -> Result<(String, String), Failure> {
    match text.split_once(':') {
        Some((user, password)) => Ok((user.to_owned(), password.to_owned())),
        None => Ok((text.to_owned(), ask(prompt)?)),
    }
}

/// Reads a password from stdin. On a terminal, it is not visible.
pub(crate) fn ask(prompt: &str) -> Result<String, Failure> {
    let mut out = io::stdout();
    write!(out, "{prompt}")?;
    out.flush()?;
    let password = if io::stdin().is_terminal() { read_hidden() } else { read_line(io::stdin().lock()) };
    writeln!(out)?;
    password.map_err(|error| Failure::plain(BAD_ARGS, format_args!("cannot read the password: {error}")))
}

/// Asks on stderr, because stdout may be data. Without a terminal, the password is empty.
pub(crate) fn ask_person() -> String {
    if !io::stdin().is_terminal() {
        return String::new();
    }
    eprint!("Password: ");
    let password = read_hidden().unwrap_or_default();
    eprintln!();
    password
}

fn read_hidden() -> io::Result<String> {
    // A process in a session of its own has no /dev/tty.
    let path = if File::open("/dev/tty").is_ok() { "/dev/tty" } else { "/dev/stdin" };
    rpassword::read_password_with_config(
        rpassword::ConfigBuilder::new().input_file_path(path).output_discard().build(),
    )
}

/// Reads a line without its LF or CRLF. `rpassword` would also drop the tabs in it.
pub(crate) fn read_line(input: impl BufRead) -> io::Result<String> {
    let mut line = String::new();
    if input.take(LINE_BYTES_MAX + 1).read_line(&mut line)? as u64 > LINE_BYTES_MAX {
        return Err(io::Error::other(format!("it has more than {LINE_BYTES_MAX} bytes")));
    }
    let line = line.strip_suffix('\n').unwrap_or(&line);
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
