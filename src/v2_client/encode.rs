//! Percent-encodes keys and parameters exactly as etcd's own clients do.

use crate::text::go::{IN_PATH, IN_VALUE, clean_path};
use percent_encoding::{AsciiSet, percent_encode};

/// Characters that are percent-encoded in a query or a form. Spaces are then replaced by `+`.
const FORM: &AsciiSet = &IN_VALUE.remove(b' ');

/// Returns the path of a key's URL.
pub(crate) fn key_url_path(key: &str) -> String {
    format!("/v2/keys{}", key_path(key))
}

/// Encodes a key as an absolute path. The root is `/`.
///
/// Cleans the path (`//`, `.` and `..`), because the server would otherwise redirect the request.
/// Keeps a slash at the end: the right to `/a/*` includes the directory `/a/`, but not `/a`.
pub(super) fn key_path(key: &str) -> String {
    percent_encode(&clean_path(key.as_bytes()), IN_PATH).to_string()
}

/// Encodes name-value pairs as a query or a form, in the given order.
pub(crate) fn form<N: AsRef<str>, V: AsRef<[u8]>>(pairs: impl IntoIterator<Item = (N, V)>) -> String {
    let encode = |bytes: &[u8]| percent_encode(bytes, FORM).to_string().replace(' ', "+");
    let pairs: Vec<String> = pairs
        .into_iter()
        .map(|(name, value)| format!("{}={}", encode(name.as_ref().as_bytes()), encode(value.as_ref())))
        .collect();
    pairs.join("&")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn keys_are_encoded_as_absolute_paths() {
        for (key, path) in [
            ("", "/"),
            ("/", "/"),
            ("a", "/a"),
            ("/a/", "/a/"),
            ("//a///b", "/a/b"),
            ("/a/./b/../c", "/a/c"),
            ("/../..", "/"),
            ("/sp ace", "/sp%20ace"),
            ("/a%2Fb", "/a%252Fb"),
            ("/q?x#y", "/q%3Fx%23y"),
            ("/ü", "/%C3%BC"),
            ("/k=v+1,2:3;4@5$6&7", "/k=v+1,2:3;4@5$6&7"),
            ("/it's(*)!", "/it%27s%28%2A%29%21"),
            ("/%2e%2e/x", "/%252e%252e/x"),
        ] {
            assert_eq!(key_path(key), path, "{key:?}");
        }
    }

    #[test]
    fn forms_encode_separators_and_binary_data() {
        let pairs: [(&str, &[u8]); 3] = [("ttl", b"60"), ("value", b"w&=' z+~"), ("raw", &[0xff, b'\n'])];
        assert_eq!(form(pairs), "ttl=60&value=w%26%3D%27+z%2B~&raw=%FF%0A");
        assert_eq!(form([("", ""); 0]), "");
    }

    proptest! {
        #[test]
        fn form_values_can_be_decoded(value in proptest::collection::vec(any::<u8>(), 0..64)) {
            let text = form([("value", value.as_slice())]);
            let mut back = Vec::new();
            let mut bytes = text["value=".len()..].bytes();
            while let Some(byte) = bytes.next() {
                back.push(match byte {
                    b'+' => b' ',
                    b'%' => {
                        let hex = [bytes.next().unwrap(), bytes.next().unwrap()];
                        u8::from_str_radix(std::str::from_utf8(&hex).unwrap(), 16).unwrap()
                    }
                    plain => plain,
                });
            }
            prop_assert_eq!(back, value);
        }

        #[test]
        fn a_path_stays_below_its_prefix(key in "[a./%?# ]{0,24}") {
            let path = key_path(&key);
            prop_assert!(path.starts_with('/'));
            let inner = path[1..].strip_suffix('/').unwrap_or(&path[1..]);
            prop_assert!(path == "/" || inner.split('/').all(|s| !matches!(s, "" | "." | "..")));
            prop_assert!(!path.contains(['?', '#', ' ']));
        }
    }
}
