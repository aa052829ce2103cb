//! The settings with which every command reaches a cluster.
//!
//! etcd's tools for v2 and v3 spell them differently. Each spelling is a flag, and a variable such as
//! `ETCDCTL_CA_FILE` for `--ca-file`. An empty one counts as missing.

use super::cli::failure::print_warning;
use super::cli::flags::is_false;
use super::cli::password;
use crate::net::password::Password;
use crate::net::tcp;
use crate::text::user_input;
use crate::tls::ClientFiles;
use crate::v2_client::{Client, Error};
use clap::{Arg, ArgAction, ArgMatches, Command};
use reqwest::{Method, StatusCode};
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;

pub(super) const DEFAULT_ENDPOINT: &str = "http://127.0.0.1:4001";

/// The default of `quorate v2` and `etcdctl`. They use the one that [`local_endpoint`] returns.
pub(super) const LOCAL_ENDPOINTS: &str = "http://127.0.0.1:4001,http://127.0.0.1:2379";

/// How long [`local_endpoint`] waits for each port.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The endpoints in `tls.env`. The member on this machine has one of them.
pub(super) const LOCAL_TLS_ENDPOINTS: &str = "https://127.0.0.1:4001,https://127.0.0.1:2379";

/// Looks up a flag or a variable.
pub(super) type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(super) struct Setting {
    /// That of v3 comes first.
    pub(super) spellings: &'static [&'static str],
    value_name: &'static str,
    help: &'static str,
}

const fn setting(
    spellings: &'static [&'static str],
    value_name: &'static str,
    help: &'static str,
) -> Setting {
    Setting { spellings, value_name, help }
}

const ENDPOINTS: Setting = setting(
    &["endpoints", "endpoint", "peers"],
    "URL",
    "Client URLs of members, separated by commas [default: http://127.0.0.1:4001]",
);
pub(super) const CA: Setting =
    setting(&["cacert", "ca-file"], "FILE", "Trust this CA instead of the system's CAs");
pub(super) const CERT: Setting = setting(&["cert", "cert-file"], "FILE", "Client certificate");
pub(super) const KEY: Setting = setting(&["key", "key-file"], "FILE", "Private key for --cert");
pub(super) const USER: Setting =
    setting(&["user", "username"], "NAME[:PASSWORD]", "The user, if authentication is enabled");
pub(super) const PASSWORD: Setting = setting(&["password"], "PASSWORD", "The password, instead of a prompt");
const PASSWORD_FILE: Setting =
    setting(&["password-file"], "FILE", "A file with the password. It is read again when a login is refused");

pub(super) const SETTINGS: [Setting; 7] = [ENDPOINTS, CA, CERT, KEY, USER, PASSWORD, PASSWORD_FILE];

/// The spellings of the v2 tool for a flag.
pub(super) fn other_spellings(name: &str) -> &'static [&'static str] {
    SETTINGS
        .iter()
        .find(|setting| setting.spellings[0] == name)
        .map_or(&[], |setting| &setting.spellings[1..])
}

/// The variable of a flag.
pub(super) fn variable(flag: &str) -> String {
    format!("ETCDCTL_{}", flag.to_uppercase().replace('-', "_"))
}

/// Whether the flags have a password in another form than this setting, so that its variable does not count.
pub(super) fn is_replaced_by_flags(name: &str, flags: Lookup<'_>) -> bool {
    let values = |setting: Setting| {
        setting.spellings.iter().filter_map(|name| flags(name)).filter(|value| !value.is_empty())
    };
    match name {
        "password" => values(PASSWORD_FILE).next().is_some(),
        "password-file" => values(PASSWORD).next().is_some() || values(USER).any(|user| user.contains(':')),
        _ => false,
    }
}

/// Looks up a variable. One that is not UTF-8 must not count as missing.
pub(super) fn environment(name: &str) -> Option<String> {
    Some(std::env::var_os(name)?.to_string_lossy().into_owned())
}

/// Returns the one of the [`LOCAL_ENDPOINTS`] at which the member of this machine runs.
///
/// An etcd on the second port may run beside a member that is down, and must not get its writes.
pub(super) async fn local_endpoint() -> Option<&'static str> {
    let (own, of_etcd) = LOCAL_ENDPOINTS.split_once(',')?;
    let address = own.strip_prefix("http://")?.parse().ok()?;
    if !matches!(timeout(PROBE_TIMEOUT, tcp::connect(&[address])).await, Ok(Err(_))) {
        return Some(own);
    }
    let client = Client::builder().build([of_etcd]).ok()?;
    let asked = client.send_raw(Method::GET, of_etcd, ("/v2/status", ""), bytes::Bytes::new());
    let status = timeout(PROBE_TIMEOUT, asked).await.ok()?.ok()?.ok()?.status();
    (status != StatusCode::NOT_FOUND).then_some(of_etcd)
}

/// What the user has set, for a command that uses HTTP.
#[derive(Clone, Copy)]
pub(super) struct Given<'a> {
    pub(super) flags: Lookup<'a>,
    pub(super) env: Lookup<'a>,
}

impl Given<'_> {
    /// Flags come before variables, and then the first of these spellings wins.
    fn find(
        self,
        spellings: impl Iterator<Item = &'static &'static str> + Clone,
    ) -> Option<(&'static str, String)> {
        let flags = spellings.clone().map(|name| (*name, (self.flags)(name)));
        let variables = spellings
            .filter(|name| !is_replaced_by_flags(name, self.flags))
            .map(|name| (*name, (self.env)(&variable(name))));
        flags
            .chain(variables)
            .find_map(|(name, value)| Some((name, value.filter(|value| !value.is_empty())?)))
    }

    /// The spelling of v2 wins, because released commands have ignored the other one.
    pub(super) fn get(self, setting: &Setting) -> Option<String> {
        self.find(setting.spellings.iter().rev()).map(|(_, value)| value)
    }

    /// Splits a list. With the TLS settings of the v3 tool, an endpoint without a scheme uses TLS, as there.
    pub(super) fn endpoints(self, list: &str) -> Vec<String> {
        let is_v3 = |setting: &Setting| {
            self.find(setting.spellings.iter().rev()).is_some_and(|(name, _)| name == setting.spellings[0])
        };
        let asks_for_tls = (self.env)("ETCDCTL_INSECURE_TRANSPORT").is_some_and(|text| is_false(&text));
        let scheme = if is_v3(&CA) || is_v3(&CERT) || asks_for_tls { "https://" } else { "" };
        user_input::endpoint_names(list)
            .map(|name| if name.contains("://") { name } else { format!("{scheme}{name}") })
            .collect()
    }

    /// The user and its password. `ask` is called if no setting has the password.
    pub(super) fn login<E>(
        self,
        ask: impl FnOnce() -> Result<String, E>,
        invalid: impl Fn(String) -> E,
    ) -> Result<Option<(String, Password)>, E> {
        if let Some(path) = self.get(&PASSWORD_FILE) {
            let (user, given) =
                (self.get(&USER).unwrap_or_default(), self.get(&PASSWORD).unwrap_or_default());
            let password = password::of_file(&path, &user, &given).map_err(invalid)?;
            return Ok(Some((user, password)));
        }
        let Some((user, password)) = self.user() else { return Ok(None) };
        let password = password.map_or_else(ask, Ok)?;
        password::check_login(&user, &password).map_err(invalid)?;
        Ok(Some((user, password.into())))
    }

    /// The user, and its password unless that must be asked for.
    pub(super) fn user(self) -> Option<(String, Option<String>)> {
        let (spelling, user) = self.find(USER.spellings.iter().rev())?;
        Some(match (user.split_once(':'), self.get(&PASSWORD)) {
            // Only a user of v3 can have a colon in its name.
            (Some((name, password)), given) if given.is_none() || spelling != "user" => {
                (name.to_owned(), Some(password.to_owned()))
            }
            (_, given) => (user, given),
        })
    }
}

/// The flags of [`SETTINGS`], except those that the command has for another purpose.
pub(crate) struct ConnectionArgs {
    flags: BTreeMap<&'static str, String>,
    asked_password: OnceCell<String>,
}

fn id(flag: &str) -> String {
    format!("connection {flag}")
}

impl clap::Args for ConnectionArgs {
    fn augment_args(mut command: Command) -> Command {
        for Setting { spellings, value_name, help } in SETTINGS {
            let is_taken = |name: &str| {
                command.get_arguments().any(|arg| {
                    arg.get_long() == Some(name)
                        || arg.get_all_aliases().is_some_and(|all| all.contains(&name))
                })
            };
            let free: Vec<&str> = spellings.iter().copied().filter(|name| !is_taken(name)).collect();
            for (position, name) in free.into_iter().enumerate() {
                let arg = Arg::new(id(name)).long(name).value_name(value_name).hide(position > 0);
                let action =
                    if spellings == ENDPOINTS.spellings { ArgAction::Append } else { ArgAction::Set };
                let arg = arg.action(action).short((name == "username").then_some('u'));
                command = command.arg(arg.help(format!("{help} [env: {}]", variable(name))));
            }
        }
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for ConnectionArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = |name: &&'static str| {
            let values: Vec<String> = matches.try_get_many(&id(name)).ok()??.cloned().collect();
            Some((*name, values.join(",")))
        };
        let flags = SETTINGS.iter().flat_map(|setting| setting.spellings).filter_map(given).collect();
        Ok(Self { flags, asked_password: OnceCell::new() })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Shows no password.
impl std::fmt::Debug for ConnectionArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.flags.keys()).finish()
    }
}

impl ConnectionArgs {
    fn with_given<T>(&self, read: impl FnOnce(Given<'_>) -> T) -> T {
        read(Given { flags: &|name| self.flags.get(name).cloned(), env: &environment })
    }

    pub(crate) fn client(&self) -> Result<Client, Error> {
        self.client_of(&[self.endpoints()?])
    }

    /// Like [`Self::client`], but without `--user`.
    pub(crate) fn guest(&self) -> Result<Client, Error> {
        self.guest_of(&[self.endpoints()?])
    }

    fn endpoints(&self) -> Result<String, Error> {
        const DOMAIN: &str = "ETCDCTL_DISCOVERY_SRV";
        match self.with_given(|given| given.find(ENDPOINTS.spellings.iter())) {
            Some((_, list)) => Ok(list),
            // The member on this machine may belong to another cluster.
            None if environment(DOMAIN).is_some_and(|domain| !domain.is_empty()) => Err(
                Error::InvalidConfig(format!("only ctl and v2 use {DOMAIN}; this command needs --endpoints")),
            ),
            None => Ok(DEFAULT_ENDPOINT.to_owned()),
        }
    }

    /// Asks only once.
    fn ask_for_password(&self) -> Result<String, Error> {
        if let Some(password) = self.asked_password.get() {
            return Ok(password.clone());
        }
        let asked = password::ask_for_login();
        let password = asked.map_err(|failure| Error::InvalidConfig(failure.stderr.trim_end().to_owned()))?;
        Ok(self.asked_password.get_or_init(|| password).clone())
    }

    /// Creates a client with other endpoints.
    pub(crate) fn client_of(&self, endpoints: &[String]) -> Result<Client, Error> {
        self.build(endpoints, true)
    }

    /// Like [`Self::client_of`], but without `--user`.
    pub(crate) fn guest_of(&self, endpoints: &[String]) -> Result<Client, Error> {
        self.build(endpoints, false)
    }

    fn build(&self, endpoints: &[String], logs_in: bool) -> Result<Client, Error> {
        self.with_given(|given| {
            let identity = match (given.get(&CERT), given.get(&KEY)) {
                (None, None) => None,
                (Some(certificate), Some(key)) => Some((certificate, key)),
                _ => return Err(Error::InvalidConfig("--cert and --key need each other".to_owned())),
            };
            let files = ClientFiles::read(given.get(&CA), identity, print_warning);
            let mut builder = Client::builder()
                .warn(print_warning)
                .tls_files(files.map_err(|error| Error::InvalidConfig(error.to_string()))?);
            if logs_in
                && let Some((name, password)) =
                    given.login(|| self.ask_for_password(), Error::InvalidConfig)?
            {
                builder = builder.login(name, password);
            }
            builder.build(given.endpoints(&endpoints.join(",")))
        })
    }

    /// These flags for a command line that is printed, without a password.
    pub(super) fn shown(&self) -> String {
        let shown = self.flags.iter().filter(|(name, _)| **name != "password").map(|(name, value)| {
            let value = if USER.spellings.contains(name) {
                value.split(':').next().unwrap_or_default().to_owned()
            } else if ENDPOINTS.spellings.contains(name) {
                crate::text::mask_passwords([value])
            } else {
                value.clone()
            };
            [" --", name, " ", &crate::text::quoted(value)].concat()
        });
        shown.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser as _;

    #[derive(clap::Parser)]
    struct Command {
        #[command(flatten)]
        connection: ConnectionArgs,
    }

    fn client(arguments: &[&str]) -> Result<Client, Error> {
        let words = std::iter::once("test").chain(arguments.iter().copied());
        Command::try_parse_from(words).unwrap().connection.client()
    }

    #[test]
    fn empty_options_count_as_missing() {
        let empty = client(&["--endpoints=", "--ca-file=", "--cert-file=", "--key-file=", "--username="]);
        assert_eq!(empty.unwrap().endpoints(), [DEFAULT_ENDPOINT]);
        assert_eq!(
            client(&["--endpoints=http://a, ,http://b,"]).unwrap().endpoints(),
            ["http://a", "http://b"]
        );
    }

    #[test]
    fn a_flag_in_either_spelling_wins_over_all_variables() {
        let env = |name: &str| {
            ["ETCDCTL_CA_FILE", "ETCDCTL_CACERT", "ETCDCTL_USER", "ETCDCTL_PASSWORD"]
                .contains(&name)
                .then(|| name.to_owned())
        };
        for (flag, authority, endpoint) in
            [("", "ETCDCTL_CA_FILE", "h:1"), ("ca-file", "flag", "h:1"), ("cacert", "flag", "https://h:1")]
        {
            let given = Given { flags: &|name| (name == flag).then(|| "flag".to_owned()), env: &env };
            assert_eq!(given.get(&CA).unwrap(), authority);
            assert_eq!(given.endpoints("\"h:1, http://h:2\""), [endpoint, "http://h:2"]);
            assert_eq!(given.user(), Some(("ETCDCTL_USER".to_owned(), Some("ETCDCTL_PASSWORD".to_owned()))));
        }
    }

    #[test]
    fn certificate_files_are_checked() {
        assert!(client(&["--cert-file=/dev/null"]).unwrap_err().to_string().contains("need each other"));
        assert!(client(&["--ca-file=/none"]).unwrap_err().to_string().contains("/none: No such file"));
    }
}
