//! Decides what a machine without data does with a discovery token: it founds the cluster, or joins it.

use super::client::{Applicant, NoAnswer};
use super::proof::{JoinAnswer, Verdict};
use crate::discovery::{self, DiscoveryError, DiscoveryRequest, DiscoveryService, FoundMember, TokenOwner};
use crate::member::ids;
use crate::server::StartError;
use crate::server::config::Config;
use crate::server::start::join::{self, Joined, RETRY_INTERVAL, TIMEOUT};
use crate::server::tls::TlsPorts;
use std::collections::BTreeMap;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// The part of this machine in the cluster of its token.
pub(crate) enum Found {
    /// It is one of these founders.
    Founders(BTreeMap<u64, FoundMember>),
    Running(Joined),
}

/// Waits until the cluster has formed, or has admitted this machine.
///
/// # Errors
/// Neither the service nor a member answers, or the cluster refuses this machine.
pub(crate) async fn find_cluster(
    config: &Config,
    service: &DiscoveryService,
    tls: &TlsPorts,
    phase: &watch::Sender<String>,
) -> Result<Found, StartError> {
    let applicant = Applicant::new(config, service.clone(), tls)?;
    let peer_urls = applicant.request.peer_urls.clone();
    let founder = DiscoveryRequest {
        service: service.clone(),
        name: config.name.clone(),
        member_id: ids::member_id(&peer_urls, service.token()),
        peer_urls,
        phase: phase.clone(),
    };
    tracing::info!(url = %service, "looking for the other members");
    phase.send_replace("waiting for the discovery service".to_owned());
    Search {
        config,
        tls,
        founder,
        applicant,
        urls: Vec::new(),
        answered: Instant::now(),
        logged: String::new(),
    }
    .run()
    .await
}

struct Search<'a> {
    config: &'a Config,
    tls: &'a TlsPorts,
    /// This machine as a founder.
    founder: DiscoveryRequest,
    /// This machine as a newcomer.
    applicant: Applicant,
    /// The peer URLs to which the token leads.
    urls: Vec<String>,
    /// When a member last answered, or when this machine began to ask them.
    answered: Instant,
    /// The last reason to wait that was logged.
    logged: String,
}

impl Search<'_> {
    async fn run(mut self) -> Result<Found, StartError> {
        loop {
            let mut service_failure = None;
            match self.read_token().await? {
                Ok(Some(owner)) => {
                    if let Some(found) = self.take_owner(owner).await? {
                        return Ok(found);
                    }
                }
                Ok(None) => match discovery::join(&self.founder).await {
                    // Another machine has got the last place among the founders.
                    Err(DiscoveryError::Full { .. }) => {
                        sleep(RETRY_INTERVAL).await;
                        continue;
                    }
                    founders => return Ok(Found::Founders(founders?)),
                },
                Err(reason) => service_failure = Some(reason),
            }

            let joined = match self.applicant.ask_any(&self.urls).await {
                Ok(answer) => self.take_answer(answer).await?,
                Err(mut failure) => {
                    failure.reasons.extend(service_failure);
                    self.take_failure(failure).await?
                }
            };
            if let Some(joined) = joined {
                return Ok(Found::Running(joined));
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// A failure of the service ends the start only if this machine knows no member.
    async fn read_token(&mut self) -> Result<Result<Option<TokenOwner>, String>, StartError> {
        if !self.urls.is_empty() || !self.config.peers.is_empty() {
            return Ok(discovery::try_find_owner(&self.founder.service, ids::cluster_id).await);
        }
        let owner = discovery::find_owner(&self.founder.service, ids::cluster_id).await?;
        self.answered = Instant::now();
        Ok(Ok(owner))
    }

    /// The token is complete. Returns the founders if this machine is one of them, and must still found.
    async fn take_owner(&mut self, owner: TokenOwner) -> Result<Option<Found>, StartError> {
        self.applicant.request.cluster = Some(owner.id);
        self.urls = owner.peer_urls();

        let own = owner.founders.get(&self.founder.member_id);
        let is_founder = own.is_some_and(|(name, _)| *name == self.founder.name);
        let must_found = is_founder && owner.present_urls.is_none() && !self.has_formed_before().await;
        // A machine that may not become a standby gets the error of a founder that comes too late.
        if must_found || (!is_founder && !self.config.standby) {
            return Ok(Some(Found::Founders(discovery::join(&self.founder).await?)));
        }
        Ok(None)
    }

    /// A founder that finds its registration was interrupted in its first start, or has lost its data since.
    /// The other founders can tell which. They may be at this step too, so the wait is short.
    async fn has_formed_before(&self) -> bool {
        let asked = timeout(3 * self.config.election_timeout, self.applicant.ask_any(&self.urls)).await;
        let Ok(Ok(answer)) = asked else { return false };
        match answer.verdict {
            Verdict::Admitted { id } => id != self.founder.member_id,
            Verdict::Wait { .. } => answer.heals,
            _ => true,
        }
    }

    async fn take_answer(&mut self, answer: JoinAnswer) -> Result<Option<Joined>, StartError> {
        self.answered = Instant::now();
        match &answer.verdict {
            Verdict::Admitted { id } => {
                tracing::info!("the cluster has formed already: joining it as a standby");
                crash_point!("stand-by.asked");
                Ok(Some(Joined {
                    cluster_id: answer.cluster,
                    member_id: *id,
                    members: answer.member_infos(),
                }))
            }
            Verdict::Wait { reason } => {
                self.report_wait(format!("waiting for the running cluster: {reason}"));
                Ok(None)
            }
            Verdict::Full { .. } => Err(StartError::Full { members: answer.members.len() }),
            Verdict::Replaced { id } => Err(StartError::Replaced { id: *id }),
            Verdict::Refused { reason } => Err(StartError::Refused(reason.clone())),
            Verdict::NotCertified => {
                // A certificate for clients may give this machine the rights of root.
                let peers =
                    if self.config.client_tls.cert.is_some() { answer.peer_urls() } else { Vec::new() };
                let joined = self.add_through_client_port(&peers, &mut Vec::new()).await?;
                joined.map(Some).ok_or_else(|| StartError::Refused(NOT_CERTIFIED.to_owned()))
            }
        }
    }

    async fn take_failure(
        &mut self,
        NoAnswer { mut reasons, older }: NoAnswer,
    ) -> Result<Option<Joined>, StartError> {
        if let Some(joined) = self.add_through_client_port(&older, &mut reasons).await? {
            return Ok(Some(joined));
        }
        if reasons.is_empty() {
            reasons.push("the discovery token leads to no other member".to_owned());
        }
        if self.answered.elapsed() >= TIMEOUT {
            return Err(StartError::NoAnswer(reasons.join("; ")));
        }
        self.report_wait(format!("waiting for an answer of the running cluster: {}", reasons.join("; ")));
        Ok(None)
    }

    /// Joins in the way that all releases accept. That proves nothing, so the id of the cluster must be known.
    async fn add_through_client_port(
        &self,
        peers: &[String],
        failures: &mut Vec<String>,
    ) -> Result<Option<Joined>, StartError> {
        let Some(cluster) = self.applicant.request.cluster else { return Ok(None) };
        let (client, own_urls) = (&self.applicant.client, &self.founder.peer_urls);
        for peer in peers.iter().filter(|peer| !own_urls.contains(peer)) {
            crate::server::start::strangers::check_peer(client, peer).await?;
            match join::request_standby(self.config, client, peer, cluster, own_urls).await {
                Ok(()) => {
                    let peers = std::slice::from_ref(peer);
                    return join::find_added(&self.config.name, own_urls, peers, self.tls).await.map(Some);
                }
                Err(reason) => failures.push(reason),
            }
        }
        Ok(None)
    }

    fn report_wait(&mut self, text: String) {
        if self.logged != text {
            tracing::warn!("{text}");
            self.founder.phase.send_replace(text.clone());
            self.logged = text;
        }
    }
}

const NOT_CERTIFIED: &str = "the cluster has users, so the discovery token alone admits nobody. Give this machine a \
    certificate for members, or run `quorate healing --newcomers open` as root";
