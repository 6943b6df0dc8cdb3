//! The data of a report: the properties that were checked, the faults and the limits.

use super::series::{Traffic, Units};
use serde::{Deserialize, Serialize};

/// The number of violations that a property describes. Further ones are only counted.
pub const VIOLATIONS_KEPT: usize = 10;

/// The result of one chaos run. No field may contain a secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// What was tested, such as "Chaos campaign on five nodes".
    pub title: String,
    /// When the load started, in seconds since the Unix epoch.
    pub started_at: u64,
    /// How long the run took.
    pub duration_ms: u64,
    /// The command that repeats the run, as unquoted words.
    pub replay: Vec<String>,
    /// The seed, the size of the cluster, the load and similar facts.
    pub setup: Vec<Fact>,
    /// The properties that were checked.
    pub properties: Vec<Property>,
    /// The faults that were actually injected, in the order of their start.
    pub faults: Vec<Fault>,
    /// The longest acceptable time from the end of a fault to full service.
    pub recovery_target_ms: Option<u64>,
    /// The responses that clients received.
    pub traffic: Traffic,
    /// The quotas under test. If there are many, the page draws those closest to their limit.
    pub limits: Vec<LimitUse>,
    /// Why the run did not go as planned, such as an interruption. Without a violation, any entry
    /// makes the verdict inconclusive.
    pub problems: Vec<String>,
    /// Other things that a reader should know, such as what was skipped.
    pub notes: Vec<String>,
}

/// The overall result of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Every property held.
    Passed,
    /// At least one property was violated.
    Failed,
    /// No violation was found, but the run did not test everything that it should have.
    Inconclusive,
}

impl Report {
    /// Derives the verdict from the properties and the problems.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        let any = |status| self.properties.iter().any(|p| p.status == status);
        if any(Status::Violated) {
            Verdict::Failed
        } else if any(Status::Untested) || self.properties.is_empty() || !self.problems.is_empty() {
            Verdict::Inconclusive
        } else {
            Verdict::Passed
        }
    }
}

/// A named fact about the setup of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fact {
    /// The label, such as "Seed".
    pub name: String,
    /// The value, as it is shown.
    pub value: String,
}

impl Fact {
    /// Creates a fact.
    pub fn new(name: &str, value: impl std::fmt::Display) -> Self {
        Self {
            name: name.to_owned(),
            value: value.to_string(),
        }
    }
}

/// The result of checking one property.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// The property was tested and held.
    Held,
    /// The property was violated.
    Violated,
    /// The run gave no evidence either way.
    Untested,
}

/// One promise of the product, and what the run showed about it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Property {
    /// The promise in a few plain words, such as "No quota is exceeded".
    pub name: String,
    /// Whether it held.
    pub status: Status,
    /// What was measured, with numbers, so that a reader sees how close the run came.
    pub measured: String,
    /// The total number of violations.
    pub violation_count: u64,
    /// The first [`VIOLATIONS_KEPT`] violations.
    pub violations: Vec<Violation>,
}

/// The evidence of one violation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// When it happened, if that is known. The timeline marks it.
    pub at_ms: Option<u64>,
    /// A sentence with the numbers that prove it.
    pub evidence: String,
}

impl Property {
    /// Creates a property that holds until [`Property::violate`] is called.
    pub fn new(name: impl Into<String>, measured: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            status: Status::Held,
            measured: measured.into(),
            violation_count: 0,
            violations: Vec::new(),
        }
    }

    /// Records a violation.
    pub fn violate(&mut self, at_ms: Option<u64>, evidence: impl Into<String>) {
        self.status = Status::Violated;
        self.violation_count += 1;
        if self.violations.len() < VIOLATIONS_KEPT {
            let evidence = evidence.into();
            self.violations.push(Violation { at_ms, evidence });
        }
    }

    /// Records that the property could not be tested, and why. A violation still stands.
    pub fn untested(&mut self, why: impl Into<String>) {
        if self.status != Status::Violated {
            self.status = Status::Untested;
            self.measured = why.into();
        }
    }
}

/// One injected fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// The kind of fault, such as "pause". The timeline has one row for each kind.
    pub kind: String,
    /// What it affected, such as "node 2 (leader)". It may be empty.
    pub detail: String,
    /// When it began.
    pub start_ms: u64,
    /// When it was repaired.
    pub end_ms: u64,
    /// How long service took to return after `end_ms`.
    pub recovery: Recovery,
}

/// Whether and when service returned after a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Recovery {
    /// It was not measured, for example because another fault was still active.
    NotMeasured,
    /// Service returned after this many milliseconds.
    AfterMs(u64),
    /// Service had not returned when the run stopped waiting.
    Never,
}

/// The units admitted against one quota.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitUse {
    /// The name of the account.
    pub name: String,
    /// The limit at the start, in units, including any overage that the plan allows.
    pub limit: u64,
    /// Later changes of the limit, in order.
    pub changes: Vec<LimitChange>,
    /// The units that clients know were admitted.
    pub admitted: Units,
    /// The units of requests that got no response, which may have been admitted.
    pub unknown: u64,
    /// The units that the ledger had counted at the end, if it could be read.
    pub metered: Option<u64>,
}

/// A change of a limit during the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitChange {
    /// When it was requested.
    pub at_ms: u64,
    /// The new limit, in units.
    pub limit: u64,
}

impl LimitUse {
    /// The limit at the end of the run.
    #[must_use]
    pub fn final_limit(&self) -> u64 {
        self.changes.last().map_or(self.limit, |last| last.limit)
    }
}
