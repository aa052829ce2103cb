//! The output of `quorate config`: each setting of a member, and where its value comes from.

use super::secret;
use super::setting::{Setting, Source};
use super::table::{self, Flag, Group};
use crate::discovery::redact_setting;
use crate::server::config::{Config, HttpUrl};
use std::fmt::Write;

/// A setting whose value depends on several flags. The first of them that is set determines it.
struct Derived {
    name: &'static str,
    value: fn(&Config) -> String,
    flags: &'static [&'static str],
}

const DERIVED: [Derived; 7] = [
    Derived { name: "name", value: |c| c.name.clone(), flags: &["name", "discovery"] },
    Derived { name: "data-dir", value: |c| c.data_dir().display().to_string(), flags: &["data-dir", "name"] },
    Derived {
        name: "listen-client-urls",
        value: |c| {
            let urls = c.listen_client_urls.iter().map(HttpUrl::as_str);
            urls.chain(c.listen_client_sockets.iter().map(String::as_str)).collect::<Vec<_>>().join(",")
        },
        flags: &["listen-client-urls", "bind-addr", "addr"],
    },
    Derived {
        name: "advertise-client-urls",
        value: |c| c.announced_client_urls().join(","),
        flags: &["advertise-client-urls", "addr", "listen-client-urls", "bind-addr"],
    },
    Derived {
        name: "listen-peer-urls",
        value: |c| joined(&c.listen_peer_urls),
        flags: &["listen-peer-urls", "peer-bind-addr", "peer-addr"],
    },
    Derived {
        name: "initial-advertise-peer-urls",
        value: |c| joined(&c.initial_advertise_peer_urls),
        flags: &["initial-advertise-peer-urls", "peer-addr", "listen-peer-urls", "peer-bind-addr"],
    },
    Derived { name: "log-level", value: |c| c.log_level.clone(), flags: &["log-level", "debug"] },
];

/// Flags that are not shown, because the other settings contain their effect.
const INPUTS: [&str; 6] = ["config-file", "addr", "bind-addr", "peer-addr", "peer-bind-addr", "debug"];

/// Where the comments start, in columns.
const COMMENT: usize = 44;

/// Describes the configuration as a YAML file that `-config-file` accepts, except that tokens are
/// shortened.
pub(super) fn text(config: &Config, defaults: &Config, settings: &[Setting]) -> String {
    let mut out = String::new();
    for (group, title) in Group::SHOWN {
        let flags = table::all().filter(|flag| flag.group == group && !INPUTS.contains(&flag.name));
        let lines: Vec<String> = flags.map(|flag| line(flag, config, defaults, settings)).collect();
        if !lines.is_empty() {
            // Writing to a String cannot fail.
            let _ = write!(out, "{}# {title}\n{}", if out.is_empty() { "" } else { "\n" }, lines.concat());
        }
    }
    out
}

fn line(flag: &Flag, config: &Config, defaults: &Config, settings: &[Setting]) -> String {
    let find =
        |name: &str| settings.iter().find(|setting| setting.flag.name == name && !setting.value.is_empty());
    let derived = DERIVED.iter().find(|derived| derived.name == flag.name);
    let (value, origin) = match (derived, find(flag.name)) {
        (Some(derived), _) => {
            let origin = derived.flags.iter().find_map(|name| find(name));
            (
                (derived.value)(config),
                origin.map_or_else(|| "default".to_owned(), |setting| origin_of(setting, flag)),
            )
        }
        (None, Some(setting)) => (redact_setting(flag.name, &setting.value), origin_of(setting, flag)),
        (None, None) => match flag.default.text(defaults) {
            value if flag.default.is_value() => (value, "default".to_owned()),
            words if words == "none" => (String::new(), "default".to_owned()),
            words => (String::new(), format!("default: {words}")),
        },
    };
    // An empty value of this setting would count as a slip.
    let comment = if flag.name == secret::FLAG && value.is_empty() { "#" } else { "" };
    let setting = format!("{comment}{}: {}", flag.name, scalar(&value));
    format!("{setting:COMMENT$} # {origin}\n")
}

fn origin_of(setting: &Setting, flag: &Flag) -> String {
    match &setting.source {
        Source::File { .. } if setting.flag.name != flag.name => setting.described(),
        source => source.to_string(),
    }
}

fn joined(urls: &[HttpUrl]) -> String {
    urls.iter().map(HttpUrl::as_str).collect::<Vec<_>>().join(",")
}

/// Quotes a value if YAML could read it as something else.
fn scalar(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._/:=,[]+".contains(c);
    let starts_plain = text.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '/');
    if text.is_empty() || starts_plain && text.chars().all(is_plain) && !text.ends_with(':') {
        return text.to_owned();
    }
    // Every JSON string is a valid string in YAML.
    serde_json::Value::from(text).to_string()
}
