//! The command line of the chaos runner, which is described in `docs/internals/testing.md`.
//!
//! Child processes are killed when the values that own them are dropped, so they also stop on
//! Ctrl-C, SIGTERM or a panic. The exit code is 0 if every promise held, 1 if one was violated or
//! the run could not be checked, and 2 for a usage error.
#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command line prints"
)]

mod campaign;

use clap::{Args, Parser, Subcommand};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tollgate::local_cluster::folder;
use tollgate::output::Failure;
use tollgate_jepsen::chaos::checker::Finding;
use tollgate_jepsen::chaos::plan::Plan;
use tollgate_jepsen::chaos::run::{Options, Verdict};
use tollgate_jepsen::chaos::{kept, scenarios};

/// Timelines up to so many lines are printed; longer ones are in the run's folder.
const TIMELINE_LINES_SHOWN: usize = 80;

/// Run a local Tollgate cluster under load, inject faults, and check that its promises hold.
#[derive(Debug, Parser)]
#[command(name = "chaos", max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Inject overlapping faults of many kinds under load through nginx, and write an HTML report.
    Campaign(campaign::Campaign),
    /// Run a seed's fault plan: kill nodes and edges, cut links, and delay or drop packets.
    ///
    /// The run crosses a midnight. Service must return within 5 s of each repair. With `--refund`, no
    /// unit may stay lost, and no quota may be exceeded by more than killed edges had not reported.
    Run {
        /// Minimum number of SIGKILLs in the plan.
        #[arg(long, default_value_t = 15)]
        kills: u64,
        #[command(flatten)]
        common: Common,
    },
    /// Print a seed's fault plan without running it.
    Plan {
        /// Seed from which the fault plan is generated.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Minimum number of SIGKILLs in the plan.
        #[arg(long, default_value_t = 15)]
        kills: u64,
    },
    /// Repeatedly kill the leader, then an issuer, and measure how soon leases are granted again.
    ///
    /// Leases must resume within 1 s in the median, and 2 s at worst.
    Takeover {
        /// Number of times to kill each of the two.
        #[arg(long, default_value_t = 20)]
        rounds: u64,
        #[command(flatten)]
        common: Common,
    },
    /// Cut all links between edges and nodes for 3 s under load.
    ///
    /// No check of units that an edge holds may wait or fail.
    Cut {
        /// Number of times to cut the links.
        #[arg(long, default_value_t = 1)]
        rounds: u64,
        #[command(flatten)]
        common: Common,
    },
    /// Isolate a follower for 3 s, and check that it rejoins without deposing the leader.
    Rejoin {
        /// Number of times to isolate a follower.
        #[arg(long, default_value_t = 5)]
        rounds: u64,
        #[command(flatten)]
        common: Common,
    },
    /// Kill one of five nodes, let the leader reach only one follower, and wait for an election.
    ///
    /// The other three nodes must elect a leader within 5 s.
    PartialPartition {
        #[command(flatten)]
        common: Common,
    },
    /// Replace a node without telling the edges, and check that no check is `unavailable`.
    Replace {
        #[command(flatten)]
        common: Common,
    },
    /// Use up quotas at both edges without injecting faults.
    ///
    /// 99.9% of a quota must be usable, and all of a quota below 1,000.
    Healthy {
        /// Duration of the load, in seconds.
        #[arg(long, default_value_t = 20)]
        seconds: u64,
        #[command(flatten)]
        common: Common,
    },
    /// Gracefully restart the nodes one at a time, and count failed requests.
    ///
    /// No check may fail, slow rates must keep their burst, and 92% of a contested rate must be used.
    Restart {
        /// Number of times to restart each node.
        #[arg(long, default_value_t = 2)]
        rounds: u64,
        #[command(flatten)]
        common: Common,
    },
    /// Upgrade the nodes one at a time from an older build, then raise the cluster version.
    ///
    /// No check may fail, and the raise must be refused while a node is old.
    Upgrade {
        /// Path of the older binary. Defaults to the `tollgate-version-1` next to this program.
        #[arg(long)]
        from: Option<PathBuf>,
        #[command(flatten)]
        common: Common,
    },
    /// Kill all nodes, flood the edges with new callers, and check that their memory is bounded.
    ///
    /// Memory and journals may grow by at most 5% once they are full, and no unknown key may pass.
    Outage {
        /// Seconds to continue the outage after the edges' caller caches are full.
        #[arg(long, default_value_t = 600)]
        seconds: u64,
        #[command(flatten)]
        common: Common,
    },
    /// Check the saved results of an earlier run again.
    Check {
        /// Directory of the run, which contains `history.tsv` and `evidence.json`.
        dir: PathBuf,
    },
}

#[derive(Debug, Args)]
struct Common {
    /// Seed for the fault plan, the workload and the network faults.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Path of the `tollgate` binary. Defaults to the one next to this program.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Empty or new directory for the run's logs, data and results. Defaults to a temporary
    /// directory, which is removed if the run passes.
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Give the quotas `after_crash = "refund"` instead of the default, `forfeit`.
    #[arg(long)]
    refund: bool,
    /// Also write the verdict to this file as JSON.
    #[arg(long)]
    json: Option<PathBuf>,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    match decide(&cli) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(failure) => {
            eprintln!("chaos: {failure}");
            ExitCode::from(failure.exit as u8)
        }
    }
}

fn decide(cli: &Cli) -> Result<bool, Failure> {
    match &cli.command {
        Command::Campaign(campaign) => campaign.run(),
        Command::Run { kills, common } => {
            let plan = Plan::new(common.seed, *kills);
            play(
                common,
                &format!("run --kills {kills}"),
                |options| async move { scenarios::full(options, &plan).await },
            )
        }
        Command::Plan { seed, kills } => {
            let plan = Plan::new(*seed, *kills);
            for (round, number) in plan.rounds.iter().zip(1..) {
                println!("{number:>4}  {round}");
            }
            println!("{} rounds, {} kills", plan.rounds.len(), plan.kills());
            Ok(true)
        }
        Command::Takeover { rounds, common } => {
            play(common, &format!("takeover --rounds {rounds}"), |options| {
                scenarios::takeover(options, *rounds)
            })
        }
        Command::Cut { rounds, common } => {
            play(common, &format!("cut --rounds {rounds}"), |options| {
                scenarios::cut(options, *rounds)
            })
        }
        Command::Rejoin { rounds, common } => {
            play(common, &format!("rejoin --rounds {rounds}"), |options| {
                scenarios::rejoin(options, *rounds)
            })
        }
        Command::Replace { common } => play(common, "replace", scenarios::replace),
        Command::PartialPartition { common } => {
            play(common, "partial-partition", scenarios::partial_partition)
        }
        Command::Healthy { seconds, common } => {
            play(common, &format!("healthy --seconds {seconds}"), |options| {
                scenarios::healthy(options, Duration::from_secs(*seconds))
            })
        }
        Command::Restart { rounds, common } => {
            play(common, &format!("restart --rounds {rounds}"), |options| {
                scenarios::restart(options, *rounds)
            })
        }
        Command::Upgrade { from, common } => {
            let help = "run `cargo build --release -p tollgate-jepsen --features older-versions` or pass --from PATH";
            let older = find_binary(from.as_deref(), "tollgate-version-1", help)?;
            let command = format!("upgrade --from {}", older.display());
            play(common, &command, |options| {
                scenarios::upgrade(options, older)
            })
        }
        Command::Outage { seconds, common } => {
            play(common, &format!("outage --seconds {seconds}"), |options| {
                scenarios::outage(options, Duration::from_secs(*seconds))
            })
        }
        Command::Check { dir } => {
            let findings = kept::judge_again(dir)
                .map_err(|e| Failure::usage(format!("{}: {e}", dir.display())))?;
            findings.iter().for_each(show);
            Ok(findings.iter().all(|finding| finding.violated == 0))
        }
    }
}

/// Runs a scenario and shows its verdict; whether all held.
fn play<F>(
    common: &Common,
    command: &str,
    scenario: impl FnOnce(Options) -> F,
) -> Result<bool, Failure>
where
    F: Future<Output = Result<Verdict, Failure>>,
{
    let help = "run `cargo build --release` or pass --binary PATH";
    let binary = find_binary(common.binary.as_deref(), "tollgate", help)?;
    let (dir, temporary) = folder(common.dir.as_deref(), "chaos")?;
    let options = Options {
        seed: common.seed,
        binary,
        dir: dir.clone(),
        tell: Arc::new(|line| eprintln!("{line}")),
        fresh: 0,
        refunds: common.refund,
    };
    let runtime = tokio::runtime::Runtime::new().map_err(Failure::failed)?;
    let scenario = scenario(options);
    let outcome = runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate()).map_err(Failure::failed)?;
        tokio::select! {
            verdict = scenario => verdict,
            _ = tokio::signal::ctrl_c() => Err(Failure::failed("interrupted: every process was ended")),
            _ = terminate.recv() => Err(Failure::failed("terminated: every process was ended")),
        }
    });
    let verdict = match outcome {
        Ok(verdict) => verdict,
        Err(failure) => {
            let message = format!(
                "{}\nlogs and data are kept in {}",
                failure.message,
                dir.display()
            );
            return Err(Failure { message, ..failure });
        }
    };
    report(common, command, &dir, &verdict)?;
    if verdict.holds && temporary {
        std::fs::remove_dir_all(&dir)
            .map_err(|e| Failure::failed(format!("{}: {e}", dir.display())))?;
    } else {
        println!("history, evidence, logs and data: {}", dir.display());
    }
    Ok(verdict.holds)
}

/// Returns the `given` binary, or else the one called `name` next to this program.
fn find_binary(given: Option<&Path>, name: &str, help: &str) -> Result<PathBuf, Failure> {
    let beside = || {
        let own = std::env::current_exe().ok()?;
        Some(own.parent()?.join(name))
    };
    let path = given
        .map(Path::to_owned)
        .or_else(beside)
        .unwrap_or_default();
    if path.is_file() {
        path.canonicalize().map_err(Failure::failed)
    } else {
        Err(Failure::usage(format!(
            "{}: {name} binary not found; {help}",
            path.display()
        )))
    }
}

fn report(common: &Common, command: &str, dir: &Path, verdict: &Verdict) -> Result<(), Failure> {
    let broken = verdict
        .findings
        .iter()
        .filter(|finding| finding.violated > 0)
        .count();
    let Verdict {
        seconds,
        operations,
        ..
    } = verdict;
    println!(
        "{}: {} of {} promises held, over {operations} checks in {seconds} s",
        if verdict.holds { "HOLDS" } else { "BROKEN" },
        verdict.findings.len() - broken,
        verdict.findings.len()
    );
    // What broke stands first.
    verdict
        .findings
        .iter()
        .filter(|finding| finding.violated > 0)
        .for_each(show);
    verdict
        .findings
        .iter()
        .filter(|finding| finding.violated == 0)
        .for_each(show);
    let datagrams = verdict
        .datagrams
        .iter()
        .map(|(what, count)| format!("{count} {what}"));
    println!("datagrams: {}", datagrams.collect::<Vec<_>>().join(", "));
    println!(
        "again: cargo run --release -p tollgate-jepsen --features chaos --bin chaos -- {command} --seed {}{}",
        common.seed,
        if common.refund { " --refund" } else { "" }
    );
    let lines: Vec<String> = verdict
        .timeline
        .iter()
        .map(|deed| {
            format!(
                "{:>9}.{:03} s  {}",
                deed.at_us / 1_000_000,
                deed.at_us / 1_000 % 1_000,
                deed.what
            )
        })
        .collect();
    if lines.len() <= TIMELINE_LINES_SHOWN {
        println!("what was done:\n{}", lines.join("\n"));
    }
    let failed = |path: &Path, e: &dyn std::fmt::Display| {
        Failure::failed(format!("{}: {e}", path.display()))
    };
    let timeline = dir.join("timeline.txt");
    std::fs::write(&timeline, lines.join("\n")).map_err(|e| failed(&timeline, &e))?;
    if let Some(path) = &common.json {
        let json = serde_json::json!({
            "command": command,
            "seed": common.seed,
            "verdict": verdict,
        });
        let text = serde_json::to_string_pretty(&json).map_err(|e| failed(path, &e))?;
        std::fs::write(path, text).map_err(|e| failed(path, &e))?;
    }
    Ok(())
}

fn show(finding: &Finding) {
    let word = if finding.violated == 0 {
        "held  "
    } else {
        "BROKEN"
    };
    println!("  {word}  {}", finding.promise);
    println!("          {}", finding.measured);
    for violation in &finding.violations {
        println!("          - {}", violation.replace('\n', "\n            "));
    }
    let shown = u64::try_from(finding.violations.len()).unwrap_or(u64::MAX);
    if finding.violated > shown {
        println!("          - and {} more", finding.violated - shown);
    }
}
