//! Configuration files, and the output of `quorate config`.

use super::{Pairs, run_with_files};
use crate::member::driver::short_history::Retention;
use crate::server::config::{Config, HttpUrl, Invocation};

const SAMPLE: &str = include_str!("etcd.conf.yml");

const CLOUD_CONFIG: &str = "\
#cloud-config

coreos:
  etcd:
    # generate a new token for each unique cluster
    discovery: https://discovery.etcd.io/0123456789abcdef
    # multi-region and multi-cloud deployments need to use $public_ipv4
    addr: $private_ipv4:4001
    peer-addr: $private_ipv4:7001
  units:
    - name: etcd.service
      command: start
    - name: apache@.service
      content: |
        [Unit]
        Description=My Apache
";

fn serve(args: &str, env: Pairs<'_>, files: Pairs<'_>) -> Result<(Config, Vec<String>), String> {
    match run_with_files(args, env, files) {
        Ok(Invocation::Serve(config, warnings)) => Ok((*config, warnings)),
        Ok(other) => panic!("{other:?}"),
        Err(error) => Err(error.to_string()),
    }
}

fn error_in(text: &str) -> String {
    serve("-config-file f", &[], &[("f", text)]).unwrap_err()
}

#[test]
fn the_sample_file_of_etcd_works() {
    let (config, warnings) = serve("", &[("ETCD_CONFIG_FILE", "f")], &[("f", SAMPLE)]).unwrap();
    let url = |text: &str| vec![text.parse::<HttpUrl>().unwrap()];
    let expected = Config {
        snapshot_count: 10_000,
        listen_peer_urls: url("http://localhost:2380"),
        initial_advertise_peer_urls: url("http://localhost:2380"),
        listen_client_urls: url("http://localhost:2379"),
        advertise_client_urls: url("http://localhost:2379"),
        strict_reconfig_check: false,
        log_level: "debug".to_owned(),
        tls_protocol: config.tls_protocol.clone(),
        retention: Some(Retention::Time(std::time::Duration::from_secs(3600))),
        ..Config::for_operator()
    };
    assert_eq!(config, expected);
    assert_eq!(config.tls_protocol.cipher_suites.len(), 2);
    assert_eq!(
        warnings[0],
        "max-snapshots in f:11 has no effect: quorate removes old files itself; remove it"
    );
}

#[test]
fn sections_contain_the_settings_of_a_port() {
    let text = "client-transport-security:\n  cert-file: c\n  key-file: k\n  trusted-ca-file: ca\n  client-cert-auth: yes\n\
                peer-transport-security: {cert-file: pc, key-file: pk, trusted-ca-file: pca}\nlisten-client-urls: \
                https://127.0.0.1:1\n";
    let (config, _) = serve("-config-file=f", &[], &[("f", text)]).unwrap();
    let flags = "-cert-file c -key-file k -trusted-ca-file ca -client-cert-auth -peer-cert-file pc -peer-key-file pk -peer-trusted-ca-file \
                 pca -listen-client-urls https://127.0.0.1:1";
    assert_eq!(config, serve(flags, &[], &[]).unwrap().0);
}

#[test]
fn a_cloud_config_works_with_the_addresses_of_the_machine() {
    let flags =
        "-addr 10.0.0.1:4001 -peer-addr 10.0.0.1:7001 -discovery https://discovery.etcd.io/0123456789abcdef";
    let expected = serve(flags, &[], &[]).unwrap();
    let environment = "PATH=/bin\nCOREOS_PRIVATE_IPV4=10.0.0.1\n";
    let files: Pairs<'_> = &[("f", CLOUD_CONFIG), ("/etc/environment", environment)];
    assert_eq!(serve("-config-file f", &[], files).unwrap(), expected);
    let etcd2 = CLOUD_CONFIG.replace("  etcd:", "  etcd2:").replace("peer-addr", "peer_addr");
    let env: Pairs<'_> = &[("COREOS_PRIVATE_IPV4", "10.0.0.1")];
    assert_eq!(serve("-config-file f", env, &[("f", &etcd2)]).unwrap(), expected);
    assert_eq!(
        error_in(CLOUD_CONFIG),
        "f:8: $private_ipv4 is unknown: set COREOS_PRIVATE_IPV4, for example in /etc/environment"
    );
}

#[test]
fn errors_name_the_line() {
    for (text, expected) in [
        ("name:\n  a: b\n", "f:1: expected a value, not a section"),
        ("- name\n", "f:1: expected settings of the form \"name: value\""),
        ("coreos:\n  units: []\n", "f:1: the section coreos has neither etcd nor etcd2"),
        (
            "snapshot-count: 1s\n",
            "invalid value \"1s\" for snapshot-count in f:1: it must be a whole number, and not too large",
        ),
    ] {
        assert_eq!(error_in(text), expected);
    }
    assert!(error_in("name: 'a\n").starts_with("f:"), "{}", error_in("name: 'a\n"));
    assert_eq!(
        serve("-config-file missing", &[], &[]).unwrap_err(),
        "cannot read -config-file missing: entity not found"
    );
}

/// etcd reads these files. Each `^` marks where the error asks for an indentation.
#[test]
fn an_error_says_what_to_indent() {
    let (brackets, quotes) =
        ("also the line with the closing bracket", "the following lines of this quoted text");
    for (text, line, remedy) in [
        ("cors: [\n  \"http://a\",\n  \"http://b\"\n^]\n", 4, brackets),
        ("cors: [\n^'http://a',\n^'http://b'\n^]\n", 2, brackets),
        ("cors: [\n^http://a,\n^http://b\n^]\n", 2, brackets),
        ("name: n\ninitial-cluster-token: \"a\n^b\"\n", 2, quotes),
    ] {
        let error = error_in(&text.replace('^', ""));
        assert!(error.starts_with(&format!("f:{line}: ")) && error.contains(remedy), "{text}: {error}");
        serve("-config-file f", &[], &[("f", &text.replace('^', "  "))]).unwrap();
    }
}

#[test]
fn flags_have_priority_over_the_file_and_the_file_over_variables() {
    let files: Pairs<'_> = &[("f", "name: in-file\nsnapshot-count: 7\ndata-dir:\n")];
    let env: Pairs<'_> = &[
        ("ETCD_NAME", "variable"),
        ("ETCD_DATA_DIR", "d"),
        ("ETCD_CONFIG_FILE", "f"),
        ("ETCD_SNAPSHOT_COUNT", "7"),
    ];
    let (config, warnings) = serve("", env, files).unwrap();
    assert_eq!(
        (config.name.as_str(), config.data_dir().to_str(), config.snapshot_count),
        ("in-file", Some("d"), 7)
    );
    assert_eq!(warnings, ["name in f:1 has priority over ETCD_NAME: remove one of them"]);
    let (config, warnings) = serve("-name flag", env, files).unwrap();
    assert_eq!(config.name, "flag");
    assert_eq!(warnings, ["-name has priority over name in f:1: remove one of them"]);
}

/// Runs `quorate config` and returns its lines, without the spaces before the comments.
fn show(args: &str, env: Pairs<'_>, files: Pairs<'_>) -> (String, Vec<String>) {
    match run_with_files(&format!("config {args}"), env, files) {
        Ok(Invocation::ShowConfig(text, ..)) => {
            let lines =
                text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
            (text, lines)
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_configuration_is_shown_with_the_origin_of_each_value() {
    let env: Pairs<'_> =
        &[("ETCD_DISCOVERY", "https://u:password@d.example/0123456789abcdef"), ("ETCD_CONFIG_FILE", "f")];
    let (text, lines) = show("-addr 10.0.0.1:4001", env, &[("f", "snapshot-count: 5\n")]);
    for expected in [
        "name: 127.0.0.1-7001 # ETCD_DISCOVERY",
        "listen-client-urls: http://10.0.0.1:4001,http://127.0.0.1:4001 # -addr",
        "advertise-client-urls: http://10.0.0.1:4001 # -addr",
        "listen-peer-urls: http://127.0.0.1:7001 # default",
        "discovery: \"https://u:xxxxx@d.example/01234567...\" # ETCD_DISCOVERY",
        "snapshot-count: 5 # f:1",
        "heartbeat-interval: 100 # default",
        "disk-reserve-bytes: # default: 64 MiB, at most a tenth of the disk",
    ] {
        assert!(lines.iter().any(|line| line == expected), "{expected:?} is missing in:\n{text}");
    }
    assert!(!text.contains("password") && !text.contains("0123456789abcdef"), "{text}");
}

#[test]
fn the_shown_configuration_is_a_valid_file() {
    let args = "-name n1 -cors * -listen-client-urls http://[::1]:4001 -log-level warn,quorate=debug -debug -host-whitelist \
                a,b -peer-bind-addr ::1 -cert-file=";
    let (text, _) = show(args, &[], &[]);
    let explicit = format!("{args} -data-dir n1.etcd");
    assert_eq!(serve("-config-file f", &[], &[("f", &text)]).unwrap(), serve(&explicit, &[], &[]).unwrap());
    let (default, _) = show("", &[], &[]);
    let expected = Config { data_dir: Some("default.etcd".into()), ..Config::for_operator() };
    assert_eq!(serve("-config-file f", &[], &[("f", &default)]).unwrap().0, expected);
}

#[test]
fn untidy_files_give_the_result_of_a_clean_one() {
    for (text, flags, warning) in [
        ("name: a\nnmae: b\n", "-name a", "f:2: unknown setting \"nmae\" has no effect"),
        ("name: a\nname: b\n", "-name b", "f:2: name replaces the value in f:1"),
        ("# nothing\n", "", "the file has no settings"),
        ("config-file: g\n", "", "f:1: config-file has no effect"),
        ("name: a\n---\nname: b\n", "-name a", "f:3: only the first YAML document"),
        ("---\r\nName: a\r\nunknown:\r\n---\r\n", "-name a", ""),
        ("peer-transport-security:\n  peer-client-cert-auth: false\n", "", "did you mean client-cert-auth?"),
        ("peer-transport-security:\n  allowed-cn:\n  allowed-hostname: []\n", "", ""),
        (
            "peer-transport-security: {allowed-cn: [a, b], cert-file: c, key-file: k, trusted-ca-file: t}",
            "-peer-cert-allowed-cn a,b -peer-cert-file c -peer-key-file k -peer-trusted-ca-file t",
            "",
        ),
        (
            "client-transport-security: {allowed-cn: [a], cert-file: c, key-file: k, trusted-ca-file: t}",
            "-client-cert-allowed-cn a -cert-file c -key-file k -trusted-ca-file t",
            "",
        ),
        ("name: &n a\ndata-dir: *n\n", "-name a -data-dir a", ""),
        ("x: &x {name: a, debug: Yes}\n<<: [*x]\nname: b\n", "-name b -debug", "unknown setting \"x\""),
        ("quota-backend-bytes: 8.589934592e+09\n", "-quota-backend-bytes 8589934592", ""),
        ("coreos:\n  etcd:\n    verbose: true\n", "", "use -log-level"),
        ("coreos: {etcd: {name: a}}\nkeys: &k [b]\nusers: [{name: c, keys: *k}]\n", "-name a", ""),
    ] {
        let (config, warnings) = serve("-config-file f", &[], &[("f", text)]).unwrap();
        assert_eq!(config, serve(flags, &[], &[]).unwrap().0, "{text}");
        assert_eq!(warnings.len(), usize::from(!warning.is_empty()), "{text}: {warnings:?}");
        assert!(warnings.concat().contains(warning), "{text}: {warnings:?}");
    }
}

#[test]
fn misplaced_settings_stop_only_a_new_member() {
    for (text, lines) in [
        ("coreos:\n  etcd:\n  discovery: http://d/t\n  addr: h:1\n", "discovery in line 3, addr in line 4"),
        ("coreos:\n  etcd:\n    name: a\npeer_addr: h:1\n", "peer_addr in line 4"),
        ("etcd2:\n  name: a\n", "etcd2 in line 1"),
    ] {
        let (config, warnings) = serve("-config-file f", &[], &[("f", text)]).unwrap();
        assert!(warnings[0].contains(lines), "{warnings:?}");
        assert_eq!(config.bootstrap().unwrap_err().to_string(), warnings[0]);
    }
}

#[test]
fn nesting_and_aliases_are_limited() {
    let chain = |copies: usize| {
        let line = |n: usize| format!("a{}: &a{} [{}]\n", n + 1, n + 1, format!("*a{n}, ").repeat(copies));
        "a0: &a0 x\n".to_owned() + &(0..50).map(line).collect::<String>()
    };
    for (text, expected) in [
        ("- ".repeat(10_000), "32 levels"),
        (chain(1), "32 levels"),
        (chain(9), "20000 keys and values"),
        (format!("a: &a {}\ncors: [{}]", "x".repeat(10_000), "*a, ".repeat(500)), "4 MiB"),
        ("a: &a [*a]".to_owned(), "its own value"),
    ] {
        assert!(error_in(&text).contains(expected), "{}", error_in(&text));
    }
}

#[test]
fn the_settings_of_member_add_win_over_a_cloud_config() {
    let env: Pairs<'_> = &[
        ("ETCD_NAME", "n4"),
        ("ETCD_INITIAL_CLUSTER", "n1=http://10.0.0.1:7001,n4=http://10.0.0.4:7001"),
        ("ETCD_INITIAL_CLUSTER_STATE", "existing"),
        ("ETCD_PEER_ADDR", "10.0.0.4:7001"),
        ("COREOS_PRIVATE_IPV4", "10.0.0.4"),
    ];
    let expected = serve("", env, &[]).unwrap().0.bootstrap().unwrap();
    for text in [
        CLOUD_CONFIG,
        "coreos: {etcd2: {discovery-srv: example.com, initial-advertise-peer-urls: 'http://$private_ipv4:7001'}}",
        "coreos: {etcd2: {initial-cluster: 'n1=http://10.0.0.1:7001', initial-cluster-state: new}}",
    ] {
        assert_eq!(serve("-config-file f", env, &[("f", text)]).unwrap().0.bootstrap().unwrap(), expected);
    }
}
