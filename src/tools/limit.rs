//! `quorate limit`: shows and sets the quotas of prefixes and the rates of users.

use crate::text::printable;
use crate::tools::connection::ConnectionArgs;
use crate::tools::remote::Remote;
use crate::tools::tool::{Failure, Tool, Usage};
use crate::v2_client::form;
use bytes::Bytes;
use clap::{ArgGroup, Parser, value_parser};
use reqwest::Method;
use serde::Deserialize;
use std::io::Write as _;

/// The arguments after `quorate limit`.
#[derive(Debug, Parser)]
#[command(
    name = "quorate limit",
    about = "Set a quota for a prefix or a rate limit for a user, or list all limits. With authentication, this \
             requires the root role.",
    override_usage = "\n  \
                      quorate limit                                       list the limits\n  \
                      quorate limit --prefix PREFIX [--bytes SIZE] [--keys N]\n  \
                      quorate limit --user NAME [--rate N] [--byte-rate SIZE] [--leases N]\n  \
                      quorate limit --prefix PREFIX|--user NAME --remove",
    after_help = "Exit status: 0 success, 1 failure, 2 wrong arguments.",
    group(ArgGroup::new("tenant").args(["prefix", "user"]).requires("limit")),
    group(ArgGroup::new("limit").args(["bytes", "keys", "rate", "byte_rate", "leases", "remove"]).multiple(true).requires("tenant"))
)]
pub(crate) struct Args {
    /// The key prefix, such as /team-a/. Limits that you omit are unchanged
    #[arg(long)]
    prefix: Option<String>,
    /// Maximum total size of keys and values under the prefix, such as 500000, 100MB or 2GiB
    #[arg(long, value_name = "SIZE", value_parser = parse_size, conflicts_with = "user")]
    bytes: Option<u64>,
    /// Maximum number of keys under the prefix
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..), conflicts_with = "user")]
    keys: Option<u64>,
    /// The user to limit. Limits that you omit are unchanged
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// The user's rate limit in requests per second, on each member
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..), conflicts_with = "prefix")]
    rate: Option<u32>,
    /// The user's write rate limit in key and value bytes per second, on each member
    #[arg(long, value_name = "SIZE", value_parser = parse_size, conflicts_with = "prefix")]
    byte_rate: Option<u64>,

    /// Maximum number of leases that the user may hold
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..), conflicts_with = "prefix")]
    leases: Option<u64>,

    /// Remove all limits of the prefix or the user
    #[arg(long, conflicts_with_all = ["bytes", "keys", "rate", "byte_rate", "leases"])]
    remove: bool,
    /// Print the limits as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Limits {
    quotas: Vec<Quota>,
    rates: Vec<User>,
    auth_enabled: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Quota {
    prefix: String,
    bytes: u64,
    keys: u64,
    used_bytes: u64,
    used_keys: u64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct User {
    #[serde(rename = "user")]
    name: String,
    rate: u64,
    byte_rate: u64,
    leases: u64,
    used_leases: u64,
}

impl Quota {
    fn describe(&self) -> String {
        let Self { prefix, bytes, keys, used_bytes, used_keys } = self;
        let of = |limit: u64| if limit == 0 { String::new() } else { format!(" of {limit}") };
        format!(
            "prefix {}: {used_bytes}{} bytes, {used_keys}{} keys",
            printable(prefix),
            of(*bytes),
            of(*keys)
        )
    }
}

impl User {
    fn describe(&self) -> String {
        let Self { name, rate, byte_rate, leases, used_leases } = self;
        let parts = [
            (*rate > 0).then(|| format!("{rate} requests per second on each member")),
            (*byte_rate > 0).then(|| format!("{byte_rate} bytes per second on each member")),
            (*leases > 0).then(|| format!("{used_leases} of {leases} leases")),
        ];
        format!("user {}: {}", printable(name), parts.into_iter().flatten().collect::<Vec<_>>().join(", "))
    }
}

fn parse_size(text: &str) -> Result<u64, &'static str> {
    Some(crate::text::user_input::size(text)?)
        .filter(|bytes| *bytes > 0)
        .ok_or("it must be more than 0; see --remove")
}

impl Tool for Args {
    async fn execute(self) -> Result<(), Failure> {
        limit(self).await
    }
}

/// The query that makes the change, and the limit that it replaces.
fn change(args: &Args, before: &Limits) -> Option<(String, Option<String>)> {
    if let Some(prefix) = &args.prefix {
        let old = before.quotas.iter().find(|quota| quota.prefix == *prefix);
        let (bytes, keys) = old.filter(|_| !args.remove).map_or((0, 0), |old| (old.bytes, old.keys));
        let numbers = format!("bytes={}&keys={}", args.bytes.unwrap_or(bytes), args.keys.unwrap_or(keys));
        return Some((format!("{}&{numbers}", form([("prefix", prefix)])), old.map(Quota::describe)));
    }
    let user = args.user.as_ref()?;
    let old = before.rates.iter().find(|old| old.name == *user);
    let numbers = [
        ("rate", args.rate.map(u64::from).or(args.remove.then_some(0))),
        ("byteRate", args.byte_rate.or(args.remove.then_some(0))),
        ("leases", args.leases.or(args.remove.then_some(0))),
    ];
    let given: Vec<String> =
        numbers.iter().filter_map(|(name, number)| Some(format!("{name}={}", (*number)?))).collect();
    Some((format!("{}&{}", form([("user", user)]), given.join("&")), old.map(User::describe)))
}

async fn limit(args: Args) -> Result<(), Failure> {
    if args.prefix.as_ref().is_some_and(|prefix| prefix.ends_with('*')) && !args.remove {
        return Err(Usage("a prefix is no pattern; leave the * out".to_owned()).into());
    }
    let mut remote = Remote::new(&args.connection, "/v2/limits", "the role root")?;
    let mut json = remote.call(Method::GET, "", Bytes::new()).await?;
    if let Some((query, old)) = change(&args, &serde_json::from_slice(&json)?) {
        json = remote.call(Method::PUT, &query, Bytes::new()).await?;
        if let Some(old) = old {
            eprintln!("{} {old}", if args.remove { "removed" } else { "replaced" });
        }
    }
    let (limits, mut out) = (serde_json::from_slice::<Limits>(&json)?, std::io::stdout().lock());
    if !limits.auth_enabled && !limits.rates.is_empty() {
        eprintln!(
            "warning: limits of users have no effect while authentication is disabled, because requests have no user"
        );
    }
    if args.json {
        return Ok(out.write_all(&json)?);
    }
    for line in limits.quotas.iter().map(Quota::describe).chain(limits.rates.iter().map(User::describe)) {
        writeln!(out, "{line}")?;
    }
    if limits.quotas.is_empty() && limits.rates.is_empty() {
        writeln!(out, "there are no limits")?;
    }
    Ok(())
}

#[cfg(test)]
#[test]
fn a_limit_needs_its_tenant() {
    let bytes = |line: &str| Args::try_parse_from(line.split(' ')).ok().map(|args| args.bytes);
    for (line, expected) in [
        ("limit", Some(None)),
        ("limit --prefix /a --bytes 3K --keys 2", Some(Some(3072))),
        ("limit --prefix /a --bytes 2GiB", Some(Some(2 << 30))),
        ("limit --user u --remove", Some(None)),
        ("limit --prefix /a", None),
        ("limit --prefix /a --bytes 0", None),
        ("limit --prefix /a --bytes 1MB", Some(Some(1_000_000))),
        ("limit --prefix /a --bytes 99999999999G", None),
        ("limit --prefix /a --rate 5", None),
        ("limit --prefix /a --user u --remove", None),
        ("limit --keys 5", None),
    ] {
        assert_eq!(bytes(line), expected, "{line}");
    }
}
