//! Injects the faults of a schedule.
//!
//! Each fault confirms that it took effect and then repairs what it broke. It returns a sentence
//! with what it did and what it saw, or fails if its effect never showed.

mod certificates;
mod machine;
mod members;
mod network;
mod restore;

use super::evidence::Injected;
use super::schedule::{Fault, Step};
use super::testbed::Testbed;
use super::testbed::shim::Setting;
use std::time::Duration;
use tollgate::output::Failure;

/// Waits for the step's time within its episode, injects its fault, and lifts it again.
pub(super) async fn inject(bed: &Testbed, step: Step) -> Result<Injected, Failure> {
    tokio::time::sleep(Duration::from_secs(step.after_s)).await;
    let claim = match step.fault.target() {
        Some(target) => bed.claim_target(target).await?,
        None => bed.no_claim(),
    };
    let (from_us, lasts) = (bed.now_us(), Duration::from_secs(step.lasts_s));
    let detail = match step.fault {
        Fault::Kill(_) => machine::kill(bed, &claim, lasts).await,
        Fault::Pause(_) => machine::pause(bed, &claim, lasts).await,
        Fault::Partition { from_edges, .. } => {
            network::partition(bed, &claim, from_edges, lasts).await
        }
        Fault::OneWay { can_send, .. } => network::one_way(bed, &claim, can_send, lasts).await,
        Fault::Partial(_) => network::partial(bed, &claim, lasts).await,
        Fault::Lossy { percent, delay_ms } => network::lossy(bed, percent, delay_ms, lasts).await,
        Fault::Clock { jump_s, .. } => {
            let calls = machine::disturb(bed, &claim, Setting::ClockJumpS, jump_s, lasts).await;
            calls.map(|calls| {
                format!(
                    "{} read a clock that was off by {jump_s:+} s {calls} times",
                    claim.words
                )
            })
        }
        Fault::SlowDisk { delay_ms, .. } => {
            let calls = machine::disturb(bed, &claim, Setting::SyncDelayMs, delay_ms, lasts).await;
            calls.map(|calls| {
                format!(
                    "{calls} syncs of {} were delayed by {delay_ms} ms",
                    claim.words
                )
            })
        }
        Fault::FailingDisk { is_full, .. } => machine::fail_disk(bed, &claim, is_full, lasts).await,
        Fault::LostDisk(_) => members::lose_disk(bed, &claim).await,
        Fault::Membership(_) => members::replace(bed, &claim).await,
        Fault::Certificates { new_ca: false } => certificates::renew(bed).await,
        Fault::Certificates { new_ca: true } => certificates::replace_ca(bed).await,
        Fault::Upgrade => members::upgrade(bed).await,
        Fault::Restore => restore::restore(bed).await,
    };
    let kind = step.fault.kind().to_string();
    let detail = detail.map_err(|e| {
        Failure::failed(format!(
            "the fault `{kind}` of {} did not complete: {e}",
            claim.words
        ))
    })?;
    Ok(Injected {
        kind,
        detail,
        from_us,
        to_us: bed.now_us(),
    })
}
