//! The password of a client. If it comes from a file, it can change while the client runs.

use crate::text::{decode, quoted};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Upper bound of a file with a password, in bytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Clones share their state.
#[derive(Clone)]
pub(crate) struct Password(Arc<Mutex<Known>>);

struct Known {
    current: String,
    /// The file may change before the cluster does, so the last password remains a candidate.
    other: Option<String>,
    /// `None` if it cannot be read again, like a pipe.
    file: Option<PathBuf>,
}

impl From<String> for Password {
    fn from(current: String) -> Self {
        Self(Arc::new(Mutex::new(Known { current, other: None, file: None })))
    }
}

impl Password {
    #[cfg_attr(not(feature = "server"), expect(dead_code, reason = "only commands have the flag"))]
    pub(crate) fn from_file(path: &Path) -> Result<Self, String> {
        let current =
            read(path).map_err(|error| format!("cannot use the password file {}: {error}", quoted(path)))?;
        let file = path.is_file().then(|| path.to_owned());
        Ok(Self(Arc::new(Mutex::new(Known { current, other: None, file }))))
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn current(&self) -> String {
        self.known().current.clone()
    }

    /// Reads the file again after a member has refused a password. Returns whether there is another one to try.
    pub(crate) fn replace(&self, refused: &str) -> bool {
        let mut known = self.known();
        if known.current == refused {
            // The file may be half written. The next refusal reads it again.
            let new = known.file.as_deref().and_then(|path| read(path).ok()).filter(|new| new != refused);
            let Some(next) = new.or_else(|| known.other.take()) else { return false };
            known.other = Some(std::mem::replace(&mut known.current, next));
        }
        true
    }
}

fn read(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    if std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other("it is larger than 1 MiB"));
    }
    parse(&bytes).map_err(io::Error::other)
}

fn parse(bytes: &[u8]) -> Result<String, &'static str> {
    match decode(bytes).trim_matches(['\r', '\n']) {
        "" => Err("it is empty"),
        text if text.contains(['\0', char::REPLACEMENT_CHARACTER]) => Err("save it as UTF-8"),
        text if text.contains(['\r', '\n']) => Err("it has more than one line"),
        text => Ok(text.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_one_line() {
        for (bytes, expected) in [
            (&b" a b"[..], Ok(" a b")),
            (b"\xef\xbb\xbfab\r\n\r\n", Ok("ab")),
            (b"\xff\xfea\0b\0\n\0", Ok("ab")),
            (b"a\0b\0", Err("save it as UTF-8")),
            (b"\xe4", Err("save it as UTF-8")),
            (b"\n", Err("it is empty")),
            (b"a\nb", Err("it has more than one line")),
        ] {
            assert_eq!(parse(bytes), expected.map(str::to_owned), "{bytes:?}");
        }
    }

    #[test]
    fn refusals_alternate_between_the_file_and_the_last_password() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "old").unwrap();
        let password = Password::from_file(file.path()).unwrap();
        assert!(!password.replace("old"));
        std::fs::write(&file, "new").unwrap();
        for (refused, next) in [("old", "new"), ("old", "new"), ("new", "old"), ("old", "new")] {
            assert!(password.replace(refused));
            assert_eq!(password.current(), next);
        }
    }
}
