//! The puts of etcd's Go client after one of its members was removed.

use super::measurement::{Measured, TIMEOUT};
use crate::failure::Failure;
use crate::figures::Unit;
use crate::process::{Cluster, Member};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;
use tokio::time::{sleep, timeout};

const PUTS: usize = 300;

/// etcd refuses a removal in the first seconds of a cluster.
const REMOVAL_ATTEMPTS: usize = 20;

/// `etcd` is in the directory into which `tests/install` builds the Go programs.
pub(super) async fn measure(cluster: &Cluster, etcd: &Path) -> Result<Vec<Measured>, Failure> {
    let (members, program) = (cluster.members(), etcd.with_file_name("go-client"));
    let mut client = Command::new(&program)
        .arg("-put")
        .args(members.iter().map(Member::url))
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| format!("cannot run {}: {error}; tests/install builds it", program.display()))?;
    let mut lines = BufReader::new(client.stdout.take().ok_or("the client has no output")?).lines();
    let mut has_failed = async || -> Result<bool, Failure> {
        let line = timeout(2 * TIMEOUT, lines.next_line()).await??;
        Ok(line.ok_or("the Go client has ended")? != "put 1")
    };
    // Meanwhile, the client connects to all members.
    for _ in 0..100 {
        has_failed().await?;
    }

    let etcdctl = etcd.with_file_name("etcdctl");
    let removal = remove(&etcdctl, &members[0], &members[2]);
    let (mut removal, mut during, mut after) = (std::pin::pin!(removal), 0, 0);
    loop {
        tokio::select! {
            biased;
            failed = has_failed() => during += u32::from(failed?),
            removed = &mut removal => break removed?,
        }
    }
    during += u32::from(has_failed().await?); // this put may have begun before the removal
    for _ in 0..PUTS {
        after += u32::from(has_failed().await?);
    }
    let count = |when: &str, failed: u32| Measured {
        title: format!("a member is removed, a Go client still lists it: failed puts {when}"),
        unit: Unit::Count,
        value: Some(failed.into()),
    };
    Ok(vec![count("during the removal", during), count(&format!("of the next {PUTS}"), after)])
}

async fn remove(etcdctl: &Path, asked: &Member, removed: &Member) -> Result<(), Failure> {
    let run = async |arguments: &[&str]| {
        Command::new(etcdctl).args(["--endpoints", &asked.url(), "member"]).args(arguments).output().await
    };
    let list = String::from_utf8(run(&["list"]).await?.stdout)?;
    let line = list.lines().find(|line| line.contains(&removed.url()));
    let id = line.and_then(|line| line.split(',').next()).ok_or("the member is not listed")?;
    let mut error = Vec::new();
    for _ in 0..REMOVAL_ATTEMPTS {
        let output = run(&["remove", id]).await?;
        if output.status.success() {
            return Ok(());
        }
        error = output.stderr;
        sleep(Duration::from_millis(500)).await;
    }
    Err(format!("cannot remove the member: {}", String::from_utf8_lossy(&error)).into())
}
