//! Notices slips with the setting for the cluster secret. If all machines share one, their cluster is healthy, but open.
//!
//! No message has the value of such a setting, because it may be the secret itself.

use super::setting::Setting;
use std::collections::BTreeMap;

pub(super) const FLAG: &str = "cluster-secret-file";
const VARIABLE: &str = "ETCD_CLUSTER_SECRET_FILE";

pub(super) const EMPTY: &str = "-cluster-secret-file is empty, so this member would have no cluster secret: name the file, or remove the setting";

/// Returns whether a name that is not known can only mean the file of the secret. `name` has no prefix.
pub(super) fn is_meant(name: &str) -> bool {
    resembles(name, &[FLAG, "cluster-secret", "cluster-secret-path"])
}

fn resembles(name: &str, known: &[&str]) -> bool {
    let name = name.to_ascii_lowercase().replace('_', "-");
    known.iter().any(|known| strsim::levenshtein(&name, known) <= known.len() / 6)
}

/// The error for a name that [`is_meant`].
pub(super) fn unknown(name: &str, right: &str) -> String {
    format!(
        "{name} is no setting, so this member would have no cluster secret: put the secret into a file, and name that in {right}"
    )
}

/// Looks for a slip, if the `settings` name no file.
///
/// # Errors
/// The setting is empty, or a variable was certainly meant to give this member a secret.
pub(super) fn check_missing(
    settings: &[Setting],
    env: &BTreeMap<String, String>,
    warnings: &mut Vec<String>,
) -> Result<(), String> {
    if settings.iter().any(|setting| setting.flag.name == FLAG) || env.contains_key(VARIABLE) {
        return Err(EMPTY.to_owned());
    }
    for (name, _) in env.iter().filter(|(_, value)| !value.trim().is_empty()) {
        let upper = name.to_ascii_uppercase();
        match ["ETCD_", "QUORATE_"].iter().find_map(|prefix| upper.strip_prefix(prefix)) {
            Some(rest) if is_meant(rest) && name != VARIABLE => return Err(unknown(name, VARIABLE)),
            // Other programs have variables with these names.
            Some(rest) if !resembles(rest, &["secret", "secret-file", "peer-secret", "peer-secret-file"]) => {
            }
            None if !is_meant(name) => {}
            _ => warnings.push(format!(
                "{name} is ignored, so this member has no cluster secret: use {VARIABLE}, or unset it"
            )),
        }
    }
    Ok(())
}

/// The error for a file that cannot be read.
pub(super) fn unreadable(setting: &Setting, error: &std::io::Error) -> String {
    format!(
        "cannot read the file that {} names: {error}. The value must be a path, not the secret itself",
        setting.described()
    )
}

#[cfg(test)]
mod tests {
    use crate::server::config::{Invocation, parse};

    const SECRET: &str = "0123456789abcdef0123456789abcdef";

    #[test]
    fn each_slip_is_named_without_the_secret() {
        for (args, variable, expected) in [
            ("", "ETCD_CLUSTER_SECRET_FILE=path", "started:"),
            ("", "ETCD_CLUSTER_SECRET_FILE=", "refused: -cluster-secret-file is empty"),
            ("-cluster-secret-file=", "", "refused: -cluster-secret-file is empty"),
            ("-config-file empty", "", "refused: -cluster-secret-file is empty"),
            ("", "ETCD_CLUSTER_SECRET=X", "refused: ETCD_CLUSTER_SECRET is no setting"),
            ("", "ETCD_CLUSTER_SECRETS_FILE=X", "refused: ETCD_CLUSTER_SECRETS_FILE is no setting"),
            ("", "QUORATE_CLUSTER_SECRET_FILE=X", "refused: QUORATE_CLUSTER_SECRET_FILE is no setting"),
            ("", "etcd_cluster_secret_file=X", "refused: etcd_cluster_secret_file is no setting"),
            ("-config-file misnamed", "", "refused: misnamed:1: cluster_secret is no setting"),
            ("-cluster-secret-file path", "ETCD_CLUSTER_SECRET=X", "started: unrecognized"),
            ("", "CLUSTER_SECRET=X", "started: CLUSTER_SECRET is ignored"),
            ("", "ETCD_SECRET_FILE=X", "ETCD_SECRET_FILE is ignored"),
            ("", "AWS_SECRET_ACCESS_KEY=X", "started:"),
            (
                "",
                "ETCD_CLUSTER_SECRET_FILE=X",
                "refused: cannot read the file that ETCD_CLUSTER_SECRET_FILE names",
            ),
            ("-cluster-secret-file X", "", "refused: cannot read the file that -cluster-secret-file names"),
            ("-cluster-secret-file= X", "", "refused: the word after -cluster-secret-file is not a flag"),
            ("-cluster-secret=X", "", "refused: unknown flag"),
        ] {
            let read = |path: &std::path::Path| match path.to_str().unwrap() {
                "path" => Ok(SECRET.to_owned()),
                "empty" => Ok("cluster-secret-file:".to_owned()),
                "misnamed" => Ok(format!("cluster_secret: {SECRET}")),
                _ => Err(std::io::ErrorKind::NotFound.into()),
            };
            let words = args.split_whitespace().map(|word| word.replace('X', SECRET));
            let env =
                variable.split_once('=').map(|(name, value)| (name.to_owned(), value.replace('X', SECRET)));
            let outcome = match parse(words, env, &read) {
                Ok(Invocation::Serve(_, warnings)) => format!("started: {}", warnings.join(" ")),
                other => format!("refused: {}", other.unwrap_err()),
            };
            let is_expected =
                if expected == "started:" { outcome.trim() == expected } else { outcome.contains(expected) };
            assert!(is_expected && !outcome.contains(SECRET), "{args} {variable}: {outcome}");
        }
    }
}
