//! The flags for limits and tuning.

use super::flag::{Flag, Group::Tuning, also, switch, text, valued};
use crate::server::config::cli::draft::{milliseconds, number, size};
use crate::store::COMMAND_BYTES_MAX;

pub(super) static TUNING_FLAGS: &[Flag] = &[
    valued(
        Tuning,
        "heartbeat-interval",
        "MS",
        |c| c.heartbeat_interval.as_millis().to_string(),
        "2.0",
        "Interval between the leader's heartbeats",
        |d, v| {
            d.config.heartbeat_interval = milliseconds(v)?;
            Ok(())
        },
    ),
    valued(
        Tuning,
        "election-timeout",
        "MS",
        |c| c.election_timeout.as_millis().to_string(),
        "2.0",
        "Time without a leader before an election, at least 5 heartbeats",
        |d, v| {
            d.config.election_timeout = milliseconds(v)?;
            Ok(())
        },
    ),
    switch(
        Tuning,
        "leader-handover",
        |c| c.leader_handover,
        "quorate",
        "Transfer leadership to a member with a clearly better disk or network",
        |d, on| {
            d.config.leader_handover = on;
            Ok(())
        },
    ),
    also(
        valued(
            Tuning,
            "snapshot-count",
            "N",
            |c| c.snapshot_count.to_string(),
            "0.1",
            "Applied log entries between two checkpoints; for a large state, one per KiB of state",
            |d, v| {
                // As in etcd, 0 means the default.
                if let count @ 1.. = number::<u64>(v)? {
                    d.config.snapshot_count = count;
                }
                Ok(())
            },
        ),
        &["ETCD_SNAPSHOTCOUNT"],
    ),
    valued(
        Tuning,
        "log-bytes-min",
        "BYTES",
        |c| c.log_bytes_min.to_string(),
        "quorate",
        "Lower bound for the log size that triggers a checkpoint, normally 60 % of the state size",
        |d, v| {
            d.config.log_bytes_min = size(v)?;
            Ok(())
        },
    ),
    valued(
        Tuning,
        "log-bytes-max",
        "BYTES",
        |c| if c.log_bytes_max == u64::MAX { "none".to_owned() } else { c.log_bytes_max.to_string() },
        "quorate",
        "Upper bound for the log size that triggers a checkpoint",
        |d, v| {
            d.config.log_bytes_max = if v == "none" { u64::MAX } else { size(v)? };
            Ok(())
        },
    ),
    valued(
        Tuning,
        "history-events",
        "N",
        |c| c.history_events.to_string(),
        "quorate",
        "Maximum number of events kept for watchers that reconnect",
        |d, v| {
            d.config.history_events = number(v)?;
            Ok(())
        },
    ),
    valued(
        Tuning,
        "history-bytes",
        "BYTES",
        |c| c.history_bytes.to_string(),
        "quorate",
        "Maximum memory for these events",
        |d, v| {
            d.config.history_bytes = size(v)?;
            Ok(())
        },
    ),
    text(
        Tuning,
        "v3-history-bytes",
        "BYTES",
        "0",
        "quorate",
        "Maximum memory for old v3 revisions. 0 means 256 MiB, at most 1/16 of the memory",
        |d, v| {
            d.config.v3_history_bytes = size(v)?;
            Ok(())
        },
    ),
    valued(
        Tuning,
        "quota-backend-bytes",
        "BYTES",
        |c| c.quota_backend_bytes.to_string(),
        "3.0",
        "Maximum memory for all keys. 0 means up to half of the machine's or container's memory; -1 means no limit",
        |d, v| {
            d.config.quota_backend_bytes = size(v)?;
            Ok(())
        },
    ),
    text(
        Tuning,
        "disk-reserve-bytes",
        "BYTES",
        "64 MiB, at most a tenth of the disk",
        "quorate",
        "Refuse writes if less disk space is free. Renewals, deletes, reads and watches still work",
        |d, v| {
            d.config.disk_reserve_bytes = Some(size(v)?);
            Ok(())
        },
    ),
    valued(
        Tuning,
        "max-request-bytes",
        "BYTES",
        |c| c.max_request_bytes.to_string(),
        "3.1",
        "Maximum size of a client request body",
        |d, v| {
            let bytes: usize = size(v)?;
            if bytes > COMMAND_BYTES_MAX {
                d.warnings.push(format!(
                    "members cannot send writes of {bytes} bytes to each other: lower -max-request-bytes to \
                     {COMMAND_BYTES_MAX}, which is used instead"
                ));
            }
            // As in etcd, 0 means the default.
            if bytes > 0 {
                d.config.max_request_bytes = bytes.min(COMMAND_BYTES_MAX);
            }
            Ok(())
        },
    ),
    switch(
        Tuning,
        "batch-scheduling",
        |c| c.batch_scheduling,
        "quorate",
        "Run the threads that serve clients with SCHED_BATCH. Faster on a dedicated machine, slower if other \
         programs keep the CPUs busy",
        |d, on| {
            d.config.batch_scheduling = on;
            Ok(())
        },
    ),
];
