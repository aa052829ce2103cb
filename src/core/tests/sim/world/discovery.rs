//! Plays the discovery service of a fleet with a token.

use super::World;
use super::machines::url_of;
use quorate_core::fleet::{Claim, Token, TokenOwner};
use quorate_core::replica::Replica;
use std::collections::BTreeMap;

/// How often the leader checks the token.
const CLAIM_EVERY_MS: u64 = 1_000;

impl World {
    pub(super) fn read_token(&self) -> Result<Token, String> {
        if self.now < self.machines.service_down_until {
            return Err("the service is down".to_owned());
        }
        let founder = |id| (id, (format!("m{id}"), vec![url_of(id)]));
        let founders = || (1..=self.options.members).map(founder).collect();
        let of_founders =
            || TokenOwner { id: self.founding.cluster_id, founders: founders(), present_urls: None };
        Ok(self.machines.token.clone().unwrap_or_else(|| Token::Owned(of_founders())))
    }

    /// Each leader lets the token lead to the members that it lists.
    pub(super) fn claim_token(&mut self) {
        if self.now < self.machines.next_claim {
            return;
        }
        self.machines.next_claim = self.now + CLAIM_EVERY_MS;
        for member in self.members.iter().filter(|member| member.runs(self.now) && member.leads()) {
            let Some(state) = member.replica.as_ref().map(Replica::state) else { continue };
            let urls: Vec<String> = state.members.values().flat_map(|info| info.peer_urls.clone()).collect();
            let claim = self.read_token().map(|token| token.claim(state.cluster_id, &urls));
            if claim == Ok(Claim::Restore) {
                self.coverage.note("tokens restored");
            }
            if matches!(claim, Ok(Claim::Restore | Claim::Register | Claim::Update)) {
                let owner =
                    TokenOwner { id: state.cluster_id, founders: BTreeMap::new(), present_urls: Some(urls) };
                self.machines.token = Some(Token::Owned(owner));
            }
        }
    }
}
