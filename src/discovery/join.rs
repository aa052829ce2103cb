//! Registers the local member and waits for the others.

use super::error::DiscoveryError;
use super::founder::{Founder, Step};
use super::registrar::Registrar;
use super::registry::{FoundMember, registration_value};
use super::service::Timing;
use super::settings::DiscoveryService;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The local member and its discovery service.
#[derive(Clone, Debug)]
pub struct DiscoveryRequest {
    /// The service and the token.
    pub service: DiscoveryService,
    /// This member's name.
    pub name: String,
    /// The URLs at which other members reach this member.
    pub peer_urls: Vec<String>,
    /// This member's ID, derived from its peer URLs and the token.
    pub member_id: u64,
    /// Gets a description of what [`join`] waits for.
    pub phase: watch::Sender<String>,
}

/// Registers this member and waits until the cluster is complete, without a time limit. Returns all members by
/// ID, including the local one.
///
/// The IDs are those of the registrations. They cannot be computed, because other members may use another
/// spelling of the discovery URL.
///
/// The future can be dropped at any point. The next call continues at the same point.
///
/// # Errors
/// See [`DiscoveryError`]. Retrying does not help.
pub async fn join(request: &DiscoveryRequest) -> Result<BTreeMap<u64, FoundMember>, DiscoveryError> {
    found(request, None, || ()).await.map(|founders| founders.members)
}

/// The initial members at a token.
#[derive(Debug)]
pub(crate) struct Founders {
    pub own_id: u64,
    pub members: BTreeMap<u64, FoundMember>,
    /// All of them have registered through the waiting room, which etcd does not use.
    pub have_met: bool,
}

/// Like [`join`], for a machine whose data directory may have a `stored_id`.
/// Calls `on_waiting` whenever the service has shown that this machine waits there.
pub(crate) async fn found(
    request: &DiscoveryRequest,
    stored_id: Option<u64>,
    on_waiting: impl Fn(),
) -> Result<Founders, DiscoveryError> {
    join_with(request, stored_id, Timing::default(), on_waiting).await
}

/// Interval at which a waiting member logs the number of missing members.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A machine in the waiting room reads it this many times in each poll interval. The bootstrap waits for that.
const ROOM_POLLS: u32 = 4;

/// The first pauses are shorter, because machines often start together. Each is twice as long as the last.
const SHORT_PAUSES: u32 = 4;

/// Each iteration reads the registrations and then decides the next step. A restarted member
/// therefore continues at the right step.
pub(super) async fn join_with(
    request: &DiscoveryRequest,
    stored_id: Option<u64>,
    timing: Timing,
    on_waiting: impl Fn(),
) -> Result<Founders, DiscoveryError> {
    let (name, value) = (request.name.clone(), registration_value(&request.name, &request.peer_urls));
    let mut founder = Founder { name, value, derived_id: request.member_id, stored_id, has_entered: false };
    let mut service = Registrar::new(&request.service, timing)?;
    let place = if matches!(request.service, DiscoveryService::V2 { .. }) { "URL" } else { "service" };
    let (mut logged, mut uses_room) = (None::<(usize, Instant)>, stored_id.is_some());
    let mut short_pauses = (1..=SHORT_PAUSES).rev();
    let mut pause = || timing.poll_interval / (ROOM_POLLS << short_pauses.next().unwrap_or(0));
    request.phase.send_replace("waiting for the discovery service".to_owned());
    loop {
        let (registry, index) = service.registry().await?;
        let (url, size) = (&registry.url, registry.size);
        let mut room = None;
        if let Some(rooms) = service.rooms().filter(|_| uses_room) {
            room = unless_refused(rooms.room().await, &mut uses_room)?;
        }
        let (room, room_index) = room.unzip();

        match founder.next_step(&registry, room.as_ref(), service.takes_stored_ids())? {
            Step::Register(machines) => {
                if !register(&mut service, url, machines).await? {
                    // Another machine was faster, or the response to an earlier request was lost. The next read shows which.
                    sleep(pause()).await;
                }
                crash_point!("discover.registered");
            }
            Step::WriteRoom(room) => {
                let rooms = service.rooms().expect("this machine has read the room");
                let written = rooms.replace_room(&room, room_index.flatten()).await;
                if unless_refused(written, &mut uses_room)? == Some(false) {
                    // Machines that start together would otherwise collide again.
                    sleep(pause().mul_f64(rand::random())).await;
                }
            }
            Step::Wait { present, is_in_room } => {
                on_waiting();
                let missing = size.saturating_sub(present).max(1);
                request
                    .phase
                    .send_replace(format!("waiting for {missing} more members at the discovery {place}"));
                // The room fills anew after each expiry, which is no news.
                if logged.is_none_or(|(count, at)| count < present || at.elapsed() >= LOG_INTERVAL) {
                    tracing::info!(%url, registered = size - missing, size, "discovery: waiting for {missing} more members");
                    logged = Some((present, Instant::now()));
                }
                if is_in_room {
                    sleep(pause()).await;
                } else {
                    service.wait_for_change(index).await;
                }
            }
            Step::Start(own_id, members) => {
                tracing::info!(%url, size, "discovery: the cluster is complete");
                crash_point!("discover.found");
                let have_met = room.is_some_and(|room| members.keys().all(|id| room.has_id(*id)));
                return Ok(Founders { own_id, members, have_met });
            }
        }
    }
}

/// Returns whether it has created a registration.
async fn register(
    service: &mut Registrar,
    url: &str,
    machines: Vec<(u64, String)>,
) -> Result<bool, DiscoveryError> {
    let mut has_created = false;
    for (id, value) in machines {
        if service.register(id, &value).await? {
            tracing::info!(%url, %value, "discovery: registered as {id:x}");
            has_created = true;
        }
    }
    Ok(has_created)
}

/// A machine registers at once if it may not use the waiting room, for example for lack of a permission.
fn unless_refused<T>(
    result: Result<T, DiscoveryError>,
    uses_room: &mut bool,
) -> Result<Option<T>, DiscoveryError> {
    match result {
        Err(DiscoveryError::Refused { reason, .. }) => {
            tracing::warn!(
                reason,
                "discovery: cannot use the waiting room, so this machine keeps its place if it vanishes"
            );
            *uses_room = false;
            Ok(None)
        }
        result => result.map(Some),
    }
}
