//! Registrations, campaigns and views whose first attempt fails.

use super::{LONG, config, start};
use crate::client::patient;
use crate::support::single::{Product, Single};
use crate::support::wait::wait_for;
use quorate::v3::Keys;
use quorate::{Client, Error};
use std::time::Duration;
use tokio::time::timeout;

/// Long enough for several attempts.
const MOMENT: Duration = Duration::from_millis(500);

/// Makes all lasting calls that write, and returns how many keys they have while they last.
async fn write_lasting_keys(v2: &Client) -> Result<u64, Error> {
    let v3 = v2.v3();
    let _guards = tokio::try_join!(
        v2.keep_alive("/s/a", "", LONG),
        v2.campaign("/s/b", "", LONG),
        v3.register("/s/c", "", LONG),
        v3.campaign("/s/d", "", LONG)
    )?;
    Ok(v3.range(Keys::prefix("/s/")).await?.count)
}

#[tokio::test]
async fn lasting_calls_wait_for_a_member_that_is_down() {
    let mut server = Single::start(Product::Quorate, &[]);
    let v2 = patient().build([&server.client_url]).unwrap();
    let v3 = v2.v3();
    v3.put("/old/k", "").await.unwrap();
    server.process.kill();
    std::assert_matches!(v3.lock("/lock", LONG).await, Err(Error::Unavailable(_)));

    let mut calls = Box::pin(async {
        let keys = || Keys::prefix("/old/");
        let (written, a, b, c, d) = tokio::try_join!(
            write_lasting_keys(&v2),
            v2.follow("/old"),
            v2.follow_allow_stale("/old"),
            v3.follow(keys()),
            v3.follow_allow_stale(keys())
        )?;
        Ok::<_, Error>((
            written,
            [a.current().len(), b.current().len(), c.current().len(), d.current().len()],
        ))
    });
    let early = timeout(MOMENT, &mut calls).await;
    assert!(early.is_err(), "{early:?}");
    server.restart();
    assert_eq!(wait_for("the calls", calls).await, Ok((4, [1; 4])));
}

#[tokio::test]
async fn lasting_calls_wait_for_space_that_a_transaction_frees() {
    let dir = tempfile::tempdir().unwrap();
    let mut settings = config(dir.path());
    settings.quota_backend_bytes = 40_000;
    let server = start(settings).await;
    let (v2, v3) = (server.client(), server.client().v3());
    v3.put("/jobs/waiting/0", vec![0; 50_000]).await.unwrap();
    // A job that frees space must learn that it gets no lock.
    std::assert_matches!(v3.lock("/lock", LONG).await, Err(Error::NoSpace(_)));
    assert!(timeout(MOMENT, v3.register("/s/abandoned", "", LONG)).await.is_err());

    let mut calls = Box::pin(write_lasting_keys(&v2));
    let early = timeout(MOMENT, &mut calls).await;
    assert!(early.is_err(), "{early:?}");
    v3.txn().then(v3.delete("/jobs/waiting/0")).then(v3.put("/jobs/running/0", "worker")).await.unwrap();
    assert_eq!(wait_for("the calls", calls).await, Ok(4));
}

#[tokio::test]
async fn an_error_that_cannot_pass_ends_a_lasting_call() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(config(dir.path())).await;
    let (v2, v3, large) = (server.client(), server.client().v3(), "x".repeat(2_000_000));
    for result in [
        wait_for("an error", v2.keep_alive("/a", &large, LONG)).await.map(drop),
        wait_for("an error", v2.campaign("/b", &large, LONG)).await.map(drop),
        wait_for("an error", v3.register("/c", &large, LONG)).await.map(drop),
        wait_for("an error", v3.campaign("/d", &large, LONG)).await.map(drop),
        wait_for("an error", v3.follow("")).await.map(drop),
    ] {
        std::assert_matches!(result, Err(Error::Invalid(_)));
    }
}
