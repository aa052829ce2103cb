//! Threads of a member that hang or panic. They do so in a waker, which is code of the host that they run.

use super::lifecycle::expect_end;
use super::{config, start, with_default_timeout};
use crate::support::wait::{eventually, wait_for};
use futures_util::FutureExt as _;
use quorate::internals::member::WatchRequest;
use quorate::internals::store::Key;
use quorate::{Error, Server, StopCause};
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Duration;

/// Runs an action if the thread with this name wakes it.
struct OnThread<F>(&'static str, F);

impl<F: Fn()> Wake for OnThread<F> {
    fn wake(self: Arc<Self>) {
        if std::thread::current().name() == Some(self.0) {
            self.1();
        }
    }
}

#[tokio::test]
async fn a_stuck_core_ends_all_calls_and_spares_the_host() {
    let dir = tempfile::tempdir().unwrap();
    let settings = with_default_timeout(config(dir.path())).without_client_port();
    let server = start(settings.clone()).await;
    let (client, (release, released)) = (server.client(), crossbeam_channel::bounded::<()>(0));
    let blocking = Waker::from(Arc::new(OnThread("core", move || _ = released.recv())));
    let mut watch = client.watch("/quiet").await.unwrap();
    let hang = async {
        // A write that is answered before its first poll ends wakes nobody.
        let _write = loop {
            tokio::task::yield_now().await;
            let mut write = Box::pin(client.set("/k", "v").into_future());
            if write.poll_unpin(&mut Context::from_waker(&blocking)).is_pending() {
                break write;
            }
        };
        let failed = eventually("a failed write", async || client.set("/k", "w").await.err()).await;
        assert!(matches!(failed, Error::MaybeApplied(_)), "{failed:?}");
        eventually("bad health", async || {
            server.health().is_err_and(|error| error.to_string().contains("runs Raft"))
        })
        .await;
        assert!(server.ended().await.unwrap_err().to_string().contains("is stuck"));
    };
    wait_for("the end of all calls", expect_end(&client, StopCause::Internal, hang)).await;
    assert!(matches!(wait_for("the end of the watch", watch.next()).await, Some(Err(_))));
    assert_eq!(wait_for("the shutdown", server.shutdown()).await.unwrap_err().cause(), StopCause::Internal);

    assert!(Server::start(settings.clone()).await.is_err(), "the old threads may still write");
    drop(release);
    let server = eventually("a free directory", async || Server::start(settings.clone()).await).await;
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_panic_of_the_watch_thread_stops_the_member() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(config(dir.path())).await;
    let mut other = server.client().watch("/quiet").await.unwrap();
    let panicking = Waker::from(Arc::new(OnThread("watches", || panic!("on purpose"))));
    let request = WatchRequest { key: Key::parse(b"/k"), recursive: false, stream: true, since: 0 };
    let mut watch = server.handle().watch(request).unwrap();
    let mut reader = Box::pin(async { while watch.next().await.is_some() {} }).fuse();
    eventually("the end", async || {
        // A watcher that still reads the history needs a further event.
        _ = reader.poll_unpin(&mut Context::from_waker(&panicking));
        server.client().set("/k", "v").await.is_err()
    })
    .await;
    let end = wait_for("the end", server.ended()).await.unwrap_err();
    assert!(end.to_string().contains("`watches` panicked"), "{end}");
    assert!(matches!(wait_for("the end of the watch", other.next()).await, Some(Err(_))));
    assert_eq!(server.shutdown().await, Err(end));
}

struct Panics;

impl Wake for Panics {
    fn wake(self: Arc<Self>) {
        panic!("on purpose");
    }
}

#[tokio::test]
async fn a_panic_of_the_task_behind_a_registration_or_a_view_stops_the_member() {
    for task in ["keeper", "view"] {
        let dir = tempfile::tempdir().unwrap();
        let server = start(config(dir.path())).await;
        let v3 = server.client().v3();
        let mut view = v3.follow("/k").await.unwrap();
        let mut call = match task {
            "keeper" => v3.register("/other", "v", Duration::from_secs(3600)).map(drop).boxed(),
            _ => view.changed().map(drop).boxed(),
        };
        let panicking = Waker::from(Arc::new(Panics));
        assert!(call.poll_unpin(&mut Context::from_waker(&panicking)).is_pending());
        _ = v3.put("/k", "v").await;

        let end = wait_for("the end", server.ended()).await.unwrap_err();
        assert!(end.to_string().contains(&format!("`{task}` panicked")), "{end}");
        drop(call);
        assert_eq!(server.shutdown().await, Err(end));
    }
}
