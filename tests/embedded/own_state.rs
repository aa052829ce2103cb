//! Reads with `quorum=false` during writes: a client sees its own writes, and the index never goes
//! back.

use crate::support::cluster::Cluster;
use crate::support::wait::wait_for;
use quorate::internals::member::Consistency;
use quorate::internals::member::Handle;
use quorate::internals::store::Key;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Returns the member's index and the value of a key.
async fn read_local(handle: &Handle, key: &str) -> (u64, String) {
    let view = wait_for("a local read", handle.read(Consistency::Local)).await.unwrap();
    assert_eq!(view.store.index(), view.summary.index);
    let node = view.store.get(&Key::parse(key.as_bytes())).unwrap();
    (view.summary.index, String::from_utf8(node.value().unwrap().to_vec()).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn local_reads_see_own_writes_and_never_go_back() {
    let mut cluster = Cluster::start(1).await;
    for with_reader in [false, true] {
        let stop = Arc::new(AtomicBool::new(false));
        let (handle, stopped) = (cluster.handle(0), Arc::clone(&stop));
        let reader = tokio::spawn(async move {
            let mut last = 0;
            while with_reader && !stopped.load(Ordering::Relaxed) {
                let index = handle.read(Consistency::Local).await.unwrap().summary.index;
                assert!(index >= last, "the index went back from {last} to {index}");
                last = index;
                tokio::task::yield_now().await;
            }
        });
        let write = |writer| {
            let handle = cluster.handle(0);
            tokio::spawn(async move {
                let key = format!("/writer{writer}");
                for turn in 0..200 {
                    let event = handle.set(&key, turn.to_string(), None).await.unwrap();
                    assert!(handle.summary().index >= event.index);
                    // Some states are never read: the member updates those in place.
                    if turn % 3 != 0 {
                        let (index, value) = read_local(&handle, &key).await;
                        assert!(index >= event.index);
                        assert_eq!(value, turn.to_string());
                    }
                }
            })
        };
        let writers: Vec<_> = (0..8).map(write).collect();
        for writer in writers {
            writer.await.unwrap();
        }
        stop.store(true, Ordering::Relaxed);
        reader.await.unwrap();
    }
    cluster.members[0].stop().await;
}
