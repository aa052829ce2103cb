//! The endpoints that only etcd 0.4 had: `/v2/leader`, `/v2/admin/config` and `/v2/admin/machines`.
//!
//! The tools of etcd 0.4 still use them. They expect `/v2/admin` on the peer port, where `server`
//! serves it with the public functions of this module.
//!
//! `/v2/admin/config` has three of the settings of self-healing. A client that changes one of them relies on
//! that feature, so a change also turns it on. As in etcd 0.4, a value below the minimum becomes the minimum.

use super::keys::reply;
use super::members;
use crate::frontend::http::compat::json;
use crate::frontend::http::incoming::Incoming;
use crate::frontend::http::request_body;
use crate::frontend::http::response::{self, Content, Response};
use crate::frontend::http::route::AdminRoute;
use crate::frontend::shared::app::App;
use crate::member::{Consistency, Handle, Member};
use crate::replica::{HealingSettings, MemberChange};
use crate::store::{ErrorCode, StoreError};
use bytes::{BufMut, Bytes, BytesMut};
use hyper::{Method, Request, StatusCode};
use serde::Deserialize;

/// The lowest `activeSize` of etcd 0.4.
const ACTIVE_SIZE_MIN: f64 = 3.0;

/// Responds to `/v2/leader` with the leader's peer URL.
pub(crate) fn leader(app: &App) -> Response {
    let summary = app.member.summary();
    let leader = summary.members.get(&app.member.status().condition.leader);
    match leader.and_then(|member| member.peer_urls.first()) {
        Some(url) => response::text(StatusCode::OK, url.clone()),
        None => reply::error(&StoreError::new(ErrorCode::LeaderElect, "", summary.index)),
    }
}

/// Responds to `/v2/admin`.
pub(crate) async fn handle(app: &App, route: AdminRoute, request: &mut Request<Incoming>) -> Response {
    match route {
        AdminRoute::Config => response::json(StatusCode::OK, config_json(&app.member)),
        AdminRoute::ChangeConfig => {
            let body = request_body::read(app, request, app.config.limits.max_body_bytes).await;
            match body.ok().and_then(|body| serde_json::from_slice::<ConfigBody>(&body).ok()) {
                Some(config) => change_config(app, &config).await,
                None => response::closing(response::message(StatusCode::BAD_REQUEST, "Invalid json body")),
            }
        }
        AdminRoute::Machines => response::json(StatusCode::OK, machines_json(&app.member, None)),
        AdminRoute::Machine(name) => response::json(StatusCode::OK, machines_json(&app.member, Some(&name))),
        AdminRoute::Remove(name) => match remove_machine(&app.member, &name).await {
            Ok(index) => response::octets(Content::Full(index)),
            Err((status, reason)) => response::json(status, reason),
        },
    }
}

/// The configuration in a request. All fields are optional.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ConfigBody {
    active_size: Option<f64>,
    remove_delay: Option<f64>,
    sync_interval: Option<f64>,
}

async fn change_config(app: &App, config: &ConfigBody) -> Response {
    // `as` saturates, and the state keeps each value in its range.
    #[allow(clippy::cast_sign_loss)]
    let (size, ms) = (|size: f64| size as u32, |seconds: f64| (seconds * 1e3) as u64);
    let given = HealingSettings {
        size: config.active_size.map(size),
        remove_delay_ms: config.remove_delay.map(ms),
        sync_interval_ms: config.sync_interval.map(ms),
        ..HealingSettings::default()
    };
    let current = match app.member.read(Consistency::Linearizable).await {
        Ok(view) => view.summary.healing_settings(),
        Err(error) => return response::message(StatusCode::SERVICE_UNAVAILABLE, &error.to_string()),
    };

    // A client may send back what it has read, also the size of a cluster with fewer than three voters.
    if current.changed(&given) != current {
        let asked = config.active_size.filter(|asked| size(*asked) as usize != current.size);
        let size = asked.map(|asked| size(asked.max(ACTIVE_SIZE_MIN)));
        let settings = HealingSettings { is_on: Some(true), size, ..given };
        if let Err(error) = app.member.configure_healing(settings).await {
            let (status, text) = members::describe_error(&error, &Method::PUT, "");
            return response::message(status, &text);
        }
    }
    response::json(StatusCode::OK, config_json(&app.member))
}

/// The response to `GET /v2/admin/config`.
pub fn config_json(member: &Handle) -> Bytes {
    let healing = member.summary().healing_settings();
    let (size, delay, interval) =
        (healing.size, healing.remove_delay.as_secs_f64(), healing.sync_interval.as_secs_f64());
    format!("{{\"activeSize\":{size},\"removeDelay\":{delay},\"syncInterval\":{interval}}}\n").into()
}

/// The response to `GET /v2/admin/machines`, or to `GET /v2/admin/machines/<name>`. The latter is
/// `null` if there is no such machine.
pub fn machines_json(member: &Handle, name: Option<&[u8]>) -> Bytes {
    let summary = member.summary();
    let leader = member.status().condition.leader;
    let mut out = BytesMut::new();
    if let Some(name) = name {
        match summary.members.values().find(|member| member.name.as_bytes() == name) {
            Some(member) => write_machine(&mut out, member, leader),
            None => out.put_slice(b"null"),
        }
        return out.freeze();
    }
    out.put_u8(b'[');
    for (at, member) in summary.members.values().enumerate() {
        if at > 0 {
            out.put_u8(b',');
        }
        write_machine(&mut out, member, leader);
    }
    out.put_u8(b']');
    out.freeze()
}

fn write_machine(out: &mut BytesMut, member: &Member, leader: u64) {
    let first = |urls: &[String]| urls.first().cloned().unwrap_or_default();
    let state = if member.id == leader { "leader" } else { "follower" };
    for (name, value) in [
        ("{\"name\":", &member.name),
        (",\"state\":", &state.to_owned()),
        (",\"clientURL\":", &first(&member.client_urls)),
        (",\"peerURL\":", &first(&member.peer_urls)),
    ] {
        out.put_slice(name.as_bytes());
        json::string(out, value.as_bytes());
    }
    out.put_u8(b'}');
}

/// Removes the member with this name, under the same rules as `DELETE /v2/members/<id>`. Returns
/// the body of the response: as in etcd 0.4, the commit index as a varint in eight bytes, or an
/// empty body if there is no such member.
///
/// # Errors
/// Returns the status and body of the response.
async fn remove_machine(member: &Handle, name: &[u8]) -> Result<Bytes, (StatusCode, Bytes)> {
    let summary = member.summary();
    let Some(removed) = summary.members.values().find(|member| member.name.as_bytes() == name) else {
        return Ok(Bytes::new());
    };
    match member.change_members(MemberChange::Remove { id: removed.id }).await {
        Ok(_) => Ok(uvarint(member.status().condition.committed)),
        Err(error) => {
            let (status, text) =
                members::describe_error(&error, &Method::DELETE, &format!("{:x}", removed.id));
            Err((status, response::message_body(&text)))
        }
    }
}

/// Encodes a number like Go's `binary.PutUvarint`, in a buffer of eight bytes.
fn uvarint(mut number: u64) -> Bytes {
    let mut out = [0; 8];
    for byte in &mut out {
        *byte = (number & 0x7f) as u8;
        number >>= 7;
        if number == 0 {
            break;
        }
        *byte |= 0x80;
    }
    Bytes::copy_from_slice(&out)
}

#[cfg(test)]
#[test]
fn varints_match_go() {
    for (number, bytes) in [
        (0, [0, 0, 0, 0, 0, 0, 0, 0]),
        (127, [0x7f, 0, 0, 0, 0, 0, 0, 0]),
        (300, [0xac, 2, 0, 0, 0, 0, 0, 0]),
        (1 << 49, [0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 1]),
    ] {
        assert_eq!(uvarint(number), &bytes[..]);
    }
}
