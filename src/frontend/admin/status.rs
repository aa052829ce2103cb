//! `/version` and `/debug/vars`.

use super::process::Process;
use crate::discovery::redact_arguments;
use crate::frontend::http::compat::json;
use crate::frontend::http::response::{self, Response};
use crate::frontend::shared::app::App;
use crate::frontend::shared::config::EtcdVersion;
use crate::frontend::shared::readiness::state;
use bytes::BytesMut;
use hyper::StatusCode;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue, SERVER, USER_AGENT, VARY};
use std::fmt::Write as _;

/// Clients that refuse to use v3 with an older version, but never choose their API by it: Patroni and APISIX.
const V3_AGENTS: [&str; 2] = ["Patroni/", "LuaSocket"];

/// `/version`.
///
/// Clients choose their protocol by the version of etcd, and use gRPC from 3.1 on. 2.3.8 is the
/// last version that has only the v2 API. It is the default, because a client that changes its API
/// may look for its data under other keys.
///
/// The version of Quorate must not be in the body: some clients search the whole text for a
/// version. For example, registrator takes each server for etcd 0.4 whose response contains `0.4`.
pub(crate) fn version(app: &App, headers: &HeaderMap) -> Response {
    let agent = headers.get(USER_AGENT).map_or_default(HeaderValue::as_bytes);
    let needs_v3 = V3_AGENTS.iter().any(|name| agent.starts_with(name.as_bytes()));
    let is_for_agent = needs_v3 && cfg!(feature = "v3");
    let says_v3 = is_for_agent || app.config.apis.report_v3 || !app.config.apis.enable_v2;
    let EtcdVersion { server, cluster } = if says_v3 { app.config.v3_version() } else { EtcdVersion::V2 };
    let storage = if says_v3 && app.config.apis.is_etcd3 {
        format!(r#","storage":"{cluster}""#)
    } else {
        String::new()
    };
    let body = format!(r#"{{"etcdserver":"{server}","etcdcluster":"{cluster}"{storage}}}"#);
    let mut response = response::json(StatusCode::OK, body.into());
    if app.config.apis.is_etcd3 {
        let name = HeaderValue::from_static(concat!("quorate/", env!("CARGO_PKG_VERSION")));
        response.headers_mut().insert(SERVER, name);
    }
    if is_for_agent {
        response.headers_mut().insert(VARY, HeaderValue::from_static("User-Agent"));
    }
    response
}

/// `/debug/vars`. Everybody can read it, so URLs are shown without secrets. `memstats` is the memory
/// of the process as the operating system reports it.
pub(crate) fn debug_vars(app: &App) -> Response {
    let status = app.member.status();
    let command_line = redact_arguments(std::env::args_os());
    let mut out = BytesMut::from(&b"{\n\"cmdline\": "[..]);
    json::strings(&mut out, &command_line);
    let process = Process::read();
    _ = write!(
        out,
        ",\n\"file_descriptor_limit\": {},\n\"memstats\": {{\"Alloc\":{},\"Sys\":{}}}",
        process.max_files.unwrap_or(u64::MAX),
        process.resident.unwrap_or(0),
        process.virtual_size.unwrap_or(0),
    );
    _ = write!(
        out,
        ",\n\"raft.status\": {{\"id\":\"{:x}\",\"term\":{},\"commit\":{},\"applied\":{},\"lead\":\"{:x}\",\"raftState\":\"{}\"}}\n}}\n",
        status.id,
        status.condition.term,
        status.condition.committed,
        status.condition.applied,
        status.condition.leader,
        state(&status),
    );
    let mut response = response::json(StatusCode::OK, out.freeze());
    let content_type = HeaderValue::from_static("application/json; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}
