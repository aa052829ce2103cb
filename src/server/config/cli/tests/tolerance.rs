//! Settings that etcd accepts, although they are unusual, unwise or without effect.

use super::{bootstrap_error, config, error_message, parse_config, texts};
use crate::server::config::cli::draft::number;

#[test]
fn each_unwise_setting_causes_one_warning() {
    for (args, warning) in [
        ("-key-file k", "do not protect the client port"),
        ("-peer-auto-tls -listen-peer-urls http://127.0.0.1:1", "do not protect the peer port"),
        ("-peer-auto-tls", "authenticates nobody"),
        ("-auto-tls -cert-file c -key-file k", "-auto-tls has no effect"),
        ("-cert-file c -key-file k -client-cert-auth", "all CAs of the system"),
        ("-peer-cert-file c -peer-key-file k", "callers without a certificate"),
        ("-cipher-suites TLS_AES_128_GCM_SHA256,TLS_RSA_WITH_RC4_128_SHA", "remove TLS_RSA_WITH_RC4_128_SHA"),
        ("-addr h:1 -advertise-client-urls http://127.0.0.1:1", "-addr has no effect"),
        ("-snapshot=/backups/etcd.db", "-snapshot has no effect"),
        ("-listen-metrics-urls unix://metrics:0", "no Unix sockets"),
        ("-max-request-bytes 1e9", "lower -max-request-bytes"),
        ("-peers a:1 -initial-cluster default=http://127.0.0.1:7001", "-peers is not supported"),
        ("-cluster-active-size 3", "no effect without -self-healing"),
        ("-discovery-token t -discovery-endpoints a:1 -discovery http://localhost/t", "keep one way"),
        ("-cors https://UI.example:443/", "write https://ui.example"),
        ("-cors ui.example:80,http://[::1]:81", "can never match"),
        ("-cors https://*.example", "can never match"),
    ] {
        let (config, warnings) = parse_config(args, &[]);
        assert!(matches!(&warnings[..], [only] if only.contains(warning)), "{args}: {warnings:?}");
        assert!(config.bootstrap().is_ok(), "{args}");
    }
}

#[test]
fn an_invalid_value_or_a_protection_that_cannot_work_is_an_error() {
    for (args, expected) in [
        ("-client-cert-auth -trusted-ca-file ca", "the client port cannot check certificates without TLS"),
        ("-peer-client-cert-auth", "the peer port cannot check certificates without TLS"),
        ("-peer-auto-tls -peer-client-cert-auth -peer-trusted-ca-file ca", "authenticates nobody"),
        ("-cert-file c -key-file k -client-crl-file l", "asks for no certificates"),
        ("-listen-peer-urls http://127.0.0.1:1,unix:///run/peers", "\"host:port\": unix:///run/peers"),
        ("-listen-peer-urls http://127.0.0.1:1,unixs://peers:0", "-peer-cert-file"),
        ("-cluster-remove-delay soon", "-cluster-remove-delay"),
        ("-cluster-active-size three", "-cluster-active-size"),
        ("-auth-token-ttl 5x", "-auth-token-ttl"),
        ("-auth-token jws", "simple or jwt"),
        ("-grpc-keepalive-timeout soon", "-grpc-keepalive-timeout"),
        ("-auto-compaction-retention weekly", "-auto-compaction-retention"),
        ("-auto-compaction-mode daily", "periodic or revision"),
        ("-snapshot-count 010", "ambiguous"),
        ("-snapshot-count 10.000", "ambiguous"),
        ("-peer-addr AUTO", "is not auto"),
    ] {
        let error = error_message(args, &[]);
        assert!(error.contains(expected), "{args}: {error}");
    }
    let error = error_message("", &[("ETCD_DATA_DIR", "/srv/quorate # new disk")]);
    assert!(error.contains("ETCD_DATA_DIR") && error.contains("the comment \"# new disk\""), "{error}");
}

#[test]
fn a_new_member_does_not_ignore_its_only_way_to_the_cluster() {
    for (flag, condition) in [("-peers", " without a discovery token"), ("-peers-file", "")] {
        assert_eq!(
            bootstrap_error(&format!("{flag} x:1")),
            format!("{flag} is not supported{condition}: use -initial-cluster or -discovery")
        );
    }
}

#[test]
fn a_variable_in_another_encoding_is_not_ignored() {
    let error = error_message("", &[("ETCD_DATA_DIR", "/gr\u{fffd}n")]);
    assert_eq!(error, "the value of ETCD_DATA_DIR must be UTF-8");
}

#[test]
fn the_defaults_of_etcd_are_known() {
    assert_eq!(config("-snapshot-count 0 -max-request-bytes 0 --"), config(""));
    assert!(config("-initial-cluster default=http://localhost:2380").bootstrap().is_ok());
}

#[test]
fn a_unix_socket_for_members_is_advertised_only_if_there_is_no_port() {
    let alone = config("-listen-peer-urls unix://m1:0");
    assert_eq!(texts(&alone.initial_advertise_peer_urls), ["unix://m1:0"]);
    assert_eq!(texts(&alone.advertise_client_urls), ["http://127.0.0.1:4001"]);
    let both = config("-listen-peer-urls unix://m1:0,http://127.0.0.1:1");
    assert_eq!(texts(&both.initial_advertise_peer_urls), ["http://127.0.0.1:1"]);
    assert_eq!(both.listen_peer_urls.len(), 2);
}

#[test]
fn numbers_have_many_spellings() {
    for text in ["4096", "+4096", "4_096", "0X1000", "0o10000", "4096.0", "4.096E+03"] {
        assert_eq!(number::<u64>(text), Ok(4096), "{text}");
    }
    assert_eq!(number("18446744073709551615"), Ok(u64::MAX));
    for text in ["", "-1", "4.096", "4,096", "4k", "1e30", "inf", "nan", "0x"] {
        assert!(number::<u64>(text).is_err(), "{text}");
    }
}
