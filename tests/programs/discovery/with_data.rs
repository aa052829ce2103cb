//! Members that have data, and start with flags that describe another cluster.

use crate::support::single::{Product, Single};
use crate::support::wait::wait_until;

/// Replaces or adds a flag.
fn set_flag(member: &mut Single, name: &str, value: &str) {
    let prefix = format!("--{name}=");
    member.process.command.retain(|argument| !argument.to_string_lossy().starts_with(&prefix));
    if !value.is_empty() {
        member.process.command.push(format!("{prefix}{value}").into());
    }
}

#[test]
#[ignore = "needs etcd 3.4"]
fn flags_for_a_new_cluster_do_not_stop_a_member_with_data() {
    for product in [Product::Etcd, Product::Quorate] {
        let mut member = Single::start(product, &[]);
        assert!(member.connect().put("/v2/keys/k", "value=kept").unwrap().is_written());
        for flags in [
            [("initial-cluster", "m1=http://127.0.0.1:1"), ("initial-cluster-token", "another")],
            [("initial-cluster", "m7=http://10.0.0.7:7001,m8=http://10.0.0.8:7001"), ("name", "m1")],
            [("initial-cluster", "no list of members"), ("initial-cluster-state", "existing")],
            [("initial-cluster", ""), ("discovery", "http://127.0.0.1:1/another/token")],
            [("discovery", ""), ("name", "renamed")],
        ] {
            for (name, value) in flags {
                set_flag(&mut member, name, value);
            }
            member.restart();
            let found = member.connect().get("/v2/keys/k").unwrap().json();
            assert_eq!(found["node"]["value"], "kept", "{product:?} {flags:?}");
        }
        // The member announces its name soon after its start.
        let name = || member.connect().get("/v2/members").unwrap().json()["members"][0]["name"].take();
        wait_until(&format!("the new name of {product:?}"), || name() == "renamed");
    }
}
