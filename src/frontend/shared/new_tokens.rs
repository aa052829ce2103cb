//! Limits the number of new discovery tokens.

use crate::limits::network;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Number of tokens that one address can create in an hour.
const TOKENS_PER_HOUR: u32 = 1_000;

/// Number of addresses that can create tokens in an hour.
const ADDRESSES_PER_HOUR: usize = 10_000;

const HOUR: Duration = Duration::from_secs(3_600);

/// Limits the number of new tokens. Each needs memory on all members for a day.
#[derive(Debug, Default)]
pub(crate) struct NewTokens(Mutex<Hour>);

/// The tokens that were created since `began`.
#[derive(Debug, Default)]
struct Hour {
    began: Option<Instant>,
    by_network: HashMap<IpAddr, u32>,
}

impl NewTokens {
    /// Counts a new token, and returns whether it may be created.
    pub(crate) fn allows(&self, client: IpAddr, now: Instant) -> bool {
        let mut hour = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if hour.began.is_none_or(|began| now.duration_since(began) >= HOUR) {
            *hour = Hour { began: Some(now), by_network: HashMap::new() };
        }
        let is_full = hour.by_network.len() >= ADDRESSES_PER_HOUR;
        match hour.by_network.entry(network(client)) {
            Entry::Vacant(_) if is_full => false,
            entry => {
                let created = entry.or_insert(0);
                *created = created.saturating_add(1);
                *created <= TOKENS_PER_HOUR
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_can_create_a_limited_number_of_tokens() {
        let (tokens, now) = (NewTokens::default(), Instant::now());
        let created = |client: [u8; 4], now| {
            (0..2 * TOKENS_PER_HOUR).filter(|_| tokens.allows(client.into(), now)).count() as u32
        };
        assert_eq!(created([10, 0, 0, 1], now), TOKENS_PER_HOUR);
        assert_eq!(created([10, 0, 0, 2], now), TOKENS_PER_HOUR);
        assert_eq!(created([10, 0, 0, 1], now + HOUR / 2), 0);
        assert_eq!(created([10, 0, 0, 1], now + HOUR), TOKENS_PER_HOUR);
    }
}
