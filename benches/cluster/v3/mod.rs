//! Measures the v3 API over gRPC. Each kind of work runs on a new cluster.

mod calls;
mod grpc;
mod leases;
mod observer;
mod pages;
mod requests;
mod results;
pub(crate) mod watchers;
pub(crate) mod work;

use crate::failure::Failure;
use crate::figures::Figures;
use crate::process::{Member, Product};
pub(crate) use requests::Clients;
use results::Results;
use std::time::Duration;
pub(crate) use work::Work;
use work::{CONNECTIONS_MAX, WATCHERS};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Sizes {
    /// Duration of a measurement of requests.
    pub(crate) length: Duration,
    /// Divides the numbers of keys, watchers and leases, and the TTL of the leases.
    pub(crate) divisor: usize,
}

pub(crate) async fn run(
    work: Work,
    product: Product,
    members: &[Member],
    Sizes { length, divisor }: Sizes,
    figures: &mut Figures,
) -> Result<(), Failure> {
    let results = Results { figures, product, title: String::new() };
    let (watchers, leases) = (WATCHERS / divisor, 100_000 / divisor);
    match work {
        Work::Pages => pages::measure(members, 100_000 / divisor, results).await,
        Work::Watchers => watchers::measure(members, watchers, CONNECTIONS_MAX, results).await,
        Work::WatcherConnections => watchers::measure(members, watchers, watchers, results).await,
        Work::Leases => leases::measure(members, leases, 60 / divisor as u32, results).await,
        _ => requests::measure(members, work, length, results).await,
    }
}
