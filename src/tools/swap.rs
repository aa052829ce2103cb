//! `quorate swap`: rehearses the takeover of an etcd, or gives its data directory back.

use super::member::parse;
use super::tool::{Failure, Incomplete, Tool, Usage, print};
use crate::server::config::{Config, Invocation};
use crate::server::{Rehearsal, go_back, rehearse};
use crate::storage::ETCD_DATABASE;
use crate::text::printable;
use crate::transfer::report::warn;
use serde_json::Value;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{File, TryLockError};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// A member must answer within this time, unless `ETCDCTL_COMMAND_TIMEOUT` is set. For its hash, it also gets the
/// time to read its database.
const ANSWER_TIME: Duration = Duration::from_secs(5);

/// Bytes per second. If its database is not in the cache, etcd reads one page at a time for the hash.
const HASH_SPEED_MIN: u64 = 4 << 20;

/// Dry-run an in-place swap from etcd to Quorate, or roll it back. Run this on each member, with etcd's flags
/// and environment variables
#[derive(Debug, clap::Parser)]
#[command(
    name = "quorate swap",
    after_help = "Exit status: 0 success, 1 an obstacle or a failure, 2 wrong arguments, 3 no obstacle on this \
                  member, but not all members could be compared."
)]
pub(crate) enum Args {
    /// Report obstacles and the expected downtime, without changing anything. A running etcd is asked for a
    /// snapshot, which goes to TMPDIR. If that needs a user or other certificates, set etcdctl's
    /// environment variables
    Check {
        /// The flags that etcd runs with
        #[arg(allow_hyphen_values = true, trailing_var_arg = true)]
        flags: Vec<String>,
    },
    /// Roll back to etcd, with the data that it had at the swap. Stop all members first
    Back {
        /// Roll back even if Quorate has accepted writes. etcd will not have them
        #[arg(long)]
        discard_writes: bool,

        /// The flags that etcd runs with
        #[arg(allow_hyphen_values = true, trailing_var_arg = true)]
        flags: Vec<String>,
    },
}

impl Tool for Args {
    async fn execute(self) -> Result<(), Failure> {
        match self {
            Self::Check { flags } => check(&flags),
            Self::Back { discard_writes, mut flags } => {
                let is_among_flags = flags.extract_if(.., |flag| flag == "--discard-writes").count() > 0;
                let aside = go_back(&configure(&flags)?.0, discard_writes || is_among_flags).await;
                let text = match aside.map_err(|error| error.for_operator())? {
                    Some(aside) => {
                        format!("etcd can start again. The files of Quorate are in {}.", aside.display())
                    }
                    None => "This member has not taken over, so etcd can start.".to_owned(),
                };
                Ok(print(&format!("{text} Do this on all members before you start one.\n"))?)
            }
        }
    }
}

fn configure(flags: &[String]) -> Result<(Box<Config>, Vec<String>), Usage> {
    match parse(flags, true).map_err(|error| Usage(error.to_string()))? {
        Invocation::Serve(config, warnings) => Ok((config, warnings)),
        _ => Err(Usage("only the flags with which etcd runs can follow".to_owned())),
    }
}

fn check(flags: &[String]) -> Result<(), Failure> {
    let (config, mut warnings) = configure(flags)?;
    let database = File::open(config.data_dir().join(ETCD_DATABASE));
    let is_running =
        database.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)));
    let scratch = is_running.then(tempfile::tempdir).transpose()?;
    let snapshot = scratch.as_ref().map(|dir| dir.path().join("db"));
    if let Some(path) = &snapshot {
        save_snapshot(&config, path)?;
    }
    let found = rehearse(&config, snapshot.as_deref(), &mut warnings).map_err(|error| error.for_operator());
    for warning in &warnings {
        warn(warning);
    }
    let Rehearsal { facts, revision, voters, mut obstacles, pause } = found?;
    let has_compared_all = match &snapshot {
        Some(path) => {
            let reading = Duration::from_secs(path.metadata()?.len() / HASH_SPEED_MIN);
            compare_members(&config, revision, &voters, ANSWER_TIME + reading, &mut obstacles)?
        }
        None => voters.len() == 1,
    };
    print(&format!(
        "{facts}\nexpected pause: about {} s, plus the time that etcd needs to stop\n",
        pause.as_secs_f64().ceil()
    ))?;
    for obstacle in &obstacles {
        print(&format!("obstacle: {}\n", printable(obstacle)))?;
    }
    if !obstacles.is_empty() {
        return Err("remove the obstacles before the swap".into());
    }
    if !has_compared_all {
        print("no obstacles here, but not all members were compared\n")?;
        return Err(Incomplete("the check is incomplete; repeat it while all members run etcd").into());
    }
    Ok(print("no obstacles\n")?)
}

/// The command `quorate ctl` for the running etcd.
fn ctl(config: &Config) -> std::io::Result<Command> {
    let tls = &config.client_tls;
    let defaults = [
        ("ETCDCTL_CACERT", &tls.trusted_ca),
        ("ETCDCTL_CERT", &tls.client_cert.clone().or_else(|| tls.cert.clone())),
        ("ETCDCTL_KEY", &tls.client_key.clone().or_else(|| tls.key.clone())),
    ];
    let defaults = defaults.into_iter().filter(|(name, _)| std::env::var_os(name).is_none());
    // A list would name other members too.
    let given =
        std::env::var_os("ETCDCTL_ENDPOINTS").filter(|given| !given.as_encoded_bytes().contains(&b','));
    let endpoint =
        given.or_else(|| config.advertise_client_urls.first().map(|url| OsString::from(url.as_str())));
    crate::tools::cli::descendants::keep_exit_statuses()?;
    let mut command = Command::new(std::env::current_exe()?);
    command
        .arg("ctl")
        .envs(defaults.filter_map(|(name, file)| Some((name, file.as_ref()?))))
        .env("ETCDCTL_ENDPOINTS", endpoint.unwrap_or_default())
        .env("ETCDCTL_API", "3");
    Ok(command)
}

/// Finds members that have diverged. The swap itself notices that only when etcd has lost its quorum.
/// Returns whether all were compared.
fn compare_members(
    config: &Config,
    revision: i64,
    voters: &BTreeSet<u64>,
    patience: Duration,
    obstacles: &mut Vec<String>,
) -> Result<bool, Failure> {
    // A member that is down would use up all the patience.
    let (alive, are_all_alive) =
        ask_each(ctl(config)?.args(["endpoint", "status", "--cluster"]), ANSWER_TIME)?;
    let endpoints: Vec<&str> = alive.iter().filter_map(|member| member["Endpoint"].as_str()).collect();
    if endpoints.is_empty() {
        return Ok(false);
    }
    // A voter that has never started has no client URL, so it was not even asked.
    let answered = alive.iter().filter_map(|member| member["Status"]["header"]["member_id"].as_u64());
    let has_all_voters = voters.is_subset(&answered.collect());
    if are_all_alive && !has_all_voters {
        warn("a voter has never started, so the pause can begin with this member");
    }
    let mut hashes = ctl(config)?;
    hashes.args(["endpoint", "hashkv", "--rev", &revision.to_string()]);
    if are_all_alive {
        // `ETCDCTL_DISCOVERY_SRV` would override a list, and may name fewer members.
        hashes.arg("--cluster");
    } else {
        hashes.env("ETCDCTL_ENDPOINTS", endpoints.join(","));
    }
    let (members, has_all_hashes) = ask_each(&mut hashes, patience)?;
    obstacles.extend(find_divergence(&members));
    let are_comparable = members.windows(2).all(|pair| have_same("compact_revision", &pair[0], &pair[1]));
    if !are_comparable {
        warn(
            "the members have compacted up to different revisions, so their hashes differ; repeat the rehearsal",
        );
    }
    Ok(are_all_alive && has_all_voters && has_all_hashes && are_comparable)
}

fn have_same(field: &str, one: &Value, other: &Value) -> bool {
    one["HashKV"][field] == other["HashKV"][field]
}

fn find_divergence(members: &[Value]) -> Option<String> {
    let mut pairs = members.iter().flat_map(|one| members.iter().map(move |other| (one, other)));
    let (one, other) = pairs
        .find(|(one, other)| have_same("compact_revision", one, other) && !have_same("hash", one, other))?;
    Some(format!(
        "{} and {} have diverged; replace the wrong member first",
        one["Endpoint"], other["Endpoint"]
    ))
}

/// Runs a command of `ctl endpoint`. Returns the answers, and whether all members have sent one.
fn ask_each(command: &mut Command, patience: Duration) -> Result<(Vec<Value>, bool), Failure> {
    const VARIABLE: &str = "ETCDCTL_COMMAND_TIMEOUT";
    let timeout = std::env::var(VARIABLE).unwrap_or_else(|_| format!("{}s", patience.as_secs()));
    let output = command.env(VARIABLE, &timeout).args(["-w", "json"]).output()?;
    if !output.status.success() {
        let why = String::from_utf8_lossy(&output.stderr);
        warn(&format!(
            "not all members could be compared: {}. If one needs more than {timeout}, set {VARIABLE}. \
             If a voter is down or swapped, the pause can begin with this one",
            why.lines().next().unwrap_or_default()
        ));
    }
    Ok((serde_json::from_slice(&output.stdout).unwrap_or_default(), output.status.success()))
}

/// A running etcd overwrites the pages of its file, so only it can read them.
fn save_snapshot(config: &Config, path: &Path) -> Result<(), Failure> {
    let saved = ctl(config)?.args(["snapshot", "save"]).arg(path).output()?;
    if saved.status.success() {
        return Ok(());
    }
    let why = String::from_utf8_lossy(&saved.stderr);
    Err(format!(
        "the running etcd has sent no snapshot. {}. See ETCDCTL_ENDPOINTS, ETCDCTL_CACERT, ETCDCTL_CERT, ETCDCTL_KEY and ETCDCTL_USER",
        why.lines().last().unwrap_or_default()
    )
    .into())
}
