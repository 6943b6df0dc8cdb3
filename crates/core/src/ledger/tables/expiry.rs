//! Records the events about licenses and keys that are about to expire or have expired.

use super::TableLayer;
use super::events::EventKind;
use crate::base::time::{HOUR_MS, LedgerTime};
use crate::catalog::expiries::Expiring;
use crate::model::catalog::LicenseStatus;
use crate::protocol::rules::Rule;

/// The most licenses and keys that one `Tick` looks at. The leader ticks again for the rest.
pub const NOTICES_PER_TICK_MAX: usize = 1024;

/// An expiry that is older than this gets no event. Otherwise a cluster that is upgraded would report
/// every expiry of its past.
const NOTICE_AGE_MAX_MS: u64 = 7 * 24 * HOUR_MS;

impl TableLayer {
    /// When the next event about an expiry is due. The leader proposes a `Tick` at that time.
    #[must_use]
    pub fn next_expiry_notice(&self) -> Option<LedgerTime> {
        let due = self.catalog.expiries.next_due();
        due.filter(|_| self.follows(Rule::ExpiryNotices))
    }

    pub(in crate::ledger) fn give_expiry_notices(&mut self) {
        if !self.follows(Rule::ExpiryNotices) {
            return;
        }
        for _ in 0..NOTICES_PER_TICK_MAX {
            let Some((what, expires)) = self.catalog.expiries.take_due(self.meta.time) else {
                return;
            };
            if let Some(event) = self.expiry_event(what, expires) {
                self.record_event(event);
            }
        }
    }

    /// Returns `None` if the expiry makes no difference, as for a key that was revoked.
    fn expiry_event(&self, what: Expiring, expires_ms: LedgerTime) -> Option<EventKind> {
        let key = match &what {
            Expiring::License(_) => None,
            Expiring::Key(id) => Some(self.catalog.key(id.as_str())?),
        };
        let license = match what {
            Expiring::License(id) => id,
            Expiring::Key(_) => key?.license.clone(),
        };
        let stored = self.catalog.license(license.as_str())?;
        if stored.status == LicenseStatus::Cancelled
            || key.is_some_and(|key| key.revoked_at.is_some())
            || self.meta.time.since_ms(expires_ms) > NOTICE_AGE_MAX_MS
        {
            return None;
        }
        let (customer, has_expired) = (stored.customer.clone(), expires_ms <= self.meta.time);
        Some(match key.map(|key| (key.environment, key.id.clone())) {
            None if has_expired => EventKind::LicenseExpired {
                customer,
                license,
                expires_ms,
            },
            None => EventKind::LicenseExpiring {
                customer,
                license,
                expires_ms,
            },
            Some((environment, key)) if has_expired => EventKind::KeyExpired {
                environment,
                customer,
                license,
                key,
                expires_ms,
            },
            Some((environment, key)) => EventKind::KeyExpiring {
                environment,
                customer,
                license,
                key,
                expires_ms,
            },
        })
    }
}
