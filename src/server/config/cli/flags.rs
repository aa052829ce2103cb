//! Reads the command line, the environment and the configuration file.

use super::draft::Draft;
use super::setting::{Setting, Source, boolean, suggestion};
use super::{file, help, report, secret, table};
use crate::server::config::Config;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// The command that the command line requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Invocation {
    /// Run a member. The warnings should be shown to the user.
    Serve(Box<Config>, Vec<String>),
    /// Print the configuration of a member, and check it. The warnings should be shown to the user.
    ShowConfig(String, Box<Config>, Vec<String>),
    /// Print the usage, and then this description of the flags.
    Help(String),
    /// Print the version.
    Version,
}

/// An invalid command line or environment. The message is one line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UsageError(String);

/// Reads a text file.
pub type ReadFile<'a> = dyn Fn(&Path) -> io::Result<String> + 'a;

/// Reads the command line (without the name of the program), the variables `ETCD_*` of the
/// environment, and the configuration file that they name.
pub fn parse<A, E>(args: A, env: E, read_file: &ReadFile<'_>) -> Result<Invocation, UsageError>
where
    A: IntoIterator<Item = String>,
    E: IntoIterator<Item = (String, String)>,
{
    let args: Vec<String> = args.into_iter().collect();
    let inputs = Inputs { env: env.into_iter().collect(), read_file, defaults: Config::for_operator() };
    match args.split_first() {
        Some((word, rest)) if word == "config" => inputs.show_config(rest),
        _ => inputs.serve(&args),
    }
    .map_err(UsageError)
}

/// Like [`parse`], for the program `etcd` of the edition for etcd 3. It only runs a member.
pub fn parse_as_etcd3(
    args: &[String],
    env: impl IntoIterator<Item = (String, String)>,
    read_file: &ReadFile<'_>,
) -> Result<Invocation, UsageError> {
    let inputs = Inputs { env: env.into_iter().collect(), read_file, defaults: Config::etcd3() };
    match args.split_first() {
        Some((word, rest)) if word == "config" => inputs.show_config(rest),
        Some((word, _)) if word == "grpc-proxy" => {
            Err(format!("{word} is not supported: use a load balancer, or the program of etcd"))
        }
        _ => inputs.serve(args),
    }
    .map_err(UsageError)
}

const EMPTY_TOKEN: &str =
    "-discovery is empty: set it to a discovery URL, or remove it for a member that runs alone";

/// Programs use these names of etcd 0.4 for the addresses of their etcd, and etcd 3 ignores them.
fn drop_variables_of_clients(settings: &mut Vec<Setting>, warnings: &mut Vec<String>) {
    let is_token = |setting: &Setting| {
        ["discovery", "discovery-token"].contains(&setting.flag.name) && !setting.value.is_empty()
    };
    let has_token = settings.iter().any(is_token);
    settings.retain(|setting| {
        let Source::Variable(name) = &setting.source else { return true };
        let is_of_client = match setting.flag.name {
            "addr" if setting.value.is_empty() => false,
            // A URL, or anything else that is not the address of one member, such as a list.
            "addr" => setting.value.contains("://") || setting.apply(&mut Draft::default()).is_err(),
            "peers" => !has_token,
            _ => false,
        };
        warnings.extend(
            is_of_client.then(|| format!("{name} is ignored, as in etcd 3: unset it for the member")),
        );
        !is_of_client
    });
}

/// Where settings come from, besides the command line.
struct Inputs<'a> {
    env: BTreeMap<String, String>,
    read_file: &'a ReadFile<'a>,
    defaults: Config,
}

/// A command line with flags of a member.
enum CommandLine {
    Settings(Vec<Setting>),
    /// The command line requests something else, such as the help text.
    Other(Invocation),
}

impl Inputs<'_> {
    fn serve(&self, args: &[String]) -> Result<Invocation, String> {
        let mut warnings = Vec::new();
        Ok(match command_line(args, &self.defaults, &mut warnings)? {
            CommandLine::Settings(settings) => {
                let (config, _) = self.resolve(settings, &mut warnings)?;
                Invocation::Serve(Box::new(config), warnings)
            }
            CommandLine::Other(invocation) => invocation,
        })
    }

    fn show_config(&self, args: &[String]) -> Result<Invocation, String> {
        let mut warnings = Vec::new();
        Ok(match command_line(args, &self.defaults, &mut warnings)? {
            CommandLine::Settings(settings) => {
                let (config, settings) = self.resolve(settings, &mut warnings)?;
                let text = report::text(&config, &self.defaults, &settings);
                Invocation::ShowConfig(text, Box::new(config), warnings)
            }
            CommandLine::Other(invocation) => invocation,
        })
    }

    /// Adds the settings of the configuration file and the environment, and returns the configuration.
    fn resolve(
        &self,
        command_line: Vec<Setting>,
        warnings: &mut Vec<String>,
    ) -> Result<(Config, Vec<Setting>), String> {
        let mut variables = self.variables(warnings);
        let is_config_file =
            |setting: &&Setting| setting.flag.name == "config-file" && !setting.value.is_empty();
        let mut file = match command_line.iter().chain(&variables).find(is_config_file) {
            Some(setting) => self.read_config_file(Path::new(&setting.value))?,
            None => file::Content::default(),
        };
        let mut settings = command_line;
        warnings.append(&mut file.warnings);
        if file.is_cloud_config {
            add_missing(&mut settings, take_join_settings(&mut variables), warnings);
        }
        add_missing(&mut settings, file.settings, warnings);
        add_missing(&mut settings, variables, warnings);
        let mut draft =
            Draft { config: self.defaults.clone(), warnings: std::mem::take(warnings), ..Draft::default() };
        draft.config.initial_cluster_error = file.misplaced;
        if self.defaults.is_etcd3 {
            drop_variables_of_clients(&mut settings, &mut draft.warnings);
        }
        for setting in settings.iter().filter(|setting| !setting.value.is_empty()) {
            setting.apply(&mut draft)?;
        }
        match settings.iter().find(|setting| setting.flag.name == secret::FLAG && !setting.value.is_empty()) {
            Some(setting) => {
                let text = (self.read_file)(Path::new(&setting.value));
                draft.config.cluster_secret =
                    Some(text.map_err(|error| secret::unreadable(setting, &error))?);
            }
            None if file.has_empty_secret => return Err(secret::EMPTY.to_owned()),
            None => secret::check_missing(&settings, &self.env, &mut draft.warnings)?,
        }
        let config;
        (config, *warnings) = draft.resolve();
        if !config.has_other_bootstrap() && !config.discovery_v3.is_set() && self.has_empty_token(&settings) {
            return Err(EMPTY_TOKEN.to_owned());
        }
        config.validate().map_err(|error| error.to_string())?;
        warnings.extend(config.warnings());
        Ok((config, settings))
    }

    /// Whether a script has probably failed to get a token. Many configuration files have an empty `discovery:`.
    fn has_empty_token(&self, settings: &[Setting]) -> bool {
        let is_empty_flag = |setting: &Setting| {
            setting.flag.name == "discovery"
                && setting.value.is_empty()
                && matches!(setting.source, Source::Flag(_))
        };
        settings.iter().any(is_empty_flag)
            || self.env.get("ETCD_DISCOVERY").is_some_and(|url| url.trim().is_empty())
    }

    /// Returns the settings in environment variables.
    fn variables(&self, warnings: &mut Vec<String>) -> Vec<Setting> {
        // Set in many systemd units for etcd, but irrelevant here.
        const IGNORED: [&str; 1] = ["ETCD_UNSUPPORTED_ARCH"];
        let is_setting = |(name, value): &(&String, &String)| {
            name.starts_with("ETCD_") && !value.trim().is_empty() && !IGNORED.contains(&name.as_str())
        };
        let mut env: BTreeMap<&String, &String> = self.env.iter().filter(is_setting).collect();
        let mut settings = Vec::new();
        for flag in table::all() {
            let found: Vec<(String, &String)> = flag
                .variable_names()
                .filter_map(|name| env.remove(&name).map(|value| (name, value)))
                .collect();
            if let Some((name, value)) = found.into_iter().next() {
                settings.push(Setting {
                    flag,
                    source: Source::Variable(name),
                    value: value.trim().to_owned(),
                });
            }
        }
        // The warning does not contain the value, which may be a secret of another program.
        warnings.extend(
            env.into_keys()
                .map(|name| format!("unrecognized environment variable {name}: correct or unset it")),
        );
        settings
    }

    fn read_config_file(&self, path: &Path) -> Result<file::Content, String> {
        let text = (self.read_file)(path)
            .map_err(|error| format!("cannot read -config-file {}: {error}", path.display()))?;
        let address = |name: &str| {
            let in_environment = self.env.get(name).filter(|value| !value.is_empty()).cloned();
            in_environment.or_else(|| {
                let text = (self.read_file)(Path::new("/etc/environment")).ok()?;
                file::variable(&text, name)
            })
        };
        file::read(path, &text, &address)
    }
}

/// Takes the variables that `etcdctl member add` prints about the cluster. They have priority over a
/// cloud-config, which describes the cluster as it was founded.
fn take_join_settings(variables: &mut Vec<Setting>) -> Vec<Setting> {
    const STATE: &str = "initial-cluster-state";
    let joins = variables.iter().any(|setting| setting.flag.name == STATE && setting.value == "existing");
    variables
        .extract_if(.., |setting| joins && [STATE, "initial-cluster"].contains(&setting.flag.name))
        .collect()
}

/// Adds the settings whose flags are not set yet. The others have a lower priority.
fn add_missing(settings: &mut Vec<Setting>, others: Vec<Setting>, warnings: &mut Vec<String>) {
    for other in others {
        match settings.iter().find(|setting| setting.flag.name == other.flag.name) {
            None => settings.push(other),
            Some(setting) => {
                // Users of etcd expect flags to override variables, but not the file.
                let is_file = |source: &Source| matches!(source, Source::File { .. });
                if setting.value != other.value && (is_file(&setting.source) || is_file(&other.source)) {
                    warnings.push(format!(
                        "{} has priority over {}: remove one of them",
                        setting.described(),
                        other.described()
                    ));
                }
            }
        }
    }
}

/// Reads the flags of a member. If a flag is repeated, its last value takes effect.
fn command_line(
    args: &[String],
    defaults: &Config,
    warnings: &mut Vec<String>,
) -> Result<CommandLine, String> {
    let mut settings: Vec<Setting> = Vec::new();
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        if arg == "--" && args.len() == 0 {
            break;
        }
        let Some(name) =
            arg.strip_prefix("--").or_else(|| arg.strip_prefix('-')).filter(|name| !name.is_empty())
        else {
            let may_be_secret = settings.last().is_some_and(|before| before.flag.name == secret::FLAG);
            let word =
                if may_be_secret { format!("the word after -{}", secret::FLAG) } else { format!("{arg:?}") };
            return Err(format!("{word} is not a flag{}", boolean_hint(arg, settings.last())));
        };
        let (name, inline) = match name.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (name, None),
        };
        match name {
            "h" | "help" => return Ok(CommandLine::Other(Invocation::Help(help::short(defaults)))),
            "help-all" => return Ok(CommandLine::Other(Invocation::Help(help::complete(defaults)))),
            "version" => return Ok(CommandLine::Other(Invocation::Version)),
            _ => {}
        }
        let Some((flag, alias)) = table::find(name) else {
            let known = table::all().map(|flag| flag.name);
            let hint = suggestion(name, "-", known);
            let see = if hint.is_empty() { "; see" } else { " See" };
            return Err(format!("unknown flag -{name}{hint}{see} --help-all"));
        };
        if let Some(old) = alias {
            warnings.push(format!("[deprecated] use -{}, not -{old}", flag.name));
        }
        let value = match inline {
            Some(value) => value,
            None if flag.is_boolean() => "true".to_owned(),
            None => {
                let value = args.next().cloned();
                value.ok_or_else(|| format!("flag needs an argument: -{name} {}", flag.value))?
            }
        };
        settings.retain(|setting| setting.flag.name != flag.name);
        settings.push(Setting { flag, source: Source::Flag(name.to_owned()), value });
    }
    Ok(CommandLine::Settings(settings))
}

/// A hint for the common mistake `-flag false`: the value of a boolean flag must follow after "=".
fn boolean_hint(arg: &str, before: Option<&Setting>) -> String {
    match before {
        Some(Setting { flag, .. }) if flag.is_boolean() && boolean(arg).is_ok() => {
            format!(", write -{}={arg}", flag.name)
        }
        _ => "; see --help".to_owned(),
    }
}
