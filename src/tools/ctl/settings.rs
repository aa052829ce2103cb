//! The global flags and their variables, and the settings of connections that follow from them.

use super::error::{BAD_CONNECTION, Error, FAILED, Result};
use super::line::Line;
use crate::discovery::dns;
use crate::text::{mask_password, user_input};
use crate::tls::{ClientFiles, ClientTls, TlsError};
use crate::tools::cli::failure::{print_stderr, print_warning};
use crate::tools::cli::flags::{Flag, Kind, Parsed};
use crate::tools::cli::password;
use crate::tools::connection::{
    DEFAULT_ENDPOINT, LOCAL_ENDPOINTS, LOCAL_TLS_ENDPOINTS, is_replaced_by_flags, local_endpoint,
    other_spellings, variable,
};
use crate::v2_client::go_text;
use crate::v3_client::{Credentials, Endpoint};
use reqwest::Url;
use std::time::Duration;

const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_BYTES_MAX: usize = 2 << 20;

pub(super) const GLOBAL_FLAGS: &[Flag] = &[
    Flag::list(&["endpoints", "C"], "Client URLs of members, or HOST:PORT, separated by commas"),
    Flag::text(&["write-out", "w"], "Output format: simple, json, table, fields or protobuf").or("simple"),
    Flag::bool(&["hex"], "Print keys, values and IDs as hexadecimal numbers"),
    Flag::text(&["cacert"], "CA bundle for verifying the members' certificates"),
    Flag::text(&["cert"], "Client certificate file"),
    Flag::text(&["key"], "Private key file for --cert"),
    Flag::bool(&["insecure-transport"], "With =false, endpoints without a scheme use TLS").or("true"),
    Flag::bool(&["insecure-skip-tls-verify"], "Skip server certificate verification (insecure)"),
    Flag::text(&["user", "u"], "NAME:PASSWORD, or NAME to prompt for the password"),
    Flag::text(&["password"], "The password, if --user has only the name"),
    Flag::text(&["password-file"], "A file with that password. It is read again when a login is refused"),
    Flag::text(&["auth-jwt-token"], "Send this token instead of logging in"),
    duration(&["command-timeout", "total-timeout"], "Timeout for a request, including the time to connect")
        .or("5s"),
    duration(&["dial-timeout", "timeout"], "Report the cause if there is no connection after this time")
        .or("2s"),
    Flag::int(&["max-request-bytes"], "Do not send larger requests").or("2 MiB"),
    Flag::int(&["max-recv-bytes"], "Do not accept larger responses").or("512 MiB"),
    Flag::text(&["discovery-srv", "d"], "Find the endpoints in the SRV records of this domain"),
    Flag::text(&["discovery-srv-name"], "Selects one of several clusters in that domain"),
    Flag::bool(&["insecure-discovery"], "With =false, members need a certificate for that domain").or("true"),
    Flag::bool(&["debug"], "Print each request's method and endpoint, and each failed attempt"),
    duration(&["keepalive-time"], "Accepted for compatibility"),
    duration(&["keepalive-timeout"], "Accepted for compatibility"),
];

const fn duration(names: &'static [&'static str], help: &'static str) -> Flag {
    Flag { names, kind: Kind::Duration, help, default: "" }
}

/// What depends on the program that runs the tool.
#[derive(Clone, Copy)]
pub(in crate::tools) struct Defaults<'a> {
    /// Separated by commas. They may belong to several clusters, so only one is used.
    pub(in crate::tools) endpoints: &'a str,
    /// Whether other command lines of the program use the v2 API.
    pub(in crate::tools) is_v2_tool: bool,
    pub(in crate::tools) is_edition: bool,
}

impl<'a> Defaults<'a> {
    pub(in crate::tools) const fn at(endpoints: &'a str) -> Self {
        Self { endpoints, is_v2_tool: false, is_edition: false }
    }
}

/// Sets the flags that were not given from their variables.
pub(super) fn read_variables(parsed: &mut Parsed, flags: &[Flag]) -> Result {
    let is_replaced =
        |flag: &&Flag| is_replaced_by_flags(flag.names[0], &|name| parsed.text(name).map(str::to_owned));
    let flags: Vec<&Flag> = flags.iter().filter(|flag| !is_replaced(flag)).collect();
    for flag in flags {
        let name = flag.names[0];
        for variable in [name].iter().chain(other_spellings(name)).map(|name| variable(name)) {
            let Some(value) = std::env::var_os(&variable) else { continue };
            if !value.is_empty() && !parsed.has(name) {
                let text = value.to_str().ok_or_else(|| "it is not valid UTF-8".to_owned());
                let set = text.and_then(|text| parsed.set(flag, name, text));
                set.map_err(|error| Error::new(FAILED, format_args!("{variable}: {error}")))?;
            }
        }
    }
    Ok(())
}

pub(super) struct Settings {
    pub(super) tls: ClientTls,
    /// Whether an endpoint without a scheme uses TLS.
    prefers_tls: bool,
    pub(super) login: Credentials,
    pub(super) dial_timeout: Duration,
    /// `None` unless the user has set it.
    pub(super) command_timeout: Option<Duration>,
    pub(super) request_bytes_max: usize,
    pub(super) response_bytes_max: usize,
    pub(super) is_debug: bool,
}

impl Settings {
    /// Reads the certificates, and asks for the password if it is missing.
    pub(super) fn new(line: &Line, endpoints: &[String]) -> Result<Self> {
        let bytes = |name| usize::try_from(line.flags.int(name)).ok().filter(|bytes| *bytes > 0);
        let has_files = ["cacert", "cert"].iter().any(|name| line.flags.has(name));
        let prefers_tls = has_files
            || certified_domain(line).is_some()
            || line.flags.bool("insecure-skip-tls-verify")
            || line.flags.optional_bool("insecure-transport") == Some(false);
        let urls: Vec<Url> = endpoints.iter().map(|name| url(name, prefers_tls)).collect::<Result<_>>()?;
        Ok(Self {
            tls: tls(line)?,
            prefers_tls,
            login: login(line, &urls)?,
            dial_timeout: line.flags.duration("dial-timeout").unwrap_or(DIAL_TIMEOUT),
            command_timeout: line.flags.duration("command-timeout"),
            request_bytes_max: bytes("max-request-bytes").unwrap_or(REQUEST_BYTES_MAX),
            response_bytes_max: bytes("max-recv-bytes").unwrap_or(usize::MAX),
            is_debug: line.flags.bool("debug"),
        })
    }

    pub(super) fn endpoint(&self, name: &str) -> Result<Endpoint> {
        Ok(Endpoint { url: url(name, self.prefers_tls)?, name: mask_password(name) })
    }
}

fn url(name: &str, prefers_tls: bool) -> Result<Url> {
    let invalid =
        |reason| Error::bad_args(format_args!("invalid endpoint {:?}: {reason}", mask_password(name)));
    user_input::endpoint(name, prefers_tls).map_err(invalid)
}

/// The name that certificates must have, because a forged SRV record could name any host.
fn certified_domain(line: &Line) -> Option<&str> {
    let is_secure = line.flags.optional_bool("insecure-discovery") == Some(false);
    Some(line.option("discovery-srv").trim_end_matches('.')).filter(|domain| is_secure && !domain.is_empty())
}

fn tls(line: &Line) -> Result<ClientTls> {
    let path = |name| match line.flags.text(name) {
        Some("") => Err(Error::bad_args(format_args!("empty string is passed to --{name} option"))),
        path => Ok(path),
    };
    let unusable = |error| match error {
        TlsError::Read { path, source } => {
            Error::bad_args(format_args!("open {}: {}", path.display(), go_text(&source)))
        }
        other => Error::bad_args(other),
    };
    let identity = match (path("cert")?, path("key")?) {
        (None, None) => None,
        (Some(cert), Some(key)) => Some((cert, key)),
        _ => return Err(Error::bad_args("--cert and --key must be given together")),
    };
    let tls = ClientTls {
        files: Some(ClientFiles::read(path("cacert")?, identity, print_warning).map_err(unusable)?),
        server_name: certified_domain(line).map(str::to_owned),
        accepts_any_server: line.flags.bool("insecure-skip-tls-verify"),
        ..ClientTls::default()
    };
    tls.config().map_err(Error::bad_args)?;
    Ok(tls)
}

fn login(line: &Line, endpoints: &[Url]) -> Result<Credentials> {
    let (user, file) = (line.option("user"), line.option("password-file"));
    if !file.is_empty() && line.option("auth-jwt-token").is_empty() {
        let password = password::of_file(file, user, line.option("password")).map_err(Error::bad_args)?;
        return Ok(Credentials::Password { name: user.to_owned(), password });
    }
    let (name, password) = match (line.option("auth-jwt-token"), line.option("user"), line.option("password"))
    {
        ("", "", password) => match user_input::login(endpoints, endpoints) {
            Some((name, in_url)) if in_url.is_empty() => (name, password.to_owned()),
            login => login.unwrap_or_default(),
        },
        ("", user, "") => match user.split_once(':') {
            Some((name, password)) => (name.to_owned(), password.to_owned()),
            None => (user.to_owned(), password::ask_for_login()?),
        },
        ("", user, password) => (user.to_owned(), password.to_owned()),
        (token, ..) => return Ok(Credentials::Token(token.to_owned())),
    };
    // A script may pass `--user "$NAME:$PASSWORD"` also if it has no user.
    if name.is_empty() && password.is_empty() {
        return Ok(Credentials::None);
    }
    password::check_login(&name, &password).map_err(Error::bad_args)?;
    Ok(Credentials::Password { name, password: password.into() })
}

/// Returns the endpoints in DNS, or else those of the user, or else a default one.
pub(super) async fn endpoint_names(line: &Line, defaults: Defaults<'_>) -> Result<Vec<String>> {
    let discovered = discover(line).await?;
    if !discovered.is_empty() {
        return Ok(discovered);
    }
    if !line.flags.has("endpoints") {
        let endpoint = match (line.option("discovery-srv"), defaults.endpoints) {
            ("", LOCAL_ENDPOINTS) => local_endpoint().await.unwrap_or(DEFAULT_ENDPOINT),
            ("", list) => default_endpoint(list).await,
            (domain, _) => return Err(Error::new(FAILED, format_args!("{domain} names no usable endpoint"))),
        };
        return Ok(vec![endpoint.to_owned()]);
    }
    let list = line.flags.list("endpoints").join(",");
    if list == LOCAL_TLS_ENDPOINTS {
        return Ok(vec![default_endpoint(&list).await.to_owned()]);
    }
    let names: Vec<String> = user_input::endpoint_names(&list).collect();
    if names.is_empty() {
        return Err(Error::new(BAD_CONNECTION, "--endpoints is empty"));
    }
    Ok(names)
}

/// Returns the first endpoint at which something listens, or else the first one.
async fn default_endpoint(list: &str) -> &str {
    let Some((first, _)) = list.split_once(',') else { return list };
    for endpoint in list.split(',') {
        if tokio::net::TcpStream::connect(endpoint.rsplit('/').next().unwrap_or_default()).await.is_ok() {
            return endpoint;
        }
    }
    first
}

async fn discover(line: &Line) -> Result<Vec<String>> {
    let (domain, name) = (line.option("discovery-srv"), line.option("discovery-srv-name"));
    if domain.is_empty() {
        return Ok(Vec::new());
    }
    let suffix = if name.is_empty() { String::new() } else { format!("-{name}") };
    let found = dns::find_urls("etcd-client", &suffix, domain).await;
    let urls = found.map_err(|error| Error::new(FAILED, error))?.urls.into_iter();
    let (used, ignored): (Vec<_>, Vec<_>) =
        urls.partition(|url| url.starts_with("https://") || certified_domain(line).is_none());
    for url in ignored {
        print_stderr(format_args!("ignoring discovered insecure endpoint {url:?}"));
    }
    Ok(used)
}
