//! The report of a chaos run, which is written as one HTML file and as JSON.
//!
//! Its size does not grow with the number of requests, because it holds buckets of time and
//! histograms instead of single requests. Times are milliseconds since the load started.

mod charts;
mod model;
mod page;
mod series;
mod svg;
pub(crate) mod text;
mod timeline;

pub use model::{
    Fact, Fault, LimitChange, LimitUse, Property, Recovery, Report, Status, VIOLATIONS_KEPT,
    Verdict, Violation,
};
pub use series::{Bucket, Histogram, Outcome, Traffic, Units};

use serde::Serialize;
use std::io;
use std::path::Path;

/// The version of the JSON format. Adding a field does not change it.
const FORMAT: u32 = 1;

/// The contents of `report.json`.
#[derive(Serialize)]
struct Document<'a> {
    format: u32,
    tollgate_version: &'static str,
    verdict: Verdict,
    #[serde(flatten)]
    report: &'a Report,
}

impl Report {
    /// Renders the report as a page that needs no other file, no network and no JavaScript.
    #[must_use]
    pub fn html(&self) -> String {
        page::render(self)
    }

    /// The properties with their evidence and the problems, as lines for a terminal.
    pub(crate) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for property in &self.properties {
            let status = match property.status {
                Status::Held => "held",
                Status::Violated => "VIOLATED",
                Status::Untested => "not tested",
            };
            lines.push(format!(
                "{status:<11} {}. {}",
                property.name, property.measured
            ));
            let violations = property.violations.iter();
            lines.extend(violations.map(|it| format!("{:11} - {}", "", it.evidence)));
        }
        lines.push(String::new());
        lines.extend(self.problems.iter().cloned());
        lines
    }

    /// Writes `report.json` and `report.html` into `directory`, which is created if necessary.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        let document = Document {
            format: FORMAT,
            tollgate_version: env!("CARGO_PKG_VERSION"),
            verdict: self.verdict(),
            report: self,
        };
        std::fs::create_dir_all(directory)?;
        std::fs::write(
            directory.join("report.json"),
            serde_json::to_vec(&document)?,
        )?;
        std::fs::write(directory.join("report.html"), self.html())
    }
}
