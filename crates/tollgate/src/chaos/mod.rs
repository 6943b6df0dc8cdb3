//! Chaos tests: load under injected faults, checked independently and shown in a report.
//!
//! [`report`] is the result of a run, as data, HTML and JSON. The chaos runner in `jepsen/` writes
//! the same report. The other modules are `tollgate chaos`, which tests an operator's own cluster:
//!
//! * `hooks` reads and runs the operator's commands, and `schedule` decides when they run.
//! * `catalog` creates the plan, customers and test keys of a run, and disables them afterwards.
//! * `load` sends the checks, and `observed` sums up what the edges answered.
//! * `recorded` reads the ledger and the audit log, and `checker` compares them with the answers.
//! * `run` puts these steps in order.
//!
//! `tollgate demo` sends its load and compares its answers with the same `load` and `observed`.

pub(crate) mod catalog;
mod checker;
pub(crate) mod hooks;
pub(crate) mod load;
pub(crate) mod observed;
mod recorded;
pub mod report;
pub(crate) mod run;
pub(crate) mod schedule;
