//! The entry point: parses the command line, sets up logging and runs one of the [`commands`].
//!
//! It is part of the library so that the end-to-end tests can run the same program without
//! compiling it twice.

use crate::cli::args::{Cli, CliCommand};
use crate::cli::log_queue;
use crate::cli::logging::Log;
use crate::cli::output::{self, Exit, Failure};
use crate::cli::runtime::on_runtime;
use crate::cli::terminal::is_active;
use crate::commands;
use crate::harness::process::until_hang_up;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ColorChoice, CommandFactory, FromArgMatches, ValueEnum};
use clap_complete::Shell;
use std::ffi::OsString;
use std::process::ExitCode;
use tollgate_core::protocol::version::CLUSTER_VERSION;

/// The default log filter: Tollgate's own events, and only warnings from its dependencies.
const LOG_DEFAULT: &str = "info,openraft=warn,quinn=warn,sled=warn";

/// The default of `dev`, whose own output must not be buried under the node's and the edge's.
/// openraft warns of ordinary races in an election, which mean nothing in a cluster of one node.
const LOG_DEV: &str = "warn,openraft=error";

/// Runs the command given on the command line and returns one of the codes of [`Exit`].
#[must_use]
pub fn main() -> ExitCode {
    main_up_to_version(CLUSTER_VERSION)
}

/// Like [`main`], but `server` supports no cluster version above `version`. The chaos runner builds
/// its stand-in for an older release from this.
#[doc(hidden)]
#[must_use]
pub fn main_up_to_version(version: u32) -> ExitCode {
    let cli = parse(std::env::args_os().collect());
    let default = match cli.command {
        CliCommand::Dev(_) => LOG_DEV,
        _ => LOG_DEFAULT,
    };
    let log = Log::start(default, cli.color);
    if matches!(
        cli.command,
        CliCommand::Server(_) | CliCommand::Edge(_) | CliCommand::Standalone(_)
    ) {
        log_queue::start();
    }
    let result = run(&cli, version);
    log_queue::flush();
    match result {
        Ok(()) => ExitCode::from(Exit::Ok as u8),
        Err(failure) => {
            match &failure.pending {
                Some(pending) => output::show_pending(cli.output, pending, &failure),
                None => log.report(&failure),
            }
            ExitCode::from(failure.exit as u8)
        }
    }
}

/// Parses the command line. Clap prints help and errors while it parses, so `--color` is looked up
/// first.
fn parse(words: Vec<OsString>) -> Cli {
    let text = |word: &OsString| word.to_string_lossy().into_owned();
    let mut asked = None;
    for (at, word) in words.iter().map(text).enumerate() {
        match word.strip_prefix("--color") {
            Some("") => asked = words.get(at + 1).map(text),
            Some(value) => asked = value.strip_prefix('=').map(str::to_owned),
            None => {}
        }
    }
    let color = asked.and_then(|value| ColorChoice::from_str(&value, false).ok());
    let command = Cli::command().color(color.unwrap_or_default());
    let is_about_keys = words.iter().any(|word| word == "key" || word == "token");
    let needs_escapes = words.iter().any(|word| text(word).contains(is_active));
    let matches = command.try_get_matches_from(words);
    let read = matches.and_then(|matches| Cli::from_arg_matches(&matches));
    read.unwrap_or_else(|mut error| {
        if is_about_keys {
            hide_stray_word(&mut error);
        }
        // Clap would repeat a wrong argument as it is.
        if needs_escapes && error.use_stderr() {
            output::note(error.render().to_string().trim_end());
            std::process::exit(error.exit_code());
        }
        error.exit()
    })
}

/// Keeps an error from quoting an unexpected word, which may be a whole key.
fn hide_stray_word(error: &mut clap::Error) {
    let is_stray = match (error.kind(), error.get(ContextKind::InvalidArg)) {
        (ErrorKind::UnknownArgument, Some(ContextValue::String(word))) => !word.starts_with('-'),
        _ => false,
    };
    if is_stray {
        let hidden = ContextValue::String("(not shown, because it may be a key)".to_owned());
        error.insert(ContextKind::InvalidArg, hidden);
    }
}

fn completions(shell: Shell) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "tollgate", &mut script);
    output::verbatim(&String::from_utf8(script).map_err(Failure::failed)?);
    Ok(())
}

fn run(cli: &Cli, version: u32) -> Result<(), Failure> {
    let has_csv = matches!(&cli.command, CliCommand::Statement(args) if args.is_list());
    if cli.output == output::OutputFormat::Csv && !has_csv {
        return Err(Failure::usage(
            "only `statement list` has `--output csv`. Use `table` or `json` here",
        ));
    }
    match &cli.command {
        CliCommand::Dev(args) => on_runtime(commands::dev::run(cli.output, args)),
        CliCommand::Init(args) => commands::init::run(cli.output, args),
        CliCommand::Demo(args) => on_runtime(until_hang_up(commands::demo::run(cli.output, args))),
        CliCommand::Standalone(args) => on_runtime(commands::standalone::run(args)),
        CliCommand::Server(args) => on_runtime(commands::server::run_up_to_version(args, version)),
        CliCommand::Edge(args) => on_runtime(commands::edge::run(args)),
        CliCommand::Certs(args) => match (&args.command, &args.generate) {
            (Some(command), _) => {
                on_runtime(commands::access::certificate::run(cli.output, command))
            }
            (None, Some(args)) => commands::certs::run(cli.output, args),
            (None, None) => Err(Failure::usage("pass --dir and --cluster, or a subcommand")),
        },
        CliCommand::Backtest(args) => commands::backtest::run(cli.output, args),
        CliCommand::Chaos(args) => on_runtime(commands::chaos::run(cli.output, args)),
        CliCommand::Replay(args) => on_runtime(commands::replay::run(cli.output, args)),
        CliCommand::Apply(args) => on_runtime(commands::apply::apply(cli.output, args)),
        CliCommand::Export(args) => on_runtime(commands::export::run(cli.output, args)),
        CliCommand::Import { command } => commands::import::run(cli.output, command),
        CliCommand::Signup(args) => on_runtime(commands::resources::signup::run(cli.output, args)),
        CliCommand::Customer { command } => {
            on_runtime(commands::resources::customer::run(cli.output, command))
        }
        CliCommand::License { command } => {
            on_runtime(commands::resources::license::run(cli.output, command))
        }
        CliCommand::Plan { command } => {
            on_runtime(commands::resources::plan::run(cli.output, command))
        }
        CliCommand::Key { command } => on_runtime(commands::key::run(cli.output, command)),
        CliCommand::Limit { command } => on_runtime(commands::limit::run(cli.output, command)),
        CliCommand::Seat { command } => on_runtime(commands::seat::run(cli.output, command)),
        CliCommand::Node { command } => on_runtime(commands::node::run(cli.output, command)),
        CliCommand::Explain(args) => on_runtime(commands::explain::run(cli.output, args)),
        CliCommand::Cluster { command } => on_runtime(commands::cluster::run(cli.output, command)),
        CliCommand::Backup { command } => commands::backup::run(cli.output, command),
        CliCommand::Deploy(command) => commands::deploy::run(cli.output, command),
        CliCommand::Usage(args) => on_runtime(commands::usage::run(cli.output, args)),
        CliCommand::Statement(args) => on_runtime(commands::statement::run(cli.output, args)),
        CliCommand::Accounts(args) => on_runtime(commands::inspect::accounts(cli.output, args)),
        CliCommand::Credit { command } => on_runtime(commands::credit::run(cli.output, command)),
        CliCommand::Events(args) => on_runtime(commands::events::run(cli.output, args)),
        CliCommand::Sink { command } => on_runtime(commands::delivery::sink(cli.output, command)),
        CliCommand::Webhook { command } => {
            on_runtime(commands::delivery::webhook(cli.output, command))
        }
        CliCommand::WriteOff(args) => on_runtime(commands::write_off::run(cli.output, args)),
        CliCommand::Token { command } => {
            on_runtime(commands::access::token::run(cli.output, command))
        }
        CliCommand::Change { command } => {
            on_runtime(commands::access::change::run(cli.output, command))
        }
        CliCommand::Audit { command } => on_runtime(commands::audit::run(cli.output, command)),
        CliCommand::Completions { shell } => completions(*shell),
        CliCommand::Status(args) => on_runtime(commands::inspect::status(cli.output, args)),
    }
}
