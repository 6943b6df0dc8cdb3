//! Chaos tests: load under injected faults, checked independently and shown in a report.
//!
//! [`report`] is the result of a run, as data, HTML and JSON. The chaos runner in `jepsen/` writes
//! the same report. The other modules are the test behind `tollgate chaos` and `tollgate demo`:
//!
//! * `catalog` creates the plans, customers and keys of a run, and disables them afterwards.
//! * `load` sends the checks, and `observed` sums up what the edges answered.
//! * `recorded` reads the ledger and the audit log. `checker` and `rate` compare them with the
//!   answers.
//! * `run` injects a fault, waits for the recovery, and judges the result.
//!
//! Two scripts drive a run. `operator` tests an operator's own cluster, with the commands that
//! `hooks` reads, in the order that `schedule` draws. [`crate::commands::demo`] is a preset with a
//! local cluster and fixed faults.

pub(crate) mod catalog;
pub(crate) mod checker;
pub(crate) mod hooks;
pub(crate) mod load;
pub(crate) mod observed;
pub(crate) mod operator;
pub(crate) mod rate;
pub(crate) mod recorded;
pub mod report;
pub(crate) mod run;
pub(crate) mod schedule;
