//! Finds a comment that has become a part of a value.
//!
//! In an environment file, systemd and Docker take `#` for a comment only at the start of a line.

/// Returns the value before its comment, and the comment. A comment begins with a `#` after whitespace.
pub(crate) fn split_comment(value: &str) -> Option<(&str, &str)> {
    // Of `NAME= # comment`, systemd removes the first space.
    let begins_comment = |at: &usize| match at {
        0 => value[1..].starts_with(char::is_whitespace),
        _ => value[..*at].ends_with(char::is_whitespace),
    };
    let at = value.match_indices('#').map(|(at, _)| at).find(begins_comment)?;
    Some((value[..at].trim_end(), &value[at..]))
}

/// Fails if a path, a key or an address contains a comment. The error shows only the comment.
pub(crate) fn refuse_comment(value: &str) -> Result<(), String> {
    match split_comment(value) {
        Some((_, comment)) => {
            Err(format!("it contains the comment {comment:?}; give that a line of its own"))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
#[test]
fn only_a_hash_beside_whitespace_begins_a_comment() {
    for (value, parts) in [
        ("/srv/a  # new disk", Some(("/srv/a", "# new disk"))),
        ("/a#b\t#c #d", Some(("/a#b", "#c #d"))),
        ("# none", Some(("", "# none"))),
        ("/rooms/#1", None),
        ("#general", None),
        ("/a b", None),
        ("#", None),
    ] {
        assert_eq!(split_comment(value), parts, "{value}");
        assert_eq!(refuse_comment(value).is_ok(), parts.is_none(), "{value}");
    }
}
