//! Carries the questions of the machines to the members, and their answers back.

use super::{Task, address_in, url_of};
use crate::bugs::Bug;
use crate::world::{TICK_MS, World};
use quorate_core::fleet::{
    ClientPath, Door, Event, JoinAnswer, JoinRequest, Judgement, NoAnswer, Question, Verdict,
};
use quorate_core::replica::{self, ChangeError, Input};
use rand::RngExt as _;
use rand::seq::SliceRandom as _;

/// The next member is asked after this time without an answer, as in the program.
const NEXT_AFTER_MS: u64 = 500;

/// A question ends after this time if its member does not answer.
const QUESTION_MS: u64 = 7_000;

impl World {
    /// Asks the members in turn. A member that is down or cut off is silent.
    pub(super) fn ask(&mut self, id: u64, question: Question) -> Task {
        let Question { request, urls, with_peers, at_once, limit } = question;
        let mut addresses: Vec<u64> = urls.iter().filter_map(|url| address_in(url)).collect();
        if with_peers && self.options.has_peers {
            // A name in the DNS has the addresses of all living machines.
            let living =
                self.ids().into_iter().filter(|other| *other != id && !self.operator.lost.contains(other));
            addresses.extend(living.map(|other| self.address_of(other)));
        }
        addresses.shuffle(&mut self.rng);
        if request.leads && self.has_list() {
            self.call_machines(id, &addresses);
        }
        let deadline = self.now + limit.map_or(QUESTION_MS, |limit| limit.as_millis() as u64);
        match self.ask_each(id, &request, &addresses, at_once, limit.map(|_| deadline)) {
            Task::Until(_, event @ Some(Event::Unanswered(_))) if limit.is_some() => {
                Task::Until(deadline, event)
            }
            task => task,
        }
    }

    /// The machines without a member at these addresses learn where a leader runs.
    fn call_machines(&mut self, leader: u64, addresses: &[u64]) {
        let (now, url) = (self.time(), url_of(self.address_of(leader)));
        for id in self.ids() {
            let is_cut = self.network.is_cut(leader, id) || self.network.is_cut(id, leader);
            if self.is_outside(id) && addresses.contains(&self.address_of(id)) && !is_cut {
                self.process(id).machine.on_called(now, vec![url.clone()]);
            }
        }
    }

    /// A member may never answer, for example because it has given its own place to the machine.
    pub(super) fn ask_further(&mut self, id: u64) {
        let now = self.now;
        let task = self.machines.processes.get_mut(&id).map(|process| &mut process.task);
        let Some(Task::Proposed { until, request, further, .. }) = task else { return };
        let Some((_, addresses)) = further.take_if(|(at, _)| *at <= now) else { return };
        let (deadline, request) = (*until, request.clone());
        let task = self.ask_each(id, &request, &addresses, false, Some(deadline));
        let is_better = match &task {
            Task::Until(_, Some(Event::Answered { answer, .. })) => answer.is_decision(),
            other => matches!(other, Task::Proposed { .. }),
        };
        if is_better {
            self.process(id).task = task;
        }
    }

    fn ask_each(
        &mut self,
        id: u64,
        request: &JoinRequest,
        addresses: &[u64],
        at_once: bool,
        deadline: Option<u64>,
    ) -> Task {
        let mut answered_at = self.now + 1 + self.rng.random_range(0..=2 * self.options.delay_ms);
        let empty = addresses.iter().filter(|address| self.says_it_is_empty(**address, id));
        let empty = empty.map(|address| url_of(*address)).collect();
        let mut undecided = Event::Unanswered(NoAnswer { empty, ..NoAnswer::default() });

        for (number, address) in addresses.iter().copied().enumerate() {
            let reaches = |at: &usize| {
                let other = self.members[*at].id;
                self.machines.blocked_peer_port == Some(id)
                    || !(self.network.is_cut(id, other) || self.network.is_cut(other, id))
            };
            let Some(at) = self.member_at(address).filter(reaches) else {
                answered_at += if at_once { 0 } else { NEXT_AFTER_MS };
                continue;
            };
            if deadline.is_some_and(|deadline| answered_at > deadline) {
                break;
            }
            let Some(door) = self.door(at).filter(|_| !self.says_it_is_empty(address, id)) else { continue };
            // A healthy member stands for one that can make a linearizable read.
            let verdict = match (door.answer_at_once(request), door.judge(request)) {
                (Some(verdict), _) => verdict,
                _ if !door.is_current => Verdict::Wait { reason: String::new() },
                (None, Judgement::Answer(verdict)) => verdict,
                (None, Judgement::Propose(change)) => {
                    if self.has_bug(Bug::StandbyEvicted) {
                        self.evict_for(&request.zone);
                    }
                    let token = self.request_change(at, change);
                    let until = deadline.unwrap_or(self.now + QUESTION_MS);
                    let further = Some((self.now + NEXT_AFTER_MS, addresses[number + 1..].to_vec()));
                    return Task::Proposed { until, at, token, request: Box::new(request.clone()), further };
                }
            };
            let mut answer = Box::new(door.answer(request, verdict));
            if answer.is_foreign() {
                self.input(at, Input::OtherFounding { peer: id });
            }
            if request.only_checks && self.machines.blocked_client_port == Some(address) {
                // A forwarder tries the client port of the member that has answered, until it gives up.
                answered_at += 2 * self.options.election_ticks * TICK_MS;
                for member in &mut answer.members {
                    member.client_urls.retain(|url| *url != url_of(address));
                }
            }
            let ends_question = answer.is_decision() && !request.leads;
            if !matches!(&undecided, Event::Answered { answer: known, .. } if known.is_foreign()) {
                undecided = answered(address, answer);
            }
            if ends_question {
                break;
            }
        }
        Task::Until(answered_at, Some(undecided))
    }

    /// `None` if the member has no state yet, or its cluster has a token and is not bootstrapped.
    pub(super) fn door(&self, at: usize) -> Option<Door<'_>> {
        let replica = self.members[at].replica.as_ref()?;
        let state = replica.state();
        (state.enabled_version != 0 || (self.has_list() && state.applied.index > 0)).then(|| Door {
            cluster: state.cluster_id,
            id: self.members[at].id,
            lineage: state.lineage(),
            members: &state.members,
            removed: &state.removed,
            healing: state.healing,
            enabled_version: state.usable_version(),
            has_users: false,
            applied: state.applied.index,
            outlook: replica.outlook().map(|outlook| &**outlook),
            is_current: replica.status().healthy,
            is_unfit: replica.is_on_probation(),
            is_split: replica.split().is_some(),
            is_certified: self.has_list(),
        })
    }

    /// A member has applied a change. If a machine has asked for it, the member answers that machine.
    pub(in crate::world) fn answer_machine(
        &mut self,
        token: replica::Token,
        result: &Result<(), ChangeError>,
    ) {
        let asker = self.machines.processes.iter().find_map(|(id, process)| match &process.task {
            Task::Proposed { at, token: own, request, .. } if *own == token => Some((*id, *at, request)),
            _ => None,
        });
        let Some((id, at, request)) = asker else { return };
        let Some(door) = self.door(at) else { return };
        let answer = Box::new(door.answer(request, door.conclude(request, result)));
        let event = answered(self.address_of(at as u64 + 1), answer);
        self.process(id).task = Task::Until(self.now + 1, Some(event));
    }
}

/// The answer of the member at an address. The simulation has no tunnels.
fn answered(address: u64, answer: Box<JoinAnswer>) -> Event {
    let paths =
        answer.members.iter().map(|member| (member.id, ClientPath::direct(member.client_urls.clone())));
    Event::Answered { url: url_of(address), paths: paths.collect(), answer }
}
