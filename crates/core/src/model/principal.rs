//! A [`Principal`] describes an authenticated caller: its customer, license and key, and the limits
//! that apply to it. The catalog builds it, and edges cache it to answer checks locally.

use crate::base::time::LedgerTime;
use crate::model::account::{AccountId, Environment, Name};
use crate::model::calendar::Calendar;
use crate::model::catalog::{Allowance, OnUnavailable};
use serde::{Deserialize, Serialize};

/// What an edge needs to know of a caller to decide alone.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Principal {
    /// Live or test.
    pub environment: Environment,
    /// The customer.
    pub customer: Name,
    /// The license.
    pub license: Name,
    /// The key's public id.
    pub key: Name,
    /// The plan's id and version.
    pub plan: (Name, u32),
    /// The limits that apply, in the order of the plan.
    pub limits: Vec<PrincipalLimit>,
    /// First moment at which the secret that was presented is no longer accepted; `None` while it
    /// has no end.
    pub valid_until: Option<LedgerTime>,
}

/// One limit of a [`Principal`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PrincipalLimit {
    /// Its stable name.
    pub name: Name,
    /// What it counts.
    pub meter: Name,
    /// The account it counts in, in the window that ledger time was in.
    pub account: AccountId,
    /// How much it allows.
    pub allowance: Allowance,
    /// What edges do while the limit's issuer is unreachable.
    pub on_unavailable: OnUnavailable,
    /// When the next window begins; `None` where there is none.
    pub calendar: Option<Calendar>,
}

impl PrincipalLimit {
    /// When the window of its account ends.
    #[must_use]
    pub fn ends_at(&self) -> LedgerTime {
        let window = self.account.parts().window;
        let span = self
            .calendar
            .as_ref()
            .and_then(|calendar| calendar.span_of(window));
        span.map_or(LedgerTime::NEVER, |span| span.end)
    }

    /// The same limit in the window that a moment lies in.
    #[must_use]
    pub fn at(&self, time: LedgerTime) -> Self {
        let kind = self.account.parts().window.window();
        let window = self
            .calendar
            .as_ref()
            .and_then(|calendar| calendar.window(kind, time));
        let account = match window {
            Some(window) => self.account.in_window(window),
            None => self.account.clone(),
        };
        Self {
            account,
            ..self.clone()
        }
    }
}

impl Principal {
    /// The first moment at which this is no longer so: a limit counts in another window, or the
    /// secret has ended.
    #[must_use]
    pub fn ends_at(&self) -> LedgerTime {
        let ends = self.limits.iter().map(PrincipalLimit::ends_at);
        let ends = ends.chain(self.valid_until);
        ends.min().unwrap_or(LedgerTime::NEVER)
    }

    /// The same principal, its limits in the windows that a moment lies in.
    #[must_use]
    pub fn at(&self, time: LedgerTime) -> Self {
        Self {
            limits: self.limits.iter().map(|limit| limit.at(time)).collect(),
            ..self.clone()
        }
    }
}
