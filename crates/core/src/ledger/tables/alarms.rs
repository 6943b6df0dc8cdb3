//! Alarms: things that the ledger found wrong, and that an operator should look at.

use super::TableLayer;
use crate::base::ids::{SessionId, Units};
use crate::model::account::{AccountId, Name};

/// Most alarms kept between two [`TableLayer::take_alarms`]; later ones are counted by the caller's
/// metric only.
pub const ALARMS_MAX: usize = 1024;

/// Something that must be looked at by a person; counted and logged by the node, never silent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Alarm {
    /// An issuer returned more than was out.
    ReturnedBeyondOut {
        /// The account.
        account: AccountId,
        /// The remainder that found nothing.
        units: Units,
    },
    /// A report used leased units that were not out, or units without a lease.
    Excess {
        /// The account.
        account: AccountId,
        /// Units added to `excess`.
        units: Units,
    },
    /// A report line named no known account or license.
    Suspense {
        /// The session that reported it.
        session: SessionId,
        /// The name it gave.
        name: String,
        /// The units.
        units: Units,
    },
    /// One report number came with two contents.
    HashMismatch {
        /// The session.
        session: SessionId,
    },
    /// Use was reported after the count of its window was final.
    Late {
        /// The account.
        account: AccountId,
        /// The units.
        units: Units,
    },
    /// A sum would have left the number range; the line went to suspense.
    Overflow {
        /// The account.
        account: AccountId,
    },
    /// A license has reached its maximum of per-user accounts in a window, so new users are
    /// refused.
    Crowded {
        /// The license.
        license: Name,
    },
}

impl TableLayer {
    /// Alarms since the last call.
    pub fn take_alarms(&mut self) -> Vec<Alarm> {
        std::mem::take(&mut self.alarms)
    }

    pub(crate) fn raise(&mut self, alarm: Alarm) {
        if self.alarms.len() < ALARMS_MAX {
            self.alarms.push(alarm);
        }
    }
}
