//! The cells of single accounts, which checks take from and the driver refills.
//!
//! Each wraps a lock-free cell of `tollgate-counters` and adds the issuer's last answer.

pub(crate) mod balance;
pub(crate) mod no_room;
pub(crate) mod quota;
pub(crate) mod share;
