//! The instances by their names in the DNS. A change touches only the entry of its own key.

use crate::tools::lookup::{Address, Instance, Omission};
use std::collections::{BTreeMap, HashMap};

/// The addresses of a service, by the labels of its instances. Never empty.
pub(super) type Service = BTreeMap<Box<str>, Address>;

#[derive(Debug, Default)]
pub(super) struct Zone {
    /// By their names in lower case. Those with a dot are directories of a service.
    services: HashMap<Box<str>, Service>,
    instance_count: usize,
    omitted: BTreeMap<Instance, Problem>,
}

#[derive(Debug, PartialEq, Eq)]
struct Problem {
    /// It follows "KEY is".
    text: String,
    /// Whether the instance has no record at all.
    is_invalid: bool,
}

impl Zone {
    /// Sets the value of an instance, or removes it. Returns what is left out and why, if that is new.
    pub(super) fn set(&mut self, instance: Instance, value: Option<&[u8]>) -> Option<String> {
        // A service with a dot has no name, and must not be taken for a directory.
        let service =
            (!instance.service().contains('.')).then(|| (instance.service().to_owned(), instance.name()));
        let places =
            service.into_iter().flat_map(|service| std::iter::once(service).chain(instance.directories()));
        let places: Vec<_> =
            places.map(|(place, name)| (place.to_ascii_lowercase(), instance.label(name))).collect();
        let known_problem = self.omitted.remove(&instance);
        for (name, label) in &places {
            self.remove(name, label);
        }
        let address = Address::parse(value?);
        let problem = match address.as_ref().map(|address| Omission::of(&instance, address)) {
            Ok(omission) => omission.map(|omission| Problem {
                text: omission.to_string(),
                is_invalid: matches!(omission, Omission::Service | Omission::AllRecords),
            }),
            Err(invalid) => Some(Problem { text: format!("left out: {invalid}"), is_invalid: true }),
        };
        if let Ok(address) = address
            && problem.as_ref().is_none_or(|problem| !problem.is_invalid)
        {
            self.instance_count += 1;
            for (name, label) in places {
                self.services.entry(name.into()).or_default().insert(label.into(), address.clone());
            }
        }

        let problem = problem?;
        let news = (known_problem.as_ref() != Some(&problem)).then(|| problem.text.clone());
        self.omitted.insert(instance, problem);
        news
    }

    fn remove(&mut self, name: &str, label: &str) {
        let Some(service) = self.services.get_mut(name) else { return };
        self.instance_count -= usize::from(service.remove(label).is_some() && !name.contains('.'));
        if service.is_empty() {
            self.services.remove(name);
        }
    }

    /// `name` is in lower case.
    pub(super) fn service(&self, name: &str) -> Option<&Service> {
        self.services.get(name)
    }

    pub(super) fn service_count(&self) -> usize {
        self.services.keys().filter(|name| !name.contains('.')).count()
    }

    pub(super) fn instance_count(&self) -> usize {
        self.instance_count
    }

    pub(super) fn invalid_count(&self) -> usize {
        self.omitted.values().filter(|problem| problem.is_invalid).count()
    }
}

#[cfg(test)]
impl Zone {
    /// Like [`Self::set`], with the key below the prefix.
    pub(super) fn put(&mut self, path: &str, value: Option<&str>) -> Option<String> {
        let prefix: crate::tools::lookup::Prefix = "/".parse().unwrap();
        self.set(prefix.instance(format!("/{path}").as_bytes()).unwrap(), value.map(str::as_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_changes_only_its_own_instance() {
        let mut zone = Zone::default();
        let long = "a".repeat(63);
        // The change, whether it is reported, and the numbers of services, instances and invalid ones.
        for (path, value, is_reported, counts) in [
            ("web/1", Some("10.0.0.1:80"), false, (1, 1, 0)),
            ("web/1", Some("10.0.0.2:80"), false, (1, 1, 0)),
            ("Web/1", Some("10.0.0.3:80"), false, (1, 2, 0)),
            ("web", Some("10.0.0.4:80"), false, (1, 3, 0)),
            ("web/1", Some("broken"), true, (1, 2, 1)),
            ("web/1", Some("broken"), false, (1, 2, 1)),
            ("web.old/1", Some("10.0.0.5:80"), true, (1, 2, 2)),
            (&long, Some("10.0.0.5:80"), true, (1, 2, 3)),
            (&long[1..], Some("10.0.0.5:80"), false, (2, 3, 3)),
            ("team/web/1", Some("10.0.0.6:80"), false, (3, 4, 3)),
            ("web.team/1", None, false, (3, 4, 3)),
            ("team/web/1", None, false, (2, 3, 3)),
            ("web/1", None, false, (2, 3, 2)),
            ("web/2", None, false, (2, 3, 2)),
            ("Web/1", None, false, (2, 2, 2)),
            ("web", None, false, (1, 1, 2)),
            ("db/1", Some("core-01:80"), true, (2, 2, 2)),
            ("db/1", Some("core-02:80"), false, (2, 2, 2)),
            ("db/1", Some(r#"{"host":"10.0.0.1"}"#), true, (2, 2, 2)),
            ("db/1", Some(r#"{"host":"core-01"}"#), true, (1, 1, 3)),
        ] {
            assert_eq!(zone.put(path, value).is_some(), is_reported, "{path} = {value:?}");
            assert_eq!((zone.service_count(), zone.instance_count(), zone.invalid_count()), counts, "{path}");
        }
    }
}
