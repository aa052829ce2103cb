//! Limits how many passwords a network can try.

use crate::limits::network;
use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Maximum number of wrong passwords of a network in a [`PERIOD`], and of passwords that are verified
/// at the same time. It is less than the queue of `passwords`, so that one network cannot fill it.
pub(super) const TRIES_MAX: u32 = 8;

const PERIOD: Duration = Duration::from_secs(10);

/// Identifies a user, a password and its hash.
pub(super) type Mac = [u8; 32];

/// The passwords of the current period that were wrong or are being verified.
#[derive(Default)]
pub(super) struct Tries {
    began: Option<Instant>,
    by_network: HashMap<IpAddr, Count>,
    pub(super) wrong: HashSet<Mac>,
}

/// The number of passwords of a network.
#[derive(Default)]
struct Count {
    wrong: u32,
    running: u32,
}

/// Whether a password can be verified now.
#[derive(Debug, PartialEq)]
pub(super) enum Admission {
    Begun,
    /// Too many others are being verified.
    Later,
    /// Too many others were wrong.
    Refused,
}

impl Tries {
    /// Starts a new period if the current one is over.
    pub(super) fn update(&mut self, now: Instant) {
        if self.began.is_none_or(|began| now.duration_since(began) >= PERIOD) {
            *self = Self { began: Some(now), ..Self::default() };
        }
    }

    pub(super) fn begin(&mut self, client: IpAddr) -> Admission {
        let count = self.by_network.entry(network(client)).or_default();
        if count.wrong >= TRIES_MAX {
            return Admission::Refused;
        }
        if count.wrong + count.running >= TRIES_MAX {
            return Admission::Later;
        }
        count.running += 1;
        Admission::Begun
    }

    pub(super) fn end(&mut self, client: IpAddr, was_wrong: bool) {
        let count = self.by_network.entry(network(client)).or_default();
        count.running = count.running.saturating_sub(1);
        count.wrong += u32::from(was_wrong);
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
            assert_eq!(tries.begin(CLIENT), Admission::Begun);
        }
        assert_eq!(tries.begin(CLIENT), Admission::Later);
        tries.end(CLIENT, false);
        assert_eq!(tries.begin(CLIENT), Admission::Begun);
        for _ in 0..TRIES_MAX {
            tries.end(CLIENT, true);
        }
        tries.wrong.insert([1; 32]);
        tries.update(now + PERIOD / 2);
        assert!(tries.begin(CLIENT) == Admission::Refused && tries.wrong.contains(&[1; 32]));
        tries.update(now + PERIOD);
        assert!(tries.begin(CLIENT) == Admission::Begun && tries.wrong.is_empty());
    }
}
