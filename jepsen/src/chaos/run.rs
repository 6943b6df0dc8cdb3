//! Plays a schedule: starts the cluster, injects the faults under load, and judges the result.

use super::administrator::{APPLY, Administrator, sign_up, submit};
use super::load::Load;
use super::schedule::{Episode, Schedule, Watch};
use super::testbed::{Name, Testbed, at, until};
use super::{books, faults, recovery, report, saved};
use futures::future::try_join_all;
use serde_json::json;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::{Instant, sleep, sleep_until};
use tollgate::chaos::report::Report;
use tollgate::output::Failure;

/// How long the clients of a scenario go on after the last fault and the last change.
const CALM: Duration = Duration::from_secs(3);

/// The same with refunds. Issuers count twice after a crash, and clients then use what came back.
const CALM_WITH_REFUNDS: Duration = Duration::from_secs(12);

/// A bug that is planted to show that the checker catches it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Plant {
    /// One gateway checks each admitted request twice, so its edge counts it twice.
    DoubleCount,
    /// One customer's quota is raised, and the checker is not told.
    RaisedLimit,
}

/// The settings of a run.
pub struct Options {
    /// The seed of the keys, the load and the network's faults.
    pub seed: u64,
    /// What happens.
    pub schedule: Schedule,
    /// True if the quotas of a scenario get `after_crash = "refund"`.
    pub refunds: bool,
    /// The bug to plant in a campaign, if any.
    pub plant: Option<Plant>,
    /// The `tollgate` binary under test.
    pub binary: PathBuf,
    /// The binary that each process runs until it is upgraded.
    pub older: Option<PathBuf>,
    /// An empty directory for the files of the run, as an absolute path.
    pub dir: PathBuf,
    /// The command that repeats the run, beginning with `chaos` and its subcommand.
    pub replay: Vec<String>,
    /// Receives a line for each step of the run.
    pub tell: fn(&str),
}

/// What came of a run.
pub struct Finished {
    /// The verdict and what it is based on.
    pub report: Report,
    /// Why the run ended early, if it did.
    pub failure: Option<Failure>,
    /// Each line that was told, with its time in microseconds.
    pub timeline: Vec<(u64, String)>,
    /// The number of datagrams by what the proxies did with them.
    pub datagrams: BTreeMap<&'static str, u64>,
}

/// Plays a schedule, and writes the report and the evidence into the run's directory.
///
/// The run ends early if a fault cannot be completed, service does not return, a process dies, or
/// `interrupted` completes. The report then covers what was recorded until that moment.
///
/// # Errors
/// Fails if the files of the run cannot be written, or a program that it needs is missing.
pub async fn run(
    options: &Options,
    interrupted: impl Future<Output = ()>,
) -> Result<Finished, Failure> {
    let started_at = SystemTime::now().duration_since(UNIX_EPOCH);
    let bed = Testbed::prepare(options).await?;
    let outcome = tokio::select! {
        outcome = conduct(options, &bed) => outcome,
        death = bed.watch() => Err(death),
        () = interrupted => Err(Failure::failed("it was interrupted")),
    };
    bed.shut_down();

    let (mut evidence, requests) = (bed.evidence.take(), bed.clients.take_requests());
    evidence.catalog = bed.clients.catalog().clone();
    evidence
        .requirements
        .clone_from(&options.schedule.requirements);
    evidence.ended_early = outcome.as_ref().err().map(ToString::to_string);
    let mut report = report::build(options, &evidence, &requests);
    report.started_at = started_at.unwrap_or_default().as_secs();
    report.write(&options.dir).map_err(at(&options.dir))?;
    saved::write(&options.dir, &evidence, &requests).map_err(at(&options.dir))?;
    Ok(Finished {
        report,
        failure: outcome.err(),
        timeline: bed.timeline.take(),
        datagrams: bed.datagrams(),
    })
}

/// Starts the cluster, plays the schedule under load, and reads the final state.
async fn conduct(options: &Options, bed: &Testbed) -> Result<(), Failure> {
    let schedule = &options.schedule;
    bed.start(&bed.nodes_and_edges()).await?;
    until("the cluster is healthy", async || bed.healthy().await).await?;
    let catalog = bed.clients.catalog().clone();
    submit(
        bed,
        "catalog",
        APPLY,
        json!({ "file": catalog.first_file() }),
    )
    .await?;
    if options.plant == Some(Plant::RaisedLimit) {
        // The administrator never touches this customer's license, so the raise stays in force.
        let prepaid = catalog.raisable().into_iter().find(|it| it.1.units == 0);
        let file = catalog.raise(prepaid.map_or(0, |it| it.0), 1_000_000);
        submit(bed, "planted", APPLY, json!({ "file": file })).await?;
    }
    recovery::measure(bed, recovery::full_service(bed)).await?;
    bed.tell("the cluster serves, and the load starts");

    let loads = schedule.crowds.iter().map(|it| bed.clients.start(*it));
    bed.loads.borrow_mut().extend(loads);
    let (mut administrator, is_done) = (Administrator::new(bed), Cell::new(false));
    let episodes = async {
        let load_started = Instant::now();
        for episode in &schedule.episodes {
            play(bed, episode, load_started).await?;
        }
        if schedule.episodes.last().is_some_and(|last| last.is_hurried) {
            await_recovery(bed).await?;
        }
        sleep_until(load_started + schedule.duration).await;
        is_done.set(true);
        Ok(())
    };
    tokio::try_join!(episodes, administrator.run(&is_done))?;
    bed.evidence.borrow_mut().calm_from_us = bed.now_us();
    if schedule.is_scenario {
        sleep(if options.refunds {
            CALM_WITH_REFUNDS
        } else {
            CALM
        })
        .await;
    }
    Load::stop(bed.loads.take()).await;
    bed.tell("the load has stopped");

    if !schedule.is_scenario {
        let raised = administrator.raise_all().await?;
        recovery::measure(bed, recovery::serve(bed, &raised, recovery::is_admitted)).await?;
    }
    let books = books::close(bed).await?;
    bed.evidence.borrow_mut().books = Some(books);
    for id in bed.members() {
        bed.stop(Name::Node(id)).await?;
    }
    Ok(())
}

/// Injects the faults of one episode side by side, and waits for the recovery.
async fn play(bed: &Testbed, episode: &Episode, load_started: Instant) -> Result<(), Failure> {
    let planned = load_started + Duration::from_secs(episode.at_s);
    let calm = sleep_until(planned.max(Instant::now() + Duration::from_millis(episode.calm_ms)));
    // Service is timed at most twice for each fault, and nobody can sign up while it is away.
    let watched = episode.steps.iter().filter(|it| it.watch != Watch::Nothing);
    while bed.unseen.borrow().len() < 2 * watched.clone().count() {
        let keys = sign_up(bed, recovery::TIMED_NEWCOMERS).await?;
        bed.unseen.borrow_mut().push(keys);
    }
    calm.await;
    let kinds = episode.steps.iter().map(|it| it.fault.kind().to_string());
    bed.tell(&format!(
        "begins: {}",
        kinds.collect::<Vec<_>>().join(" + ")
    ));
    try_join_all(episode.steps.iter().map(|step| faults::inject(bed, *step))).await?;
    if episode.is_hurried {
        return Ok(());
    }
    await_recovery(bed).await
}

async fn await_recovery(bed: &Testbed) -> Result<(), Failure> {
    let took_us = recovery::measure(bed, recovery::full_service(bed)).await?;
    bed.tell(&format!("  full service after {} ms", took_us / 1_000));
    Ok(())
}
