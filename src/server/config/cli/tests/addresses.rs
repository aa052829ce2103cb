//! The flags for addresses.

use super::{config, run_with_files, texts};
use crate::server::config::{HttpUrl, Invocation};

#[test]
fn address_flags_of_etcd_0_4_and_2_set_the_urls() {
    // arguments, listen client, advertise client, listen peer, advertise peer
    let cases: &[(&str, [&str; 4])] = &[
        (
            "-addr 10.0.0.1:4001 -peer-addr 10.0.0.1:7001",
            [
                "http://10.0.0.1:4001,http://127.0.0.1:4001",
                "http://10.0.0.1:4001",
                "http://10.0.0.1:7001",
                "http://10.0.0.1:7001",
            ],
        ),
        (
            "-addr 127.0.0.1:4011 -peer-addr localhost:7011",
            [
                "http://127.0.0.1:4011",
                "http://127.0.0.1:4011",
                "http://localhost:7011",
                "http://localhost:7011",
            ],
        ),
        (
            "-addr [fd00::1]:4001 -peer-addr n1:7001",
            [
                "http://[fd00::1]:4001,http://127.0.0.1:4001",
                "http://[fd00::1]:4001",
                "http://n1:7001",
                "http://n1:7001",
            ],
        ),
        (
            "-addr 10.0.0.1:4001 -bind-addr 10.0.0.1 -peer-addr 10.0.0.1:7001 -peer-bind-addr 0.0.0.0:7002",
            ["http://10.0.0.1:4001", "http://10.0.0.1:4001", "http://0.0.0.0:7002", "http://10.0.0.1:7001"],
        ),
        (
            "-bind-addr 10.0.0.1:4005 -peer-bind-addr ::1",
            ["http://10.0.0.1:4005", "http://10.0.0.1:4005", "http://[::1]:7001", "http://[::1]:7001"],
        ),
        (
            "-bind-addr 0.0.0.0 -peer-addr 10.0.0.1:7001",
            ["http://0.0.0.0:4001", "http://10.0.0.1:4001", "http://10.0.0.1:7001", "http://10.0.0.1:7001"],
        ),
        (
            "--listen-client-urls=http://10.0.0.1:2379,http://127.0.0.1:4001 --listen-peer-urls http://10.0.0.1:2380",
            [
                "http://10.0.0.1:2379,http://127.0.0.1:4001",
                "http://10.0.0.1:2379,http://127.0.0.1:4001",
                "http://10.0.0.1:2380",
                "http://10.0.0.1:2380",
            ],
        ),
        // A CoreOS unit of 2015.
        (
            "--advertise-client-urls http://10.0.0.1:2379 --initial-advertise-peer-urls http://10.0.0.1:2380 \
             --listen-client-urls http://0.0.0.0:2379,http://0.0.0.0:4001 \
             --listen-peer-urls http://10.0.0.1:2380,http://10.0.0.1:7001",
            [
                "http://0.0.0.0:2379,http://0.0.0.0:4001",
                "http://10.0.0.1:2379",
                "http://10.0.0.1:2380,http://10.0.0.1:7001",
                "http://10.0.0.1:2380",
            ],
        ),
    ];
    for (args, [listen_client, advertise_client, listen_peer, advertise_peer]) in cases {
        let config = config(args);
        assert_eq!(texts(&config.listen_client_urls).join(","), *listen_client, "{args}");
        assert_eq!(texts(&config.advertise_client_urls).join(","), *advertise_client, "{args}");
        assert_eq!(texts(&config.listen_peer_urls).join(","), *listen_peer, "{args}");
        assert_eq!(texts(&config.initial_advertise_peer_urls).join(","), *advertise_peer, "{args}");
    }
}

#[test]
fn only_addresses_that_no_flag_names_are_adapted_to_the_machine() {
    let adapted = |args| {
        let config = config(args);
        (config.listens_on_addr, config.listens_on_peer_addr)
    };
    assert_eq!(adapted("-addr 10.0.0.1:4001 -peer-addr 10.0.0.1:7001"), (true, true));
    assert_eq!(adapted("-addr 10.0.0.1:4001 -bind-addr 10.0.0.1"), (false, false));
    assert_eq!(adapted("-listen-client-urls http://10.0.0.1:4001 -peer-addr 10.0.0.1:7001"), (false, true));
    assert_eq!(adapted(""), (false, false));
}

#[test]
fn the_edition_for_etcd_3_has_its_addresses() {
    let shown = |urls: &[HttpUrl]| urls.iter().map(HttpUrl::as_str).collect::<Vec<_>>().join(",");
    for (flags, listen, advertise) in [
        ("", "http://127.0.0.1:2379", "http://localhost:2379"),
        ("--auto-tls", "http://127.0.0.1:2379", "http://localhost:2379"),
        ("--listen-client-urls=http://localhost:0", "http://localhost:0", "http://localhost:0"),
        (
            "--listen-client-urls=http://localhost:1,http://127.0.0.1:1",
            "http://127.0.0.1:1",
            "http://localhost:1,http://127.0.0.1:1",
        ),
    ] {
        let args: Vec<String> = flags.split_whitespace().map(str::to_owned).collect();
        let parsed = crate::server::config::parse_as_etcd3(&args, [], &|_| unreachable!());
        let Ok(Invocation::Serve(config, _)) = parsed else { panic!("{flags}: {parsed:?}") };
        assert_eq!(shown(&config.listen_client_urls), listen, "{flags}");
        assert_eq!(shown(&config.advertise_client_urls), advertise, "{flags}");
        assert_eq!(shown(&config.initial_advertise_peer_urls), "http://localhost:2380", "{flags}");
    }
}

#[test]
fn a_machine_with_a_list_and_a_secret_takes_the_name_of_its_entry() {
    let list = "-initial-cluster n1=http://10.0.0.1:7001,n2=http://10.0.0.2:7001";
    for (flags, name, data_dir) in [
        ("-peer-addr 10.0.0.2:7001", "n2", "default.etcd"),
        ("-peer-addr 10.0.0.2:7001 -data-dir data", "n2", "data"),
        ("-peer-addr 10.0.0.3:7001", "default", "default.etcd"),
        ("-peer-addr 10.0.0.2:7001 -name own", "own", "own.etcd"),
    ] {
        let (args, secret) =
            (format!("{list} -cluster-secret-file secret {flags}"), "0123456789abcdef".repeat(2));
        let Ok(Invocation::Serve(config, _)) = run_with_files(&args, &[], &[("secret", &secret)]) else {
            panic!("{args} is refused");
        };
        assert_eq!((config.name.as_str(), config.data_dir()), (name, data_dir.into()), "{flags}");
    }
}
