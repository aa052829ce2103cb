//! The names and hosts on the command line.

use std::net::IpAddr;

/// The directory of the authorities, beside those of members and clients.
pub(super) const AUTHORITIES: &str = "ca";

/// A member and the hosts in its URLs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) name: String,
    pub(super) hosts: Vec<String>,
}

/// Parses `NAME=HOST,HOST`. Without hosts, the name is the host.
pub(super) fn member(text: &str) -> Result<Member, String> {
    let (given, hosts) = text.split_once('=').unwrap_or((text, text));
    let hosts = hosts.split(',').map(host).collect::<Result<_, _>>()?;
    Ok(Member { name: name(given)?, hosts })
}

/// Checks the name of a member or a client, which is also the name of a directory.
pub(super) fn name(text: &str) -> Result<String, String> {
    let valid = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if text.is_empty() || text.starts_with(['-', '.']) || !text.chars().all(valid) {
        return Err(format!("{text:?} is not a name; use letters, digits, \"-\", \"_\" and \".\""));
    }
    if text == AUTHORITIES {
        return Err(format!("{text:?} is the directory of the CAs; use another name"));
    }
    Ok(text.to_owned())
}

fn host(text: &str) -> Result<String, String> {
    let is_name = |text: &str| {
        let valid = |label: &str| {
            !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_')
        };
        text.strip_prefix("*.").unwrap_or(text).split('.').all(valid)
    };
    if text.parse::<IpAddr>().is_ok() || is_name(text) {
        return Ok(text.to_owned());
    }
    Err(format!("{text:?} is not a host; use an address or a DNS name, without scheme and port"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_have_names_and_hosts() {
        for (text, expected, hosts) in [
            ("n1=10.0.0.1", "n1", vec!["10.0.0.1"]),
            ("n1=10.0.0.1,fd00::1,n1.example.com", "n1", vec!["10.0.0.1", "fd00::1", "n1.example.com"]),
            ("n1.example.com", "n1.example.com", vec!["n1.example.com"]),
            ("n1=*.example.com", "n1", vec!["*.example.com"]),
        ] {
            let hosts = hosts.into_iter().map(str::to_owned).collect();
            assert_eq!(member(text), Ok(Member { name: expected.to_owned(), hosts }), "{text}");
        }
    }

    #[test]
    fn other_members_are_invalid() {
        for text in ["", "=10.0.0.1", "../x=h", "-x", "ca=10.0.0.1", "n1=", "n1=a,,b", "n1=a..b", "n/1=h"] {
            assert!(member(text).is_err(), "{text}");
        }
        for text in ["n1=http://10.0.0.1:7001", "n1=10.0.0.1:7001", "n1=[::1]", "n1=a b"] {
            assert!(member(text).unwrap_err().contains("without scheme and port"), "{text}");
        }
    }
}
