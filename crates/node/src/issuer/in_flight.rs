//! [`LinesInFlight`] keeps the issuer's repeats out of a log that is only slow.
//!
//! The issuer repeats a position after half a second, because it cannot tell a slow proposal from a
//! failed one. The node can, and repeating thousands of lines would make the log slower still.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, PoisonError};
use tollgate_core::base::ids::{Epoch, Units};
use tollgate_core::model::account::AccountId;
use tollgate_core::protocol::command::{Position, PositionLine};

type Line = (Epoch, AccountId, Units, Units);

/// The lines of the positions whose proposals have not ended. Clones share the same state.
#[derive(Clone, Default)]
pub(super) struct LinesInFlight(Arc<Mutex<HashSet<Line>>>);

impl LinesInFlight {
    /// Removes the lines that are in flight from a position, and records the others.
    pub(super) fn begin(&self, position: &mut Position) {
        let mut lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        position
            .lines
            .retain(|line| lines.insert(key(position.epoch, line)));
    }

    pub(super) fn end(&self, position: &Position) {
        let mut lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for line in &position.lines {
            lines.remove(&key(position.epoch, line));
        }
    }
}

fn key(epoch: Epoch, line: &PositionLine) -> Line {
    (
        epoch,
        line.account.clone(),
        line.acquired_total,
        line.returned_total,
    )
}
