//! Backups that a node prepares for download.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A backup that a node is writing, or holds for download.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PreparedBackup {
    /// The backup's id. Only the node that writes the backup knows it.
    pub id: String,
    /// True once the backup is complete and can be downloaded.
    pub ready: bool,
    /// How many bytes have been written. This is the size of the file once it is ready.
    pub bytes: u64,
    /// True if a majority confirmed that the node had every committed change when the backup began.
    pub confirmed: bool,
    /// Why the backup could not be written, if it has failed.
    pub error: Option<String>,
}
