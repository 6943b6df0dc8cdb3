//! Options of the commands that read access logs: `replay` and `backtest`.

use super::duration;
use crate::cli::host::HostPort;
use crate::logs::field::FieldKey;
use crate::logs::subject_field::By;
use clap::Args;
use std::path::PathBuf;
use std::str::FromStr;

/// Options of `replay`.
#[derive(Debug, Args)]
pub struct Replay {
    /// An access log, plain or gzip, or - for standard input. It can be in any format that
    /// `backtest` reads.
    pub log: PathBuf,
    /// The HTTP addresses of the edges (host:port), over which connections are spread. The default
    /// is the `tollgate dev` that runs in this directory.
    #[arg(long, value_delimiter = ',')]
    pub addr: Vec<HostPort>,
    /// A file with one credential to use for every request. It is read from a file to keep it out
    /// of the process list.
    #[arg(long, conflicts_with = "keys", required_unless_present = "keys")]
    pub credential_file: Option<PathBuf>,
    /// A JSON file that maps client addresses, or the field chosen with --by, to credentials.
    /// Requests without an entry are counted and skipped.
    #[arg(long)]
    pub keys: Option<PathBuf>,
    /// The field of a request that is looked up in --keys.
    #[arg(
        long,
        value_enum,
        default_value = "ip",
        conflicts_with = "credential_file"
    )]
    pub by: By,
    /// The key under which a JSON log has a field, such as user=auth.tenant or time=at. It can be
    /// repeated. The fields are time, client, user, forwarded-for, request, method, path, status,
    /// response-bytes, request-bytes, and duration (in seconds), duration-ms, duration-us or
    /// duration-ns.
    #[arg(long, value_name = "NAME=KEY")]
    pub field: Vec<FieldKey>,
    /// The replay speed: `max`, or a multiple of the log's own speed, such as 1 or 0.5.
    #[arg(long, default_value = "max")]
    pub speed: Speed,
    /// The number of concurrent checks.
    #[arg(long, default_value_t = 32)]
    pub connections: usize,
}

/// How fast a log is replayed.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Speed {
    /// As fast as the edges answer.
    Max,
    /// A multiple of the log's own speed.
    Times(f64),
}

/// The highest accepted multiple of a log's speed. Use `max` for anything faster.
const TIMES_MAX: f64 = 1e6;

impl FromStr for Speed {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let times = text.parse().ok();
        let fits = |times: &f64| *times > 0.0 && *times <= TIMES_MAX;
        match (text, times.filter(fits)) {
            ("max", _) => Ok(Self::Max),
            (_, Some(times)) => Ok(Self::Times(times)),
            _ => Err(format!(
                "expected `max` or a number above 0 and at most {TIMES_MAX}"
            )),
        }
    }
}

/// Options of `backtest`.
#[derive(Debug, Args)]
pub struct BacktestArgs {
    /// Access logs, plain or gzip, or - for standard input. The formats of nginx, Apache, Caddy,
    /// Traefik, Envoy, HAProxy, AWS ALB, CloudFront and IIS are recognised. Several logs are merged
    /// in time order.
    #[arg(required = true)]
    pub log: Vec<PathBuf>,
    /// A catalog file with the plan to test (see docs/reference/catalog-file.md). Customers that
    /// the file defines use the plan of their license.
    #[arg(long, value_name = "FILE")]
    pub plan: PathBuf,
    /// The plan for all other customers. Required if the file has several plans.
    #[arg(long = "use", value_name = "ID")]
    pub use_plan: Option<String>,
    /// A catalog file with a second plan to compare against.
    #[arg(long, value_name = "FILE")]
    pub against: Option<PathBuf>,
    /// Like --use, for the second plan. Without --against, it is taken from the --plan file.
    #[arg(long, value_name = "ID")]
    pub against_use: Option<String>,
    /// The field of a log line that identifies the customer.
    #[arg(long, value_enum, default_value = "ip")]
    pub by: By,
    /// The key under which a JSON log has a field, such as user=auth.tenant or time=at. It can be
    /// repeated. The fields are time, client, user, forwarded-for, request, method, path, status,
    /// response-bytes, request-bytes, and duration (in seconds), duration-ms, duration-us or
    /// duration-ns.
    #[arg(long, value_name = "NAME=KEY")]
    pub field: Vec<FieldKey>,
    /// The time zone for daily and monthly windows where the file sets none, such as Europe/Berlin.
    /// The default is the time zone of the file's customers if they all have the same one, and UTC
    /// otherwise.
    #[arg(long, value_name = "NAME")]
    pub time_zone: Option<String>,
    /// How far a line may be out of time order and still be sorted into place, such as 300 or 5m. A
    /// bare number means seconds. Older lines are skipped and reported. The command fails if it
    /// skips more than 100 lines and more than 1 % of the log.
    #[arg(long, value_name = "DURATION", default_value_t = 300, value_parser = duration::reorder)]
    pub reorder: u32,
    /// Also write charts to this self-contained .html or .svg file.
    #[arg(long, value_name = "FILE")]
    pub plot: Option<PathBuf>,
}
