//! Command line options for a connection to a cluster.

use crate::tls;
use crate::v2_client::{Client, Error};
use clap::Args;
use clap::builder::OsStringValueParser;
use std::ffi::OsString;
use std::path::Path;

const DEFAULT_ENDPOINT: &str = "http://127.0.0.1:4001";

/// The endpoints and certificates of a command that needs a running cluster. The options and variables have
/// the names that `etcdctl` uses, and empty ones count as missing.
#[derive(Debug, Args)]
pub(crate) struct ConnectionArgs {
    /// Client URLs of members. The first one that answers is used
    #[arg(
        long,
        visible_alias = "endpoint",
        value_name = "URL",
        value_delimiter = ',',
        env = "ETCDCTL_ENDPOINTS",
        default_value = DEFAULT_ENDPOINT
    )]
    endpoints: Vec<String>,
    #[command(flatten)]
    security: SecurityArgs,
}

/// The certificates and credentials of a command.
#[derive(Debug, Args)]
pub(crate) struct SecurityArgs {
    /// Trust the servers whose certificates this authority has signed, instead of those that the system trusts
    #[arg(long, value_name = "FILE", env = "ETCDCTL_CA_FILE", value_parser = OsStringValueParser::new())]
    ca_file: Option<OsString>,
    /// The certificate of this client
    #[arg(long, value_name = "FILE", env = "ETCDCTL_CERT_FILE", value_parser = OsStringValueParser::new())]
    cert_file: Option<OsString>,
    /// The private key of the certificate
    #[arg(long, value_name = "FILE", env = "ETCDCTL_KEY_FILE", value_parser = OsStringValueParser::new())]
    key_file: Option<OsString>,
    /// The user, if authentication is enabled
    #[arg(long, short, value_name = "USER:PASSWORD", env = "ETCDCTL_USERNAME", hide_env_values = true)]
    username: Option<String>,
}

impl ConnectionArgs {
    /// Creates a client with these options.
    pub(crate) fn client(&self) -> Result<Client, Error> {
        let mut endpoints: Vec<&str> = self.endpoints.iter().map(|endpoint| endpoint.trim()).collect();
        endpoints.retain(|endpoint| !endpoint.is_empty());
        self.security.client(if endpoints.is_empty() { &[DEFAULT_ENDPOINT] } else { &endpoints })
    }
}

impl SecurityArgs {
    /// Creates a client of the cluster with these endpoints.
    pub(crate) fn client<S: AsRef<str>>(&self, endpoints: &[S]) -> Result<Client, Error> {
        let mut builder = Client::builder();
        let invalid = |error: tls::TlsError| Error::InvalidConfig(error.to_string());
        if let Some(path) = path(self.ca_file.as_ref()) {
            builder = builder.ca_pem(tls::read_authorities(path).map_err(invalid)?);
        }
        builder = match (path(self.cert_file.as_ref()), path(self.key_file.as_ref())) {
            (None, None) => builder,
            (Some(certificate), Some(key)) => {
                let (certificate, key) = tls::read_identity(certificate, key).map_err(invalid)?;
                builder.identity_pem(certificate, key)
            }
            _ => return Err(Error::InvalidConfig("--cert-file and --key-file need each other".to_owned())),
        };
        if let Some(user) = self.username.as_deref().filter(|user| !user.is_empty()) {
            let (name, password) = user.split_once(':').unwrap_or((user, ""));
            builder = builder.credentials(name, password);
        }
        builder.build(endpoints)
    }
}

/// An empty name counts as missing.
fn path(name: Option<&OsString>) -> Option<&Path> {
    name.filter(|name| !name.is_empty()).map(Path::new)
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
    fn certificate_files_are_checked() {
        assert!(client(&["--cert-file=/dev/null"]).unwrap_err().to_string().contains("need each other"));
        assert!(client(&["--ca-file=/none"]).unwrap_err().to_string().contains("/none: No such file"));
    }
}
