mod addresses;
mod discovery;
mod files;
mod flag_lists;
mod reference;
mod tolerance;

use super::*;
use crate::server::config::*;
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::path::Path;

type Pairs<'a> = &'a [(&'a str, &'a str)];

fn run(args: &str, env: Pairs<'_>) -> Result<Invocation, UsageError> {
    run_with_files(args, env, &[])
}

/// `files` are the paths and contents of all files.
fn run_with_files(args: &str, env: Pairs<'_>, files: Pairs<'_>) -> Result<Invocation, UsageError> {
    let args = args.split_whitespace().map(str::to_owned);
    let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    parse(args, env, &|path| {
        let found = files.iter().find(|(name, _)| Path::new(name) == path);
        found.map(|(_, text)| (*text).to_owned()).ok_or_else(|| std::io::ErrorKind::NotFound.into())
    })
}

fn parse_config(args: &str, env: Pairs<'_>) -> (Config, Vec<String>) {
    match run(args, env) {
        Ok(Invocation::Serve(config, warnings)) => (*config, warnings),
        other => panic!("{args}: {other:?}"),
    }
}

fn config(args: &str) -> Config {
    parse_config(args, &[]).0
}

fn error_message(args: &str, env: Pairs<'_>) -> String {
    match run(args, env) {
        Err(error) => error.to_string(),
        Ok(other) => panic!("{args} {env:?}: {other:?}"),
    }
}

/// Why a member without data does not start.
fn bootstrap_error(args: &str) -> String {
    config(args).bootstrap().expect_err(args).to_string()
}

fn texts(urls: &[HttpUrl]) -> Vec<&str> {
    urls.iter().map(HttpUrl::as_str).collect()
}

#[test]
fn the_default_is_a_single_member_on_the_loopback_interface() {
    let (config, warnings) = parse_config("", &[("HOME", "/root"), ("ETCDCTL_PEERS", "x")]);
    assert_eq!(config, Config::for_operator());
    assert!(warnings.is_empty(), "{warnings:?}");
    assert_eq!(config.data_dir(), PathBuf::from("default.etcd"));
    let own = InitialMember {
        name: "default".to_owned(),
        peer_urls: vec!["http://127.0.0.1:7001".parse().unwrap()],
    };
    assert_eq!(config.bootstrap(), Ok(Bootstrap::Single { member: own, token: "etcd-cluster".to_owned() }));
}

#[test]
fn guesses_and_probable_mistakes_cause_warnings() {
    let cases: &[(&str, &str)] = &[
        (
            "-bind-addr 0.0.0.0",
            "neither -advertise-client-urls nor -addr is set, advertising http://127.0.0.1:4001: set one of them",
        ),
        (
            "-listen-peer-urls http://0.0.0.0:2380",
            "neither -initial-advertise-peer-urls nor -peer-addr is set, advertising http://127.0.0.1:2380: set one of them",
        ),
        (
            "-discovery http://d.example/v2/keys/t",
            "members on other machines cannot reach the peer URL http://127.0.0.1:7001: is -peer-addr or \
             -initial-advertise-peer-urls missing?",
        ),
        (
            "-peer-addr 0.0.0.0:7001",
            "-initial-advertise-peer-urls has http://0.0.0.0:7001, which cannot be dialled from another machine: use an address of this one",
        ),
        (
            "-advertise-client-urls http://10.0.0.1:4001",
            "-advertise-client-urls has http://10.0.0.1:4001, but this member listens only on the loopback interface: set -listen-client-urls",
        ),
    ];
    let all_pages = "-cors \"*\" lets every web page that is open in a browser on this network read and change all keys and members: list the origins of your pages instead";
    assert_eq!(parse_config("-cors *", &[]).1, [all_pages]);
    for (args, warning) in cases {
        assert_eq!(parse_config(args, &[]).1, [*warning], "{args}");
    }
    for silent in [
        "-addr 10.0.0.1:4001 -peer-addr 10.0.0.1:7001 -discovery https://discovery.etcd.io/0123",
        "-discovery http://127.0.0.1:4001/v2/keys/t -discovery-fallback=exit",
        "-discovery http://localhost/t -proxy off",
    ] {
        assert_eq!(parse_config(silent, &[]).1, [""; 0], "{silent}");
    }
}

#[test]
fn other_flags_set_the_config() {
    let config = config(
        "--name=n1 -data-dir n1 -snapshot-count 5 --heartbeat-interval 50 --election-timeout=500 \
         -cors http://a,http://b -host-whitelist a.example,b -force-new-cluster --strict-reconfig-check=false -history-events 7 \
         -history-bytes 8 -v3-history-bytes 11 -quota-backend-bytes 6 -disk-reserve-bytes 2 -log-bytes-min 3 -log-bytes-max 4 -max-request-bytes 9 -max-connections-per-address 10 -debug -initial-cluster-token tok -name n2 -enable-v2=true",
    );
    let expected = Config {
        name: "n2".to_owned(),
        data_dir: Some(PathBuf::from("n1")),
        snapshot_count: 5,
        heartbeat_interval: Duration::from_millis(50),
        election_timeout: Duration::from_millis(500),
        cors: vec!["http://a".to_owned(), "http://b".to_owned()],
        host_whitelist: vec!["a.example".to_owned(), "b".to_owned()],
        force_new_cluster: true,
        strict_reconfig_check: false,
        history_events: 7,
        history_bytes: 8,
        v3_history_bytes: 11,
        quota_backend_bytes: 6,
        disk_reserve_bytes: Some(2),
        log_bytes_min: 3,
        log_bytes_max: 4,
        max_request_bytes: 9,
        max_connections_per_address: Some(10),
        log_level: "debug".to_owned(),
        initial_cluster_token: "tok".to_owned(),
        ..Config::for_operator()
    };
    assert_eq!(config, expected);
}

#[test]
fn flags_override_the_environment_and_empty_values_are_ignored() {
    let env: Pairs<'_> = &[
        ("ETCD_NAME", "from-env"),
        ("ETCD_SNAPSHOTCOUNT", " 77 "),
        ("ETCD_DISCOVERY_SRV", ""),
        ("ETCD_ELECTION_TIMEOUT", "ignored, because the flag is set"),
        ("ETCD_DEBUG", "true"),
        ("ETCD_UNSUPPORTED_ARCH", "arm64"),
        ("ETCD_PORT_2379_TCP", "tcp://secret"),
    ];
    let (config, warnings) = parse_config("-election-timeout 2000 -log-level warn -data-dir=", env);
    assert_eq!((config.name.as_str(), config.snapshot_count), ("from-env", 77));
    assert_eq!(config.election_timeout, Duration::from_secs(2));
    assert_eq!(config.log_level, "warn");
    assert_eq!(parse_config("-log-level fatal", &[]).0.log_level, "error");
    assert_eq!(parse_config("-log-level warn,quorate=debug", &[]).0.log_level, "warn,quorate=debug");
    assert_eq!(config.data_dir(), PathBuf::from("from-env.etcd"));
    assert_eq!(config.discovery_srv, None);
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert_eq!(warnings[0], "unrecognized environment variable ETCD_PORT_2379_TCP: correct or unset it");
    let both: Pairs<'_> = &[("ETCD_SNAPSHOT_COUNT", "1"), ("ETCD_SNAPSHOTCOUNT", "2")];
    assert_eq!(parse_config("", both).0.snapshot_count, 1);
}

/// The environment is from the drop-in that cloudinit wrote in 2014.
#[test]
fn a_cloud_config_of_2014_works() {
    let env: Pairs<'_> = &[
        ("ETCD_ADDR", "10.0.0.1:4001"),
        ("ETCD_PEER_ADDR", "10.0.0.1:7001"),
        ("ETCD_DISCOVERY", "https://discovery.etcd.io/0123456789abcdef0123456789abcdef"),
        ("ETCD_DATA_DIR", "/var/lib/etcd"),
        ("ETCD_PEER_ELECTION_TIMEOUT", "1200"),
        ("ETCD_VERBOSE", "true"),
    ];
    let (config, warnings) = parse_config("", env);
    assert_eq!(config.name, "10.0.0.1-7001", "unique in the cluster");
    assert_eq!(
        config.bootstrap(),
        Ok(Bootstrap::Discovery {
            service: crate::discovery::DiscoveryService::at_url(
                "https://discovery.etcd.io/0123456789abcdef0123456789abcdef",
                &config.client_tls
            )
        })
    );
    assert_eq!(
        warnings,
        [
            "ETCD_PEER_ELECTION_TIMEOUT has no effect: use -election-timeout",
            "ETCD_VERBOSE has no effect: use -log-level",
        ]
    );
}

#[test]
fn flags_of_other_etcd_versions_cause_warnings() {
    let (config, warnings) =
        parse_config("-n n1 -vv --max-wals=0 -snapshot=false -client-cert-auth=false", &[]);
    assert_eq!(config.name, "n1");
    assert_eq!(
        warnings,
        [
            "[deprecated] use -name, not -n",
            "-vv has no effect: use -log-level",
            "-max-wals has no effect: quorate removes old files itself; remove it",
            "-snapshot has no effect: newer versions of etcd ignore it, too; remove it",
        ]
    );
}

#[test]
fn errors_name_the_flag_and_its_value() {
    let cases: &[(&str, &str)] = &[
        ("-nmae x", "unknown flag -nmae, did you mean -name? See --help-all"),
        (
            "--listen-client-url x",
            "unknown flag -listen-client-url, did you mean -listen-client-urls? See --help-all",
        ),
        ("--qqqqqqqqq", "unknown flag -qqqqqqqqq; see --help-all"),
        ("-name", "flag needs an argument: -name NAME"),
        ("-", "\"-\" is not a flag; see --help"),
        ("-name x y", "\"y\" is not a flag; see --help"),
        ("-force-new-cluster false", "\"false\" is not a flag, write -force-new-cluster=false"),
        ("-force-new-cluster=2", "invalid value \"2\" for -force-new-cluster: it must be true or false"),
        (
            "-listen-client-urls http://10.0.0.1",
            "invalid value \"http://10.0.0.1\" for -listen-client-urls: URL address does not have the form \
             \"host:port\": http://10.0.0.1",
        ),
        (
            "-listen-peer-urls https://10.0.0.1:1",
            "the peer URL https://10.0.0.1:1 needs -peer-cert-file and -peer-key-file, or -peer-auto-tls",
        ),
        ("-addr 10.0.0.1", "invalid value \"10.0.0.1\" for -addr: it does not have the form \"host:port\""),
        (
            "-addr http://h:1",
            "invalid value \"http://h:1\" for -addr: it must be host:port, without a scheme",
        ),
        (
            "-bind-addr :4001",
            "invalid value \":4001\" for -bind-addr: it does not have the form \"host[:port]\"",
        ),
        (
            "-snapshot-count -1",
            "invalid value \"-1\" for -snapshot-count: it must be a whole number, and not too large",
        ),
        (
            "-log-level warn,inof",
            "invalid value \"warn,inof\" for -log-level: it must be error, warn, info, debug or trace, or directives such as warn,quorate=debug",
        ),
        (
            "-proxy on",
            "invalid value \"on\" for -proxy: quorate does not run as a proxy, only \"off\" is supported",
        ),
        (
            "-initial-cluster-state old",
            "invalid value \"old\" for -initial-cluster-state: it must be \"new\" or \"existing\"",
        ),
        (
            "-election-timeout 400",
            "-election-timeout[400ms] must be at least 5 times -heartbeat-interval[100ms]",
        ),
        (
            "-election-timeout 60000",
            "-election-timeout[60000ms] is too long, and should be set less than 50000ms",
        ),
        ("-name a=b", "-name must not contain \"=\", \",\" or control characters: \"a=b\""),
    ];
    for (args, expected) in cases {
        assert_eq!(error_message(args, &[]), *expected, "{args}");
    }
    assert_eq!(
        error_message("", &[("ETCD_ELECTION_TIMEOUT", "x")]),
        "invalid value \"x\" for ETCD_ELECTION_TIMEOUT: it must be a whole number, and not too large"
    );
}

#[test]
fn certificates_and_urls_belong_together() {
    let members = "-peer-cert-file c -peer-key-file k -peer-trusted-ca-file ca";
    let https = config(&format!("-cert-file c -key-file k -addr 10.0.0.1:4001 -peer-addr h:7001 {members}"));
    assert_eq!(texts(&https.advertise_client_urls), ["https://10.0.0.1:4001"]);
    assert_eq!(texts(&https.listen_client_urls), ["https://10.0.0.1:4001", "https://127.0.0.1:4001"]);
    assert_eq!(texts(&https.initial_advertise_peer_urls), ["https://h:7001"]);
    assert_eq!(texts(&https.listen_peer_urls), ["https://h:7001"]);
    assert_eq!(texts(&config("-cert-file c -key-file k").listen_client_urls), ["https://127.0.0.1:4001"]);
    let old = config("-cert-file c -key-file k -ca-file ca");
    assert_eq!(old, config("-cert-file c -key-file k -trusted-ca-file ca"));
    for valid in [
        "-cert-file c -key-file k -listen-client-urls http://127.0.0.1:1,https://127.0.0.1:2",
        "-advertise-client-urls https://127.0.0.1:443", // a proxy encrypts the connections
    ] {
        assert!(parse_config(valid, &[]).1.is_empty(), "{valid}");
    }

    let cases = [
        ("-cert-file c".to_owned(), "-cert-file needs -key-file"),
        ("-auto-tls -client-key-file k".to_owned(), "-client-cert-file and -client-key-file need each other"),
        (
            "-tls-min-version TLS1.3 -tls-max-version TLS1.2".to_owned(),
            "-tls-max-version is lower than -tls-min-version",
        ),
        (
            "-tls-min-version TLS1.1".to_owned(),
            "invalid value \"TLS1.1\" for -tls-min-version: it must be TLS1.2 or TLS1.3",
        ),
    ];
    for (args, expected) in cases {
        assert_eq!(error_message(&args, &[]), expected, "{args}");
    }
}

#[test]
fn the_initial_cluster_is_parsed_and_checked() {
    let own = "-name b -initial-advertise-peer-urls http://h2:1,http://h3:1";
    let good = config(&format!("{own} -initial-cluster b=http://h3:1,a=http://h1:1,b=http://h2:1"));
    let Ok(Bootstrap::Static { members, state, token }) = good.bootstrap() else { panic!("not static") };
    let read: Vec<(&str, Vec<&str>)> =
        members.iter().map(|member| (member.name.as_str(), texts(&member.peer_urls))).collect();
    assert_eq!(read, [("b", vec!["http://h3:1", "http://h2:1"]), ("a", vec!["http://h1:1"])]);
    assert_eq!((state, token.as_str()), (ClusterState::New, "etcd-cluster"));

    let cases: &[(&str, &str)] = &[
        (
            "a=http://h1:1",
            "couldn't find local name \"b\" in the initial cluster configuration: a=http://h1:1",
        ),
        (
            "b=http://h2:1",
            "b has different advertised URLs in the cluster and advertised peer URLs list: -initial-cluster has \
             http://h2:1, -initial-advertise-peer-urls has http://h2:1,http://h3:1",
        ),
        (
            "a=http://h2:1,b=http://h2:1",
            "initial cluster a=http://h2:1,b=http://h2:1 has duplicate url http://h2:1",
        ),
        (
            "a=http://h1:1,b",
            "invalid value \"a=http://h1:1,b\" for -initial-cluster: Empty URL given for \"b\"",
        ),
        ("a=h1:1", "invalid value \"a=h1:1\" for -initial-cluster: URL scheme must be http or https: h1:1"),
    ];
    for (cluster, expected) in cases {
        assert_eq!(bootstrap_error(&format!("{own} -initial-cluster {cluster}")), *expected, "{cluster}");
    }
    let existing = config(&format!(
        "{own} -initial-cluster-state existing -initial-cluster a=http://h1:1,b=http://h2:1,b=http://h3:1"
    ));
    assert!(matches!(existing.bootstrap(), Ok(Bootstrap::Static { state: ClusterState::Existing, .. })));
    let others = [
        (
            "-initial-cluster-state existing",
            "-initial-cluster-state is \"existing\", but -initial-cluster is not set",
        ),
        (
            "-discovery http://d/t -initial-cluster default=http://127.0.0.1:7001",
            "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \"discovery\" or \
             \"discovery-srv\"",
        ),
        ("-discovery d.example/t", "-discovery must be an http:// or https:// URL with a token: d.example/t"),
        (
            "-discovery http://d.example/",
            "-discovery must be an http:// or https:// URL with a token: http://d.example/",
        ),
    ];
    for (args, expected) in others {
        assert_eq!(bootstrap_error(args), expected, "{args}");
    }
}

#[test]
fn an_embedded_config_is_checked_too() {
    let url = |text: &str| text.parse::<HttpUrl>().unwrap();
    let free_ports = Config { listen_client_urls: vec![url("http://127.0.0.1:0")], ..Config::for_operator() };
    assert!(free_ports.validate().is_ok());
    let cases = [
        (Config { name: String::new(), ..Config::for_operator() }, "-name must not be empty: \"\""),
        (Config { listen_peer_urls: Vec::new(), ..Config::for_operator() }, "-listen-peer-urls has no URL"),
        (
            Config { advertise_client_urls: vec![url("http://h:0")], ..Config::for_operator() },
            "-advertise-client-urls has http://h:0, which cannot be dialled",
        ),
        (
            Config {
                listen_client_urls: vec![url("http://h:1"), url("http://h:1")],
                ..Config::for_operator()
            },
            "-listen-client-urls has the same URL twice: http://h:1,http://h:1",
        ),
        (Config { history_events: 0, ..Config::for_operator() }, "-history-events must be at least 1"),
        (
            Config { heartbeat_interval: Duration::ZERO, ..Config::for_operator() },
            "-heartbeat-interval must be at least 1 ms",
        ),
    ];
    for (config, expected) in cases {
        assert_eq!(config.validate().map_err(|error| error.to_string()), Err(expected.to_owned()));
    }
}

#[test]
fn flags_ask_for_the_version_and_for_help() {
    for version in ["-version", "--version", "-name x --version"] {
        assert_eq!(run(version, &[("ETCD_ELECTION_TIMEOUT", "x")]), Ok(Invocation::Version), "{version}");
    }
    for help in ["-h", "-help", "--help"] {
        assert!(matches!(run(help, &[]), Ok(Invocation::Help(_))), "{help}");
    }
}

#[test]
fn the_help_lists_every_flag_and_fits_the_screen() {
    let text = help::complete(&Config::for_operator());
    for flag in table::all() {
        assert!(text.contains(&format!("-{}", flag.name)), "{}", flag.name);
        flag.variables.iter().for_each(|name| assert!(flag.help.is_empty() || text.contains(name), "{name}"));
    }
    for text in [text, help::short(&Config::for_operator())] {
        let wide: Vec<&str> =
            text.lines().filter(|line| line.len() > help::WIDTH || line.trim_end() != *line).collect();
        assert!(wide.is_empty(), "{wide:#?}");
    }
    assert!(help::short(&Config::for_operator()).lines().count() < 50);
}

#[test]
fn flag_names_are_unique_and_the_help_has_the_correct_defaults() {
    let names: BTreeSet<&str> = table::all().map(|flag| flag.name).collect();
    assert_eq!(names.len(), table::all().count(), "a flag has two entries");
    let shown = table::all().filter(|flag| flag.group != table::Group::Etcd04 && flag.default.is_value());
    for flag in shown {
        assert_eq!(
            config(&format!("-{}={}", flag.name, flag.default.text(&Config::for_operator()))),
            Config::for_operator(),
            "{}",
            flag.name
        );
    }
}

proptest! {
    #[test]
    fn parsing_never_panics(args in prop::collection::vec("-{0,2}(name|addr|initial-cluster|cors|f|h)?(=|[ -~]){0,12}", 0..5)) {
        if let Err(error) = parse(args, [], &|_| Err(std::io::ErrorKind::NotFound.into())) {
            prop_assert_eq!(error.to_string().lines().count(), 1);
        }
    }
}
