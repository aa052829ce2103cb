//! The service Cluster. A learner of etcd is a standby: it gets no vote until it is promoted.

use super::reconfiguration;
use crate::frontend::shared::access::Permit;
use crate::frontend::shared::gate;
use crate::frontend::shared::member_list::{self, DeadVoters};
use crate::frontend::shared::peer_urls;
use crate::frontend::v3::call::Call;
use crate::frontend::v3::error::{self, Result};
use crate::member::{Consistency, Handle, Member, MembersError};
use crate::proto::v3::etcdserverpb as pb;
use crate::replica::{ChangeError, MemberChange};
use std::time::Duration;
use tonic::{Code, Status};

impl From<MembersError> for Status {
    fn from(error: MembersError) -> Self {
        match error {
            MembersError::Backend(error) => error.into(),
            MembersError::Refused(reason) => match reason {
                ChangeError::NotFound | ChangeError::Removed => {
                    error::etcd(Code::NotFound, "member not found")
                }
                ChangeError::IdExists => error::precondition("member ID already exist"),
                ChangeError::UrlExists => error::precondition("Peer URLs already exists"),
                ChangeError::NoQuorum { .. } | ChangeError::LastVoter => {
                    error::precondition("re-configuration failed due to not enough started members")
                }
                ChangeError::TooMany | ChangeError::Closed | ChangeError::NotCertified => {
                    Self::failed_precondition(reason.to_string())
                }
            },
        }
    }
}

fn render(Member { id, name, peer_urls, client_urls, learner }: Member) -> pb::Member {
    pb::Member { id, name, peer_ur_ls: peer_urls, client_ur_ls: client_urls, is_learner: learner }
}

fn members(call: &Call) -> Vec<pb::Member> {
    member_list::for_client(&call.app, call.origin.as_deref(), DeadVoters::AtDeadAddress)
        .into_iter()
        .map(render)
        .collect()
}

fn check_urls(urls: &[String]) -> Result<Vec<String>> {
    peer_urls::check(urls.to_vec()).map_err(|_| error::invalid("given member URLs are invalid"))
}

async fn change(call: &Call, change: MemberChange) -> Result<Member> {
    gate::root(&call.app, &call.caller).await?;
    reconfiguration::check(call, &change)?;
    Ok(call.app.member.change_members(change).await?)
}

/// Waits for something that the leader does by itself. Returns `false` after the timeout of requests.
pub(super) async fn wait_until(call: &Call, is_done: impl Fn(&Handle) -> bool) -> bool {
    let done = async {
        while !is_done(&call.app.member) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(call.app.config.timeouts.request_timeout, done).await.is_ok()
}

/// Needs a user only in the edition for etcd 3. Some older clients ask for the members before they log in.
pub(crate) async fn member_list(
    call: Call,
    request: pb::MemberListRequest,
) -> Result<pb::MemberListResponse> {
    if request.linearizable {
        call.app.member.read(Consistency::Linearizable).await?;
    }
    if call.app.config.apis.is_etcd3 {
        call.permit(Permit::is_user).await?;
    }
    Ok(pb::MemberListResponse { header: call.header(0), members: members(&call) })
}

pub(crate) async fn member_add(call: Call, request: pb::MemberAddRequest) -> Result<pb::MemberAddResponse> {
    let peer_urls = check_urls(&request.peer_ur_ls)?;
    let id = Handle::new_member_id(&peer_urls);
    let added = change(&call, MemberChange::Add { id, peer_urls, standby: request.is_learner }).await?;
    // The answer says whether the client must promote the member.
    let member = Some(pb::Member { is_learner: request.is_learner, ..render(added) });
    Ok(pb::MemberAddResponse { header: call.header(0), member, members: members(&call) })
}

pub(crate) async fn member_remove(
    call: Call,
    request: pb::MemberRemoveRequest,
) -> Result<pb::MemberRemoveResponse> {
    change(&call, MemberChange::Remove { id: request.id }).await?;
    // A member may never apply its own removal.
    let members = members(&call).into_iter().filter(|member| member.id != request.id).collect();
    Ok(pb::MemberRemoveResponse { header: call.header(0), members })
}

pub(crate) async fn member_update(
    call: Call,
    request: pb::MemberUpdateRequest,
) -> Result<pb::MemberUpdateResponse> {
    change(&call, MemberChange::Update { id: request.id, peer_urls: check_urls(&request.peer_ur_ls)? })
        .await?;
    Ok(pb::MemberUpdateResponse { header: call.header(0), members: members(&call) })
}

/// Answers when the member has its vote.
pub(crate) async fn member_promote(
    call: Call,
    request: pb::MemberPromoteRequest,
) -> Result<pb::MemberPromoteResponse> {
    let id = request.id;
    let not_ready = || error::precondition("can only promote a learner member which is in sync with leader");
    gate::root(&call.app, &call.caller).await?;
    match call.app.member.summary().members.get(&id) {
        Some(member) if !member.learner => {
            return Err(error::precondition("can only promote a learner member"));
        }
        Some(member) if member.name.is_empty() => return Err(not_ready()),
        _ => {}
    }
    call.app.member.change_members(MemberChange::Promote { id }).await?;
    if !wait_until(&call, |member| member.summary().members.get(&id).is_some_and(|member| !member.learner))
        .await
    {
        return Err(not_ready());
    }
    Ok(pb::MemberPromoteResponse { header: call.header(0), members: members(&call) })
}
