//! Tests of the commands that need no cluster, and of the library behind them.

mod access_log;
mod admin_client;
mod backtest;
mod imports;
mod log_commands;
mod log_formats;
mod memory;
mod terminal;
