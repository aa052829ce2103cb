//! The report, as a Markdown document.

use crate::figures::{Figures, format_duration, median};
use crate::histogram::Histogram;
use crate::load::{Outcome, Row};
use crate::process::Product;
use std::fmt::Write;
use std::time::Duration;

pub(crate) struct Report {
    rows: Vec<Row>,
    versions: Vec<(Product, String)>,
    outcomes: Vec<(Row, Product, Outcome)>,
    pub(crate) figures: Figures,
    /// Latency of an append with fdatasync, measured before each round.
    pub(crate) fsync: Histogram,
    /// Lower bound for the latency of a replicated write, see [`crate::floor`].
    pub(crate) floor: Histogram,
    /// Lower bound for notifying watchers: number of watchers, and time until the last one is
    /// notified.
    pub(crate) watcher_floors: Vec<(u32, Duration)>,
}

/// The conditions of the measurement.
pub(crate) struct Setting {
    pub(crate) rounds: u32,
    pub(crate) seconds: f64,
    pub(crate) members: usize,
    pub(crate) keys: u32,
    pub(crate) value_size: u32,
    pub(crate) machine: String,
}

/// One row of one product, over all rounds.
struct Summary {
    /// Requests per second.
    median: f64,
    low: f64,
    high: f64,
    p50: u64,
    p99: u64,
    failed: u64,
    generator_share: f64,
}

impl Report {
    pub(crate) fn new(rows: Vec<Row>, versions: Vec<(Product, String)>) -> Self {
        Self {
            rows,
            versions,
            outcomes: Vec::new(),
            figures: Figures::default(),
            fsync: Histogram::default(),
            floor: Histogram::default(),
            watcher_floors: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, row: Row, product: Product, outcome: Outcome) {
        self.outcomes.push((row, product, outcome));
    }

    pub(crate) fn rows(&self) -> Vec<Row> {
        self.rows.clone()
    }

    pub(crate) fn failed_requests(&self) -> u64 {
        self.outcomes.iter().map(|(_, _, outcome)| outcome.failed).sum()
    }

    fn summary(&self, row: Row, product: Product) -> Option<Summary> {
        let outcomes: Vec<&Outcome> =
            self.outcomes.iter().filter(|(r, p, _)| *r == row && *p == product).map(|(_, _, o)| o).collect();
        let mut rates: Vec<f64> = outcomes.iter().map(|outcome| outcome.per_second()).collect();
        rates.sort_by(f64::total_cmp);
        let mut latencies = Histogram::default();
        for outcome in &outcomes {
            latencies.merge(&outcome.latencies);
        }
        Some(Summary {
            median: median(&rates)?,
            low: *rates.first()?,
            high: *rates.last()?,
            p50: latencies.quantile(0.5),
            p99: latencies.quantile(0.99),
            failed: outcomes.iter().map(|outcome| outcome.failed).sum(),
            generator_share: outcomes.iter().map(|o| o.generator_share).sum::<f64>() / outcomes.len() as f64,
        })
    }

    pub(crate) fn render(&self, subject: &str, setting: &Setting) -> String {
        let mut text = String::new();
        let Setting { rounds, seconds, members, keys, value_size, machine } = setting;
        line(&mut text, &format!("# {subject}"));
        line(&mut text, "");
        line(&mut text, &format!("Machine: {machine}. Members: {members}."));
        for (product, version) in &self.versions {
            line(&mut text, &format!("{}: {version}.", product.name()));
        }
        line(
            &mut text,
            &format!(
                "Disk: append of 256 bytes with fdatasync: p50 {}, p99 {}.",
                format_duration(self.fsync.quantile(0.5)),
                format_duration(self.fsync.quantile(0.99))
            ),
        );
        if !self.rows.is_empty() {
            line(
                &mut text,
                &format!(
                    "Lower bound for a replicated write (`benches/cluster/floor.rs`): p50 {}, p99 {}.",
                    format_duration(self.floor.quantile(0.5)),
                    format_duration(self.floor.quantile(0.99))
                ),
            );
            line(
                &mut text,
                &format!(
                    "{rounds} round{} with {seconds} s for each row, on new data; {keys} keys, values of {value_size} bytes. \
                     The connections are keep-alive connections to all members; a single connection uses the leader. \
                     Requests per second: median (lowest to highest round). Latencies: over all rounds. Generator: \
                     CPU time of the load generator, as a fraction of one core.",
                    if *rounds == 1 { "" } else { "s" },
                ),
            );
            line(&mut text, "");
            line(&mut text, "| | product | requests/s | ratio | p50 | p99 | generator |");
            line(&mut text, "| --- | --- | ---: | ---: | ---: | ---: | ---: |");
            for &row in &self.rows {
                self.render_row(&mut text, row);
            }
        }
        if !self.figures.is_empty() {
            line(&mut text, "");
            text.push_str(&self.figures.render());
        }
        let mut floors = self.watcher_floors.clone();
        floors.sort_by_key(|(_, duration)| *duration);
        if let Some((watchers, duration)) = floors.get(floors.len() / 2) {
            line(&mut text, "");
            line(
                &mut text,
                &format!(
                    "Lower bound for notifying {watchers} watchers (`benches/cluster/watchers.rs`): {} until the last one \
                     (worst of 3, median of the rounds).",
                    format_duration(duration.as_nanos() as u64)
                ),
            );
        }
        text
    }

    fn render_row(&self, text: &mut String, row: Row) {
        let etcd = self.summary(row, Product::Etcd).map(|summary| summary.median);
        for (index, (product, _)) in self.versions.iter().enumerate() {
            let Some(summary) = self.summary(row, *product) else { continue };
            let ratio = match (product, etcd) {
                (Product::Quorate, Some(etcd)) => format!("{:.2}", summary.median / etcd),
                _ => String::new(),
            };
            line(
                text,
                &format!(
                    "| {} | {} | {:.0} ({:.0} to {:.0}){} | {ratio} | {} | {} | {:.0}% |",
                    if index == 0 { row.title } else { "" },
                    product.name(),
                    summary.median,
                    summary.low,
                    summary.high,
                    if summary.failed == 0 { String::new() } else { format!(", {} FAILED", summary.failed) },
                    format_duration(summary.p50),
                    format_duration(summary.p99),
                    summary.generator_share * 100.0,
                ),
            );
        }
    }
}

fn line(text: &mut String, line: &str) {
    // Writing to a String cannot fail.
    let _ = writeln!(text, "{line}");
}
