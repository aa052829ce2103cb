//! Reads the settings of a configuration file: the YAML file of etcd, or a cloud-config with a section
//! `coreos: etcd:` or `coreos: etcd2:`.
//!
//! The keys are the names of flags. As in etcd, the sections `client-transport-security` and
//! `peer-transport-security` contain the TLS settings of the two ports. In values, `$private_ipv4`,
//! `$public_ipv4`, `$private_ipv6` and `$public_ipv6` stand for addresses of this machine.

mod encoding;
mod yaml;

pub use encoding::read_text;

use super::draft::number;
use super::secret;
use super::setting::{Setting, Source, suggestion};
use super::table::{self, Flag, Group};
use std::path::Path;
use yaml::{Entry, Node, Value};

/// The sections of etcd's file, and what the names of their flags can start with.
const SECTIONS: [(&str, &[&str]); 4] = [
    ("client-transport-security", &["", "client-cert-", "client-"]),
    ("peer-transport-security", &["peer-", "peer-cert-"]),
    ("discovery-config", &["", DISCOVERY]),
    ("socket-options", &["socket-"]),
];

/// The start of the flags of v3 discovery, and the sections that group them in `discovery-config`.
const DISCOVERY: &str = "discovery-";
const DISCOVERY_SECTIONS: [&str; 3] = ["client", "secure", "auth"];

/// Later warnings suggest no name, because the search would delay a file with thousands of them.
const SUGGESTIONS_MAX: usize = 20;

/// What a file contains.
#[derive(Default)]
pub(super) struct Content {
    pub(super) settings: Vec<Setting>,
    pub(super) warnings: Vec<String>,
    pub(super) is_cloud_config: bool,
    /// The message about settings outside of their section. Without them, a new member could form a
    /// cluster of its own.
    pub(super) misplaced: Option<String>,
    /// Whether the file names the setting for the cluster secret, without a value.
    pub(super) has_empty_secret: bool,
}

/// Reads the text of a file. `address` returns the value of a variable such as `COREOS_PRIVATE_IPV4`.
pub(super) fn read(
    path: &Path,
    text: &str,
    address: &dyn Fn(&str) -> Option<String>,
) -> Result<Content, String> {
    let (root, second) = yaml::parse(text).map_err(|error| format!("{}:{error}", path.display()))?;
    let mut reader = Reader { path, address, content: Content::default() };
    if let Some(line) = second {
        let warning = format!(
            "{}:{line}: only the first YAML document has an effect: remove the line ---",
            path.display()
        );
        reader.content.warnings.push(warning);
    }
    if root.is_null() {
        reader.warn(&root, "the file has no settings: check its content");
    }
    if root.entries().iter().any(|(key, _)| &**key == "coreos") {
        reader.add_cloud_config(&root)?;
    } else {
        reader.report_misplaced(root.entries().iter().filter(|(key, _)| is_etcd_section(key)));
        reader.add_entries(&root, &[""])?;
    }
    Ok(reader.content)
}

fn is_etcd_section(key: &str) -> bool {
    ["etcd", "etcd2"].contains(&key)
}

/// etcd ignores the case of keys, and coreos-cloudinit accepted underscores.
fn normalized(key: &str) -> String {
    key.to_ascii_lowercase().replace('_', "-")
}

fn find_flag(key: &str) -> Option<&'static Flag> {
    let key = if key == "discovery-username" { "discovery-user" } else { key };
    // coreos-cloudinit turned keys into variables, such as `verbose` into `ETCD_VERBOSE`.
    let variable = format!("ETCD_{}", key.to_ascii_uppercase().replace('-', "_"));
    let named = table::find(key).or_else(|| table::find(&normalized(key))).map(|(flag, _)| flag);
    named.or_else(|| table::all().find(|flag| flag.variables.contains(&variable.as_str())))
}

struct Reader<'a> {
    path: &'a Path,
    address: &'a dyn Fn(&str) -> Option<String>,
    content: Content,
}

impl Reader<'_> {
    fn error(&self, node: &Node, reason: &str) -> String {
        format!("{}:{}: {reason}", self.path.display(), node.line)
    }

    fn warn(&mut self, node: &Node, text: &str) {
        self.content.warnings.push(self.error(node, text));
    }

    fn add_cloud_config(&mut self, root: &Node) -> Result<(), String> {
        self.content.is_cloud_config = true;
        let coreos =
            root.entries().iter().filter(|(key, _)| &**key == "coreos").flat_map(|(_, node)| node.entries());
        let (sections, others): (Vec<&Entry>, Vec<&Entry>) =
            coreos.partition(|(key, _)| is_etcd_section(key));
        // `debug` is also a section of cloud-init.
        let is_setting =
            |key: &str| key != "debug" && find_flag(key).is_some_and(|flag| flag.group != Group::Hidden);
        let outside = others.into_iter().chain(root.entries());
        self.report_misplaced(outside.filter(|(key, _)| is_etcd_section(key) || is_setting(key)));
        match sections[..] {
            [(_, section)] => self.add_entries(section, &[""]),
            [] => Err(self
                .content
                .misplaced
                .take()
                .unwrap_or_else(|| self.error(root, "the section coreos has neither etcd nor etcd2"))),
            [_, (_, second), ..] => {
                Err(self.error(second, "the section coreos has etcd or etcd2 twice, so remove one"))
            }
        }
    }

    fn report_misplaced<'e>(&mut self, entries: impl Iterator<Item = &'e Entry>) {
        let places: Vec<String> = entries.map(|(key, node)| format!("{key} in line {}", node.line)).collect();
        if !places.is_empty() {
            let text = format!(
                "{}: misplaced {}: indent the settings below \"etcd:\", and that below \"coreos:\"",
                self.path.display(),
                places.join(", ")
            );
            self.content.warnings.push(text.clone());
            self.content.misplaced = Some(text);
        }
    }

    fn add_entries(&mut self, section: &Node, prefixes: &[&str]) -> Result<(), String> {
        if !matches!(section.value, Value::Null | Value::Map(_)) {
            return Err(self.error(section, "expected settings of the form \"name: value\""));
        }
        for (key, node) in section.entries() {
            let name = normalized(key);
            if let Some((_, prefixes)) = SECTIONS.iter().find(|(section, _)| *section == name) {
                self.add_entries(node, prefixes)?;
            } else if prefixes.contains(&DISCOVERY) && DISCOVERY_SECTIONS.contains(&name.as_str()) {
                self.add_entries(node, &[DISCOVERY])?;
            } else if let Some(flag) = prefixes.iter().find_map(|prefix| find_flag(&format!("{prefix}{key}")))
            {
                self.add_setting(flag, node)?;
            } else if !node.is_null() && secret::is_meant(&name) {
                return Err(self.error(node, &secret::unknown(key, secret::FLAG)));
            } else if !node.is_null() {
                let suggests = self.content.warnings.len() < SUGGESTIONS_MAX;
                let known = table::all()
                    .take_while(|_| suggests)
                    .filter_map(|flag| flag.name.strip_prefix(prefixes[0]));
                let hint = suggestion(&name, "", known);
                let remedy = if hint.is_empty() { ": remove it" } else { &hint };
                self.warn(node, &format!("unknown setting {key:?} has no effect{remedy}"));
            }
        }
        Ok(())
    }

    fn add_setting(&mut self, flag: &'static Flag, node: &Node) -> Result<(), String> {
        let value = as_argument(flag, self.value(node)?);
        if value.is_empty() {
            if flag.name == secret::FLAG {
                self.content.has_empty_secret = true;
            }
            return Ok(());
        }
        if flag.name == "config-file" {
            self.warn(node, "config-file has no effect in a file: remove it");
            return Ok(());
        }
        if let Some(index) = self.content.settings.iter().position(|setting| setting.flag.name == flag.name) {
            let earlier = self.content.settings.remove(index).source;
            self.warn(node, &format!("{} replaces the value in {earlier}: remove one of them", flag.name));
        }
        let source = Source::File { path: self.path.to_owned(), line: node.line };
        self.content.settings.push(Setting { flag, source, value });
        Ok(())
    }

    /// The text of a value. Commas separate the items of a list.
    fn value(&self, node: &Node) -> Result<String, String> {
        match &node.value {
            Value::Null => Ok(String::new()),
            Value::Text(text) if text.contains(char::REPLACEMENT_CHARACTER) => {
                Err(self.error(node, "the value has an unknown encoding, so save the file as UTF-8"))
            }
            Value::Text(text) => self.replace_addresses(node, text.trim()),
            Value::List(items) => {
                Ok(items.iter().map(|item| self.value(item)).collect::<Result<Vec<_>, _>>()?.join(","))
            }
            Value::Map(_) => Err(self.error(node, "expected a value, not a section")),
        }
    }

    fn replace_addresses(&self, node: &Node, text: &str) -> Result<String, String> {
        let mut result = text.to_owned();
        for name in ["private_ipv4", "public_ipv4", "private_ipv6", "public_ipv6"] {
            let placeholder = format!("${name}");
            if !result.contains(&placeholder) {
                continue;
            }
            let variable = format!("COREOS_{}", name.to_ascii_uppercase());
            let Some(address) = (self.address)(&variable) else {
                let reason =
                    format!("{placeholder} is unknown: set {variable}, for example in /etc/environment");
                return Err(self.error(node, &reason));
            };
            result = result.replace(&placeholder, &address);
        }
        Ok(result)
    }
}

/// Converts the spellings that only files have to those of the command line.
fn as_argument(flag: &Flag, value: String) -> String {
    match (value.to_ascii_lowercase().as_str(), number::<u64>(&value)) {
        ("y" | "yes" | "on", _) if flag.is_boolean() => "true".to_owned(),
        ("n" | "no" | "off", _) if flag.is_boolean() => "false".to_owned(),
        (_, Ok(nanoseconds)) if flag.value == "DURATION" => format!("{nanoseconds}ns"),
        _ => value,
    }
}

/// Finds the value of a variable in the text of `/etc/environment`.
pub(super) fn variable(environment: &str, name: &str) -> Option<String> {
    let value = environment.lines().rev().find_map(|line| {
        let line = line.trim();
        line.strip_prefix("export ").unwrap_or(line).strip_prefix(name)?.strip_prefix('=')
    })?;
    let value = value.trim().trim_matches(['"', '\'']);
    (!value.is_empty()).then(|| value.to_owned())
}
