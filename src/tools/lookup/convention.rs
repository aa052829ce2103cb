//! The keys under which services register.
//!
//! | key | meaning |
//! | --- | --- |
//! | `PREFIX/NAME/INSTANCE` | an instance of the service `NAME`; `INSTANCE` may contain slashes |
//! | `PREFIX/NAME` | the only instance of the service `NAME` |
//! | `DIR/_down/LEAF` | why the instance `DIR/LEAF` is absent |
//! | `/_down/DIR/LEAF` | the same, from an announcer that cannot hide a key |
//!
//! No other key with a segment that begins with `_` has a meaning, because the v2 API hides such keys.

use super::address::is_label;
use crate::embed::v3::Keys;
use std::fmt;
use std::str::FromStr;
use xxhash_rust::xxh3::xxh3_64;

/// The name of the directory in which an announcer says why its instance is down.
pub(crate) const DOWN: &str = "_down";

/// The directory of the services. It ends with a slash, so `/services` does not cover `/services-old`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Prefix(String);

/// The key of an instance, without the prefix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Instance(String);

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Entry {
    /// The value is the address of the instance.
    Registered(Instance),
    /// The value says why the instance is down.
    Down(Instance),
}

impl FromStr for Prefix {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.is_empty() {
            return Err("it must be a directory such as /services".to_owned());
        }
        crate::text::comment::refuse_comment(text)?;
        Ok(Self(format!("{}/", text.trim_end_matches('/'))))
    }
}

impl fmt::Display for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Prefix {
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    /// The keys below this prefix.
    pub(crate) fn keys(&self) -> Keys {
        Keys::prefix(&self.0)
    }

    /// The beginning of the reasons that are outside this prefix. Keys without a leading slash have none.
    pub(crate) fn outside_reasons(&self) -> Option<String> {
        self.0.starts_with('/').then(|| format!("/{DOWN}{}", self.0))
    }

    /// The prefix without its slash. If the prefix is that of a service, this is the key of its only instance.
    pub(crate) fn own_key(&self) -> &str {
        &self.0[..self.0.len() - 1]
    }

    /// [`Self::keys`] and [`Self::own_key`], with the keys between them, such as `/web-old` for `/web/`.
    pub(crate) fn keys_with_own(&self) -> Keys {
        let own = self.own_key();
        // `0` follows the slash.
        if own.is_empty() { self.keys() } else { Keys::between(own, format!("{own}0")) }
    }

    /// Returns the meaning of a key, if it has one.
    pub(crate) fn entry(&self, key: &[u8]) -> Option<Entry> {
        let key = str::from_utf8(key).ok()?;
        let outside = key.strip_prefix('/').and_then(|rest| rest.strip_prefix(DOWN)?.strip_prefix(&self.0));
        let mut segments: Vec<&str> = outside.or(key.strip_prefix(&self.0))?.split('/').collect();
        let down_at = segments.len().checked_sub(2).filter(|at| outside.is_none() && segments[*at] == DOWN);
        if let Some(at) = down_at {
            segments.remove(at);
        }
        if segments[0].is_empty() || segments.iter().any(|segment| segment.starts_with('_')) {
            return None;
        }
        let instance = Instance(segments.join("/"));
        Some(if down_at.is_some() || outside.is_some() {
            Entry::Down(instance)
        } else {
            Entry::Registered(instance)
        })
    }

    /// Returns the instance that a key registers.
    pub(crate) fn instance(&self, key: &[u8]) -> Option<Instance> {
        match self.entry(key)? {
            Entry::Registered(instance) => Some(instance),
            Entry::Down(_) => None,
        }
    }

    /// Returns the whole key of an instance.
    pub(crate) fn key(&self, instance: &Instance) -> String {
        [&*self.0, &instance.0].concat()
    }
}

impl Instance {
    pub(crate) fn service(&self) -> &str {
        self.0.split_once('/').map_or(&self.0, |(service, _)| service)
    }

    /// The directories below the service that contain this instance, each with the name of the instance within it.
    /// As in `SkyDNS`, `team/web/1` is `1` in `web.team`. The names have at most 62 characters, like those of services.
    pub(crate) fn directories(&self) -> impl Iterator<Item = (String, &str)> {
        let service = (self.service().to_owned(), self.name());
        let directories = std::iter::successors(Some(service), |(outer, name)| {
            let (directory, name) = name.split_once('/')?;
            Some((format!("{directory}.{outer}"), name))
                .filter(|(full, _)| is_label(directory) && full.len() <= 62)
        });
        directories.skip(1)
    }

    /// The label of this instance in the DNS, where it has this name. That is a hash of its key if the name is no
    /// label. The DNS ignores the case, so a key with capitals also gets a hash.
    pub(crate) fn label(&self, name: &str) -> String {
        if is_label(name) && !self.0.bytes().any(|byte| byte.is_ascii_uppercase()) {
            name.to_owned()
        } else {
            format!("{:016x}", xxh3_64(self.0.as_bytes()))
        }
    }

    /// The name within the service. Empty for a key directly below the prefix.
    pub(crate) fn name(&self) -> &str {
        self.0.split_once('/').map_or("", |(_, name)| name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_a_directory() {
        for (text, prefix) in [("/services", "/services/"), ("/a//", "/a/"), ("/", "/"), ("grpc", "grpc/")] {
            assert_eq!(text.parse::<Prefix>().unwrap().as_str(), prefix);
        }
        assert!("".parse::<Prefix>().is_err());
    }

    #[test]
    fn keys_name_a_service_and_an_instance() {
        let prefix: Prefix = "/_own/services".parse().unwrap();
        for (path, expected) in [
            ("/web/1", Some(("up", "web", "1"))),
            ("/apache80", Some(("up", "apache80", ""))),
            ("/web/east/10.0.0.1:80", Some(("up", "web", "east/10.0.0.1:80"))),
            ("/web/a_b", Some(("up", "web", "a_b"))),
            ("/web/_down/1", Some(("down", "web", "1"))),
            ("/_down/apache80", Some(("down", "apache80", ""))),
            ("/web/east/_down/1", Some(("down", "web", "east/1"))),
            ("/web/_down/east/1", None),
            ("/web/_down", None),
            ("/web/_down/_1", None),
            ("/_down/", None),
            ("/_web/1", None),
            ("/web/_1", None),
            ("//1", None),
            ("/", None),
            ("", None),
            ("-old/web/1", None),
        ] {
            let entry = prefix.entry(format!("/_own/services{path}").as_bytes());
            let found = entry.as_ref().map(|entry| match entry {
                Entry::Registered(instance) => ("up", instance.service(), instance.name()),
                Entry::Down(instance) => ("down", instance.service(), instance.name()),
            });
            assert_eq!(found, expected, "{path}");
        }
        assert_eq!(prefix.entry(b"/_own/services/web/\xff"), None);
        assert_eq!(prefix.entry(b"/_down/_own/services/web/1"), Some(Entry::Down(Instance("web/1".into()))));
    }
}
