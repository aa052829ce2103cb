//! What a machine keeps while its role changes.

use super::protocol::{JoinAnswer, JoinRequest, Verdict};
use super::steps::{Action, Question, Settings};
use super::token::TokenOwner;
use crate::replica::Probation;
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Clone, Debug)]
pub(super) struct Knowledge {
    pub(super) settings: Settings,
    pub(super) request: JoinRequest,
    /// One peer URL of each founder, if the machine has a list instead of a token.
    pub(super) list: Vec<String>,
    /// The names of those founders, by that URL. Only for messages.
    pub(super) names: BTreeMap<String, String>,
    /// The id that the data directory has stored for a registration at the token.
    pub(super) stored_id: Option<u64>,
    /// The operator has said that the cluster of the list exists.
    pub(super) only_joins: bool,
    /// The peer URLs in the last good list of the members.
    member_urls: Vec<String>,
    /// The peer URLs to which the token, or a caller, last led.
    token_urls: Vec<String>,
    /// The peer URLs of a leader that has called this machine, and when it last did.
    pub(super) caller: Option<(Vec<String>, Duration)>,
    /// A member has proved that `request.cluster` runs. A token of another cluster no longer counts.
    pub(super) has_met_cluster: bool,
    /// It lasts once per process, whether that begins as a member or as a forwarder.
    pub(super) probation: Probation,
    /// What the machine waits for, or why the cluster refuses it. Empty if all is well.
    pub(super) problem: String,
}

impl Knowledge {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            settings,
            request: JoinRequest::default(),
            list: Vec::new(),
            names: BTreeMap::new(),
            stored_id: None,
            only_joins: false,
            member_urls: Vec::new(),
            token_urls: Vec::new(),
            caller: None,
            has_met_cluster: false,
            probation: Probation::default(),
            problem: String::new(),
        }
    }

    /// Sets what the machine says about itself in each question.
    pub(super) fn set_request(&mut self, request: JoinRequest) {
        let is_on_list = self.list.iter().any(|url| request.peer_urls.contains(url));
        self.request = JoinRequest { is_on_list, ..request };
    }

    /// Names the machine with this peer URL for an operator.
    pub(super) fn describe(&self, url: &str) -> String {
        self.names.get(url).map_or_else(|| url.to_owned(), |name| format!("{name} at {url}"))
    }

    pub(super) fn timeouts(&self, count: u32) -> Duration {
        self.settings.election_timeout * count
    }

    /// The peer URLs of all other machines that may be members.
    pub(super) fn urls(&self) -> Vec<String> {
        let mut urls = [&self.member_urls[..], &self.token_urls[..], &self.list[..]].concat();
        urls.retain(|url| !self.request.peer_urls.contains(url));
        urls.sort_unstable();
        urls.dedup();
        urls
    }

    pub(super) fn is_at_token(&self, url: &String) -> bool {
        self.token_urls.contains(url)
    }

    pub(super) fn knows_addresses(&self) -> bool {
        self.settings.has_peers || !self.urls().is_empty()
    }

    pub(super) fn learn_members(&mut self, urls: Vec<String>) {
        self.member_urls = urls;
    }

    /// Only if no member answers, because the caller may be a copy on which an operator rehearses a recovery.
    pub(super) fn learn_caller(&mut self) {
        if let Some((urls, _)) = &self.caller {
            self.token_urls.clone_from(urls);
        }
    }

    pub(super) fn learn_token(&mut self, owner: &TokenOwner) {
        if !self.has_met_cluster {
            self.request.cluster = Some(owner.id);
        }
        if self.request.cluster == Some(owner.id) {
            self.token_urls = owner.peer_urls();
        }
    }

    pub(super) fn learn_answer(&mut self, answer: &JoinAnswer) {
        (self.request.cluster, self.has_met_cluster) = (Some(answer.cluster), true);
        // A member without a quorum may have an old list.
        if self.member_urls.is_empty() || (answer.is_decision() && !answer.is_unwell) {
            self.member_urls = answer.peer_urls();
        }
    }

    /// Asks all addresses in turn, without a limit.
    pub(super) fn question(&self) -> Question {
        let needs_entry =
            self.settings.can_forward && !self.probation.is_over() && !self.probation.has_begun();
        let request = JoinRequest { needs_entry, ..self.request.clone() };
        Question { request, urls: self.urls(), with_peers: true, at_once: false, limit: None }
    }

    pub(super) fn ask_all(&self) -> Action {
        Action::Ask(Box::new(self.question()))
    }

    /// Takes an answer to [`Self::question`] for the probation. Returns whether the machine may begin to forward.
    pub(super) fn may_forward(&mut self, answer: &JoinAnswer) -> bool {
        if !matches!(answer.verdict, Verdict::Full { .. }) {
            return false;
        }
        self.probation.begin(answer.applied);
        self.probation.observe(answer.safety);
        if !self.probation.is_over() {
            self.problem = Probation::describe(answer.safety, &answer.member_infos());
        }
        self.probation.is_over()
    }
}
