//! Limits how many passwords a network can try.

use crate::limits::network;
use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Maximum number of wrong passwords of a network for one user name in a [`PERIOD`].
pub(super) const TRIES_MAX: u32 = 8;

/// The same for all names together. It is higher, because all services of a machine have one address.
const NETWORK_TRIES_MAX: u32 = 64;

const PERIOD: Duration = Duration::from_secs(10);

/// Identifies a user name, or a login.
pub(super) type Mac = [u8; 32];

/// Who tries a password.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Source {
    network: IpAddr,
    name: Mac,
}

impl Source {
    pub(super) fn new(client: IpAddr, name: Mac) -> Self {
        Self { network: network(client), name }
    }
}

/// The wrong passwords of the current period.
#[derive(Default)]
pub(super) struct Tries {
    began: Option<Instant>,
    by_network: HashMap<IpAddr, u32>,
    by_source: HashMap<Source, u32>,
}

impl Tries {
    /// Starts a new period if the current one is over.
    pub(super) fn update(&mut self, now: Instant) {
        if self.began.is_none_or(|began| now.duration_since(began) >= PERIOD) {
            *self = Self { began: Some(now), ..Self::default() };
        }
    }

    pub(super) fn are_used_up(&self, source: Source) -> bool {
        self.by_source.get(&source).is_some_and(|wrong| *wrong >= TRIES_MAX)
            || self.by_network.get(&source.network).is_some_and(|wrong| *wrong >= NETWORK_TRIES_MAX)
    }

    pub(super) fn add_wrong(&mut self, source: Source) {
        *self.by_network.entry(source.network).or_default() += 1;
        *self.by_source.entry(source).or_default() += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(host: u8, name: u8) -> Source {
        Source::new([10, 0, 0, host].into(), [name; 32])
    }

    #[test]
    fn tries_are_counted_in_periods() {
        let (mut tries, now) = (Tries::default(), Instant::now());
        tries.update(now);
        for _ in 0..TRIES_MAX {
            assert!(!tries.are_used_up(source(1, 1)));
            tries.add_wrong(source(1, 1));
        }
        tries.update(now + PERIOD / 2);
        let others = [source(1, 1), source(1, 2), source(2, 1)];
        assert_eq!(others.map(|source| tries.are_used_up(source)), [true, false, false]);
        tries.update(now + PERIOD);
        assert!(!tries.are_used_up(source(1, 1)));
    }

    #[test]
    fn a_network_can_only_try_some_names() {
        let mut tries = Tries::default();
        for name in 0..NETWORK_TRIES_MAX as u8 {
            assert!(!tries.are_used_up(source(1, name)));
            tries.add_wrong(source(1, name));
        }
        assert!(tries.are_used_up(source(1, u8::MAX)) && !tries.are_used_up(source(2, u8::MAX)));
    }
}
