//! Views of a cluster that is replaced, compacted, or without a quorum.

use super::{config, soon, start, until};
use crate::support::http::Request;
use crate::support::single::{Product, Single};
use quorate::Client;
use quorate::v3::Keys;
use std::time::Duration;

#[tokio::test]
async fn views_notice_a_wiped_cluster_that_has_reached_or_passed_their_position() {
    for keys in [&["/s/a"][..], &["/s/a", "/s/b"]] {
        let mut server = Single::start(Product::Quorate, &[]);
        let client = Client::new([&server.client_url]).unwrap();
        client.set("/s/gone", "").await.unwrap();
        let mut v2 = client.follow("/s").await.unwrap();
        let mut v3 = client.v3().follow(Keys::prefix("/s/")).await.unwrap();

        // Nothing is awaited here, so the views cannot see the lower positions in between.
        server.process.kill();
        std::fs::remove_dir_all(&server.data_dir).unwrap();
        server.restart();
        for key in keys {
            let put = Request::new("PUT", format!("/v2/keys{key}?value=1"));
            assert_eq!(server.connect().request(&put).unwrap().status, 201);
        }
        while !v2.is_stale() || !v3.is_stale() {
            std::thread::sleep(Duration::from_millis(50));
        }

        tokio::join!(until(&mut v2, |view| !view.is_stale()), until(&mut v3, |view| !view.is_stale()));
        assert_eq!(v3.current().iter().map(|kv| &kv.key).collect::<Vec<_>>(), keys);
        assert_eq!(v2.current().iter().map(|node| &node.key).collect::<Vec<_>>(), keys);
    }
}

#[tokio::test]
async fn a_view_starts_although_compactions_come_between_its_pages() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(config(dir.path())).await;
    let v3 = server.client().v3();
    for at in 0..100 {
        v3.put(format!("/s/{at}"), "").await.unwrap();
    }
    let mut following = Box::pin(v3.follow(Keys::prefix("/s/")));
    let view = soon(async {
        loop {
            // Each poll gets at most one page.
            if let Some(view) = futures_util::FutureExt::now_or_never(&mut following) {
                return view.unwrap();
            }
            v3.compact(v3.put("/other", "").await.unwrap().revision).await.unwrap();
        }
    });
    assert_eq!(view.await.current().len(), 100);
}
