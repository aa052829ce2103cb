//! The peer URLs that a client gives to a member.

use crate::net::url::{HttpUrl, UrlError};

/// Maximum number of URLs of a member, and maximum length of each URL in bytes.
const URLS_MAX: usize = 16;
const URL_BYTES_MAX: usize = 1024;

/// Checks URLs as etcd does: each must be `http(s)://host:port` or `unix(s)://name:number`. Returns them sorted.
pub(crate) fn check(mut urls: Vec<String>) -> Result<Vec<String>, String> {
    if urls.is_empty() {
        return Err("no valid URLs given".to_owned());
    }
    if urls.len() > URLS_MAX || urls.iter().any(|url| url.len() > URL_BYTES_MAX) {
        return Err(format!("more than {URLS_MAX} URLs, or one of more than {URL_BYTES_MAX} bytes"));
    }
    for url in &mut urls {
        let parsed =
            HttpUrl::parse_peer(url.trim().trim_end_matches('/')).map_err(|error| error.to_string())?;
        if !parsed.is_dialable() {
            return Err(UrlError::HostPort(url.clone()).to_string());
        }
        *url = parsed.into();
    }
    urls.sort_unstable();
    urls.dedup();
    Ok(urls)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_checked_as_etcd_does() {
        type Checked = Result<&'static [&'static str], &'static str>;
        let table: [(&[&str], Checked); 10] = [
            (&["unix://m1:0"], Ok(&["unix://m1:0"])),
            (&["http://b:2", "http://a:1/"], Ok(&["http://a:1", "http://b:2"])),
            (&["https://[::1]:7001"], Ok(&["https://[::1]:7001"])),
            (&[], Err("no valid URLs given")),
            (&["ftp://h:1"], Err("URL scheme must be http or https: ftp://h:1")),
            (&["h:1"], Err("URL scheme must be http or https: h:1")),
            (&["http://h"], Err("URL address does not have the form \"host:port\": http://h")),
            (&["http://:1"], Err("URL address does not have the form \"host:port\": http://:1")),
            (&["http://h:0"], Err("URL address does not have the form \"host:port\": http://h:0")),
            (&["http://h:1/x"], Err("URL must not contain a path: http://h:1/x")),
        ];
        for (urls, expected) in table {
            let given = urls.iter().map(ToString::to_string).collect();
            let checked = check(given);
            match expected {
                Ok(expected) => assert_eq!(checked.unwrap(), expected),
                Err(text) => assert_eq!(checked.unwrap_err(), text),
            }
        }
        assert!(check(vec!["http://h:1".to_owned(); URLS_MAX + 1]).is_err());
    }
}
