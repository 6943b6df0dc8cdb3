//! The numbers that tell the ledger's tables apart in its digest. They must never change.
//!
//! Deliveries use 110 to 112, billing uses 100 to 108, and access control uses 120.

pub(crate) const KIND_META: u8 = 1;
pub(crate) const KIND_NODE: u8 = 2;
pub(crate) const KIND_SLOT: u8 = 3;
pub(crate) const KIND_SESSION: u8 = 4;
pub(crate) const KIND_ACCOUNT: u8 = 5;
pub(crate) const KIND_USAGE: u8 = 6;
pub(crate) const KIND_SUSPENSE: u8 = 7;
pub(crate) const KIND_PEPPER: u8 = 8;
pub(crate) const KIND_DRAINED: u8 = 9;
pub(crate) const KIND_ABSENCE: u8 = 10;
pub(crate) const KIND_CLUSTER_ID: u8 = 11;
pub(crate) const KIND_TALLY: u8 = 20;
pub(crate) const KIND_CREDIT: u8 = 21;
pub(crate) const KIND_EVENT: u8 = 22;
pub(crate) const KIND_LOST: u8 = 23;
pub(crate) const KIND_SEAT: u8 = 25;
pub(crate) const KIND_LAST_USE: u8 = 28;
pub(crate) const KIND_MANY_NETWORKS: u8 = 29;
pub(crate) const KIND_REPORT_KEY: u8 = 130;
