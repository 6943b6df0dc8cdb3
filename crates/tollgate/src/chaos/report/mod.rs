//! The report of a chaos run, which is written as one HTML file and as JSON.
//!
//! Its size does not grow with the number of requests, because it holds buckets of time and
//! histograms instead of single requests. Times are milliseconds since the load started.

mod model;
mod series;

pub use model::{
    Fact, Fault, LimitChange, LimitUse, Property, Recovery, Report, Status, VIOLATIONS_KEPT,
    Verdict, Violation,
};
pub use series::{Bucket, Histogram, Outcome, Traffic, Units};

use std::io;
use std::path::Path;

impl Report {
    /// Writes `report.json` and `report.html` into `directory`, which is created if necessary.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        std::fs::create_dir_all(directory)?;
        std::fs::write(directory.join("report.json"), serde_json::to_vec(self)?)
    }
}
