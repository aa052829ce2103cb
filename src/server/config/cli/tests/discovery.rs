//! The settings of v3 discovery.

use super::{Pairs, bootstrap_error, config, parse_config, run, run_with_files};
use crate::discovery::{DiscoveryService, V3Settings};
use crate::server::config::{Bootstrap, Invocation};
use std::time::Duration;

const FLAGS: &str = "--discovery-token 0123456789 --discovery-endpoints a:1,b:2 --discovery-dial-timeout 3s \
                     --discovery-insecure-transport=false --discovery-cacert ca --discovery-user u";

#[test]
fn the_flags_and_the_file_of_etcd_name_the_service() {
    let settings = V3Settings {
        token: "0123456789".to_owned(),
        endpoints: vec!["a:1".to_owned(), "b:2".to_owned()],
        dial_timeout: Duration::from_secs(3),
        insecure_transport: false,
        cacert: Some("ca".into()),
        user: "u".to_owned(),
        ..V3Settings::default()
    };
    let (config, warnings) = parse_config(FLAGS, &[]);
    assert!(warnings.is_empty(), "{warnings:?}");
    assert_eq!(
        config.bootstrap(),
        Ok(Bootstrap::Discovery { service: DiscoveryService::V3(Box::new(settings)) })
    );
    let file = "discovery-config:\n token: '0123456789'\n client:\n  endpoints: [a:1, b:2]\n  \
                dial-timeout: 3000000000\n  secure: {cacert: ca, insecure-transport: false}\n  auth: {username: u}\n";
    let read = run_with_files("-config-file f", &[], &[("f", file)]);
    assert_eq!(read, Ok(Invocation::Serve(Box::new(config), Vec::new())));
}

#[test]
fn a_new_member_needs_the_token_and_the_endpoints() {
    for args in ["-discovery-token t", "-discovery-endpoints a:1"] {
        assert!(bootstrap_error(args).ends_with("need each other"), "{args}");
    }
    assert!(
        bootstrap_error(&format!("{FLAGS} -initial-cluster-state existing"))
            .contains("creates a new cluster")
    );
    let listed = config(&format!("{FLAGS} -initial-cluster default=http://127.0.0.1:7001"));
    assert!(matches!(listed.bootstrap(), Ok(Bootstrap::Static { .. })));
}

#[test]
fn the_report_does_not_show_the_token() {
    let Ok(Invocation::ShowConfig(text, ..)) = run(&format!("config {FLAGS}"), &[]) else { panic!() };
    assert!(text.contains("discovery-token: 01234567... "), "{text}");
}

#[test]
fn an_empty_token_is_an_error_unless_it_is_in_a_file() {
    let fails = |args, env: Pairs<'_>| match run_with_files(args, env, &[("f", "discovery:\n")]) {
        Ok(Invocation::Serve(..)) => false,
        Err(error) if error.to_string().starts_with("-discovery is empty") => true,
        other => panic!("{args}: {other:?}"),
    };
    assert!(fails("-discovery=", &[]) && fails("", &[("ETCD_DISCOVERY", "")]));
    assert!(!fails("-config-file f", &[]) && !fails("", &[]));
    assert!(!fails("-discovery= -initial-cluster default=http://127.0.0.1:7001", &[]));
}

#[test]
fn the_edition_for_etcd_3_ignores_the_variables_of_clients() {
    for (name, value) in [
        ("ETCD_ADDR", "http://127.0.0.1:2379"),
        ("ETCD_ADDR", "10.0.0.1:2379,10.0.0.2:2379"),
        ("ETCD_ADDR", "etcd-0:2379,etcd-1:2379"),
        ("ETCD_ADDR", "etcd-0:2379 etcd-1:2379"),
        ("ETCD_PEERS", "http://127.0.0.1:2379"),
    ] {
        let env = [(name.to_owned(), value.to_owned())];
        let parsed =
            crate::server::config::parse_as_etcd3(&[], env, &|_| Err(std::io::ErrorKind::NotFound.into()));
        let Ok(Invocation::Serve(config, warnings)) = parsed else { panic!("{name}={value}: {parsed:?}") };
        assert!(
            config.bootstrap().is_ok() && warnings.iter().any(|warning| warning.starts_with(name)),
            "{warnings:?}"
        );
    }
}
