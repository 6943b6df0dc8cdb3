//! Tracks which licenses and keys are due for an event about their expiry.
//!
//! Only the notices that were given are stored. The queue is derived from them and from the terms of
//! licenses and keys, and does not depend on the order in which those are restored.

use crate::base::table::Table;
use crate::base::tagged::Tagged;
use crate::base::time::{HOUR_MS, LedgerTime};
use crate::model::account::Name;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// How long before an expiry each notice is due, in ms. The last one says that it has happened.
pub const NOTICE_LEADS_MS: [u64; 3] = [7 * 24 * HOUR_MS, 24 * HOUR_MS, 0];

const KIND_EXPIRY_NOTICE: u8 = 113;

/// Something that can expire.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Expiring {
    /// A license, by its id.
    License(Name),
    /// A key, by its public id.
    Key(Name),
}

/// The latest notice about a license or key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiryNotice {
    /// The expiry that it was about. Notices start again when the expiry changes.
    pub expires: LedgerTime,
    /// When it was given.
    pub time: LedgerTime,
}

#[derive(Clone, Debug)]
pub(crate) struct Expiries {
    pub(crate) notices: Table<Expiring, Tagged<ExpiryNotice>>,
    expires: BTreeMap<Expiring, LedgerTime>,
    /// The next notice of everything that has one to come.
    queue: BTreeSet<(LedgerTime, Expiring)>,
}

impl Expiries {
    pub(super) fn new() -> Self {
        Self {
            notices: Table::new(KIND_EXPIRY_NOTICE),
            expires: BTreeMap::new(),
            queue: BTreeSet::new(),
        }
    }

    /// Records when a license or key expires, if it does.
    pub(super) fn set(&mut self, what: &Expiring, expires: Option<LedgerTime>) {
        self.requeue(what, |this| match expires {
            Some(at) => drop(this.expires.insert(what.clone(), at)),
            None => drop(this.expires.remove(what)),
        });
    }

    /// Records that a notice was given.
    pub(crate) fn put_notice(&mut self, what: &Expiring, notice: ExpiryNotice) {
        self.requeue(what, |this| this.notices.put(what.clone(), Tagged(notice)));
    }

    /// When the earliest notice is due.
    pub(crate) fn next_due(&self) -> Option<LedgerTime> {
        self.queue.first().map(|(at, _)| *at)
    }

    /// Takes the earliest notice that is due, and returns what expires and when. If several notices
    /// about it are due, they count as one.
    pub(crate) fn take_due(&mut self, now: LedgerTime) -> Option<(Expiring, LedgerTime)> {
        let (_, what) = self.queue.first().filter(|(at, _)| *at <= now)?.clone();
        let expires = *self.expires.get(&what)?;
        self.put_notice(&what, ExpiryNotice { expires, time: now });
        Some((what, expires))
    }

    fn requeue(&mut self, what: &Expiring, change: impl FnOnce(&mut Self)) {
        if let Some(at) = self.due(what) {
            self.queue.remove(&(at, what.clone()));
        }
        change(self);
        if let Some(at) = self.due(what) {
            self.queue.insert((at, what.clone()));
        }
    }

    fn due(&self, what: &Expiring) -> Option<LedgerTime> {
        let expires = *self.expires.get(what)?;
        let last = self.notices.get(what).filter(|it| it.expires == expires);
        let mut times = NOTICE_LEADS_MS
            .into_iter()
            .map(|lead_ms| LedgerTime(expires.0.saturating_sub(lead_ms)));
        times.find(|at| last.is_none_or(|last| last.time < *at))
    }
}
