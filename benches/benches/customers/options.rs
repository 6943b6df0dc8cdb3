//! The command line.

use crate::Failure;
use crate::catalog::{Limits, Quota};
use std::path::PathBuf;

pub(crate) const USAGE: &str = "\
Usage: cargo bench -p tollgate-benches --bench customers -- [traffic | sizing | lists] [OPTIONS]

All modes:
  --binary PATH       The tollgate binary to measure [default: target/release/tollgate]
  --customers N[,N]   Customers, each with a license and a key. Each number gets its own run
                      [default: 10000 for traffic, 100000,1000000 for sizing, 100000 for lists]
  --dir PATH          Where to create the data directories [default: the temporary directory]
  --keep              Keep the data directories and logs

traffic (the default mode):
  --baseline PATH     Also measure this tollgate binary
  --no-redis          Do not measure the peers, which are Redis with and without nginx
  --redis-aof         Let Redis sync an append-only file every second, instead of storing nothing
  --together          Measure all subjects at the same time, instead of one after another
  --daily             Use a quota of 100 a day, instead of 1,000,000 a month
  --rate N            Each customer's rate limit, per second [default: 1000]
  --pace N            Checks per second [default: 1000]
  --first SECONDS     The length of the first period [default: 60]
  --steady FROM-TO    The seconds that count as the steady state. The load ends at TO [default: 180-240]
  --idle SECONDS      The length of each idle measurement, or 0 for none [default: 20]
  --rest SECONDS      The pause between the load and the second idle measurement [default: 60]
  --connections N     Connections to each edge, and the most checks in flight [default: 256]
  --seed N            The seed for the order of customers and edges [default: 1]
  --progress          Print a line for every 10 s of load
  --stop              At the end, stop a node and the edges under load, and fail if a unit is lost

sizing:
  --pieces            Apply the catalog in files below 1 MiB, which release 0.1.0 needs
  --no-snapshot       Skip the snapshot and the new node";

/// The most that any numeric option may be.
const NUMBER_MAX: u32 = 10_000_000;

/// Which benchmark runs.
#[derive(Clone, Copy)]
pub(crate) enum Mode {
    Traffic,
    Sizing,
    Lists,
}

/// The options that [`USAGE`] describes. Times are in seconds.
pub(crate) struct Options {
    pub(crate) mode: Mode,
    pub(crate) binary: PathBuf,
    pub(crate) customers: Vec<u32>,
    pub(crate) dir: PathBuf,
    pub(crate) keep: bool,
    pub(crate) baseline: Option<PathBuf>,
    pub(crate) redis: bool,
    pub(crate) redis_aof: bool,
    pub(crate) together: bool,
    pub(crate) limits: Limits,
    pub(crate) pace: u32,
    pub(crate) first: u32,
    pub(crate) steady: (u32, u32),
    pub(crate) idle: u32,
    pub(crate) rest: u32,
    pub(crate) connections: u32,
    pub(crate) seed: u32,
    pub(crate) progress: bool,
    pub(crate) stop: bool,
    pub(crate) pieces: bool,
    pub(crate) snapshot: bool,
}

impl Options {
    pub(crate) fn parse(arguments: &[String]) -> Result<Self, Failure> {
        let mut options = Self {
            mode: Mode::Traffic,
            // A benchmark runs from target/release/deps.
            binary: std::env::current_exe()?.with_file_name("../tollgate"),
            customers: Vec::new(),
            dir: std::env::temp_dir(),
            keep: false,
            baseline: None,
            redis: true,
            redis_aof: false,
            together: false,
            limits: Limits {
                quota: Quota::MILLION_A_MONTH,
                rate_per_s: 1000,
            },
            pace: 1000,
            first: 60,
            steady: (180, 240),
            idle: 20,
            rest: 60,
            connections: 256,
            seed: 1,
            progress: false,
            stop: false,
            pieces: false,
            snapshot: true,
        };
        let mut arguments = arguments.iter().map(String::as_str);
        while let Some(name) = arguments.next() {
            let mut value = || arguments.next().ok_or(format!("{name} needs a value"));
            match name {
                "--bench" | "--" => {}
                "traffic" => options.mode = Mode::Traffic,
                "sizing" => options.mode = Mode::Sizing,
                "lists" => options.mode = Mode::Lists,
                "--binary" => options.binary = value()?.into(),
                "--customers" => {
                    let counts = value()?.split(',').map(|count| number(name, count, 1));
                    options.customers = counts.collect::<Result<_, _>>()?;
                }
                "--dir" => options.dir = std::path::absolute(value()?)?,
                "--keep" => options.keep = true,
                "--baseline" => options.baseline = Some(binary(&PathBuf::from(value()?))?),
                "--no-redis" => options.redis = false,
                "--redis-aof" => options.redis_aof = true,
                "--together" => options.together = true,
                "--daily" => options.limits.quota = Quota::HUNDRED_A_DAY,
                "--rate" => options.limits.rate_per_s = number(name, value()?, 1)?,
                "--pace" => options.pace = number(name, value()?, 1)?,
                "--first" => options.first = number(name, value()?, 1)?,
                "--steady" => {
                    let seconds = value()?.split_once('-');
                    let (from, to) = seconds.ok_or("--steady must be FROM-TO, such as 180-240")?;
                    let from = number(name, from, 0)?;
                    options.steady = (from, number(name, to, from + 1)?);
                }
                "--idle" => options.idle = number(name, value()?, 0)?,
                "--rest" => options.rest = number(name, value()?, 0)?,
                "--connections" => options.connections = number(name, value()?, 1)?,
                "--seed" => options.seed = number(name, value()?, 0)?,
                "--stop" => options.stop = true,
                "--progress" => options.progress = true,
                "--pieces" => options.pieces = true,
                "--no-snapshot" => options.snapshot = false,
                _ => return Err(format!("{name} is not an option. --help lists them").into()),
            }
        }
        if options.first > options.steady.1 {
            return Err("--first must not be later than the end of --steady".into());
        }
        if options.customers.is_empty() {
            options.customers = match options.mode {
                Mode::Traffic => vec![10_000],
                Mode::Lists => vec![100_000],
                Mode::Sizing => vec![100_000, 1_000_000],
            };
        }
        options.binary = binary(&options.binary)?;
        Ok(options)
    }
}

fn number(name: &str, value: &str, least: u32) -> Result<u32, Failure> {
    match value.parse() {
        Ok(number) if (least..=NUMBER_MAX).contains(&number) => Ok(number),
        _ => Err(format!(
            "{name} has {value:?}, but needs a whole number from {least} to {NUMBER_MAX}"
        )
        .into()),
    }
}

/// Makes the path absolute, because the processes run in their own directory.
fn binary(path: &std::path::Path) -> Result<PathBuf, Failure> {
    path.canonicalize().map_err(|error| {
        let path = path.display();
        format!("cannot find {path}: {error}. `cargo build --release` builds the binary").into()
    })
}
