//! Keeps the usage of unknown accounts and licenses, so that a report never has to be rejected.

use super::AccountLayer;
use crate::base::ids::{SessionId, Units};
use crate::ledger::tables::alarms::Alarm;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Names in suspense that are kept one by one; more are summed under `other` of their session.
pub const SUSPENSE_NAMES_MAX: usize = 10_000;

/// Rows in suspense, names and `other` of sessions; more are summed under `other` of session 0.
pub const SUSPENSE_ROWS_MAX: usize = 20_000;

/// Where use of an unknown name is kept. `name: None` sums what exceeds the bound of names; under
/// session 0 stands what exceeds the bound of sessions, too.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SuspenseKey {
    /// The session that reported it.
    pub session: SessionId,
    /// The account, license or license/key/meter it named.
    pub name: Option<Arc<str>>,
}

impl AccountLayer {
    /// What named no known account or license.
    pub fn suspense(&self) -> impl Iterator<Item = (&SuspenseKey, Units)> {
        self.suspense.iter().map(|(key, units)| (key, *units))
    }

    /// The sum of [`Self::suspense`]; stays at the largest number rather than wrap.
    #[must_use]
    pub fn suspense_units(&self) -> Units {
        self.suspense_units
    }

    pub(super) fn suspend(&mut self, session: SessionId, name: &str, units: Units) {
        let row = |session, name| SuspenseKey { session, name };
        let rows = self.suspense.len();
        let fits = |key: &SuspenseKey, most| rows < most || self.suspense.contains(key);
        let named = row(session, Some(name.into()));
        let other = row(session, None);
        let key = if fits(&named, SUSPENSE_NAMES_MAX) {
            named
        } else if fits(&other, SUSPENSE_ROWS_MAX) {
            other
        } else {
            row(SessionId(0), None)
        };
        let sum = self
            .suspense
            .get(&key)
            .copied()
            .unwrap_or(0)
            .saturating_add(units);
        self.suspense.put(key, sum);
        self.suspense_units = self.suspense_units.saturating_add(units);
        self.raise(Alarm::Suspense {
            session,
            name: name.to_owned(),
            units,
        });
    }
}
