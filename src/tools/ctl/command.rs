//! The description of a command, and what it gets when it runs.

use super::cluster::Cluster;
use super::error::Result;
use super::line::Line;
use super::methods::{Method, Reply};
use super::printer::Printer;
use super::settings::{self, Defaults, Settings};
use crate::net::resolver;
use crate::tools::cli::flags::Flag;
use futures_util::future::LocalBoxFuture;
use std::ops::RangeInclusive;
use std::rc::Rc;

/// Any number of arguments.
pub(super) const MANY: usize = usize::MAX;

type Run = for<'a> fn(&'a Context<'a>) -> LocalBoxFuture<'a, Result>;

pub(super) enum Action {
    Run(Run),
    Group(&'static [Command]),
    /// `quorate utl` has this command, and parses its line.
    Offline,
    /// Prints completions, which need the table of all commands.
    Completion,
}

pub(super) struct Command {
    /// The name, and the arguments as the help shows them.
    pub(super) usage: &'static str,
    pub(super) summary: &'static str,
    /// The end of the help.
    pub(super) notes: &'static str,
    /// The allowed numbers of arguments.
    pub(super) counts: RangeInclusive<usize>,
    /// The flags of a group also apply to its commands, and have variables.
    pub(super) flags: &'static [Flag],
    pub(super) action: Action,
}

impl Command {
    pub(super) const fn new(
        usage: &'static str,
        counts: RangeInclusive<usize>,
        summary: &'static str,
        run: Run,
    ) -> Self {
        Self { usage, summary, notes: "", counts, flags: &[], action: Action::Run(run) }
    }

    pub(super) const fn group(name: &'static str, summary: &'static str, commands: &'static [Self]) -> Self {
        Self { usage: name, summary, notes: "", counts: 0..=0, flags: &[], action: Action::Group(commands) }
    }

    pub(super) const fn offline(usage: &'static str, summary: &'static str) -> Self {
        Self { action: Action::Offline, ..Self::group(usage, summary, &[]) }
    }

    pub(super) const fn completion(usage: &'static str, summary: &'static str) -> Self {
        Self { action: Action::Completion, ..Self::group(usage, summary, &[]) }
    }

    pub(super) const fn flags(self, flags: &'static [Flag]) -> Self {
        Self { flags, ..self }
    }

    pub(super) const fn notes(self, notes: &'static str) -> Self {
        Self { notes, ..self }
    }

    pub(super) fn name(&self) -> &'static str {
        self.usage.split(' ').next().unwrap_or_default()
    }
}

pub(super) struct Context<'a> {
    pub(super) line: Line,
    pub(super) defaults: Defaults<'a>,
    pub(super) printer: Printer,
}

impl Context<'_> {
    pub(super) fn printer(&self) -> Printer {
        self.printer.clone()
    }

    /// Returns a client for the endpoints of the user.
    pub(super) fn cluster(&self) -> LocalBoxFuture<'_, Result<Cluster>> {
        self.connect(false)
    }

    /// Like [`Self::cluster`], for a command that runs for long. The client learns of new members.
    pub(super) fn lasting_cluster(&self) -> LocalBoxFuture<'_, Result<Cluster>> {
        self.connect(true)
    }

    fn connect(&self, is_lasting: bool) -> LocalBoxFuture<'_, Result<Cluster>> {
        Box::pin(async move {
            let names = settings::endpoint_names(&self.line, self.defaults).await?;
            let settings = Rc::new(Settings::new(&self.line, &names)?);
            let cluster = Cluster::new(settings, &names, is_lasting)?;
            // A silent name server would use up the default timeout. A timeout of the user includes the lookup.
            if cluster.settings.command_timeout.is_none() {
                let urls: Vec<_> = cluster.endpoints.iter().map(|endpoint| endpoint.url.clone()).collect();
                resolver::await_first_answer(&urls).await;
            }
            Ok(cluster)
        })
    }

    /// Makes the only call of a command.
    pub(super) fn call(
        &self,
        method: Method,
        request: &impl prost::Message,
    ) -> LocalBoxFuture<'_, Result<Reply>> {
        self.call_encoded(method, request.encode_to_vec())
    }

    fn call_encoded(&self, method: Method, request: Vec<u8>) -> LocalBoxFuture<'_, Result<Reply>> {
        Box::pin(async move {
            let cluster = self.cluster().await?;
            let call = crate::v3_client::Call::encoded(method.path, method.kind, request.into());
            cluster.call_within(call, cluster.limit(method)).await
        })
    }
}
