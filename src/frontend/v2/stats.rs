//! `/v2/stats`.
//!
//! Some values differ from etcd because members exchange messages differently:
//! `sendAppendRequestCnt` and `recvAppendRequestCnt` count messages with log entries, even if
//! several messages are sent together. For a follower, `latency` is the latency of acknowledged
//! messages, `success` is their number, and `fail` is the number of failed connections.

use crate::frontend::http::compat::{json, time};
use crate::frontend::http::response::{self, Response};
use crate::frontend::shared::app::App;
use crate::frontend::shared::readiness::state;
use crate::frontend::shared::statistics::counters::{Counters, Operation};
use crate::member::{Appends, Latency, PeerTraffic};
use crate::text::go;
use bytes::{BufMut, BytesMut};
use hyper::StatusCode;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::SystemTime;

/// `/v2/stats/store`.
pub(crate) fn store(app: &App) -> Response {
    let stats = store_json(&app.counters, app.member.status().expired);
    response::json(StatusCode::OK, stats.into())
}

fn store_json(counters: &Counters, expired: u64) -> String {
    let mut out = String::from("{");
    for operation in Operation::ALL {
        let name = match operation {
            Operation::Get => "gets",
            Operation::Set => "sets",
            other => other.name(),
        };
        let (succeeded, failed) = counters.operation(operation);
        _ = write!(out, "\"{name}Success\":{succeeded},\"{name}Fail\":{failed},");
    }
    _ = write!(out, "\"expireCount\":{expired},\"watchers\":{}}}", counters.watchers());
    out
}

/// `/v2/stats/self`.
pub(crate) fn member(app: &App) -> Response {
    let status = app.member.status();
    let mut out = BytesMut::with_capacity(320);
    out.put_slice(b"{\"name\":");
    json::string(&mut out, status.name.as_bytes());
    _ = write!(out, ",\"id\":\"{:x}\",\"state\":\"{}\",\"startTime\":\"", status.id, state(&status));
    time::rfc3339(&mut out, app.started);
    let leader =
        if status.condition.leader == 0 { String::new() } else { format!("{:x}", status.condition.leader) };
    _ = write!(out, "\",\"leaderInfo\":{{\"leader\":\"{leader}\",\"uptime\":\"");
    out.put_slice(go::duration(status.leader_uptime).as_bytes());
    out.put_slice(b"\",\"startTime\":\"");
    let leader_since = SystemTime::now().checked_sub(status.leader_uptime);
    time::rfc3339(&mut out, leader_since.unwrap_or(SystemTime::UNIX_EPOCH));
    out.put_slice(b"\"}");
    let traffic = app.member.traffic();
    write_appends(&mut out, "recv", traffic.received);
    write_appends(&mut out, "send", traffic.sent);
    out.put_u8(b'}');
    response::json(StatusCode::OK, out.freeze())
}

/// Writes `,"sendAppendRequestCnt":5,"sendPkgRate":9.5,"sendBandwidthRate":1200.5`. Omits the rates
/// if they are 0.
fn write_appends(out: &mut BytesMut, prefix: &str, appends: Appends) {
    let Appends { count, per_second, bytes_per_second } = appends;
    _ = write!(out, ",\"{prefix}AppendRequestCnt\":{count}");
    if per_second > 0.0 {
        _ = write!(out, ",\"{prefix}PkgRate\":{per_second},\"{prefix}BandwidthRate\":{bytes_per_second}");
    }
}

/// `/v2/stats/leader`, which only the leader has.
pub(crate) fn leader(app: &App) -> Response {
    let status = app.member.status();
    if state(&status) != "StateLeader" {
        return response::message(StatusCode::FORBIDDEN, "not current leader");
    }
    response::json(StatusCode::OK, leader_json(status.id, &app.member.traffic().peers).into())
}

fn leader_json(leader: u64, followers: &BTreeMap<u64, PeerTraffic>) -> String {
    let mut out = String::with_capacity(1024);
    _ = write!(out, "{{\"leader\":\"{leader:x}\",\"followers\":{{");
    for (at, (id, peer)) in followers.iter().enumerate() {
        let separator = if at > 0 { "," } else { "" };
        _ = write!(out, "{separator}\"{id:x}\":{{\"latency\":{{");
        write_latency(&mut out, peer);
        let PeerTraffic { failures, receipts, .. } = peer;
        _ = write!(out, "}},\"counts\":{{\"fail\":{failures},\"success\":{receipts}}}}}");
    }
    out.push_str("}}");
    out
}

/// Writes the latencies of a follower in milliseconds. As in etcd, the minimum is a huge number if
/// there are no measurements.
fn write_latency(out: &mut String, peer: &PeerTraffic) {
    let Latency { last, mean, deviation, min, max } = peer.latency;
    let [last, mean, deviation, min, max] =
        [last, mean, deviation, min, max].map(|time| (time.as_secs_f64() * 1e9).round() / 1e6);
    _ = write!(out, "\"current\":{last},\"average\":{mean},\"standardDeviation\":{deviation},");
    if peer.receipts == 0 {
        out.push_str("\"minimum\":9223372036854776000");
    } else {
        _ = write!(out, "\"minimum\":{min}");
    }
    _ = write!(out, ",\"maximum\":{max}");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frontend::shared::statistics::counters::WatcherCount;
    use std::sync::Arc;

    #[test]
    fn traffic_between_members() {
        let micros = std::time::Duration::from_micros;
        let [last, mean, deviation, min, max] = [1500, 2000, 250, 1000, 3000].map(micros);
        let latency = Latency { last, mean, deviation, min, max };
        let connected =
            PeerTraffic { connected: true, receipts: 4, latency, failures: 2, ..PeerTraffic::default() };
        let expected = concat!(
            r#"{"leader":"99c4","followers":{"a":{"latency":{"current":1.5,"average":2,"standardDeviation":0.25,"#,
            r#""minimum":1,"maximum":3},"counts":{"fail":2,"success":4}},"b":{"latency":{"current":0,"average":0,"#,
            r#""standardDeviation":0,"minimum":9223372036854776000,"maximum":0},"counts":{"fail":0,"success":0}}}}"#
        );
        assert_eq!(leader_json(0x99c4, &[(0xa, connected), (0xb, PeerTraffic::default())].into()), expected);

        let mut out = BytesMut::new();
        write_appends(&mut out, "recv", Appends { count: 7, per_second: 2.5, bytes_per_second: 80.0 });
        write_appends(&mut out, "send", Appends { count: 9, ..Appends::default() });
        assert_eq!(
            out,
            r#","recvAppendRequestCnt":7,"recvPkgRate":2.5,"recvBandwidthRate":80,"sendAppendRequestCnt":9"#
        );
    }

    /// The format is that of etcd 3.4.23.
    #[test]
    fn store_stats() {
        let counters = Arc::new(Counters::default());
        counters.count(Operation::Get, false);
        counters.count(Operation::CompareAndDelete, true);
        let watchers = [WatcherCount::new(&counters), WatcherCount::new(&counters)];
        assert_eq!(
            store_json(&counters, 7),
            "{\"getsSuccess\":0,\"getsFail\":1,\"setsSuccess\":0,\"setsFail\":0,\"deleteSuccess\":0,\"deleteFail\":0,\
             \"updateSuccess\":0,\"updateFail\":0,\"createSuccess\":0,\"createFail\":0,\"compareAndSwapSuccess\":0,\
             \"compareAndSwapFail\":0,\"compareAndDeleteSuccess\":1,\"compareAndDeleteFail\":0,\"expireCount\":7,\"watchers\":2}"
        );
        drop(watchers);
        assert!(store_json(&counters, 0).ends_with("\"watchers\":0}"));
        assert_eq!(counters.watches(), 2);
    }
}
