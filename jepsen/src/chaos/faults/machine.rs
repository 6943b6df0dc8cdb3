//! Faults of one machine: its processes, its clock and its disk.

use super::super::evidence::EdgeKill;
use super::super::testbed::shim::Setting;
use super::super::testbed::{Claim, Name, Testbed, until};
use super::Hold;
use futures::future::try_join_all;
use rustix::io::Errno;
use rustix::process::Signal;
use std::os::unix::process::ExitStatusExt;
use std::time::Duration;
use tokio::time::sleep;
use tollgate::output::Failure;

/// The exit codes of a node after a failed sync and after a failed write.
const STORAGE_EXITS: [i32; 2] = [74, 75];

/// After this many writes, a journal holds the usage that was waiting before the first of them.
const JOURNAL_WRITES: usize = 4;

/// The longest wait for those writes. An edge without usage makes none.
const JOURNAL_WAIT_MAX: Duration = Duration::from_secs(60);

/// Waits until an edge has written its journal a few times. A journal can be many seconds late on a
/// busy machine, and a kill would then lose more than `journal_interval` through no fault of the edge.
async fn let_journal_catch_up(bed: &Testbed, edge: Name) {
    let journal = bed.local().data(edge);
    let modified = || {
        std::fs::metadata(&journal)
            .and_then(|file| file.modified())
            .ok()
    };
    let writes = async {
        for _ in 0..JOURNAL_WRITES {
            let before = modified();
            while modified() == before {
                sleep(Duration::from_millis(200)).await;
            }
        }
    };
    drop(tokio::time::timeout(JOURNAL_WAIT_MAX, writes).await);
}

/// Kills the processes at the same time, and confirms that the signal ended them.
pub(super) async fn kill_all(bed: &Testbed, names: &[Name]) -> Result<(), Failure> {
    let before_us = bed.now_us();
    // A scenario allows no more loss than the last `journal_interval` before the kill.
    for edge in names
        .iter()
        .filter(|name| matches!(name, Name::Edge(_)) && !bed.is_scenario)
    {
        let_journal_catch_up(bed, *edge).await;
    }
    let statuses = try_join_all(names.iter().map(|name| bed.end(*name, Signal::KILL))).await?;
    for (name, status) in names.iter().zip(statuses) {
        if status.signal() != Some(Signal::KILL.as_raw()) {
            return Err(bed.died(*name, status));
        }
        if let Name::Edge(edge) = *name {
            let kill = EdgeKill {
                edge,
                before_us,
                after_us: bed.now_us(),
            };
            bed.evidence.borrow_mut().edge_kills.push(kill);
        }
    }
    Ok(())
}

/// Starts killed processes. A scenario times service from this moment, so it does not wait for them.
pub(super) async fn revive(bed: &Testbed, names: &[Name]) -> Result<(), Failure> {
    match bed.is_scenario {
        true => names.iter().try_for_each(|name| bed.launch(*name)),
        false => bed.start(names).await,
    }
}

pub(super) async fn kill(
    bed: &Testbed,
    claim: &Claim<'_>,
    hold: &Hold<'_>,
) -> Result<String, Failure> {
    kill_all(bed, &claim.names).await?;
    hold.wait().await?;
    revive(bed, &claim.names).await?;
    Ok(format!("SIGKILL ended {}", claim.words))
}

/// Kills a node a second time in the middle of its recovery.
pub(super) async fn kill_twice(
    bed: &Testbed,
    claim: &Claim<'_>,
    again_ms: u64,
    hold: &Hold<'_>,
) -> Result<String, Failure> {
    kill_all(bed, &claim.names).await?;
    hold.wait().await?;
    bed.launch(claim.names[0])?;
    sleep(Duration::from_millis(again_ms)).await;
    kill_all(bed, &claim.names).await?;
    sleep(Duration::from_millis(hold.step.lasts_ms)).await;
    hold.repair_begins();
    revive(bed, &claim.names).await?;
    Ok(format!(
        "SIGKILL ended {}, and again {again_ms} ms after its start",
        claim.words
    ))
}

pub(super) async fn pause(
    bed: &Testbed,
    claim: &Claim<'_>,
    hold: &Hold<'_>,
) -> Result<String, Failure> {
    let name = claim.names[0];
    bed.with_process(name, |process| process.signal(Signal::STOP))??;
    until("the process is paused", async || {
        match bed.with_process(name, |process| process.status("State")) {
            Ok(Some('T')) => Ok(()),
            _ => Err("it still runs".to_owned()),
        }
    })
    .await?;
    hold.wait().await?;
    bed.with_process(name, |process| process.signal(Signal::CONT))??;
    Ok(format!("SIGSTOP paused {}", claim.words))
}

/// Turns on a setting of the shim for a while. Returns the number of calls that it affected.
pub(super) async fn disturb(
    bed: &Testbed,
    claim: &Claim<'_>,
    setting: Setting,
    value: i64,
    hold: &Hold<'_>,
) -> Result<u64, Failure> {
    let control = bed.control(claim.names[0])?;
    let before = control.affected_calls()?;
    control.set(setting, value)?;
    hold.wait().await?;
    let calls = until("the fault has an effect", async || {
        match control.affected_calls() {
            Ok(calls) if calls > before => Ok(calls - before),
            _ => {
                // An edge has little use for its wall clock, but it does date its HTTP responses.
                bed.ping(claim.names[0]).await?;
                Err("the process has made no such call".to_owned())
            }
        }
    });
    let calls = calls.await;
    control.set(setting, 0)?;
    calls
}

/// Fails the writes or the syncs of a node. It must exit, and start again once the disk works.
pub(super) async fn fail_disk(
    bed: &Testbed,
    claim: &Claim<'_>,
    is_full: bool,
    hold: &Hold<'_>,
) -> Result<String, Failure> {
    let (setting, error, what) = if is_full {
        (
            Setting::WriteError,
            Errno::NOSPC,
            "writes failed with ENOSPC",
        )
    } else {
        (Setting::SyncError, Errno::IO, "syncs failed with EIO")
    };
    let name = claim.names[0];
    let control = bed.control(name)?;
    bed.expect_exit(name);
    control.set(setting, error.raw_os_error().into())?;
    let status = bed.exit_of(name).await;
    control.set(setting, 0)?;
    let status = status?;
    let Some(code) = status.code().filter(|code| STORAGE_EXITS.contains(code)) else {
        return Err(bed.died(name, status));
    };
    hold.wait().await?;
    bed.start(&[name]).await?;
    Ok(format!(
        "{} exited with code {code} when its {what}",
        claim.words
    ))
}
