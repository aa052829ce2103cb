//! Help for users of etcd's v3 API, which this tool does not speak: points to etcd's own tool, and names
//! the v2 command.

/// Commands of `etcdctl` for the v3 API that do not exist here, and what to use instead, if anything.
const COMMANDS: &[(&str, &str)] = &[
    ("alarm", "cluster-health"),
    ("check", "cluster-health"),
    ("compaction", ""),
    ("defrag", ""),
    ("del", "rm KEY, or rm --recursive DIRECTORY"),
    ("endpoint", "cluster-health, or member list"),
    ("grant-permission", "role grant"),
    ("grant-role", "user grant"),
    ("import", "the command \"quorate import\""),
    ("lease", "set --ttl SECONDS, or announce"),
    ("make-mirror", "backup, or exec-watch"),
    ("migrate", "the command \"quorate import\""),
    ("move-leader", ""),
    ("put", "set KEY VALUE"),
    ("revoke-permission", "role revoke"),
    ("revoke-role", "user revoke"),
    ("snapshot", "backup --backup-dir DIR, and the command \"quorate restore\""),
    ("txn", "set --swap-with-value or --swap-with-index"),
    ("version", "--version"),
];

/// Flags of `etcdctl` for the v3 API, and what to use instead.
const FLAGS: &[(&str, &str)] = &[
    ("cacert", "--ca-file"),
    ("cert", "--cert-file"),
    ("command-timeout", "--total-timeout"),
    ("consistency", "--quorum"),
    ("dial-timeout", "--timeout"),
    ("from-key", "ls --sort"),
    ("key", "--key-file"),
    ("keys-only", "ls"),
    ("lease", "--ttl"),
    ("limit", ""),
    ("password", "--username USER:PASSWORD"),
    ("print-value-only", "get"),
    ("prefix", "ls, tree --values, rm --recursive or watch --recursive"),
    ("rev", "watch --after-index"),
    ("user", "--username"),
    ("w", "--output"),
    ("write-out", "--output"),
];

/// Returns a hint for an unknown command, or an empty text.
pub(super) fn hint_for_command(name: &str) -> String {
    hint(COMMANDS, name)
}

/// Returns a hint for the error of an unknown flag, or an empty text.
pub(super) fn hint_for_flag(error: &str) -> String {
    error.rsplit_once(" -").map_or_else(String::new, |(_, name)| hint(FLAGS, name))
}

fn hint(table: &[(&str, &str)], name: &str) -> String {
    const V3: &str =
        "This etcdctl speaks the v2 API. For the v3 API, run etcd's own etcdctl with the same endpoints.";
    match table.iter().find(|(known, _)| *known == name) {
        None => String::new(),
        Some((_, "")) => format!("\n{V3}"),
        Some((_, instead)) => format!("\n{V3}\nWith this one, use: {instead}"),
    }
}

/// Printed if the environment selects the v3 API. The command runs all the same, because many machines set
/// this variable for all programs.
pub(super) const IGNORED_VERSION: &str =
    "Note: ETCDCTL_API=3 has no effect. This etcdctl speaks only the v2 API; for v3, use etcd's own etcdctl";

#[cfg(test)]
mod tests {
    use super::super::commands::COMMANDS as OWN;
    use super::*;

    #[test]
    fn hints_are_for_words_that_do_not_exist_here() {
        for (name, _) in COMMANDS {
            assert!(OWN.iter().all(|command| command.name != *name), "{name}");
        }
        assert!(hint_for_command("put").ends_with("use: set KEY VALUE"));
        assert!(hint_for_command("compaction").ends_with("etcd's own etcdctl with the same endpoints."));
        assert!(hint_for_flag("flag provided but not defined: -prefix").contains("use: ls"));
        assert_eq!(hint_for_flag("flag provided but not defined: -bogus"), "");
    }
}
