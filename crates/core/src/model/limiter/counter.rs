//! [`Counter`]: the account in which one identifier counts under one limit.
//!
//! ```text
//! test/tollgate:limiter:17/tollgate:limiter/user=5f0c…/5-per-900000-5/open
//! ```
//!
//! The subject is a hash of the namespace and the identifier, so no node learns either. The hash also
//! picks one of the built-in customers, which spreads the identifiers over the slots. These customers are
//! in no table. The environment is `test`, which is never billed.

use super::RateLimit;
use crate::base::hex;
use crate::base::time::LedgerTime;
use crate::model::account::{AccountId, AccountParts, Environment, Name, Subject};
use crate::model::calendar::Calendar;
use crate::model::catalog::{Allowance, OnUnavailable};
use crate::model::principal::{Principal, PrincipalLimit};
use crate::model::terms::REQUESTS;
use crate::model::window::Window;
use sha2::{Digest, Sha256};

/// The license, the key and the plan of every counter. It also begins the ids of the built-in customers.
pub const LIMITER: &str = "tollgate:limiter";
/// The number of built-in customers.
const CUSTOMERS: u8 = 64;

/// The count of one identifier under one limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counter {
    /// The account of a bucket. That of a quota differs from this in its window.
    account: AccountId,
    limit: RateLimit,
}

impl Counter {
    /// The counter of an identifier. The limit must not be 0.
    #[must_use]
    pub fn new(namespace: &str, identifier: &str, limit: RateLimit) -> Self {
        let mut hasher = Sha256::new();
        hasher.update((namespace.len() as u64).to_le_bytes());
        hasher.update(namespace);
        hasher.update(identifier);
        let digest: [u8; 32] = hasher.finalize().into();
        let (subject, customer) = (hex::encode(&digest[..16]), digest[16] % CUSTOMERS);
        let name = limit.name();
        let account = format!("test/{LIMITER}:{customer}/{LIMITER}/user={subject}/{name}/open");
        Self {
            account: AccountId::from_valid(&account),
            limit,
        }
    }

    /// The account of a bucket. For a quota it only tells this counter from others.
    #[must_use]
    pub fn account(&self) -> &AccountId {
        &self.account
    }

    /// The limit.
    #[must_use]
    pub fn limit(&self) -> RateLimit {
        self.limit
    }

    /// The caller that an edge charges, in the window that contains `time`.
    #[must_use]
    pub fn principal(&self, time: LedgerTime) -> Principal {
        let name = |text: &str| match Name::new(text) {
            Ok(name) => name,
            Err(error) => unreachable!("the parts of an account are names: {error}"),
        };
        let (allowance, limiter) = (self.limit.allowance(), name(LIMITER));
        let calendar = (allowance.window() != Window::Open).then(Calendar::default);
        let window = calendar
            .as_ref()
            .and_then(|it| it.window(allowance.window(), time));
        Principal {
            environment: Environment::Test,
            customer: name(self.account.customer()),
            license: limiter.clone(),
            key: limiter.clone(),
            plan: (limiter.clone(), 1),
            limits: vec![PrincipalLimit {
                name: limiter,
                meter: name(REQUESTS),
                account: window
                    .map_or_else(|| self.account.clone(), |it| self.account.in_window(it)),
                allowance,
                on_unavailable: OnUnavailable::Deny,
                calendar,
            }],
            valid_until: None,
        }
    }
}

impl AccountId {
    /// True for the account of a [`Counter`].
    #[must_use]
    pub fn is_of_limiter(&self) -> bool {
        let rest = self.as_str().strip_prefix("test/");
        rest.is_some_and(|rest| rest.starts_with(LIMITER)) && is_of_limiter(&self.parts())
    }

    /// Whose part of a memory budget the account counts in. All counters together count as one customer.
    pub(crate) fn budget_holder(&self) -> &str {
        match self.is_of_limiter() {
            true => LIMITER,
            false => self.customer(),
        }
    }
}

fn is_of_limiter(parts: &AccountParts<'_>) -> bool {
    parts.environment == Environment::Test
        && parts.license == Some(LIMITER)
        && parts.customer.starts_with(LIMITER)
        && matches!(parts.subject, Subject::User(_))
}

/// What the account of a counter allows, or `None` for any other account.
pub(crate) fn allowance_of(parts: &AccountParts<'_>) -> Option<Allowance> {
    let limit = is_of_limiter(parts).then(|| RateLimit::from_name(parts.limit))??;
    Some(limit.allowance()).filter(|it| it.window() == parts.window.window())
}
