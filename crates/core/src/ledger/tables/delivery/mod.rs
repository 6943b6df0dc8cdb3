//! The replicated state of sinks and webhooks: their settings, their cursors, and the items that their
//! receivers have rejected.
//!
//! An item is a usage record of the archive or an event, and is known by its number. The leader sends
//! items in order and then reports how far it came, so a new leader continues from the cursor and may
//! repeat the last few. An item is not deleted while it is after a cursor or among the rejections.

mod records;

pub use records::{DeliveryKey, DeliveryRecord};

use super::TableLayer;
use crate::base::table::Table;
use crate::base::tagged::{Tagged, is_default};
use crate::base::time::LedgerTime;
use crate::model::key_details::SealedSecret;
use crate::protocol::delivery::{DestinationId, DestinationKind, Format, Rejected, Settings};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most sinks, and also the most webhooks.
pub const DESTINATIONS_MAX: usize = 32;
/// The most rejections of one destination. The leader sends nothing new while there are so many.
///
/// A Stripe sink may have as many again for customers without a Stripe id, and skips further ones.
pub const REJECTIONS_MAX: u64 = 10_000;

const KIND_DESTINATION: u8 = 110;
const KIND_PROGRESS: u8 = 111;
const KIND_REJECTION: u8 = 112;

/// What administrators have said about a sink or webhook.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    /// Its protocol.
    pub format: Format,
    /// Its settings.
    pub settings: Settings,
    /// Its bearer token or signing secret.
    pub secret: Option<SealedSecret>,
    /// The signing secret before the last rotation, and the time until which it also signs.
    pub previous_secret: Option<(SealedSecret, LedgerTime)>,
    /// The log index of the last change, which tells the leader to try again at once.
    pub changed: u64,
}

/// How far delivery to a destination has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The log index of the last report, or of the destination's creation.
    pub version: u64,
    /// Every item up to this number has been delivered, skipped or rejected.
    pub cursor: u64,
    /// Since when there have been items after the cursor, as seen by reports and ticks.
    pub behind_since: Option<LedgerTime>,
    /// The items that the receiver may have accepted without its answer being recorded, each with
    /// the time of the first such attempt. It is kept for receivers that forget ids.
    pub unconfirmed: BTreeMap<u64, LedgerTime>,
    /// How many items the receiver has accepted.
    pub delivered: u64,
    /// How many items were not meant for it.
    pub skipped: u64,
    /// How many rejections it has now.
    pub rejected: u64,
    /// How many rejections were discarded.
    pub discarded: u64,
    /// How many events were deleted before they were delivered.
    pub lost: u64,
    /// When the receiver last accepted an item.
    pub last_delivery: Option<LedgerTime>,
    /// How many attempts in a row have failed.
    pub failed_attempts: u32,
    /// When the first of those attempts failed.
    pub failing_since: Option<LedgerTime>,
    /// When the most recent failure happened, and why.
    pub last_error: Option<(LedgerTime, String)>,
    /// How many items missed their invoice, without those that are set aside.
    #[serde(default, skip_serializing_if = "is_default")]
    pub late: u64,
    /// What was done with the last few of them, oldest first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub recently_late: Vec<String>,
}

/// An item that was set aside until an administrator retries or discards it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejection {
    /// The item and the reason.
    pub item: Rejected,
    /// When it was set aside.
    pub time: LedgerTime,
    /// True if an administrator has asked for it to be sent again.
    pub retry: bool,
}

#[derive(Clone, Debug)]
pub(in crate::ledger) struct Deliveries {
    pub(in crate::ledger) destinations: Table<DestinationId, Tagged<Destination>>,
    pub(in crate::ledger) progress: Table<DestinationId, Tagged<Progress>>,
    pub(in crate::ledger) rejections: Table<(DestinationId, u64), Tagged<Rejection>>,
}

impl Deliveries {
    pub(super) fn new() -> Self {
        Self {
            destinations: Table::new(KIND_DESTINATION),
            progress: Table::new(KIND_PROGRESS),
            rejections: Table::new(KIND_REJECTION),
        }
    }

    /// Removes a rejection, and returns whether there was one.
    pub(in crate::ledger) fn remove_rejection(&mut self, id: &DestinationId, number: u64) -> bool {
        let found = self.rejections.remove(&(id.clone(), number)).is_some();
        if found {
            self.progress.update(id, |progress| {
                progress.rejected = progress.rejected.saturating_sub(1);
                progress.unconfirmed.remove(&number);
            });
        }
        found
    }

    pub(in crate::ledger) fn ids(&self) -> Vec<DestinationId> {
        self.progress.iter().map(|(id, _)| id.clone()).collect()
    }
}

impl TableLayer {
    /// All sinks and then all webhooks, ordered by id.
    pub fn destinations(&self) -> impl Iterator<Item = (&DestinationId, &Destination, &Progress)> {
        let all = self.deliveries.destinations.iter();
        all.filter_map(|(id, it)| Some((id, &it.0, &self.deliveries.progress.get(id)?.0)))
    }

    /// A sink or webhook.
    #[must_use]
    pub fn destination(&self, id: &DestinationId) -> Option<(&Destination, &Progress)> {
        let destination = self.deliveries.destinations.get(id)?;
        Some((destination, self.deliveries.progress.get(id)?))
    }

    /// The rejections of a destination after a number, oldest first.
    pub fn rejections_after<'a>(
        &'a self,
        id: &DestinationId,
        after: u64,
    ) -> impl Iterator<Item = (u64, &'a Rejection)> + use<'a> {
        let range = (id.clone(), after.saturating_add(1))..=(id.clone(), u64::MAX);
        let rejections = self.deliveries.rejections.range(range);
        rejections.map(|((_, number), rejection)| (*number, &rejection.0))
    }

    /// The number of the oldest item that a destination of a kind still needs.
    #[must_use]
    pub fn oldest_needed(&self, kind: DestinationKind) -> Option<u64> {
        let of_kind = self.destinations().filter(|(id, ..)| id.kind == kind);
        let needed = of_kind.map(|(id, _, progress)| {
            let rejected = self.rejections_after(id, 0).next();
            rejected.map_or(progress.cursor.saturating_add(1), |(number, _)| number)
        });
        needed.min()
    }

    /// Copies a destination and its rejections into a ledger that previews a change. The progress
    /// is left out, because a preview must not change while delivery goes on.
    pub(in crate::ledger) fn copy_destination(&self, id: &DestinationId, copy: &mut Self) {
        let tables = &mut copy.deliveries;
        if let Some(destination) = self.deliveries.destinations.get(id) {
            tables.destinations.put(id.clone(), destination.clone());
            tables.progress.put(id.clone(), Tagged::default());
        }
        for (number, rejection) in self.rejections_after(id, 0) {
            tables
                .rejections
                .put((id.clone(), number), Tagged(rejection.clone()));
        }
    }

    /// Counts the oldest event as lost for the webhooks that still need it, because it is deleted.
    pub(super) fn lose_event(&mut self, number: u64) {
        let ids = self.deliveries.ids().into_iter();
        for id in ids.filter(|id| id.kind == DestinationKind::Webhook) {
            let was_rejected = self.deliveries.remove_rejection(&id, number);
            self.deliveries.progress.update(&id, |progress| {
                if was_rejected || progress.cursor < number {
                    progress.lost = progress.lost.saturating_add(1);
                    progress.cursor = progress.cursor.max(number);
                }
            });
        }
    }
}
