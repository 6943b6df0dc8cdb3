//! The stored records of sinks, webhooks and expiry notices. Add new variants only at the end.

use super::{Destination, Progress, Rejection};
use crate::base::tagged::Tagged;
use crate::catalog::expiries::{Expiring, ExpiryNotice};
use crate::ledger::tables::TableLayer;
use crate::protocol::delivery::DestinationId;
use serde::{Deserialize, Serialize};

/// Identifies a [`DeliveryRecord`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DeliveryKey {
    /// A sink or webhook.
    Destination(DestinationId),
    /// Its progress.
    Progress(DestinationId),
    /// One of its rejections, by the item's number.
    Rejection(DestinationId, u64),
    /// The latest notice about the expiry of a license or key.
    ExpiryNotice(Expiring),
}

/// A record about deliveries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveryRecord {
    /// See [`DeliveryKey::Destination`].
    Destination(Tagged<Destination>),
    /// See [`DeliveryKey::Progress`].
    Progress(Tagged<Progress>),
    /// See [`DeliveryKey::Rejection`].
    Rejection(Tagged<Rejection>),
    /// See [`DeliveryKey::ExpiryNotice`].
    ExpiryNotice(Tagged<ExpiryNotice>),
}

impl TableLayer {
    pub(in crate::ledger) fn delivery_digest(&self) -> u128 {
        let digests = [
            self.deliveries.destinations.digest(),
            self.deliveries.progress.digest(),
            self.deliveries.rejections.digest(),
            self.catalog.expiries.notices.digest(),
        ];
        digests.into_iter().fold(0, u128::wrapping_add)
    }

    pub(in crate::ledger) fn take_dirty_deliveries(
        &mut self,
    ) -> impl Iterator<Item = DeliveryKey> + use<> {
        let destinations = self.deliveries.destinations.take_dirty().into_iter();
        let progress = self.deliveries.progress.take_dirty().into_iter();
        let rejections = self.deliveries.rejections.take_dirty().into_iter();
        let notices = self.catalog.expiries.notices.take_dirty().into_iter();
        (destinations.map(DeliveryKey::Destination))
            .chain(progress.map(DeliveryKey::Progress))
            .chain(rejections.map(|(id, number)| DeliveryKey::Rejection(id, number)))
            .chain(notices.map(DeliveryKey::ExpiryNotice))
    }

    pub(in crate::ledger) fn delivery_record(&self, key: &DeliveryKey) -> Option<DeliveryRecord> {
        let tables = &self.deliveries;
        Some(match key {
            DeliveryKey::Destination(id) => {
                DeliveryRecord::Destination(tables.destinations.get(id)?.clone())
            }
            DeliveryKey::Progress(id) => DeliveryRecord::Progress(tables.progress.get(id)?.clone()),
            DeliveryKey::Rejection(id, number) => {
                DeliveryRecord::Rejection(tables.rejections.get(&(id.clone(), *number))?.clone())
            }
            DeliveryKey::ExpiryNotice(what) => {
                DeliveryRecord::ExpiryNotice(self.catalog.expiries.notices.get(what)?.clone())
            }
        })
    }

    pub(in crate::ledger) fn delivery_records(
        &self,
    ) -> impl Iterator<Item = (DeliveryKey, DeliveryRecord)> + '_ {
        let destinations = self.deliveries.destinations.iter();
        let progress = self.deliveries.progress.iter();
        let rejections = self.deliveries.rejections.iter();
        let notices = self.catalog.expiries.notices.iter();
        (destinations.map(|(id, _)| DeliveryKey::Destination(id.clone())))
            .chain(progress.map(|(id, _)| DeliveryKey::Progress(id.clone())))
            .chain(rejections.map(|((id, number), _)| DeliveryKey::Rejection(id.clone(), *number)))
            .chain(notices.map(|(what, _)| DeliveryKey::ExpiryNotice(what.clone())))
            .filter_map(|key| self.delivery_record(&key).map(|record| (key, record)))
    }

    /// Returns false if the record does not fit its key.
    pub(in crate::ledger) fn restore_delivery(
        &mut self,
        key: DeliveryKey,
        record: DeliveryRecord,
    ) -> bool {
        let tables = &mut self.deliveries;
        match (key, record) {
            (DeliveryKey::Destination(id), DeliveryRecord::Destination(it)) => {
                tables.destinations.put(id, it);
            }
            (DeliveryKey::Progress(id), DeliveryRecord::Progress(it)) => {
                tables.progress.put(id, it);
            }
            (DeliveryKey::Rejection(id, number), DeliveryRecord::Rejection(it)) => {
                tables.rejections.put((id, number), it);
            }
            (DeliveryKey::ExpiryNotice(what), DeliveryRecord::ExpiryNotice(it)) => {
                self.catalog.expiries.put_notice(&what, it.0);
            }
            _ => return false,
        }
        true
    }
}
