//! The global options, and the client that they configure.

use crate::discovery::dns;
use crate::tls::{ClientFiles, TlsError};
use crate::tools::cli::failure::{
    BAD_ARGS, BAD_CONNECTION, Failure, SERVER_ERROR, print_stderr, print_warning,
};
use crate::tools::cli::flags::{Flag, Kind, Parsed, is_false};
use crate::tools::cli::password;
use crate::tools::connection::{
    CA, CERT, DEFAULT_ENDPOINT, Given, KEY, LOCAL_ENDPOINTS, LOCAL_TLS_ENDPOINTS, SETTINGS, local_endpoint,
};
use crate::v2_client::{Client, Error, FOLLOW_INTERVAL, FailureKind, TracedRequest, go_text};
use std::time::Duration;

/// Looks up an environment variable.
pub(crate) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The order of etcd's tool.
pub(crate) const EDITION_ENDPOINTS: &str = "http://127.0.0.1:2379,http://127.0.0.1:4001";
/// Default of `--timeout`.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Default of `--total-timeout`.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) const GLOBAL_FLAGS: &[Flag] = &[
    Flag::bool(&["debug"], "output cURL commands which can be used to reproduce the request"),
    Flag::bool(&["no-sync"], "don't synchronize cluster information before sending request"),
    Flag::text(&["output", "o"], "output response in the given format (simple, extended or json)")
        .or("simple"),
    Flag::text(&["discovery-srv", "D"], "domain name to query for SRV records describing cluster endpoints"),
    Flag::text(&["discovery-srv-name"], "selects one of several clusters in the domain of --discovery-srv"),
    Flag::bool(&["insecure-discovery"], "accept insecure SRV records describing cluster endpoints"),
    Flag::text(&["peers", "C"], "DEPRECATED - \"--endpoints\" should be used instead"),
    Flag::text(&["endpoint"], "DEPRECATED - \"--endpoints\" should be used instead"),
    Flag {
        names: &["endpoints"],
        kind: Kind::Text,
        help: "a comma-delimited list of machine addresses in the cluster",
        default: LOCAL_ENDPOINTS,
    },
    Flag::text(&["cert-file"], "identify HTTPS client using this SSL certificate file"),
    Flag::text(&["key-file"], "identify HTTPS client using this SSL key file"),
    Flag::text(&["ca-file"], "verify certificates of HTTPS-enabled servers using this CA bundle"),
    Flag::text(&["username", "u"], "provide username[:password] and prompt if password is not supplied."),
    Flag { names: &["timeout"], kind: Kind::Duration, help: "connection timeout per request", default: "2s" },
    Flag {
        names: &["total-timeout"],
        kind: Kind::Duration,
        help: "timeout for the command execution (except watch)",
        default: "5s",
    },
    Flag::bool(&["version", "v"], "print the version"),
];

/// [`GLOBAL_FLAGS`], and the spellings of the v3 tool.
pub(crate) fn all_spellings() -> Vec<Flag> {
    let settings = SETTINGS.iter().map(|setting| Flag::text(&setting.spellings[..1], ""));
    let timeouts = [&["command-timeout"], &["dial-timeout"]]
        .map(|names| Flag { kind: Kind::Duration, ..Flag::text(names, "") });
    GLOBAL_FLAGS.iter().copied().chain(settings).chain(timeouts).collect()
}

/// The value of an option. If it is not set or empty, the value of its environment variable.
fn option(globals: &Parsed, flag: &str, variable: &str, env: Environment<'_>) -> Option<String> {
    let given = globals.text(flag).map(str::to_owned).filter(|text| !text.is_empty());
    given.or_else(|| env(variable).filter(|text| !text.is_empty()))
}

/// The endpoints of the user. An option takes precedence over its variable, and both take precedence
/// over older options.
fn endpoints(globals: &Parsed, env: Environment<'_>) -> Option<Vec<String>> {
    let sources =
        [("endpoints", "ETCDCTL_ENDPOINTS"), ("endpoint", "ETCDCTL_ENDPOINT"), ("peers", "ETCDCTL_PEERS")];
    let chosen = sources.iter().find_map(|(flag, variable)| option(globals, flag, variable, env))?;
    Some(Given { flags: &|name| globals.text(name).map(str::to_owned), env }.endpoints(&chosen))
}

fn domain(globals: &Parsed, env: Environment<'_>) -> Option<String> {
    option(globals, "discovery-srv", "ETCDCTL_DISCOVERY_SRV", env)
}

/// Whether the user has said where the cluster is.
pub(super) fn has_endpoints(globals: &Parsed, env: Environment<'_>) -> bool {
    endpoints(globals, env).is_some() || domain(globals, env).is_some()
}

/// Returns the endpoints in the DNS records of the domain in `--discovery-srv`. As in etcd's tool, those
/// without TLS need `--insecure-discovery`. Returns none without a domain.
async fn discover(globals: &Parsed, env: Environment<'_>) -> Result<Vec<String>, Failure> {
    let Some(domain) = domain(globals, env) else {
        return Ok(Vec::new());
    };
    let name = option(globals, "discovery-srv-name", "ETCDCTL_DISCOVERY_SRV_NAME", env);
    let suffix = name.map_or_default(|name| format!("-{name}"));
    let found = dns::find_urls("etcd-client", &suffix, &domain).await;
    let dns::Found { urls: mut found, failure } = found.map_err(|error| Failure::plain(BAD_ARGS, error))?;
    if let Some(failure) = failure.filter(|_| globals.bool("debug")) {
        print_stderr(failure);
    }
    if !trusts_dns(globals, env) {
        found.retain(|url| {
            let is_secure = url.starts_with("https://");
            if !is_secure {
                print_stderr(format_args!("ignoring discovered insecure endpoint {url:?}"));
            }
            is_secure
        });
    }
    Ok(found)
}

/// Whether `--insecure-discovery` is set. Any value of the variable sets it, except one for `false`.
fn trusts_dns(globals: &Parsed, env: Environment<'_>) -> bool {
    globals.bool("insecure-discovery")
        || env("ETCDCTL_INSECURE_DISCOVERY").is_some_and(|text| !text.is_empty() && !is_false(&text))
}

/// Creates a client from the global options and the environment.
pub(super) async fn client(globals: &Parsed, env: Environment<'_>) -> Result<Client, Failure> {
    let discovered = discover(globals, env).await?;
    let endpoints = match (endpoints(globals, env), domain(globals, env)) {
        _ if !discovered.is_empty() => discovered,
        (Some(given), _) => given,
        (None, None) => vec![local_endpoint().await.unwrap_or(DEFAULT_ENDPOINT).to_owned()],
        (None, Some(domain)) => {
            return Err(Failure::error(BAD_ARGS, format_args!("{domain} names no usable endpoint")));
        }
    };
    let client = build(globals, env, endpoints)?;
    await_lookup(globals, &client).await;
    Ok(client)
}

pub(super) fn total_timeout(globals: &Parsed) -> Option<Duration> {
    globals.duration("total-timeout").or(globals.duration("command-timeout"))
}

/// A silent name server would use up the default timeout. A timeout of the user includes the lookup.
async fn await_lookup(globals: &Parsed, client: &Client) {
    if total_timeout(globals).is_none() {
        client.await_lookup().await;
    }
}

fn build(globals: &Parsed, env: Environment<'_>, endpoints: Vec<String>) -> Result<Client, Failure> {
    let given = Given { flags: &|name| globals.text(name).map(str::to_owned), env };
    let timeout = globals.duration("timeout").or(globals.duration("dial-timeout")).unwrap_or(TIMEOUT);
    let mut builder = Client::builder()
        .warn(print_warning)
        // As in etcd's tool, zero disables `--timeout` but makes `--total-timeout` expire at once.
        .timeout((!timeout.is_zero()).then_some(timeout))
        .total_timeout(total_timeout(globals).unwrap_or(TOTAL_TIMEOUT));
    let identity = match (given.get(&CERT), given.get(&KEY)) {
        (None, None) => None,
        (Some(cert), Some(key)) => Some((cert, key)),
        (cert, key) => {
            let (cert, key) = (cert.unwrap_or_default(), key.unwrap_or_default());
            let text = format!("KeyFile and CertFile must both be present[key: {key}, cert: {cert}]");
            return Err(Failure::plain(BAD_ARGS, text));
        }
    };
    builder =
        builder.tls_files(ClientFiles::read(given.get(&CA), identity, print_warning).map_err(unusable)?);
    if let Some(domain) = domain(globals, env)
        && !trusts_dns(globals, env)
    {
        // A forged record could name any host that has a certificate for its own name.
        builder = builder.server_name(domain.trim_end_matches('.'));
    }
    let login = given.login(|| password::ask("Password: "), |error| Failure::error(BAD_ARGS, error))?;
    if let Some((user, password)) = login {
        builder = builder.login(user, password);
    }
    if globals.bool("debug") {
        builder = builder.trace(print_curl);
    }
    builder.build(endpoints).map_err(|error| Failure::plain(BAD_ARGS, error))
}

/// Creates a client for the client URLs that the members have announced, unless `--no-sync` is
/// given. If the command runs for long, the client learns of new members.
pub(super) async fn synced_client(globals: &Parsed, env: Environment<'_>) -> Result<Client, Failure> {
    let client = client(globals, env).await?;
    let debug = globals.bool("debug");
    if !globals.bool("no-sync") {
        let (given, kept) = (client.endpoint_names().join(","), kept_endpoints(&client));
        if debug {
            print_stderr(format_args!("start to sync cluster using endpoints({given})"));
        }
        match client.sync().await {
            Err(Error::NoEndpoints) => {
                let failure = Failure::error(SERVER_ERROR, Error::NoEndpoints);
                let hint = format!(
                    "etcd cluster has no published client endpoints.\n\
                     Try '--no-sync' if you want to access non-published client endpoints({given}).\n"
                );
                return Err(Failure { stderr: hint + &failure.stderr, ..failure });
            }
            Err(error) if error.is_connection() => return Err(Failure::client(BAD_CONNECTION, &error)),
            // etcd 0.4 does not have `/v2/members`, but serves keys.
            Ok(()) | Err(_) => {}
        }
        // A member that serves only its own machine lists itself as the way to all others. If it is cut off, the
        // command needs the other endpoints of the user.
        if client.endpoint_names().len() == 1 && kept.len() > 1 {
            _ = client.sync_and_keep(&kept).await;
        }
        // The members may have announced other names.
        await_lookup(globals, &client).await;
        if debug {
            print_stderr(format_args!("got endpoints({}) after sync", client.endpoint_names().join(",")));
        }
        let client = client.clone();
        tokio::spawn(async move {
            tokio::time::sleep(FOLLOW_INTERVAL).await;
            _ = client.follow_members(kept).await;
        });
    }
    if debug {
        print_endpoints(&client);
    }
    Ok(client)
}

/// Fails if a certificate is wrong at every member. A command that repeats its requests would wait in vain.
pub(super) async fn check_certificates(client: &Client) -> Result<(), Failure> {
    let endpoints = client.endpoint_names();
    if !endpoints.iter().all(|url| url.starts_with("https://")) {
        return Ok(());
    }
    let Err(error) = client.members().await else { return Ok(()) };
    // A machine that boots may not have set its clock yet.
    let lasting = FailureKind::Tls { is_early: false };
    let members = if endpoints.join(",") == LOCAL_TLS_ENDPOINTS { 1 } else { endpoints.len() };
    if error.count_failures(lasting) >= members {
        return Err(Failure::client(BAD_CONNECTION, &error));
    }
    Ok(())
}

/// Lets a client learn of new members until the process ends, unless `--no-sync` is given.
pub(super) fn follow_members(globals: &Parsed, client: &Client) {
    if !globals.bool("no-sync") {
        client.follow_members(kept_endpoints(client));
    }
}

/// The endpoints that a client keeps while it learns of new members.
///
/// These are the endpoints of the user, because this host may not be able to reach the URLs that the
/// members have announced. The default endpoints of the edition may belong to two clusters, so it keeps only the one that
/// responds.
fn kept_endpoints(client: &Client) -> Vec<String> {
    let given = client.endpoint_names();
    if given.join(",") == EDITION_ENDPOINTS { Vec::new() } else { given }
}

/// Prints the endpoints that the command will use, for `--debug`.
pub(super) fn print_endpoints(client: &Client) {
    print_stderr(format_args!("Cluster-Endpoints: {}", client.endpoint_names().join(", ")));
}

fn print_curl(request: &TracedRequest<'_>) {
    let body = match request.body {
        Some(body) => format!(" -d \"{}\"", body.replace('\\', "\\\\").replace('"', "\\\"")),
        None => String::new(),
    };
    print_stderr(format_args!("cURL Command: curl -X {} {}{body}", request.method, request.url));
}

fn unusable(error: TlsError) -> Failure {
    match error {
        TlsError::Read { path, source } => {
            Failure::plain(BAD_ARGS, format_args!("open {}: {}", path.display(), go_text(&source)))
        }
        other => Failure::plain(BAD_ARGS, other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::cli::flags::parse_global;

    fn chosen(args: &[&str], env: &[(&str, &str)]) -> Vec<String> {
        let args: Vec<String> = args.iter().map(|&arg| arg.to_owned()).collect();
        let globals = parse_global(GLOBAL_FLAGS, &args).unwrap();
        let lookup = |name: &str| env.iter().find(|(n, _)| *n == name).map(|(_, v)| (*v).to_owned());
        endpoints(&globals, &lookup).unwrap_or_default()
    }

    #[test]
    fn each_source_takes_precedence_over_the_next() {
        let flags = [["--endpoints", "a"], ["--endpoint", "c"], ["--peers", "e"]];
        let env = [("ETCDCTL_ENDPOINTS", "b"), ("ETCDCTL_ENDPOINT", "d"), ("ETCDCTL_PEERS", "f")];
        for from in 0..=6_usize {
            let flags = flags[usize::min(from.div_ceil(2), 3)..].concat();
            let expected = ["a", "b", "c", "d", "e", "f"].get(from);
            let got = chosen(&flags, &env[from / 2..]);
            match expected {
                Some(expected) => assert_eq!(got, [*expected], "from {from}"),
                None => assert!(got.is_empty(), "{got:?}"),
            }
        }
    }

    #[test]
    fn empty_sources_and_entries_are_ignored() {
        assert_eq!(chosen(&["--endpoints", "", "-C", "x, ,y,"], &[("ETCDCTL_ENDPOINT", "")]), ["x", "y"]);
    }

    #[test]
    fn http_is_the_default_scheme() {
        for (given, used) in [
            ("127.0.0.1:4001", "http://127.0.0.1:4001"),
            ("localhost:4001", "http://localhost:4001"),
            ("https://h:1/", "https://h:1"),
            ("[::1]:4001", "http://[::1]:4001"),
        ] {
            let globals = parse_global(GLOBAL_FLAGS, &["-C".to_owned(), given.to_owned()]).unwrap();
            assert_eq!(
                build(&globals, &|_| None, endpoints(&globals, &|_| None).unwrap()).unwrap().endpoints(),
                [used]
            );
        }
        let globals = parse_global(GLOBAL_FLAGS, &["-C".to_owned(), "ftp://h".to_owned()]).unwrap();
        let failure = build(&globals, &|_| None, endpoints(&globals, &|_| None).unwrap()).unwrap_err();
        assert_eq!(failure.exit_code, 1);
    }
}
