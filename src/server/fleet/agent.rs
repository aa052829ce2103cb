//! Carries out the actions of a [`Machine`](crate::fleet::Machine): reads the token, asks members, and waits.

use super::client::JoinClient;
use super::proof::ProofKey;
use super::shared_machine::SharedMachine;
use super::shared_route::SharedRoute;
use crate::discovery::{self, DiscoveryError, DiscoveryRequest, DiscoveryService, Founders};
use crate::fleet::{Action, Event, JoinRequest, NoAnswer, OwnState, Refusal, Verdict};
use crate::member::handle::Handle;
use crate::member::ids;
use crate::replica::{COMMAND_VERSION, ChangeError, MemberInfo};
use crate::server::StartError;
use crate::server::config::Config;
use crate::server::start::join::{self, Joined, RETRY_INTERVAL};
use crate::server::start::strangers;
use crate::server::tls::TlsPorts;
use crate::storage::{Identity, Owner};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// What the process runs meanwhile.
#[derive(Clone, Copy)]
pub(super) enum Host<'a> {
    /// A start without data. `phase` says what it waits for.
    Starting {
        phase: &'a watch::Sender<String>,
        /// The ID that the data directory has stored for a registration.
        stored_id: Option<u64>,
        /// The machine has a backup, so it does not register as a founder.
        restores: bool,
    },
    /// `introduced` gets the peer URLs that the cluster lists, by member ID, whenever this member had to ask.
    Member {
        handle: &'a Handle,
        introduced: &'a watch::Sender<BTreeMap<u64, Vec<String>>>,
    },
    Forwarder(&'a SharedRoute),
}

/// Why the machine leaves its role.
pub(crate) enum Outcome {
    /// It is one of these founders at the token.
    Founders(Founders),
    /// No cluster runs, so it founds that of its list or its backup.
    MayFound,
    Joined(Joined),
    /// It can only join as a member that an operator has added; see [`Refusal::NotOffered`].
    NotOffered(String),
    /// The cluster is full with this many members.
    Forward(usize),
    Restart,
}

/// The connections of a machine that joins by itself.
#[derive(Clone)]
pub(crate) struct Agent {
    machine: SharedMachine,
    config: Config,
    /// `None` if the machine has a list.
    service: Option<DiscoveryService>,
    tls: TlsPorts,
    client: Arc<JoinClient>,
}

impl Agent {
    /// Returns `None` if the machine cannot join by itself.
    pub(crate) fn new(machine: &SharedMachine, config: &Config, tls: &TlsPorts) -> Option<Self> {
        let client = Arc::new(JoinClient::new(config, ProofKey::of_machine(config)?, tls));
        let service = config.discovery_service();
        Some(Self { machine: machine.clone(), config: config.clone(), service, tls: tls.clone(), client })
    }

    /// The token from which the founders derive their ids.
    pub(crate) fn token(&self) -> &str {
        self.service.as_ref().map_or(&self.config.initial_cluster_token, DiscoveryService::token)
    }

    /// Returns an agent for [`SharedMachine::keep_route`].
    pub(super) fn for_route(&self) -> Self {
        Self { machine: self.machine.keep_route(), ..self.clone() }
    }

    /// Lets a route find the other members without the discovery service, and no other cluster.
    pub(super) fn remember_members(&self, handle: &Handle) {
        if handle.is_running() {
            self.machine.remember_members(handle);
        } else if let Ok(Some(owner)) = Owner::of(&self.config.data_dir()) {
            let request =
                JoinRequest { cluster: Some(owner.cluster_id), id: owner.member_id, ..self.request() };
            self.machine.lock().resume(request);
        }
    }

    /// Waits until the cluster has formed, has admitted this machine, or is full. `own_id` is the ID that the
    /// data directory has stored.
    ///
    /// # Errors
    /// Neither the service nor a member answers, or the cluster refuses this machine.
    pub(crate) async fn seek(
        &self,
        phase: &watch::Sender<String>,
        own_id: u64,
    ) -> Result<Outcome, StartError> {
        self.seek_as(phase, own_id, self.founder_id(), false).await
    }

    /// Like [`Self::seek`], for a machine that would restore a backup, and get the ID `founder_id` by that.
    pub(crate) async fn seek_before_restore(
        &self,
        phase: &watch::Sender<String>,
        own_id: u64,
        founder_id: u64,
    ) -> Result<Outcome, StartError> {
        self.seek_as(phase, own_id, founder_id, true).await
    }

    async fn seek_as(
        &self,
        phase: &watch::Sender<String>,
        own_id: u64,
        founder_id: u64,
        restores: bool,
    ) -> Result<Outcome, StartError> {
        tracing::info!(
            url = self.service.as_ref().map(tracing::field::display),
            "looking for the other members"
        );
        let awaited =
            if self.service.is_some() { "the discovery service" } else { "the machines of the list" };
        phase.send_replace(format!("waiting for {awaited}"));
        let request = JoinRequest { id: own_id, derived_id: founder_id, ..self.request() };
        let stored_id = self.service.is_some().then_some(own_id);
        self.machine.lock().set_stored_id(stored_id);
        let action = self.machine.lock().seek(self.machine.now(), request, founder_id);
        self.run(Host::Starting { phase, stored_id, restores }, action).await
    }

    /// Keeps a running member in its cluster. Returns when the member should give way to a forwarder.
    pub(crate) async fn keep_listed(
        &self,
        identity: &Identity,
        handle: &Handle,
        introduced: &watch::Sender<BTreeMap<u64, Vec<String>>>,
    ) {
        let (cluster, id, incarnation) =
            (Some(identity.cluster_id), identity.member_id, identity.incarnation);
        let action = self.machine.lock().resume(JoinRequest { cluster, id, incarnation, ..self.request() });
        let outcome = self.run(Host::Member { handle, introduced }, action).await;
        assert!(matches!(outcome, Ok(Outcome::Forward(_))), "a member only changes into a forwarder");
    }

    fn request(&self) -> JoinRequest {
        JoinRequest {
            name: self.config.name.clone(),
            peer_urls: self.config.own_peer_urls(),
            command_version: COMMAND_VERSION,
            declines_vote: !self.config.may_vote,
            may_be_standby: self.config.standby,
            zone: self.config.zone.clone(),
            ..JoinRequest::default()
        }
    }

    fn founder_id(&self) -> u64 {
        ids::member_id(&self.config.own_peer_urls(), self.token())
    }

    /// Carries out actions until the machine leaves its role.
    pub(super) async fn run(&self, host: Host<'_>, mut action: Action) -> Result<Outcome, StartError> {
        let mut problem = String::new();
        loop {
            let event = match action {
                Action::Pause(time) => self.pause(host, time).await,
                Action::ReadToken { is_needed } => Event::Token(match &self.service {
                    Some(service) if is_needed => Ok(discovery::await_token(service, ids::cluster_id).await?),
                    Some(service) => {
                        discovery::read_token(service, ids::cluster_id, self.config.audience).await
                    }
                    None => Err("this machine has a list instead of a token".to_owned()),
                }),
                Action::Ask(question) => {
                    let mut event = self.client.ask(*question).await;
                    if let (Host::Forwarder(shared), Event::Answered { url, answer, paths }) =
                        (host, &mut event)
                    {
                        *paths = shared.ports.paths(url, answer).await;
                    }
                    event
                }
                Action::Found { .. } if self.service.is_none() => return Ok(Outcome::MayFound),
                Action::Found { may_join_instead }
                    if matches!(host, Host::Starting { restores: true, .. }) =>
                {
                    // Only an open token leaves that choice.
                    let taken = "the discovery token belongs to a cluster: a restore needs a new one";
                    return may_join_instead
                        .then_some(Outcome::MayFound)
                        .ok_or(StartError::Backup(taken.to_owned()));
                }
                Action::Found { may_join_instead } => match self.found(host).await {
                    Err(DiscoveryError::Full { .. }) if may_join_instead => {
                        self.pause(host, RETRY_INTERVAL).await
                    }
                    founders => return Ok(Outcome::Founders(founders?)),
                },
                Action::JoinThroughClientPort { cluster, urls, needs_certificate } => {
                    let may_try = !needs_certificate || self.config.client_tls.cert.is_some();
                    let (urls, mut failure) = (if may_try { &urls[..] } else { &[] }, NoAnswer::default());
                    match Box::pin(self.join_through_client_port(cluster, urls, &mut failure.reasons)).await?
                    {
                        Some(joined) => return Ok(Outcome::Joined(joined)),
                        None => Event::Unanswered(failure),
                    }
                }
                Action::Join { cluster, id, members } => {
                    tracing::info!("the cluster has formed already: joining it as a standby");
                    crash_point!("stand-by.asked");
                    return Ok(Outcome::Joined(Joined { cluster_id: cluster, member_id: id, members }));
                }
                Action::Introduce(members) => self.introduce(host, members),
                Action::ReportSplit(member) => {
                    if let Host::Member { handle, .. } = host {
                        handle.report_split(member);
                    }
                    self.woke(host)
                }
                Action::ReportRefusal => {
                    if let Host::Member { handle, .. } = host {
                        handle.report_refusal();
                    }
                    self.woke(host)
                }
                Action::Forward { members } => return Ok(Outcome::Forward(members)),
                Action::Restart => return Ok(Outcome::Restart),
                Action::Quit(refusal) => return outcome_of(refusal),
            };
            let awaited = member_that_says_wait(&event);
            action = self.machine.lock().step(self.machine.now(), event);
            self.publish(host, &mut problem);
            if let (Host::Starting { phase, .. }, Some(member), Action::Pause(_)) = (host, awaited, &action) {
                phase.send_replace(format!("{problem}. For details, run `quorate status` on {member}"));
            }
        }
    }

    /// Shows the route of the machine, and its problem if that is not the `logged` one.
    fn publish(&self, host: Host<'_>, logged: &mut String) {
        let machine = self.machine.lock();
        if let (Host::Forwarder(shared), Some(route)) = (host, machine.route()) {
            shared.set(&route);
        }
        if machine.problem() != logged.as_str() {
            machine.problem().clone_into(logged);
            if !logged.is_empty() {
                tracing::warn!("{}", crate::text::printable(logged));
                if let Host::Starting { phase, .. } = host {
                    phase.send_replace(logged.clone());
                }
            }
        }
    }

    async fn pause(&self, host: Host<'_>, time: Duration) -> Event {
        if let Host::Forwarder(shared) = host {
            shared.pause(time).await;
        } else {
            sleep(time).await;
        }
        self.woke(host)
    }

    fn woke(&self, host: Host<'_>) -> Event {
        let Host::Member { handle, .. } = host else { return Event::Woke(None) };
        let (status, summary) = (handle.status(), handle.summary());
        let checked = summary
            .healing_settings()
            .check_token_suffices(summary.auth.enabled, self.client.checks_certificates);
        let answers =
            |id| status.condition.outlook.as_ref().is_none_or(|outlook| outlook.silence_of(id).is_zero());
        let followers =
            (status.condition.leader == status.id && summary.healing_settings().is_on).then(|| {
                let followers = summary.members.values().filter(|member| answers(member.id));
                followers.flat_map(|member| member.peer_urls.clone()).collect()
            });
        Event::Woke(Some(OwnState {
            lineage: handle.lineage(),
            followers,
            leader_contact: status.leader_contact,
            is_on_probation: status.condition.is_on_probation,
            peer_urls: summary.members.values().flat_map(|member| member.peer_urls.clone()).collect(),
            trusts_token: checked != Err(ChangeError::NotCertified),
        }))
    }

    fn introduce(&self, host: Host<'_>, members: BTreeMap<u64, MemberInfo>) -> Event {
        if let Host::Member { handle, introduced } = host {
            introduced.send_replace(members.iter().map(|(id, info)| (*id, info.peer_urls.clone())).collect());
            // After a failure, the next round tries again.
            _ = handle.introduce(members);
        }
        self.woke(host)
    }

    async fn found(&self, host: Host<'_>) -> Result<Founders, DiscoveryError> {
        let (Host::Starting { phase, stored_id, .. }, Some(service)) = (host, self.service.clone()) else {
            unreachable!("only a machine without data registers at a service")
        };
        Box::pin(super::address_watch::await_right_address(&self.config)).await;
        let founder = DiscoveryRequest {
            service,
            name: self.config.name.clone(),
            member_id: self.founder_id(),
            peer_urls: self.config.own_peer_urls(),
            phase: phase.clone(),
        };
        Box::pin(discovery::found(&founder, stored_id, || self.machine.lock().on_registered())).await
    }

    /// Joins in the way that all releases accept.
    async fn join_through_client_port(
        &self,
        cluster: u64,
        peers: &[String],
        failures: &mut Vec<String>,
    ) -> Result<Option<Joined>, StartError> {
        let (client, own_urls) = (&self.client.http, &self.config.own_peer_urls());
        for peer in peers {
            strangers::check_peer(client, peer).await?;
            match join::request_standby(&self.config, client, peer, cluster, own_urls).await {
                Ok(()) => {
                    let peers = std::slice::from_ref(peer);
                    return join::find_added(&self.config, own_urls, peers, &self.tls).await.map(Some);
                }
                Err(reason) => failures.push(reason),
            }
        }
        Ok(None)
    }
}

/// Its name, or else its peer URL.
fn member_that_says_wait(event: &Event) -> Option<String> {
    let Event::Answered { url, answer, .. } = event else { return None };
    let member = answer.members.iter().find(|it| it.peer_urls.contains(url) && !it.name.is_empty());
    matches!(answer.verdict, Verdict::Wait { .. }).then(|| member.map_or(url, |it| &it.name).clone())
}

fn outcome_of(refusal: Refusal) -> Result<Outcome, StartError> {
    Err(match refusal {
        Refusal::NotOffered(answers) => return Ok(Outcome::NotOffered(answers)),
        Refusal::NoAnswer(reasons) => StartError::NoAnswer(format!(
            "{reasons}. If that cluster was destroyed, its discovery token cannot be used again: give all machines a new token"
        )),
        Refusal::Full(members) => StartError::Full { members },
        Refusal::Replaced(id) => StartError::Replaced { id },
        Refusal::Refused(reason) => StartError::Refused(reason),
    })
}
