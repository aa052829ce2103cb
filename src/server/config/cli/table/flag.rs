//! The definition of a flag. The parser, the environment, configuration files and the help text all
//! use it.

use crate::server::config::Config;
use crate::server::config::cli::draft::Draft;

/// One flag and its environment variable.
pub(in crate::server::config::cli) struct Flag {
    /// The name without dashes.
    pub(in crate::server::config::cli) name: &'static str,
    /// Environment variables besides `ETCD_<NAME>`.
    pub(in crate::server::config::cli) variables: &'static [&'static str],
    /// Placeholder of the value in the help text. Empty for a boolean flag.
    pub(in crate::server::config::cli) value: &'static str,
    pub(in crate::server::config::cli) default: DefaultValue,
    /// The etcd version that introduced it, or `quorate`. For a flag that has no effect, the first
    /// of the versions 0.4, 2.3, 3.4, 3.5 and 3.6.
    #[cfg_attr(not(test), allow(dead_code, reason = "a test compares it with the flags of etcd"))]
    pub(in crate::server::config::cli) since: &'static str,
    pub(in crate::server::config::cli) group: Group,
    pub(in crate::server::config::cli) help: &'static str,
    pub(in crate::server::config::cli) effect: Effect,
}

/// What applies if a flag is not set.
#[derive(Clone, Copy)]
pub(in crate::server::config::cli) enum DefaultValue {
    Text(fn(&Config) -> String),
    Switch(fn(&Config) -> bool),
    /// There is no value, or it depends on other things.
    Described(&'static str),
}

impl DefaultValue {
    pub(in crate::server::config::cli) fn text(self, defaults: &Config) -> String {
        match self {
            Self::Text(get) => get(defaults),
            Self::Switch(get) => get(defaults).to_string(),
            Self::Described(words) => words.to_owned(),
        }
    }

    /// Whether the flag accepts [`Self::text`].
    pub(in crate::server::config::cli) fn is_value(self) -> bool {
        !matches!(self, Self::Described(_))
    }
}

/// What the parser does with a flag.
#[derive(Clone, Copy)]
pub(in crate::server::config::cli) enum Effect {
    /// Sets a value.
    Text(fn(&mut Draft, &str) -> Result<(), String>),
    /// Sets a boolean.
    Switch(fn(&mut Draft, bool) -> Result<(), String>),
    /// Ignored with a warning that contains this reason.
    Ignored(&'static str),
    /// A way to find the cluster that Quorate lacks, with the remedy. A new member that has no other
    /// way fails, because it would form a cluster of its own.
    Rejected(&'static str),
}

/// The sections of the help text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::server::config::cli) enum Group {
    Member,
    Cluster,
    Healing,
    /// Addresses as in etcd 0.4.
    Etcd04,
    Tls,
    Clients,
    Tuning,
    /// The help text only lists the names of these flags.
    Hidden,
}

impl Group {
    pub(in crate::server::config::cli) const SHOWN: [(Self, &'static str); 7] = [
        (Self::Member, "Member"),
        (Self::Cluster, "Cluster"),
        (Self::Healing, "Self-healing"),
        (Self::Etcd04, "Addresses, as in etcd 0.4"),
        (Self::Tls, "TLS"),
        (Self::Clients, "Client requests"),
        (Self::Tuning, "Limits and tuning"),
    ];
}

impl Flag {
    pub(in crate::server::config::cli) fn is_boolean(&self) -> bool {
        self.value.is_empty()
    }

    pub(in crate::server::config::cli) fn is_number(&self) -> bool {
        ["N", "NUMBER", "INDEX", "BYTES", "MS", "S", "SECONDS", "YEARS"].contains(&self.value)
    }

    /// The environment variables of the flag. The first one that is set takes effect.
    pub(in crate::server::config::cli) fn variable_names(&self) -> impl Iterator<Item = String> {
        let derived = format!("ETCD_{}", self.name.to_ascii_uppercase().replace(['-', '.'], "_"));
        std::iter::once(derived).chain(self.variables.iter().map(|name| (*name).to_owned()))
    }
}

/// A flag with a value, whose default is described in words.
pub(super) const fn text(
    group: Group,
    name: &'static str,
    value: &'static str,
    default: &'static str,
    since: &'static str,
    help: &'static str,
    set: fn(&mut Draft, &str) -> Result<(), String>,
) -> Flag {
    let default = DefaultValue::Described(default);
    Flag { name, variables: &[], value, default, since, group, help, effect: Effect::Text(set) }
}

/// A flag whose default is a value.
pub(super) const fn valued(
    group: Group,
    name: &'static str,
    value: &'static str,
    default: fn(&Config) -> String,
    since: &'static str,
    help: &'static str,
    set: fn(&mut Draft, &str) -> Result<(), String>,
) -> Flag {
    Flag { default: DefaultValue::Text(default), ..text(group, name, value, "", since, help, set) }
}

/// A boolean flag.
pub(super) const fn switch(
    group: Group,
    name: &'static str,
    default: fn(&Config) -> bool,
    since: &'static str,
    help: &'static str,
    set: fn(&mut Draft, bool) -> Result<(), String>,
) -> Flag {
    let default = DefaultValue::Switch(default);
    Flag { name, variables: &[], value: "", default, since, group, help, effect: Effect::Switch(set) }
}

/// Adds environment variables to a flag.
pub(super) const fn also(mut flag: Flag, variables: &'static [&'static str]) -> Flag {
    flag.variables = variables;
    flag
}
