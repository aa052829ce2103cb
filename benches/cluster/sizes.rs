//! The sizes of the scenarios.

use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Sizes {
    pub(crate) ttl_keys: u32,
    pub(crate) burst_keys: u32,
    pub(crate) watchers: u32,
    pub(crate) many_keys: u32,
    pub(crate) growth: &'static [u32],
    pub(crate) rates: &'static [f64],
    /// Writes per second during backups.
    pub(crate) backup_rate: f64,
    pub(crate) value_size: usize,
    /// Largest number of turns to measure writes with and without a checkpoint.
    pub(crate) turns: u32,
    /// Duration of a measurement.
    pub(crate) length: Duration,
}

pub(crate) const FULL: Sizes = Sizes {
    ttl_keys: 100_000,
    burst_keys: 50_000,
    watchers: 10_000,
    many_keys: 1_000_000,
    growth: &[10_000, 100_000, 1_000_000],
    rates: &[500.0, 1_000.0, 2_000.0, 4_000.0, 8_000.0, 12_000.0, 16_000.0],
    backup_rate: 5_000.0,
    value_size: 256,
    turns: 16,
    length: Duration::from_secs(8),
};

/// Tests the scenarios. The results are meaningless.
pub(crate) const QUICK: Sizes = Sizes {
    ttl_keys: 500,
    burst_keys: 200,
    watchers: 100,
    many_keys: 2_000,
    growth: &[500, 1_000],
    rates: &[200.0, 400.0],
    backup_rate: 500.0,
    value_size: 256,
    turns: 1,
    length: Duration::from_millis(500),
};
