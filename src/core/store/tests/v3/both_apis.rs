//! What each API sees of the other: the table in `README.md`, and the rules around it.

use super::*;
use crate::store::tests::{check_invariants, key, mkdir, ok, remove, set, set_ttl, store};
use crate::store::{Command as V2, ErrorCode};

enum Step {
    V2(V2),
    V3(Command),
    Wait(u64),
}

fn refresh(path: &str) -> V2 {
    V2::Update { key: key(path), value: Bytes::new(), ttl: Some(70_000), refresh: true }
}

/// The file `/t` expires after 1 s, lease 7 with two keys after 2 s, and the directory `/d` after 3 s.
fn prepared() -> Store {
    let mut store = started();
    for command in [
        set_ttl("/t", 1000),
        mkdir("/d", Some(3000)),
        set("/d/a/b", ""),
        set("/d/a-b", ""),
        mkdir("/e", None),
    ] {
        ok(&mut store, &command);
    }
    for command in [Command::Grant { id: 7, ttl: 2 }, put("/l", 7), put("l", 7), put("/d/", 0)] {
        apply(&mut store, command).unwrap();
    }
    store
}

#[test]
fn each_change_has_these_events_in_both_apis() {
    let table = [
        (Step::V3(put("/n/k", 0)), "set /n/k", "+/n/k"),
        (Step::V3(put("flat", 0)), "", "+flat"),
        (Step::V3(delete(prefix("/d/"))), "delete /d/a-b, delete /d/a/b", "-/d/ -/d/a-b -/d/a/b"),
        (Step::V3(Command::Revoke(7)), "delete /l", "-/l -l"),
        (Step::V3(Command::Grant { id: 8, ttl: 2 }), "", ""),
        (Step::V3(Command::KeepAlive(7)), "", ""),
        (Step::V3(Command::Compact(2)), "", ""),
        (Step::Wait(3000), "expire /t, expire /l, expire /d", "-/t, -/l -l, -/d/a-b -/d/a/b"),
        (Step::V2(set("/t", "")), "set /t", "+/t"),
        (Step::V2(remove("/t")), "delete /t", "-/t"),
        (Step::V2(mkdir("/t", None)), "set /t", "-/t"),
        (Step::V2(refresh("/t")), "update /t", ""),
        (Step::V2(refresh("/l")), "update /l", "+/l"),
        (Step::V2(remove("/d")), "delete /d", "-/d/a-b -/d/a/b"),
        (Step::V2(remove("/e")), "delete /e", ""),
        (Step::V2(mkdir("/n", None)), "set /n", ""),
        (Step::V2(refresh("/d")), "update /d", ""),
        (Step::V2(set("/_etcd/registry/x", "")), "set /_etcd/registry/x", ""),
    ];
    for (row, (step, v2, v3)) in table.into_iter().enumerate() {
        let (mut store, mut changes) = (prepared(), Changes::default());
        let (index, revision) = (store.index(), store.revision());
        match step {
            Step::V2(command) => changes.push(ok(&mut store, &command)),
            Step::V3(command) => {
                drop(store.apply_v3(ClusterTime(0), &Write::new(command), &mut changes).unwrap());
            }
            Step::Wait(ms) => store.expire_into(ClusterTime(ms), 1000, &mut changes),
        }
        let events =
            changes.events.iter().map(|o| format!("{} {}", o.event.action.name(), o.event.node.to_key()));
        assert_eq!(events.collect::<Vec<_>>().join(", "), v2, "row {row}");
        let revisions = changes.revisions.iter().map(|revision| {
            let events = revision
                .all_events()
                .map(|event| format!("{}{}", event.after.map_or('-', |_| '+'), event.node().to_key()));
            events.collect::<Vec<_>>().join(" ")
        });
        assert_eq!(revisions.collect::<Vec<_>>().join(", "), v3, "row {row}");
        assert_eq!(store.index() - index, changes.events.len() as u64);
        assert_eq!(usize::try_from(store.revision() - revision), Ok(changes.revisions.len()));
        check_invariants(&store);
    }
}

#[test]
fn a_key_is_flat_while_v2_could_not_set_it() {
    let mut store = prepared();
    for name in ["x", "/", "/x/", "/x//y", "/x/..", "/d", "/t/below", "/t/other", &"/x".repeat(520)] {
        apply(&mut store, put(name, 0)).unwrap();
        assert!(store.pair(name.as_bytes()).unwrap().is_flat(), "{name}");
    }
    ok(&mut store, &remove("/t"));
    let create =
        V2::Create { key: key("/t/below"), value: Bytes::new(), dir: false, ttl: None, refresh: false };
    assert_eq!(store.apply(ClusterTime(0), &create).unwrap_err().code, ErrorCode::NodeExist);
    ok(&mut store, &set("/t/below", "v2"));
    apply(&mut store, put("/t/other", 0)).unwrap();
    assert_eq!(store.children(&key("/t")).map(|node| node.version()).collect::<Vec<_>>(), [2, 2]);
    assert_eq!(names(&store, prefix("/t")), ["/t/below", "/t/other"]);
}

#[test]
fn a_directory_of_v3_ends_with_its_last_key_unless_v2_has_updated_it() {
    let mut store = started();
    ok(&mut store, &mkdir("/v2", None));
    for name in ["/v2/a/b/k", "/updated/k", "/v3/k"] {
        apply(&mut store, put(name, 0)).unwrap();
    }
    ok(&mut store, &refresh("/updated"));
    apply(&mut store, delete(KeyRange::all())).unwrap();
    assert_eq!(store.nodes().map(|node| node.to_key()).collect::<Vec<_>>(), [key("/updated"), key("/v2")]);
}

#[test]
fn a_write_ends_the_lease_or_deadline_of_the_other_api() {
    let mut store = prepared();
    let deadline = |store: &Store, path| store.get(&key(path)).unwrap().deadline();
    store.apply_v3(ClusterTime(500), &Write::new(Command::KeepAlive(7)), &mut Changes::default()).unwrap();
    assert_eq!(deadline(&store, "/l"), Some(ClusterTime(2500)));
    let listed = store.descendants_from(&key("/"), &key("/l")).next().unwrap().deadline();
    assert_eq!(listed, Some(ClusterTime(2500)));
    let event = ok(&mut store, &set("/l", "v2")).event;
    assert_eq!((event.prev_node.as_ref().unwrap().deadline(), event.node.deadline()), (listed, None));
    let keeps = Put { key: bytes("/t"), ignore_lease: true, ..Put::default() };
    apply(&mut store, Command::Txn(Txn::of(Op::Put(keeps)))).unwrap();
    assert_eq!(deadline(&store, "/t"), Some(ClusterTime(1000)));
    apply(&mut store, put("/t", 0)).unwrap();
    store.expire(ClusterTime(9000), 1000);
    assert_eq!(names(&store, KeyRange::all()), ["/d/", "/l", "/t"]);
}

#[test]
fn hidden_keys_need_their_name_and_tokens_do_not_exist() {
    let mut store = started();
    ok(&mut store, &set("/a/_b/c", ""));
    ok(&mut store, &set("/_etcd/registry/token", ""));
    apply(&mut store, put("/a/_v3", 0)).unwrap();
    apply(&mut store, put("/a/_b/c", 0)).unwrap();
    assert_eq!(apply(&mut store, put("/_etcd/x", 0)).unwrap_err(), Error::PermissionDenied);
    for keys in [KeyRange::all(), prefix("/a/_"), KeyRange::new(bytes("/a/_b/c"), bytes("/b"))] {
        assert_eq!(names(&store, keys), ["/a/_v3"]);
    }
    for keys in [prefix("/_etcd/registry/"), KeyRange::single(bytes("/_etcd/registry/token"))] {
        assert!(names(&store, keys.clone()).is_empty());
        apply(&mut store, delete(keys)).unwrap();
    }
    apply(&mut store, delete(KeyRange::all())).unwrap();
    assert_eq!(names(&store, prefix("/a/_b/")), ["/a/_b/c"]);
    assert!(store.contains(&key("/_etcd/registry/token")));
}

#[test]
fn each_api_has_its_own_keys_below_etcd() {
    let mut store = started();
    let put_own = |store: &mut Store, name: &str| {
        let write =
            crate::store::v3::Write { puts_reserved: true, ..crate::store::v3::Write::new(put(name, 0)) };
        store.apply_v3(ClusterTime(0), &write, &mut crate::store::v3::Changes::default()).unwrap();
    };
    ok(&mut store, &set("/_etcd/r/first", "v2"));
    for name in ["/_etcd/r/first", "/_etcd/r/second", "/_etcd/other/third"] {
        put_own(&mut store, name);
    }
    ok(&mut store, &set("/_etcd/r/second", "v2"));
    assert!(!store.contains(&key("/_etcd/other")));
    for keys in [KeyRange::all(), prefix("/_etcd/")] {
        assert_eq!(names(&store, keys), ["/_etcd/other/third", "/_etcd/r/first", "/_etcd/r/second"]);
    }
    apply(&mut store, delete(prefix("/_etcd/r/"))).unwrap();
    assert_eq!(names(&store, KeyRange::all()), ["/_etcd/other/third"]);
    assert!(store.children(&key("/_etcd/r")).map(|file| file.to_value()).eq(["v2", "v2"]));
}

#[test]
fn keys_from_before_the_start_get_revisions_from_their_indexes() {
    let mut store = store();
    for command in [set("/a", ""), set("/b", ""), refresh("/a")] {
        assert_eq!(ok(&mut store, &command).event.node.parts().v3, crate::store::v3::Fields::default());
    }
    assert_eq!(apply(&mut store, put("/c", 0)).unwrap_err(), Error::NotStarted);
    store.start_v3();
    ok(&mut store, &refresh("/b"));
    let fields = store.nodes().map(|node| (node.create_revision(), node.mod_revision(), node.version()));
    assert_eq!(fields.collect::<Vec<_>>(), [(2, 4, 2), (3, 3, 1)]);
    assert_eq!((store.revision(), store.compacted()), (4, 4));
}
