//! Clients that ask a single member, also if that serves only its own machine.

use super::builder::Client;
use super::error::Error;
use super::transport::parse_endpoint;
use super::types::Member;
use crate::net::target_member::{self, Listed, Way};
use std::sync::Arc;

impl Client {
    /// Lists the members, each with the ways to ask it.
    pub(crate) async fn members_with_ways(&self) -> Result<Vec<(Member, Vec<Way>)>, Error> {
        let (endpoint, members) = self.list_members().await?;
        let listed: Vec<_> = members.iter().map(listed).collect();
        let ways = target_member::ways(&listed, &endpoint);
        Ok(members.into_iter().zip(ways).collect())
    }

    /// Returns a client that takes only this way, and accepts no answer of another member.
    pub(crate) fn on_way(&self, way: &Way) -> Result<Self, Error> {
        let endpoints = self.transport.endpoints.only(parse_endpoint(&way.url)?);
        Ok(Self { transport: Arc::new(self.transport.of_member(endpoints, way.addressee)) })
    }

    /// Like [`Self::on_way`], but the member need not belong to this client's cluster.
    #[cfg(feature = "server")]
    pub(crate) fn on_way_to_any_cluster(&self, way: &Way) -> Result<Self, Error> {
        let endpoints = super::Endpoints::new(vec![parse_endpoint(&way.url)?], |_| {});
        Ok(Self { transport: Arc::new(self.transport.of_member(endpoints, way.addressee)) })
    }
}

fn listed(member: &Member) -> Listed<'_> {
    let Member { id, name, client_urls, is_learner, .. } = member;
    // No member has the ID 0, so an invalid one leads to none.
    Listed { id: u64::from_str_radix(id, 16).unwrap_or(0), name, is_learner: *is_learner, client_urls }
}
