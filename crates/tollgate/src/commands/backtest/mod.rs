//! `tollgate backtest`: shows what a plan would have done to the requests of an access log.
//!
//! This module handles files and options, and [`tollgate_core::backtest`] decides the requests.
//! `report.rs` collects the results, which `text.rs` formats as tables and `plot.rs` as charts.

mod plot;
mod reading;
mod report;
mod text;

use crate::cli::args::BacktestArgs as Args;
use crate::cli::output::{Failure, OutputFormat, TaskProgress, number, say, show, warn};
use crate::commands::apply;
use crate::commands::log_input;
use crate::logs::address::ProxyDetector;
use crate::logs::parser::NO_LOG;
use crate::logs::subject_field::By;
use plot::Drawing;
use reading::OpenLog;
use report::BacktestReport;
use std::path::Path;
use std::time::{Duration, Instant};
use tollgate_core::backtest::{Backtest, Candidate, CandidateError};
use tollgate_core::model::account::Per;
use tollgate_core::model::calendar::Zone;
use tollgate_core::model::zone::ZoneRule;

/// Runs the command.
///
/// # Errors
/// Fails if a file or an option is invalid, a log ends early, or too many lines are unreadable or
/// out of order.
pub fn run(format: OutputFormat, args: &Args) -> Result<(), Failure> {
    // Validate the options and plans first, because reading a log can take a long time.
    let drawing = args.plot.as_deref().map(Drawing::of).transpose()?;
    let zone = args.time_zone.as_deref().map(zone).transpose()?;
    let plan = candidate(
        (&args.plan, args.use_plan.as_deref(), "--use"),
        args.by,
        zone.as_ref(),
    )?;
    // With `--against-use` alone, the second plan comes from the same file.
    let same_file = args.against_use.as_ref().map(|_| &args.plan);
    let against = args.against.as_ref().or(same_file).map(|file| {
        let plan = args.against_use.as_deref();
        candidate((file, plan, "--against-use"), args.by, zone.as_ref())
    });
    let against = against.transpose()?;
    if args
        .log
        .iter()
        .filter(|log| log_input::is_stdin(log))
        .count()
        > 1
    {
        return Err(Failure::usage("standard input (-) can be given only once"));
    }
    let mut sources = args
        .log
        .iter()
        .map(|log| log_input::open(log, &args.field).map(|(name, log)| OpenLog::new(name, log)))
        .collect::<Result<Vec<_>, _>>()?;

    let mut backtest = Backtest::new(plan, against, args.reorder);
    let progress = TaskProgress::new(format, "read", None);
    let began = Instant::now();
    let subjects = reading::read(&mut sources, args.by, &mut backtest, |lines| {
        progress.advance(lines);
    });
    progress.finish();
    let subjects = subjects.map_err(Failure::failed)?;
    print_throughput(format, &sources, began.elapsed());
    for source in &sources {
        tell(source, args.reorder);
    }

    let is_empty = sources.iter().all(|source| source.log.tally().good == 0);
    let no_log = |source: &&OpenLog| source.failed.is_none() && source.log.tally().is_no_log();
    if is_empty && let Some(source) = sources.iter().find(no_log) {
        return Err(Failure::usage(format!("{}: {NO_LOG}", source.name)));
    }
    let report = BacktestReport::new(&sources, &subjects, &backtest);
    let is_whole = sources.iter().all(|source| source.failed.is_none());
    if is_whole && report.requests == 0 && report.left_out.unnamed > 0 {
        return Err(Failure::usage(args.by.none_found()));
    }
    if args.by == By::Ip {
        warn_of_proxies(&report);
    }
    // Write the plot first, because printing exits the process if the reader closes the pipe.
    if let (Some(drawing), Some(file)) = (drawing, &args.plot) {
        std::fs::write(file, drawing.draw(&report))
            .map_err(|e| Failure::failed(format!("{}: {e}", file.display())))?;
    }
    show(format, &report, text::text)?;
    for source in &sources {
        if let Some(e) = &source.failed {
            return Err(Failure::failed(format!("{}: {e}", source.name)));
        }
    }
    report.unreadable.check()?;
    let late = report.left_out.late;
    if late
        > (report.requests / LATE_PART)
            .max(LATE_FEW)
            .min(report.requests)
    {
        return Err(Failure::failed(format!(
            "{} requests were skipped, too many for a reliable result: the log is not in time \
             order. Sort it, or pass a larger --reorder",
            number(late)
        )));
    }
    Ok(())
}

/// A backtest fails if it skips more than one out-of-order request for every `LATE_PART` that it
/// evaluates, unless it skips no more than `LATE_FEW` in total.
const LATE_PART: u64 = 100;
const LATE_FEW: u64 = 100;

/// Prints how fast the logs were processed, if that took at least a second.
fn print_throughput(format: OutputFormat, sources: &[OpenLog], took: Duration) {
    let lines: u64 = sources
        .iter()
        .map(|source| source.log.tally().lines())
        .sum();
    if took >= Duration::from_secs(1) {
        let per_second = u128::from(lines) * 1000 / took.as_millis().max(1);
        let per_second = number(u64::try_from(per_second).unwrap_or(u64::MAX));
        say(
            format,
            format!("read {} lines at {per_second} per second", number(lines)),
        );
    }
}

fn zone(name: &str) -> Result<Zone, Failure> {
    let (name, rule) = ZoneRule::of_zone(name).ok_or_else(|| {
        let expected = "expected an IANA time zone name, such as Europe/Berlin";
        Failure::usage(format!("--time-zone {name}: {expected}"))
    })?;
    Ok(Zone {
        name: name.into(),
        rule,
    })
}

/// Loads a plan from a catalog file. `option` is the flag that selects the plan, for use in error
/// messages.
fn candidate(
    (file, plan, option): (&Path, Option<&str>, &str),
    by: By,
    zone: Option<&Zone>,
) -> Result<Candidate, Failure> {
    let items = apply::read_plans(file)?;
    let subjects = match by {
        By::Ip | By::ForwardedFor => Some(Per::Ip),
        By::User => Some(Per::User),
        By::PathPrefix => None,
    };
    Candidate::new(&items.items, plan, subjects, zone).map_err(|e| {
        let choose = match e {
            CandidateError::Which { .. } => format!("; choose one with {option}"),
            _ => String::new(),
        };
        Failure::usage(format!("{}: {e}{choose}", file.display()))
    })
}

/// Warns if the subjects look like load balancers.
fn warn_of_proxies(report: &BacktestReport<'_>) {
    let mut detector = ProxyDetector::default();
    for row in &report.by_subject.rows {
        detector.count(row.subject, row.requests);
    }
    if let Some(warning) = detector.warning() {
        warn(warning);
    }
}

/// Prints warnings about the lines of a log that were skipped.
fn tell(source: &OpenLog, reorder_s: u32) {
    let name = &source.name;
    for bad in source.log.tally().bad_lines() {
        warn(format!("{name}: {bad}"));
    }
    if let Some((line, late, newest)) = &source.first_late {
        let lines = number(source.late);
        warn(format!(
            "{name}: skipped {lines} lines that are out of order by more than --reorder \
             {reorder_s}; the first is line {line}: {late} ({newest})"
        ));
    }
}
