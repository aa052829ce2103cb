//! What a machine of a list says about itself while it has no cluster.
//!
//! The text has its peer URLs, one on each line, because a name may lead to another machine for a while. Two more
//! lines have hashes of its list and of its token, because other settings would found another cluster. So would a
//! backup, for which there is a last line.

use crate::frontend::check_peer_urls;
use crate::member::ids;
use crate::replica::State;
use crate::server::config::Config;
use crate::text::setting::{Audience, Setting};
use xxhash_rust::xxh3::xxh3_64;

const RESTORES: &str = "restores";

/// The settings of this machine that decide which cluster it founds.
#[derive(Clone, Debug)]
pub(crate) struct Founder {
    peer_urls: Vec<String>,
    /// Covers the names and the URLs, but not their order.
    list_hash: u64,
    /// Follows from the URLs of the list and from the token.
    cluster_id: u64,
    restores: bool,
    audience: Audience,
}

impl Founder {
    pub(crate) fn new(config: &Config) -> Self {
        let (mut pairs, mut members) = (Vec::new(), Vec::new());
        for member in &config.initial_cluster {
            let urls: Vec<String> = member.peer_urls.iter().map(ToString::to_string).collect();
            pairs.extend(urls.iter().map(|url| format!("{}={url}", member.name)));
            members.push(ids::member_id(&urls, &config.initial_cluster_token));
        }
        pairs.sort_unstable();
        Self {
            peer_urls: config.own_peer_urls(),
            list_hash: xxh3_64(pairs.join(",").as_bytes()),
            cluster_id: ids::cluster_id(&members),
            restores: config.restore.is_some(),
            audience: config.audience,
        }
    }

    /// Returns this machine if its member began as an empty founder of its present list, with or without the secret.
    ///
    /// A restored member has another cluster id. One that has taken over from an etcd has the same, but also keys.
    pub(crate) fn of_member(config: &Config, state: &State) -> Option<Self> {
        let founder = Self { restores: false, ..Self::new(config) };
        let is_empty = state.store.index() == 0 && state.store.flat_count() == 0 && !state.auth.enabled;
        let may_found = config.has_list_for_token() && !config.joins_listed_members();
        (may_found && is_empty && state.cluster_id == founder.cluster_id).then_some(founder)
    }

    /// Returns this machine if its member has restored the backup of its settings, as an initial member of its list.
    ///
    /// `has_restored` may read that backup, so it is only called if the other conditions hold.
    pub(crate) fn of_restored_member(config: &Config, has_restored: impl FnOnce() -> bool) -> Option<Self> {
        let may_found = config.has_list_for_token() && !config.force_new_cluster;
        (may_found && has_restored()).then(|| Self::new(config))
    }

    pub(super) fn text(&self) -> String {
        let text = format!(
            "{}\nlist {:x}\ncluster {:x}",
            self.peer_urls.join("\n"),
            self.list_hash,
            self.cluster_id
        );
        if self.restores { format!("{text}\n{RESTORES}") } else { text }
    }

    /// What a leader says about itself when it calls the machines of its list.
    pub(super) fn call(&self) -> String {
        format!("{:x} {}", self.cluster_id, self.peer_urls.join(" "))
    }

    /// Returns the peer URLs in such a call, if the caller has the same list and token.
    pub(super) fn caller_urls(&self, call: &str) -> Option<Vec<String>> {
        let urls = call.strip_prefix(&format!("{:x} ", self.cluster_id))?;
        check_peer_urls(urls.split(' ').map(str::to_owned).collect()).ok()
    }

    /// Checks that the machine at `url`, which has sent `text`, would found the same cluster.
    ///
    /// # Errors
    /// What differs.
    pub(super) fn compare(&self, url: &str, text: &str) -> Result<(), String> {
        let lacks = |expected: &str| !text.lines().any(|line| line == expected);
        let setting = if lacks(url) {
            return Err("a machine with other URLs answers there".to_owned());
        } else if lacks(&format!("list {:x}", self.list_hash)) {
            Setting::InitialCluster
        } else if lacks(&format!("cluster {:x}", self.cluster_id)) {
            Setting::InitialClusterToken
        } else if lacks(RESTORES) == self.restores {
            let (has, lacks) = if self.restores { ("this machine", "it") } else { ("it", "this machine") };
            return Err(format!("{has} has `Config::restore`, and {lacks} needs the same backup"));
        } else {
            return Ok(());
        };
        Err(format!("it has another {} than this machine", self.audience.name(setting)))
    }
}

#[cfg(test)]
#[test]
fn founders_agree_only_with_the_same_list_and_token() {
    let founder = |port: u16, list: &[(&str, u16)], token: &str| {
        let list = list.iter().map(|(name, port)| (*name, ("127.0.0.1", *port)));
        let mut config = Config::new("any", "data").peer_url(("127.0.0.1", port)).initial_cluster(list);
        token.clone_into(&mut config.initial_cluster_token);
        Founder::new(&config)
    };
    let (own, url) = (founder(1, &[("a", 1), ("b", 2)], "token"), "http://127.0.0.1:2");
    let other = |setting| Err(format!("it has another `Config::{setting}` than this machine"));
    for (text, expected) in [
        (founder(2, &[("b", 2), ("a", 1)], "token").text(), Ok(())),
        (founder(2, &[("a", 1), ("b", 2), ("c", 3)], "token").text(), other("initial_cluster")),
        (founder(2, &[("x", 1), ("b", 2)], "token").text(), other("initial_cluster")),
        (founder(2, &[("a", 1), ("b", 2)], "other").text(), other("initial_cluster_token")),
        (own.text(), Err("a machine with other URLs answers there".to_owned())),
    ] {
        assert_eq!(own.compare(url, &text), expected, "{text}");
        assert!(!text.contains("token"));
    }
    let urls_with = |token| own.caller_urls(&founder(4, &[("a", 1), ("b", 2)], token).call());
    assert_eq!([urls_with("token"), urls_with("other")], [Some(vec!["http://127.0.0.1:4".to_owned()]), None]);
}
