//! The command that gives a license prepaid credits. It needs cluster version 2.

use crate::base::ids::Units;
use crate::base::tagged::{Tagged, is_default};
use crate::base::time::LedgerTime;
use crate::model::account::Name;
use crate::protocol::admin::Change;
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::Offset;
use serde::{Deserialize, Serialize};
use std::str::FromStr;
use std::sync::Arc;

/// The longest id of an order, in bytes.
pub const ORDER_BYTES_MAX: usize = 255;

/// Prepaid units for one license. It is transmitted in the tagged encoding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewCredit {
    /// The license.
    pub license: Name,
    /// The meter that the units count on.
    pub meter: Name,
    /// How many units were bought.
    pub units: Units,
    /// When the unused units expire. `None` keeps them until they are spent.
    #[serde(default, skip_serializing_if = "is_default")]
    pub expires: Option<Expiry>,
    /// The seller's id of the purchase. A license gets one credit for each order. This needs cluster
    /// version 5.
    #[serde(default, skip_serializing_if = "is_default")]
    pub order: Option<Arc<str>>,
}

impl From<NewCredit> for Change {
    fn from(credit: NewCredit) -> Self {
        Self::AddCredit(Box::new(Tagged(credit)))
    }
}

/// When a credit expires. The ledger turns a duration into a time, so that a repeated request is
/// the same command as the first one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Expiry {
    /// At this time.
    At(LedgerTime),
    /// This many milliseconds after the credit is added.
    AfterMs(u64),
}

impl Expiry {
    /// The time of expiry for a credit that is added at `now`.
    #[must_use]
    pub fn time(self, now: LedgerTime) -> LedgerTime {
        match self {
            Self::At(time) => time,
            Self::AfterMs(ms) => now.plus_ms(ms),
        }
    }
}

/// The error for a string that is neither a time nor a duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected a duration such as 90d, a date such as 2027-12-31, or a time such as \
     2027-12-31T00:00:00Z"
)]
pub struct ExpiryError;

impl FromStr for Expiry {
    type Err = ExpiryError;

    /// A date stands for its first moment in UTC.
    fn from_str(text: &str) -> Result<Self, ExpiryError> {
        // jiff would also read a time without an offset as its date.
        let date = text.parse::<Date>().ok();
        let date = date.filter(|date| date.to_string() == text);
        let midnight = date.and_then(|date| Offset::UTC.to_timestamp(date.at(0, 0, 0, 0)).ok());
        if let Some(time) = midnight.or_else(|| text.parse::<Timestamp>().ok()) {
            let ms = u64::try_from(time.as_millisecond()).or(Err(ExpiryError))?;
            return Ok(Self::At(LedgerTime(ms)));
        }
        let duration = crate::base::duration::parse(text).or(Err(ExpiryError))?;
        let ms = u64::try_from(duration.as_millis()).or(Err(ExpiryError))?;
        Ok(Self::AfterMs(ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_is_a_duration_a_date_or_a_time() {
        let new_year = Ok(Expiry::At(LedgerTime(1_767_225_600_000)));
        assert_eq!("2026-01-01".parse(), new_year);
        assert_eq!("2026-01-01T01:00:00+01:00".parse(), new_year);
        assert_eq!("2d".parse(), Ok(Expiry::AfterMs(172_800_000)));
        for bad in ["", "soon", "90", "2026-01-01T05:00:00", "1969-12-31", "-1d"] {
            assert_eq!(bad.parse::<Expiry>(), Err(ExpiryError), "{bad}");
        }
    }
}
