//! Sorted ranges.

use super::{config, start};
use crate::client::patient;
use quorate::Error;
use quorate::v3::{Keys, SortOrder, SortTarget};

#[tokio::test]
async fn a_range_is_sorted_before_its_limit_applies() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(config(dir.path())).await;
    for (key, value) in [("qb", ""), ("qb", ""), ("qc", ""), ("qc", "1"), ("qa", "3"), ("qb", "2")] {
        server.client().v3().put(key, value).await.unwrap();
    }
    for client in [server.client(), patient().build(server.client_urls()).unwrap()] {
        for (target, [low, middle, high]) in [
            (SortTarget::Key, ["qa", "qb", "qc"]),
            (SortTarget::Version, ["qa", "qc", "qb"]),
            (SortTarget::CreateRevision, ["qb", "qc", "qa"]),
            (SortTarget::ModRevision, ["qc", "qa", "qb"]),
            (SortTarget::Value, ["qc", "qb", "qa"]),
        ] {
            for (order, first) in [(SortOrder::Ascend, low), (SortOrder::Descend, high)] {
                let range = client.v3().range(Keys::prefix("q")).sort(target, order);
                let found = range.clone().limit(2).await.unwrap().kvs;
                assert_eq!(found.iter().map(|kv| &kv.key).collect::<Vec<_>>(), [first, middle], "{target:?}");

                let is_refused = matches!(range.pages(2).next().await, Err(Error::Invalid(_)));
                assert_eq!(is_refused, (target, order) != (SortTarget::Key, SortOrder::Ascend));
            }
        }
    }
}
