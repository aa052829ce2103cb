//! Lets a machine whose member has given way join the recovered cluster.
//!
//! The note `superseded` moves aside with the data. Until the machine has joined or forwards, it keeps the machine
//! from founding a cluster, and tells it where the recovered one runs. Afterwards it is called `followed`.

use super::force_new_cluster::had_flag;
use crate::member::handle::{Handle, Leftovers};
use crate::member::notes::{SUPERSEDED, Superseded};
use crate::server::config::Config;
use crate::server::fleet::shared_machine::SharedMachine;
use crate::storage::{self, StorageError, UnlockedNote};
use crate::text::quoted;
use std::path::{Path, PathBuf};
use std::time::Duration;

const FOLLOWED: &str = "followed";

/// How often a member looks whether its operator has deleted old data with lost writes.
const DELETION_INTERVAL: Duration = Duration::from_secs(2);

/// Moves the data aside if the member has given way. Must run before anything else looks at the directory.
///
/// # Errors
/// The machine cannot join by itself.
pub(crate) fn prepare(config: &Config, machine: &SharedMachine) -> Result<(), StorageError> {
    let data_dir = config.data_dir();
    let note = UnlockedNote::new(&data_dir, SUPERSEDED);
    if let Some(superseded) = note.read::<Superseded>()? {
        // The operator prefers this data after all.
        if config.force_new_cluster && !had_flag(&data_dir) {
            return note.remove();
        }
        if !can_follow(config, &superseded) {
            let reason = Superseded { heals: false, ..superseded }.describe(config.audience);
            return Err(StorageError::unusable(&data_dir, reason));
        }
        let aside = storage::move_before_recovery(&data_dir)?;
        tracing::warn!(
            path = %aside.display(),
            lost_entries = superseded.lost_entries,
            "an operator has recovered the cluster from {}: moved the data of this member aside",
            superseded.name
        );
    }

    if let Some(aside) =
        storage::before_recoveries(&data_dir).first().filter(|_| !storage::has_member(&data_dir))
        && let Some(superseded) = UnlockedNote::new(aside, SUPERSEDED).read::<Superseded>()?
    {
        tracing::info!(
            "joining the cluster that was recovered from {}. While {} exists, this machine joins no other one",
            superseded.name,
            aside.display()
        );
        machine.lock().follow(superseded.cluster, superseded.peer_urls);
    }
    Ok(())
}

fn can_follow(config: &Config, superseded: &Superseded) -> bool {
    superseded.heals && config.can_join_by_itself()
}

/// Whether the member has given way, and no start can succeed until an operator acts.
pub(crate) fn needs_operator(config: &Config) -> bool {
    let note = UnlockedNote::new(&config.data_dir(), SUPERSEDED).read();
    note.ok().flatten().is_some_and(|superseded| !can_follow(config, &superseded))
}

/// Records that the machine belongs to the recovered cluster. Logs and returns the [`lost_writes`].
pub(crate) fn finish(data_dir: &Path) -> Result<Vec<String>, StorageError> {
    for aside in storage::before_recoveries(data_dir) {
        let pending = UnlockedNote::new(&aside, SUPERSEDED);
        if pending.exists() {
            pending.rename(FOLLOWED)?;
        }
    }
    let sentences = lost_writes(data_dir);
    for sentence in &sentences {
        tracing::warn!("{sentence}");
    }
    Ok(sentences)
}

/// Returns a sentence for each old directory with writes that the cluster may lack.
fn lost_writes(data_dir: &Path) -> Vec<String> {
    let describe = |aside: &PathBuf| {
        // A damaged note of old data must not prevent a start.
        let loss = UnlockedNote::new(aside, FOLLOWED).read::<Superseded>().ok()??.loss()?;
        let aside = quoted(aside);
        Some(format!(
            "{aside} {loss}. `quorate backup --data-dir {aside} --out FILE` saves its keys. Delete the directory \
             when you no longer need it"
        ))
    };
    storage::before_recoveries(data_dir).iter().filter_map(describe).collect()
}

/// Takes the old directories out of the status when they are deleted.
pub(crate) async fn forget_deleted(data_dir: PathBuf, handle: Handle) {
    while !handle.leftovers().lost_writes.is_empty() {
        tokio::time::sleep(DELETION_INTERVAL).await;
        let data_dir = data_dir.clone();
        if let Ok(lost_writes) = tokio::task::spawn_blocking(move || lost_writes(&data_dir)).await {
            handle.set_leftovers(Leftovers { lost_writes, ..handle.leftovers() });
        }
    }
}

/// For a machine without data: a sentence about the data that it has moved aside. Empty if there is none.
pub(crate) fn way_back(data_dir: &Path) -> String {
    let describe = |aside: &PathBuf| {
        format!(
            ". If no machine has the recovered data, go back to {}: see \"If the recovered member is lost\" in \
             deploy/repair.md",
            quoted(aside)
        )
    };
    let asides = storage::before_recoveries(data_dir);
    asides.iter().find(|aside| storage::has_member(aside)).map_or_default(describe)
}
