//! Limits how many passwords a network can try.

use crate::limits::network;
use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Maximum number of wrong passwords of a network in a [`PERIOD`].
pub(super) const TRIES_MAX: u32 = 8;

const PERIOD: Duration = Duration::from_secs(10);

/// Identifies a user, a password and its hash.
pub(super) type Mac = [u8; 32];

/// The wrong passwords of the current period.
#[derive(Default)]
pub(super) struct Tries {
    began: Option<Instant>,
    by_network: HashMap<IpAddr, u32>,
    wrong: HashSet<Mac>,
}

impl Tries {
    /// Starts a new period if the current one is over.
    pub(super) fn update(&mut self, now: Instant) {
        if self.began.is_none_or(|began| now.duration_since(began) >= PERIOD) {
            *self = Self { began: Some(now), ..Self::default() };
        }
    }

    pub(super) fn was_wrong(&self, mac: &Mac) -> bool {
        self.wrong.contains(mac)
    }

    pub(super) fn are_used_up(&self, client: IpAddr) -> bool {
        self.by_network.get(&network(client)).is_some_and(|wrong| *wrong >= TRIES_MAX)
    }

    pub(super) fn add_wrong(&mut self, client: IpAddr, mac: Mac) {
        *self.by_network.entry(network(client)).or_default() += 1;
        self.wrong.insert(mac);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    #[test]
    fn tries_are_counted_in_periods() {
        let (mut tries, now) = (Tries::default(), Instant::now());
        tries.update(now);
        for _ in 0..TRIES_MAX {
            assert!(!tries.are_used_up(CLIENT));
            tries.add_wrong(CLIENT, [1; 32]);
        }
        tries.update(now + PERIOD / 2);
        assert!(tries.are_used_up(CLIENT) && tries.was_wrong(&[1; 32]));
        tries.update(now + PERIOD);
        assert!(!tries.are_used_up(CLIENT) && !tries.was_wrong(&[1; 32]));
    }
}
