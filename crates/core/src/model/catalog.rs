//! The record types of the catalog: plans, customers, licenses and keys.
//!
//! These are plain data. [`crate::ledger::admin`] validates changes to them. They are stored on
//! disk and their field names are hashed into the audit chain, so do not rename or reorder fields,
//! and add new variants only at the end.

#![cfg_attr(
    not(test),
    warn(
        clippy::arithmetic_side_effects,
        clippy::iter_over_hash_type,
        clippy::float_arithmetic
    )
)]

use crate::base::ids::Units;
use crate::base::time::LedgerTime;
use crate::model::account::{Environment, Name, Per};
use crate::model::calendar::{Changed, StatedCalendar};
use crate::model::rate::Rate;
use crate::model::window::Window;
use serde::{Deserialize, Serialize};
use std::fmt;
use subtle::{Choice, ConstantTimeEq};

/// The most limits of a plan at cluster version 1. See [`crate::model::terms::PLAN_LIMITS_MAX`].
pub const LIMITS_PER_PLAN_MAX: usize = 16;

/// Most secrets a key keeps at once: the first for good, so that files may name it, the others
/// until they ended and room is needed.
pub const SECRETS_PER_KEY_MAX: usize = 6;

/// Longest time that the secrets before go on beside a new one, in ms: a year. Longer is no change
/// of secrets.
pub const OVERLAP_MS_MAX: u64 = 366 * 24 * 3_600_000;

/// Plans a license was on before that are remembered, so that late reports find their accounts.
pub const FORMER_PLANS_MAX: usize = 64;

/// Largest quota: what TOML and SQL hold in a signed 64-bit integer.
pub const QUOTA_MAX: Units = i64::MAX.unsigned_abs();

/// Most permits of one limit.
pub const PERMITS_MAX: Units = 1_000_000;

/// What happens when a quota is used up. All but `Reject` need cluster version 2, and admit at most
/// the limit's [`overage_cap`](crate::model::terms::LimitTerms::overage_cap).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Overage {
    /// Nothing more is admitted.
    Reject,
    /// Further units are admitted and are billable.
    Bill,
    /// Further units are admitted and are free.
    Grace,
    /// Further units are admitted at a slow rate.
    Throttle,
}

/// `Reject` adds nothing to a digest. It was the only variant in release 0.1.0, and `derive(Hash)`
/// leaves out the discriminant of such an enum.
impl std::hash::Hash for Overage {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        if *self != Self::Reject {
            state.write_u8(*self as u8);
        }
    }
}

/// What an edge does with a request while the cluster or the limit's issuer is unreachable. Callers
/// that the edge does not know are always refused.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum OnUnavailable {
    /// It refuses.
    #[default]
    Deny,
    /// It goes on with what it holds: at most the units that had been leased to it.
    Emergency,
    /// It admits without limit, and counts: what it holds no units for goes beyond the quota.
    Allow,
}

/// So many units in each window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Quota {
    /// Units allowed, at most [`QUOTA_MAX`]; 0 allows nothing.
    pub units: Units,
    /// What it counts in.
    pub window: Window,
    /// What happens at its end.
    pub overage: Overage,
}

/// Units at a rate, and how many may come at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Pace {
    /// How fast units may be used in the long run.
    pub rate: Rate,
    /// How many after a long pause, 1 to [`HIGH_BURST_MAX`](crate::model::rate::HIGH_BURST_MAX).
    pub burst: Units,
}

/// How much a limit allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Allowance {
    /// In each window, exact over all edges.
    Quota(Quota),
    /// At a pace.
    Rate(Pace),
    /// At a time: units that come back.
    Permits(Units),
}

impl Allowance {
    /// So many units for good: a balance that nothing refills, and nothing beyond it.
    #[must_use]
    pub fn balance(units: Units) -> Self {
        Self::Quota(Quota {
            units,
            window: Window::Open,
            overage: Overage::Reject,
        })
    }

    /// What it allows in a window, if it is that kind.
    #[must_use]
    pub fn quota(self) -> Option<Quota> {
        match self {
            Self::Quota(quota) => Some(quota),
            Self::Rate(_) | Self::Permits(_) => None,
        }
    }

    /// Whether it limits how fast units are used.
    #[must_use]
    pub fn is_rate(self) -> bool {
        matches!(self, Self::Rate(_))
    }

    /// True for a rate or burst above the bounds of cluster version 1 and edge protocol 1.
    #[must_use]
    pub fn is_high_rate(self) -> bool {
        use crate::model::rate::BURST_MAX;
        matches!(self, Self::Rate(pace) if pace.rate.units_per_hour().max(pace.burst) > BURST_MAX)
    }

    /// The window it counts in: a rate and permits have none.
    #[must_use]
    pub fn window(self) -> Window {
        self.quota().map_or(Window::Open, |quota| quota.window)
    }

    /// What kind it is, as files spell it.
    #[must_use]
    pub fn kind(self) -> &'static str {
        match self {
            Self::Quota(_) => "quota",
            Self::Rate(_) => "rate",
            Self::Permits(_) => "permits",
        }
    }
}

/// A bound on a meter.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Limit {
    /// Stable across versions: it is a part of the account's name. Unique within the plan.
    pub name: Name,
    /// What it counts.
    pub meter: Name,
    /// For whom it counts.
    pub per: Per,
    /// How much it allows.
    pub allowance: Allowance,
    /// What edges do while the limit's issuer is unreachable.
    pub on_unavailable: OnUnavailable,
}

/// One version of a plan; never changed once written.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Plan {
    /// The plan.
    pub id: Name,
    /// Counted from 1.
    pub version: u32,
    /// In the order of the file.
    pub limits: Vec<Limit>,
}

/// The account that pays.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Customer {
    /// Its id; its hash decides the slot of all its accounts.
    pub id: Name,
    /// What its windows follow.
    pub calendar: StatedCalendar,
    /// Since when; written by the ledger.
    pub calendar_changed: Changed,
    /// Windows of its own limits that a license's switch of plans changed; written by the ledger.
    pub switched: Vec<SwitchedWindow>,
}

/// Whether a license allows use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LicenseStatus {
    /// Use is allowed.
    Active,
    /// Use is refused until it is active again.
    Suspended,
    /// Use is refused; the license ended.
    Cancelled,
    /// Use is allowed. The customer is trying the plan, usually until the license expires.
    Trialing,
    /// A payment is overdue. Use is allowed for a grace period, and then refused.
    PastDue,
}

/// A customer on a plan.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct License {
    /// Its id.
    pub id: Name,
    /// Who pays; never changes, the accounts hang on it.
    pub customer: Name,
    /// The plan.
    pub plan: Name,
    /// The version it is pinned to; `None` follows the newest.
    pub version: Option<u32>,
    /// Whether it allows use.
    pub status: LicenseStatus,
    /// What the windows of its own and its keys' limits follow.
    pub calendar: StatedCalendar,
    /// When its own or its inherited calendar last changed, as of the last file that changed this
    /// record. Written by the ledger.
    pub calendar_changed: Changed,
    /// What the customer's was then, of the parts left out: only what changed since begins windows
    /// anew; written by the ledger.
    pub customer_changed: Changed,
    /// How it came to its plan from the one before.
    pub on_switch: OnSwitch,
    /// Plans it was on before, oldest first, at most [`FORMER_PLANS_MAX`]; written by the ledger.
    pub former_plans: Vec<FormerPlan>,
    /// Windows of its own and its keys' limits that a switch of plans changed; written by the
    /// ledger.
    pub switched: Vec<SwitchedWindow>,
}

/// What becomes of what was used in the windows that are open when a license goes to another plan
/// or version.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum OnSwitch {
    /// It counts on, under the new number.
    #[default]
    Keep,
    /// It counts on, under the old number for the part of the window that has passed and the new
    /// one for the rest.
    Prorate,
    /// It does not count against the new number. Who was on that plan before in the same window
    /// counts on from there.
    Reset,
}

/// Where a plan counts in a window, and what that account was prorated to when it was left.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CountedPlan {
    /// The plan; its versions are one plan.
    pub plan: Name,
    /// What its account's name says.
    pub start: LedgerTime,
    /// As in [`SwitchedWindow`].
    pub until: LedgerTime,
    /// As in [`SwitchedWindow`].
    pub units: Units,
    /// As in [`SwitchedWindow`].
    pub rest: u64,
}

/// A window that a switch prorated or reset.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SwitchedWindow {
    /// The limit's.
    pub name: Name,
    /// For whom the limit counts.
    pub per: Per,
    /// What kind of window it is.
    pub window: Window,
    /// Since when it counts: its first moment or that of a reset. Of no other account of it can
    /// units be had.
    pub start: LedgerTime,
    /// When it ends; [`LedgerTime::NEVER`] for a balance.
    pub end: LedgerTime,
    /// The last switch that was prorated, else `start`.
    pub until: LedgerTime,
    /// What the plans before that bring: whole units …
    pub units: Units,
    /// … and so many parts of one, of as many as the window has milliseconds.
    pub rest: u64,
    /// Plans that counted in it, at most [`COUNTED_MAX`](crate::catalog::switch::COUNTED_MAX); none
    /// as long as nothing was reset in it.
    pub counted: Vec<CountedPlan>,
}

/// A plan that a license was on.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FormerPlan {
    /// The plan, and the version where the license named one.
    pub plan: PlanRef,
    /// When it went to another, last.
    pub left_at: LedgerTime,
}

/// A plan as a license names it: the version, or the newest.
pub type PlanRef = (Name, Option<u32>);

/// Names the pepper an HMAC was made under; peppers live in the nodes' configuration.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct PepperId(pub u32);

/// What is stored of a secret: `HMAC-SHA-256(pepper, SHA-256(secret))` and which pepper it was.
///
/// Never printed: `Debug` shows the pepper only.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SecretMac {
    /// The HMAC.
    #[serde(with = "crate::base::hex")]
    pub hmac: [u8; 32],
    /// The pepper it was made under.
    pub pepper: PepperId,
}

impl fmt::Debug for SecretMac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretMac(pepper {})", self.pepper.0)
    }
}

/// One secret of a key with its validity, in ledger time.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Secret {
    /// What is stored of it.
    pub mac: SecretMac,
    /// First moment it is accepted.
    pub valid_from: LedgerTime,
    /// First moment it is no longer accepted; `None` while it has no end.
    pub valid_until: Option<LedgerTime>,
}

impl Secret {
    /// Whether it is accepted at a moment.
    #[must_use]
    pub fn is_valid(&self, time: LedgerTime) -> bool {
        self.valid_from <= time && self.valid_until.is_none_or(|end| time < end)
    }
}

/// How a presented secret compares with those of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretCheck {
    /// It is one of them and valid now.
    Valid,
    /// It is one of them, outside its validity.
    Ended,
    /// It is none of them.
    Unknown,
}

/// A credential of a license.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Key {
    /// The public id; carries its slot, see [`crate::model::credential`].
    pub id: Name,
    /// The license it belongs to; never changes.
    pub license: Name,
    /// Live or test; never changes.
    pub environment: Environment,
    /// At most [`SECRETS_PER_KEY_MAX`], oldest first.
    pub secrets: Vec<Secret>,
    /// When it was revoked, for good.
    pub revoked_at: Option<LedgerTime>,
}

impl Key {
    /// Compares a presented secret with every one of the key's, in a time that does not depend on
    /// how many bytes agree or on which of them it is.
    #[must_use]
    pub fn check(&self, hmac: &[u8; 32], pepper: PepperId, time: LedgerTime) -> SecretCheck {
        let mut known = Choice::from(0);
        let mut valid = Choice::from(0);
        for secret in &self.secrets {
            let same = secret.mac.hmac.ct_eq(hmac) & secret.mac.pepper.0.ct_eq(&pepper.0);
            known |= same;
            valid |= same & Choice::from(u8::from(secret.is_valid(time)));
        }
        match (bool::from(valid), bool::from(known)) {
            (true, _) => SecretCheck::Valid,
            (false, true) => SecretCheck::Ended,
            (false, false) => SecretCheck::Unknown,
        }
    }

    /// First moment at which this secret of the key is no longer accepted; `None` while it has no
    /// end.
    #[must_use]
    pub fn ends_at(&self, secret: &SecretMac) -> Option<LedgerTime> {
        let secret = self.secrets.iter().find(|known| known.mac == *secret);
        secret.and_then(|secret| secret.valid_until)
    }

    /// Whether a presented secret opens this key now; says nothing of the license.
    #[must_use]
    pub fn accepts(&self, hmac: &[u8; 32], pepper: PepperId, time: LedgerTime) -> bool {
        !self.is_revoked(time) & (self.check(hmac, pepper, time) == SecretCheck::Valid)
    }

    /// Whether it was revoked by this moment.
    #[must_use]
    pub fn is_revoked(&self, time: LedgerTime) -> bool {
        self.revoked_at.is_some_and(|at| at <= time)
    }
}
