//! The content of `/debug/requests`.

use super::{Activity, Tables};
use crate::frontend::shared::state::RunningRequest;
use crate::store::REGISTRY;
use serde::Serialize;
use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Instant;

/// The path of this page. The list of running requests does not contain the request for it.
pub(in crate::frontend) const PATH: &str = "/debug/requests";

/// The name of the requests to the JSON gateway. The list contains their calls instead.
pub(in crate::frontend) const GATEWAY: &str = "/v3";

/// Maximum number of requests, clients and keys in a response.
const ROWS: usize = 20;

#[derive(Debug, Serialize)]
pub(crate) struct Page {
    member: String,
    /// The period of the numbers of requests, in seconds. It ends now.
    seconds: f64,
    /// Number of requests for keys in this period.
    requests: u64,
    pub(crate) connections: u64,
    pub(crate) watchers: u64,
    /// The requests that are running, the oldest first, without watches.
    running: Vec<Running>,
    clients: Vec<Busy>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    users: Vec<Busy>,
    keys: Vec<Busy>,
}

#[derive(Debug, Serialize)]
struct Running {
    client: IpAddr,
    request: String,
    milliseconds: u64,
}

/// A client, a user or a key.
#[derive(Debug, Serialize)]
struct Busy {
    name: String,
    requests: u64,
}

impl Activity {
    pub(crate) fn page(&self, member: String) -> Page {
        let now = Instant::now();
        let windows = self.windows_at(now);
        let started = windows.previous.as_ref().map_or(windows.current.started, |window| window.started);
        let mut shown: Vec<Tables> = Vec::new();
        for window in windows.previous.iter().chain([&windows.current]) {
            shown.extend(window.tables.shards().map(|tables| Tables::clone(&tables)));
        }
        let requests = shown.iter().map(|tables| tables.requests).sum();
        let clients = busiest(shown.iter().flat_map(|tables| tables.clients.iter()), address);
        let users = busiest(shown.iter().flat_map(|tables| tables.users.iter()), shown_key);
        let keys = busiest(shown.iter().flat_map(|tables| tables.keys.iter()), shown_key);
        let seconds = now.saturating_duration_since(started).as_secs_f64();
        Page {
            member,
            seconds,
            requests,
            connections: 0,
            watchers: 0,
            running: self.running(),
            clients,
            users,
            keys,
        }
    }

    fn running(&self) -> Vec<Running> {
        let mut running: Vec<(RunningRequest, IpAddr)> = Vec::new();
        for shard in self.connections.shards() {
            running
                .extend(shard.values().filter_map(|state| Some((state.running()?, state.client_address()))));
        }
        running.retain(|(request, _)| request.kind != PATH && request.kind != GATEWAY);
        for shard in self.calls.shards() {
            running.extend(shard.values().cloned());
        }
        running.sort_unstable_by_key(|(request, _)| request.started);
        running.truncate(ROWS);
        let describe = |(request, client): (RunningRequest, IpAddr)| Running {
            client,
            request: format!("{} {}", request.kind, shown_key(request.name())).trim_end().to_owned(),
            milliseconds: request.started.elapsed().as_millis() as u64,
        };
        running.into_iter().map(describe).collect()
    }
}

/// Adds the counts of several tables, and sorts the names by them.
fn busiest<'a>(counts: impl Iterator<Item = (&'a [u8], u64)>, describe: fn(&[u8]) -> String) -> Vec<Busy> {
    let mut sums: HashMap<&[u8], u64> = HashMap::new();
    for (name, count) in counts {
        *sums.entry(name).or_default() += count;
    }
    let mut sums: Vec<_> = sums.into_iter().collect();
    sums.sort_unstable_by(|(a, many), (b, more)| more.cmp(many).then(a.cmp(b)));
    sums.truncate(ROWS);
    sums.into_iter().map(|(name, requests)| Busy { name: describe(name), requests }).collect()
}

fn address(octets: &[u8]) -> String {
    let v4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    let address = v4.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from));
    address.map_or_else(|_| "unknown".to_owned(), |address| address.to_string())
}

/// Hides discovery tokens, which are secret.
pub(crate) fn shown_key(name: &[u8]) -> String {
    if name.starts_with(REGISTRY.as_bytes()) {
        return "a discovery token".to_owned();
    }
    String::from_utf8_lossy(name).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_lists_the_busiest_first_and_hides_tokens() {
        let (activity, now) = (Activity::default(), Instant::now());
        let token = format!("{REGISTRY}0123456789abcdef0123456789abcdef/m1");
        for (client, key, times) in
            [([10, 0, 0, 1], "/a", 3), ([10, 0, 0, 2], &token, 5), ([10, 0, 0, 1], "/b", 4)]
        {
            (0..times).for_each(|_| activity.count(client.into(), || None, key.as_bytes(), now));
        }
        let page = activity.page("m1".to_owned());
        assert_eq!(page.requests, 12);
        let rows =
            |busy: &[Busy]| busy.iter().map(|row| (row.name.clone(), row.requests)).collect::<Vec<_>>();
        assert_eq!(rows(&page.clients), [("10.0.0.1".to_owned(), 7), ("10.0.0.2".to_owned(), 5)]);
        let expected = [("a discovery token", 5), ("/b", 4), ("/a", 3)];
        assert_eq!(rows(&page.keys), expected.map(|(name, count)| (name.to_owned(), count)));
    }
}
