//! Chaos tests: load under injected faults, checked independently and shown in a report.
//!
//! [`report`] is the result of a run, as data, HTML and JSON. The chaos runner in `jepsen/` writes
//! the same report.

pub mod report;
