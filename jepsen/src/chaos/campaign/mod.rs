//! Campaigns: long runs on real processes, in which faults of many kinds overlap.
//!
//! [`schedule`] chooses the faults, and `faults` injects them into the processes of `testbed`.
//! Meanwhile `load` sends requests through nginx, and `administrator` changes the [`catalog`]. All
//! of them record [`evidence`], which the [`checker`] judges at the end. The section "Campaigns" of
//! `docs/internals/testing.md` describes the faults and the promises.

mod administrator;
mod books;
pub mod catalog;
pub mod checker;
pub mod evidence;
mod faults;
mod http;
mod load;
mod recovery;
mod report;
pub mod schedule;
mod testbed;

use super::nemesis::Tell;
use administrator::{APPLY, Administrator, submit};
use futures::future::try_join_all;
use load::Clients;
use schedule::{EDGES, Episode, Kind};
use serde_json::json;
use std::cell::Cell;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use testbed::{Name, Testbed, at, until};
use tokio::time::{Instant, sleep, sleep_until};
use tollgate::chaos::report::Report;
use tollgate::output::Failure;

/// The shortest time without faults between two episodes, when the campaign is behind its schedule.
const CALM_MIN: Duration = Duration::from_secs(3);

/// A bug that is planted to show that the checker catches it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Plant {
    /// One gateway checks each admitted request twice, so its edge counts it twice.
    DoubleCount,
    /// One customer's quota is raised, and the checker is not told.
    RaisedLimit,
}

impl Plant {
    fn describe(self) -> String {
        let value = clap::ValueEnum::to_possible_value(&self);
        value
            .and_then(|value| value.get_help().map(ToString::to_string))
            .unwrap_or_default()
    }
}

/// The settings of a campaign.
pub struct Options {
    /// The seed of the schedule, the load and the network's faults.
    pub seed: u64,
    /// The number of nodes.
    pub nodes: u64,
    /// The shortest time for which the load runs.
    pub duration: Duration,
    /// The kinds of fault to inject.
    pub faults: Vec<Kind>,
    /// The bug to plant, if any.
    pub plant: Option<Plant>,
    /// The `tollgate` binary under test.
    pub binary: PathBuf,
    /// The binary that all processes run until the first upgrade.
    pub older: Option<PathBuf>,
    /// An empty directory for the files of the run, as an absolute path.
    pub dir: PathBuf,
    /// The command that repeats the campaign.
    pub replay: Vec<String>,
    /// Receives a line for each step of the campaign.
    pub tell: Tell,
}

/// Runs a campaign, and writes its report into its directory.
///
/// The campaign ends early if a fault cannot be completed, service does not return, a process dies,
/// or `interrupted` completes. The report then covers what was recorded until that moment.
///
/// # Errors
/// Fails if the files of the run cannot be written, or a program that it needs is missing.
pub async fn run(
    options: &Options,
    interrupted: impl Future<Output = ()>,
) -> Result<Report, Failure> {
    let bed = Testbed::prepare(options).await?;
    let started_at = (SystemTime::now() - bed.started.elapsed()).duration_since(UNIX_EPOCH);
    let gateways = (1..=EDGES).map(|edge| (edge, bed.http_address(Name::Gateway(edge))));
    let clients = Arc::new(Clients::new(options.seed, bed.started, gateways.collect()));
    let outcome = tokio::select! {
        outcome = conduct(options, &bed, &clients) => outcome,
        death = bed.watch() => Err(death),
        () = interrupted => Err(Failure::failed("it was interrupted")),
    };
    bed.shut_down();

    let (evidence, requests) = (bed.evidence.take(), clients.take_requests());
    let mut report = report::build(options, &evidence, &requests);
    report.started_at = started_at.unwrap_or_default().as_secs();
    report.duration_ms = requests.last().map_or(0, |last| last.answered_us / 1_000);
    report.problems.extend(
        outcome
            .err()
            .map(|failure| format!("The campaign ended early: {failure}")),
    );
    report::save(&options.dir, &report, &evidence, &requests).map_err(at(&options.dir))?;
    Ok(report)
}

/// Starts the cluster, plays the schedule under load, and reads the final state.
async fn conduct(options: &Options, bed: &Testbed, clients: &Arc<Clients>) -> Result<(), Failure> {
    let seed = options.seed;
    bed.start(&bed.nodes_and_edges()).await?;
    until("the cluster is healthy", async || bed.healthy().await).await?;
    submit(
        bed,
        "catalog",
        APPLY,
        json!({ "file": catalog::initial(seed) }),
    )
    .await?;
    if options.plant == Some(Plant::RaisedLimit) {
        // The administrator never touches this customer's license, so the raise stays in force.
        let customer = catalog::CUSTOMERS
            .iter()
            .position(|plan| *plan == catalog::Plan::Prepaid);
        let file = catalog::raise(customer.unwrap_or_default(), 1_000_000);
        submit(bed, "planted", APPLY, json!({ "file": file })).await?;
    }
    recovery::measure(bed, recovery::full_service(bed, clients, seed)).await?;
    tell(options, bed, "the cluster serves, and the load starts");

    let load = clients.start(seed);
    let mut administrator = Administrator::new(bed, clients, seed);
    let is_done = Cell::new(false);
    let schedule = async {
        let load_started = Instant::now();
        for episode in schedule::generate(seed, options.nodes, options.duration, &options.faults) {
            let planned = load_started + Duration::from_secs(episode.at_s);
            tokio::join!(sleep_until(planned), sleep(CALM_MIN));
            play(options, bed, clients, &episode).await?;
        }
        sleep_until(load_started + options.duration).await;
        is_done.set(true);
        Ok(())
    };
    tokio::try_join!(schedule, administrator.run(&is_done))?;
    clients.stop(load).await;
    tell(options, bed, "the load has stopped");

    administrator.raise_all().await?;
    recovery::measure(bed, recovery::raises_are_usable(clients)).await?;
    let books = books::close(bed, seed, clients.key_count()).await?;
    bed.evidence.borrow_mut().books = Some(books);
    Ok(())
}

/// Injects the faults of one episode side by side, and waits for the recovery.
async fn play(
    options: &Options,
    bed: &Testbed,
    clients: &Clients,
    episode: &Episode,
) -> Result<(), Failure> {
    let kinds: Vec<String> = episode
        .steps
        .iter()
        .map(|step| step.fault.kind().to_string())
        .collect();
    tell(options, bed, &format!("begins: {}", kinds.join(" + ")));
    let steps = episode.steps.iter().map(|step| async {
        let fault = faults::inject(bed, *step).await?;
        let from_s = fault.from_us / 1_000_000;
        tell(
            options,
            bed,
            &format!("  {} since {from_s} s: {}", fault.kind, fault.detail),
        );
        bed.evidence.borrow_mut().faults.push(fault);
        Ok::<(), Failure>(())
    });
    try_join_all(steps).await?;
    let took_us =
        recovery::measure(bed, recovery::full_service(bed, clients, options.seed)).await?;
    tell(
        options,
        bed,
        &format!("  full service after {} ms", took_us / 1_000),
    );
    Ok(())
}

fn tell(options: &Options, bed: &Testbed, line: &str) {
    (options.tell)(format!("{:>6} s  {line}", bed.now_us() / 1_000_000));
}
