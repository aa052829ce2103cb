//! Words a message of the start for a program, which has a [`Config`](super::Config) instead of flags.
//!
//! Messages are written for operators, often with the words of etcd. Quoted text of the user and other
//! commands of `quorate` stay as they are.

/// Flags whose field has the same name, with `_` for `-`.
const SAME_NAME: &[&str] = &[
    "accept-state-at",
    "advertise-client-urls",
    "auto-tls",
    "cluster-active-size",
    "cors",
    "data-dir",
    "discovery",
    "discovery-srv",
    "election-timeout",
    "force-new-cluster",
    "heartbeat-interval",
    "history-bytes",
    "history-events",
    "initial-advertise-peer-urls",
    "initial-cluster",
    "initial-cluster-state",
    "listen-client-urls",
    "listen-peer-urls",
    "max-connections-per-address",
    "max-request-bytes",
    "name",
    "peer-auto-tls",
    "peers",
    "quota-backend-bytes",
    "self-healing",
    "small-revisions",
    "snapshot-count",
    "strict-config",
    "wal-dir",
];

/// Other flags, with their field or method.
const OTHER_NAME: &[(&str, &str)] = &[
    ("addr", "client_url"),
    ("cert-file", "client_tls.cert"),
    ("client-cert-file", "client_tls.client_cert"),
    ("client-key-file", "client_tls.client_key"),
    ("key-file", "client_tls.key"),
    ("peer-addr", "peer_url"),
    ("peer-cert-allowed-cn", "peer_allowed.common_names"),
    ("peer-cert-file", "peer_tls.cert"),
    ("peer-client-cert-file", "peer_tls.client_cert"),
    ("peer-client-key-file", "peer_tls.client_key"),
    ("peer-key-file", "peer_tls.key"),
    ("peer-trusted-ca-file", "peer_tls.trusted_ca"),
    ("tls-max-version", "tls_protocol.max_version"),
    ("tls-min-version", "tls_protocol.min_version"),
    ("trusted-ca-file", "client_tls.trusted_ca"),
];

/// Commands, with the method that does the same.
const COMMANDS: &[(&str, &str)] =
    &[("member add", "Client::add_member"), ("member remove", "Client::remove_member")];

const PHRASES: &[(&str, &str)] = &[
    ("-initial-cluster-state existing", "`Config::join`"),
    ("the flag", "the setting"),
    ("that flag", "that setting"),
    ("cluster flag", "cluster setting"),
    ("cluster flags", "cluster settings"),
    ("bootstrap flags", "bootstrap settings"),
];

/// Replaces the flags and commands in a message by their names in the Rust API.
pub(in crate::server) fn for_programs(message: &str) -> String {
    let (mut worded, mut rest) = (String::new(), message);
    while let Some(first) = rest.chars().next() {
        let begins_word = worded.is_empty() || worded.ends_with([' ', '(']);
        let part =
            begins_word.then(|| quoted(rest).or_else(|| phrase(rest)).or_else(|| flag(rest))).flatten();
        let (new, after) = part.unwrap_or_else(|| (first.to_string(), &rest[first.len_utf8()..]));
        worded += &new;
        rest = after;
    }
    worded
}

/// The new wording of the beginning of a text, and the rest of the text.
type Part<'a> = Option<(String, &'a str)>;

fn quoted(text: &str) -> Part<'_> {
    let quote = text.chars().next().filter(|first| matches!(first, '"' | '\'' | '`'))?;
    let (inner, rest) = text[1..].split_once(quote)?;
    let words = inner.trim_start_matches("quorate ctl ");
    let method = COMMANDS.iter().find(|(command, _)| quote == '`' && words.starts_with(command));
    Some((format!("{quote}{}{quote}", method.map_or(inner, |(_, method)| method)), rest))
}

fn phrase(text: &str) -> Part<'_> {
    let text = text.strip_prefix('-').filter(|rest| rest.starts_with('-')).unwrap_or(text);
    PHRASES.iter().find_map(|(old, new)| {
        let rest = text.strip_prefix(old).filter(|rest| !rest.starts_with(is_in_name))?;
        Some(((*new).to_owned(), rest))
    })
}

fn flag(text: &str) -> Part<'_> {
    let text = text.strip_prefix("--").or_else(|| text.strip_prefix('-'))?;
    let (name, rest) = text.split_at(text.find(|letter| !is_in_name(letter)).unwrap_or(text.len()));
    let other = OTHER_NAME.iter().find(|(flag, _)| *flag == name).map(|(_, field)| (*field).to_owned());
    let field = other.or_else(|| SAME_NAME.contains(&name).then(|| name.replace('-', "_")))?;
    Some((format!("`Config::{field}`"), rest))
}

fn is_in_name(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '-'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_and_commands_get_their_names_in_rust() {
        for (message, expected) in [
            ("-name must not be empty", "`Config::name` must not be empty"),
            ("check --data-dir, or remove the flag", "check `Config::data_dir`, or remove the setting"),
            ("(--cert-file, -peer-key-file)", "(`Config::client_tls.cert`, `Config::peer_tls.key`)"),
            ("-discovery-srv: ü", "`Config::discovery_srv`: ü"),
            ("run `quorate ctl member add n1 --peer-urls=u`.", "run `Client::add_member`."),
            ("start with --initial-cluster-state existing", "start with `Config::join`"),
        ] {
            assert_eq!(for_programs(message), expected);
            assert_eq!(for_programs(expected), expected);
        }
    }

    #[test]
    fn other_text_stays() {
        for message in [
            r#"the name "a -name" and '/b -cors'"#,
            "run `quorate restore file -name n1 -data-dir d`",
            "/var/my-data-dir, -names, -1, --, the flagship and \" alone",
        ] {
            assert_eq!(for_programs(message), message);
        }
    }

    #[test]
    fn all_names_exist() {
        let source =
            [include_str!("mod.rs"), include_str!("builder.rs"), include_str!("../../tls/config.rs")];
        let source = source.concat();
        let same = SAME_NAME.iter().map(|flag| flag.replace('-', "_"));
        let other = OTHER_NAME.iter().flat_map(|(_, path)| path.split('.')).map(str::to_owned);
        for name in same.chain(other) {
            let exists =
                source.contains(&format!("pub {name}:")) || source.contains(&format!("pub fn {name}("));
            assert!(exists, "{name}");
        }
    }
}
