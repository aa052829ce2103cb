//! The command line of `quorate cert`.

use super::directory::{CertDirectory, ENVIRONMENT_FILE, Issued, SETTINGS, setting};
use super::error::CertError;
use super::files;
use super::names::{self, AUTHORITIES, Member};
use super::records::{Record, Usage};
use crate::tools::tool::{Failure, Tool, print};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use clap::{Parser, Subcommand};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use time::Duration;

/// The arguments after `quorate cert`.
#[derive(Debug, Parser)]
#[command(
    name = "quorate cert",
    disable_help_subcommand = true,
    about = "Create a cluster secret or TLS certificates.",
    after_help = "Example: a cluster of three members, and a client:\n\n  \
                  quorate cert member n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3\n  \
                  quorate cert client admin\n\n\
                  Exit status: 0 success, 1 failure, 2 wrong arguments."
)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
    /// The certificate directory
    #[arg(long, global = true, value_name = "DIR", default_value = "certs")]
    dir: PathBuf,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Print a new secret for -cluster-secret-file. With it, the members need no certificates.
    ///
    /// If the output is a file, only its owner and its group can read it afterwards.
    Secret,
    /// Create member certificates. The first run also creates the CAs that sign them.
    ///
    /// An existing member gets new certificates for the given hosts, and keeps its keys.
    Member {
        /// Name of the member, and the hosts in its URLs: addresses or DNS names. Without hosts, the name is the host
        #[arg(required = true, value_name = "NAME=HOST[,HOST]", value_parser = names::member)]
        members: Vec<Member>,
        #[command(flatten)]
        validity: Validity,
        /// Where the files will be on the member's machine
        #[arg(long, value_name = "DIR", default_value = "/etc/quorate/tls")]
        install_dir: PathBuf,
    },
    /// Create client certificates.
    Client {
        #[arg(required = true, value_name = "NAME", value_parser = names::name)]
        names: Vec<String>,
        #[command(flatten)]
        validity: Validity,
    },
    /// Replace certificates before they expire. The keys stay the same.
    Renew {
        /// Members and clients. Without names, all certificates are renewed
        #[arg(value_name = "NAME")]
        names: Vec<String>,
        #[command(flatten)]
        validity: Validity,
    },
    /// Revoke member or client certificates, and delete the local copies of their keys.
    Revoke {
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// List the members and clients that have a certificate.
    List,
}

#[derive(Debug, clap::Args)]
struct Validity {
    /// Days until the certificates expire. Some clients accept at most 825
    #[arg(long, value_name = "N", default_value_t = 825, value_parser = clap::value_parser!(i64).range(1..=3650))]
    days: i64,
}

impl Validity {
    fn duration(&self) -> Duration {
        Duration::days(self.days)
    }
}

impl Tool for Args {
    async fn execute(self) -> Result<(), Failure> {
        if matches!(self.action, Action::Secret) {
            let advice = "cannot hide the output file from other users";
            files::hide_stdout().map_err(|error| format!("{advice}: {error}"))?;
        }
        Ok(print(&execute(&self)?)?)
    }
}

/// Executes a command, and returns the text for the user.
fn execute(args: &Args) -> Result<String, CertError> {
    // Only new members may need new authorities. For other commands, a missing directory is a mistake.
    let open = || CertDirectory::open(&args.dir);
    Ok(match &args.action {
        Action::Secret => BASE64_URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>()) + "\n",
        Action::Member { members, validity, install_dir } => {
            let mut certs = CertDirectory::create(&args.dir)?;
            let news = if certs.is_new() { about_new_authorities(&args.dir) } else { String::new() };
            let issue = |member| certs.issue_member(member, validity.duration(), install_dir);
            let issued = members.iter().map(issue).collect::<Result<Vec<_>, _>>()?;
            news + &list(&issued) + &how_to_install(&args.dir, install_dir)
        }
        Action::Client { names, validity } => {
            let mut certs = open()?;
            let issue = |name: &String| certs.issue_client(name, validity.duration());
            let issued = names.iter().map(issue).collect::<Result<Vec<_>, _>>()?;
            list(&issued) + &how_to_connect(&issued)
        }
        Action::Renew { names, validity } => {
            let issued = open()?.renew(names, validity.duration())?;
            list(&issued)
                + "\nCopy the files *.crt, *.key and *.crl to their machines again. Members load them without a restart.\n"
        }
        Action::Revoke { names } => {
            let mut text = format!("Revoked: {}\n", names.join(", "));
            let members = open()?.revoke(names)?;
            if !members.is_empty() {
                text += "\nMembers accept these certificates until they have the new revocation lists. Copy to each member:\n\n";
            }
            for dir in members {
                let _ = writeln!(text, "  {0}/ca.crl {0}/peer-ca.crl", dir.display());
            }
            text
        }
        Action::List => open()?.current().into_iter().map(describe).collect(),
    })
}

fn describe(record: &Record) -> String {
    let kind = match record.usage {
        Usage::Client => "client".to_owned(),
        Usage::Server | Usage::Peer => format!("member at {}", record.hosts.join(", ")),
    };
    format!("{}: {kind}, valid until {}\n", record.name, record.expiry().date())
}

fn list(issued: &[Issued]) -> String {
    let line = |Issued { name, dir, expires }: &Issued| {
        format!("{}: certificates of {name}, valid until {}\n", dir.display(), expires.date())
    };
    issued.iter().map(line).collect()
}

fn about_new_authorities(dir: &Path) -> String {
    format!(
        "Created new CAs in {}. An existing cluster refuses their certificates: for that, use its directory with --dir.\n\n",
        dir.join(AUTHORITIES).display()
    )
}

fn how_to_install(dir: &Path, install_dir: &Path) -> String {
    let flags = SETTINGS.map(|(flag, value)| match value {
        "true" => format!("-{flag}"),
        _ => format!("-{flag} {}", setting(value, install_dir)),
    });
    let install = install_dir.display();
    format!(
        "\nCopy each member's files *.crt, *.key and *.crl to {install} on its machine. They must belong to the user of the server.\n\
         To switch all ports and commands of a machine to TLS, also copy {ENVIRONMENT_FILE}, and start the member with its variables,\n\
         or with these flags:\n\n  {}\n\n\
         {} contains the keys of the authorities. Keep it secret, and back it up.\n",
        flags.join(" \\\n  "),
        dir.join(AUTHORITIES).display(),
    )
}

fn how_to_connect(issued: &[Issued]) -> String {
    let Some(Issued { dir, .. }) = issued.first() else { return String::new() };
    let dir = dir.display();
    format!(
        "\nExamples:\n\n  \
         quorate ctl --endpoints https://HOST:4001 --cacert {dir}/ca.crt --cert {dir}/client.crt --key {dir}/client.key member list\n  \
         curl --cacert {dir}/ca.crt --cert {dir}/client.crt --key {dir}/client.key https://HOST:4001/v2/keys\n"
    )
}
