//! Remembers the orders for which credits were added. It needs cluster version 5.
//!
//! A credit is removed some weeks after it has ended. Its order is kept permanently, so that a
//! license never gets two credits for one purchase.

use super::BillingLayer;
use crate::base::ids::Units;
use crate::base::tagged::{Tagged, is_default};
use crate::base::time::LedgerTime;
use crate::model::account::Name;
use crate::protocol::credit::NewCredit;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The most orders that a cluster remembers.
pub const ORDERS_MAX: usize = 10_000_000;

/// A license and the id of one of its orders.
pub type OrderKey = (Name, Arc<str>);

/// The credit that was added for an order. It is stored in the tagged encoding, and never changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreditedOrder {
    /// The credit's number.
    pub credit: u64,
    /// The meter.
    pub meter: Name,
    /// How many units were added.
    pub units: Units,
    /// When the credit expires.
    #[serde(default, skip_serializing_if = "is_default")]
    pub expires: Option<LedgerTime>,
}

impl CreditedOrder {
    /// True if a request asks for the same units on the same meter. The expiry is not compared,
    /// because a sender may compute it anew for each attempt.
    #[must_use]
    pub fn is_repeated_by(&self, new: &NewCredit) -> bool {
        self.meter == new.meter && self.units == new.units
    }
}

impl BillingLayer {
    /// The credit that a license has already got for the order that a request names.
    #[must_use]
    pub fn credited_order(&self, new: &NewCredit) -> Option<&CreditedOrder> {
        let key = (new.license.clone(), new.order.clone()?);
        self.billing.orders.get(&key).map(|order| &order.0)
    }

    /// True if the cluster can remember another order.
    pub(in crate::ledger) fn has_room_for_order(&self) -> bool {
        self.billing.orders.len() < ORDERS_MAX
    }

    /// Remembers that an order has been credited.
    pub(in crate::ledger) fn put_order(&mut self, key: OrderKey, order: CreditedOrder) {
        self.billing.orders.put(key, Tagged(order));
    }
}
