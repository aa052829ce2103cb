//! The flags for this member alone.

use super::flag::{Flag, Group::Member, switch, text, valued};
use crate::logging::parse_level;
use crate::server::config::cli::draft::{list, path, peer_urls};

pub(super) static MEMBER_FLAGS: &[Flag] = &[
    // The parser reads the file.
    text(
        Member,
        "config-file",
        "FILE",
        "none",
        "3.4",
        "Read settings from this file: an etcd YAML file, or a cloud-config with coreos: etcd:",
        |_, _| Ok(()),
    ),
    valued(
        Member,
        "name",
        "NAME",
        |c| c.name.clone(),
        "0.1",
        "Name of this member. The default is the host name with -peer-addr auto, or else the peer address with -discovery",
        |d, v| {
            d.name = Some(v.to_owned());
            Ok(())
        },
    ),
    text(Member, "data-dir", "DIR", "<name>.etcd", "0.1", "This member's data directory", |d, v| {
        d.config.data_dir = Some(path(v));
        Ok(())
    }),
    text(
        Member,
        "wal-dir",
        "DIR",
        "in -data-dir",
        "2.3",
        "Directory for a new member's write-ahead log",
        |d, v| {
            d.config.wal_dir = Some(path(v));
            Ok(())
        },
    ),
    valued(
        Member,
        "listen-client-urls",
        "URLS",
        |c| c.listen_client_urls[0].to_string(),
        "2.0",
        "Where to listen for clients. unix://PATH is a Unix socket, and unixs://PATH one with TLS",
        |d, v| {
            let (urls, sockets) = d.client_urls(v)?;
            (d.client.listen, d.config.listen_client_sockets) = (Some(urls), sockets);
            Ok(())
        },
    ),
    text(
        Member,
        "advertise-client-urls",
        "URLS",
        "as listened on",
        "2.0",
        "URLs that clients use to reach this member",
        |d, v| {
            let (urls, sockets) = d.client_urls(v)?;
            (d.client.advertise, d.config.advertise_client_sockets) = (Some(urls), sockets);
            Ok(())
        },
    ),
    valued(
        Member,
        "listen-peer-urls",
        "URLS",
        |c| c.listen_peer_urls[0].to_string(),
        "2.0",
        "Where to listen for other members. unix://NAME:NUMBER is a Unix socket in the working directory",
        |d, v| {
            d.peer.listen = Some(peer_urls(v)?);
            Ok(())
        },
    ),
    valued(
        Member,
        "log-level",
        "LEVEL",
        |c| c.log_level.clone(),
        "3.4",
        "error, warn, info, debug or trace, or directives such as warn,quorate=debug",
        |d, v| {
            d.log_level = Some(parse_level(if v.eq_ignore_ascii_case("warning") { "warn" } else { v })?);
            Ok(())
        },
    ),
    switch(
        Member,
        "debug",
        |c| c.log_level == "debug",
        "2.0",
        "The same as -log-level debug, unless that flag is set",
        |d, on| {
            d.debug = on;
            Ok(())
        },
    ),
    valued(
        Member,
        "log-format",
        "FORMAT",
        |c| if c.log_json { "json" } else { "console" }.into(),
        "3.6",
        "console for lines of text, or json",
        |d, v| {
            d.config.log_json = match v {
                "console" => false,
                "json" => true,
                _ => return Err("it must be \"console\" or \"json\"".to_owned()),
            };
            Ok(())
        },
    ),
    valued(
        Member,
        "log-outputs",
        "TARGETS",
        |c| c.log_outputs.join(","),
        "3.4",
        "Where the log goes: stderr, stdout, or files to append to",
        |d, v| {
            d.config.log_outputs = list(v);
            Ok(())
        },
    ),
    switch(
        Member,
        "strict-config",
        |c| c.strict_config,
        "quorate",
        "Refuse to start if there are warnings about settings, TLS files or the data directory",
        |d, on| {
            d.config.strict_config = on;
            Ok(())
        },
    ),
];
