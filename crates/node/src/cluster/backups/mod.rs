//! Takes backups on a schedule, keeps them in a directory or in S3, and reads them from there.
//!
//! The target itself is the record of which backups exist. Every node lists it, so nothing has to be
//! replicated, and a new leader continues the schedule where the last one left it.

mod bucket;
mod encryption;
mod listing;
mod location;
mod name;
mod schedule;
mod section;
mod source;

pub(crate) use schedule::BackupSchedule;
pub use section::BackupSection;
pub use source::BackupSource;
