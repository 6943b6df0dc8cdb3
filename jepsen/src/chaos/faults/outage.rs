//! Kills all nodes for minutes, while the edges serve what they hold, admit new users and addresses
//! under limits that fail open, and receive a flood of unknown keys.

use super::super::catalog::{HELD, NEW_ADDRESSES, NEW_USERS, UNKNOWN};
use super::super::evidence::Sample;
use super::super::http::metric;
use super::super::load::Load;
use super::super::recovery::{is_admitted, serve};
use super::super::scenarios::WARM_UP_MS;
use super::super::schedule::{Crowd, EDGES};
use super::super::testbed::{Name, Testbed, at};
use super::Hold;
use super::machine::{kill_all, revive};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tollgate::output::Failure;

/// The most users and addresses that an edge remembers. It is expected to grow until it has them.
const CALLERS_MAX: f64 = 100_000.0;

/// How long the edges may take to remember that many callers.
const FILLING: Duration = Duration::from_secs(600);

/// The checks at each edge that live on the several thousand units that it holds.
const HELD_CHECKS: u64 = 500;

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Each edge gets about 1,500 new callers a second, which leaves a small machine time for the rest.
/// A check with an unknown key waits 2 s for a node.
const FLOOD: [Crowd; 3] = [
    Crowd::of(NEW_USERS, 8, 10),
    Crowd::of(NEW_ADDRESSES, 8, 10),
    Crowd::of(UNKNOWN, 256, 0),
];

/// The step's time begins when both edges remember as many callers as they may.
pub(super) async fn outage(bed: &Testbed, hold: &Hold<'_>) -> Result<String, Failure> {
    // An edge holds as many units as the demand of a few seconds needs.
    let busy = bed.clients.start(Crowd::of(HELD, 2, 0));
    sleep(Duration::from_millis(WARM_UP_MS)).await;
    // Without a node, an edge refuses the customers that it has never asked about.
    let keys = [NEW_USERS, NEW_ADDRESSES].map(|id| bed.clients.catalog().key_of(id));
    serve(
        bed,
        &keys.into_iter().flatten().collect::<Vec<_>>(),
        is_admitted,
    )
    .await?;
    let _no_changes = bed.administration.lock().await;
    let nodes: Vec<Name> = bed.members().into_iter().map(Name::Node).collect();
    kill_all(bed, &nodes).await?;
    Load::stop(vec![busy]).await;

    let held = Crowd::of(HELD, 1, (hold.step.lasts_ms / HELD_CHECKS).max(500));
    bed.loads.borrow_mut().push(bed.clients.start(held));
    let flood = FLOOD.map(|crowd| bed.clients.start(crowd));
    let began = Instant::now();
    for edge in (1..=EDGES).map(Name::Edge) {
        let callers = || metric(bed.http_address(edge), "tollgate_edge_subjects");
        while callers().await.map_err(Failure::failed)? < CALLERS_MAX {
            if began.elapsed() > FILLING {
                return Err(Failure::failed(format!(
                    "the machine is too slow to fill {edge} with {CALLERS_MAX} callers"
                )));
            }
            sleep(LOOK_EVERY).await;
        }
    }
    bed.tell(&format!("  both edges remember {CALLERS_MAX} callers"));
    tokio::select! {
        held = hold.wait() => held?,
        failed = take_samples(bed) => failed?,
    }
    Load::stop(flood.into()).await;
    hold.repair_begins();
    revive(bed, &nodes).await?;
    Ok("all nodes were down while new callers flooded the edges".to_owned())
}

/// Records what the edges need, until it is dropped or fails.
async fn take_samples(bed: &Testbed) -> Result<(), Failure> {
    loop {
        for edge in 1..=EDGES {
            let journal = bed.local().data(Name::Edge(edge));
            let resident = bed.with_process(Name::Edge(edge), |it| it.status("VmRSS"))?;
            let sample = Sample {
                edge,
                memory_kib: resident.ok_or_else(|| Failure::failed("an edge has no VmRSS"))?,
                journal_kib: journal.metadata().map_err(at(&journal))?.len() / 1024,
            };
            bed.evidence.borrow_mut().samples.push(sample);
        }
        sleep(LOOK_EVERY).await;
    }
}
