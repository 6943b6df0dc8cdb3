//! The input of a check: [`CheckRequest`], the richer [`Request`], and [`Cost`].

use super::Identity;
use std::fmt;
use std::net::IpAddr;
use tollgate_core::base::ids::Units;
use tollgate_core::model::catalog::QUOTA_MAX;
use tollgate_core::model::limiter::Counter;
use tollgate_core::model::tariff::Needs;

/// The units that a check counts on the meter `requests`, from 1 to [`QUOTA_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Cost(Units);

/// The error for a cost that is 0 or too large.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cost is {found}, but must be 1 to {QUOTA_MAX} units; use peek to check without charging"
)]
pub struct CostError {
    /// The invalid cost.
    pub found: Units,
}

impl Cost {
    /// A cost of one unit.
    pub const ONE: Self = Self(1);

    /// Creates a cost of `units`.
    ///
    /// # Errors
    /// Returns [`CostError`] if `units` is 0 or more than [`QUOTA_MAX`].
    pub const fn new(units: Units) -> Result<Self, CostError> {
        if units == 0 || units > QUOTA_MAX {
            return Err(CostError { found: units });
        }
        Ok(Self(units))
    }

    /// The number of units, which is never 0.
    #[must_use]
    pub const fn units(self) -> Units {
        self.0
    }
}

impl TryFrom<Units> for Cost {
    type Error = CostError;
    fn try_from(units: Units) -> Result<Self, CostError> {
        Self::new(units)
    }
}

/// A request to spend some units on behalf of a credential's holder.
#[derive(Clone, Copy)]
pub struct CheckRequest<'a> {
    /// The credential as it was presented. It is never logged. An empty string counts as missing.
    pub credential: &'a str,
    /// The units to count on the meter `requests`.
    pub cost: Cost,
    /// The client's IP address, if it is known. Limits per address count by it, with IPv6 addresses
    /// grouped by their /64. An address that presents many unknown credentials is throttled. Requests
    /// without an address are throttled together, so a guesser among them keeps new callers out.
    pub source: Option<IpAddr>,
    /// The application's name for the end user, by which limits per user count. Any string is
    /// accepted. Requests with no user or an empty one share one account.
    pub user: Option<&'a str>,
}

impl<'a> CheckRequest<'a> {
    /// Creates a request with a cost of one unit.
    #[must_use]
    pub fn new(credential: &'a str) -> Self {
        Self {
            credential,
            cost: Cost::ONE,
            source: None,
            user: None,
        }
    }

    /// Sets the cost.
    #[must_use]
    pub fn with_cost(self, cost: Cost) -> Self {
        Self { cost, ..self }
    }

    /// Sets the end user.
    #[must_use]
    pub fn by_user(self, user: &'a str) -> Self {
        Self {
            user: Some(user),
            ..self
        }
    }

    /// Sets the client's IP address.
    #[must_use]
    pub fn from_source(self, source: IpAddr) -> Self {
        Self {
            source: Some(source),
            ..self
        }
    }
}

impl fmt::Debug for CheckRequest<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The credential is a secret.
        f.debug_struct("CheckRequest")
            .field("cost", &self.cost)
            .field("source", &self.source)
            .finish_non_exhaustive()
    }
}

/// A request with everything that the licensing model can use: its route, costs on several meters,
/// attributes, and further scopes. Pass it to [`Edge::on`](crate::Edge::on).
///
/// Create it with [`Request::new`] or from a [`CheckRequest`], and then set its fields.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Request<'a> {
    /// The credential as it was presented. It is never logged. An empty string counts as missing.
    pub credential: &'a str,
    /// The HTTP method. A request that has a path but no method matches no route.
    pub method: Option<&'a str>,
    /// The path exactly as the client sent it, with or without the query. If the catalog has routes
    /// and this is missing, only the route `* /{*rest}` can match.
    pub path: Option<&'a str>,
    /// The client's IP address. See [`CheckRequest::source`].
    pub source: Option<IpAddr>,
    /// The application's name for the end user. See [`CheckRequest::user`].
    pub user: Option<&'a str>,
    /// The cost on the meter `requests`, in place of the route's.
    pub cost: Option<Cost>,
    /// Costs by meter, in place of the route's costs on those meters.
    pub costs: &'a [(&'a str, Units)],
    /// Named values that limits can count by, such as a team. Requests without a value share one
    /// account.
    pub attributes: &'a [(&'a str, &'a str)],
    /// Scopes that the caller needs in addition to the route's.
    pub scopes: &'a [&'a str],
    /// A feature that the plan needs in addition to the route's.
    pub feature: Option<&'a str>,
    /// Whether to refuse a caller of the `test` environment, as `credential_invalid`.
    pub refuses_test_keys: bool,
    /// This counts only while `credential` is empty.
    pub(crate) identity: Option<&'a Identity>,
    /// False if an adapter remembers the refusal itself, because it may try the request several times.
    pub(crate) remembers_refusal: bool,
    /// The counter of the plain rate limiter that is charged in place of a caller.
    pub(crate) counter: Option<&'a Counter>,
}

impl<'a> Request<'a> {
    /// Creates a request that has only a credential.
    #[must_use]
    #[inline]
    pub fn new(credential: &'a str) -> Self {
        Self {
            credential,
            method: None,
            path: None,
            source: None,
            user: None,
            cost: None,
            costs: &[],
            attributes: &[],
            scopes: &[],
            feature: None,
            refuses_test_keys: false,
            identity: None,
            remembers_refusal: true,
            counter: None,
        }
    }

    /// Replaces the credential by a caller that is already authenticated.
    #[must_use]
    pub fn authenticated(self, identity: &'a Identity) -> Self {
        Self {
            credential: "",
            user: identity.user().or(self.user),
            identity: Some(identity),
            ..self
        }
    }

    #[inline]
    pub(crate) fn identity(&self) -> Option<&'a Identity> {
        self.identity.filter(|_| self.credential.is_empty())
    }

    /// Leaves it to the adapter to call `Call::remember_refusal`.
    #[doc(hidden)]
    #[must_use]
    pub fn unremembered(self) -> Self {
        Self {
            remembers_refusal: false,
            ..self
        }
    }

    /// True if the request has neither a credential nor an identity.
    #[doc(hidden)]
    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        self.credential.is_empty() && self.identity.is_none()
    }

    /// Sets the method and the path.
    #[must_use]
    pub fn to(self, method: &'a str, path: &'a str) -> Self {
        Self {
            method: Some(method),
            path: Some(path),
            ..self
        }
    }

    #[inline]
    pub(crate) fn needs(&self) -> Needs<'a> {
        Needs {
            cost: self.cost.map(Cost::units),
            costs: self.costs,
            scopes: self.scopes,
            feature: self.feature,
            source: self.source,
        }
    }

    /// The value of an attribute, unless it is missing or empty.
    pub(crate) fn attribute(&self, name: &str) -> Option<&'a str> {
        let (_, value) = self.attributes.iter().find(|(known, _)| *known == name)?;
        (!value.is_empty()).then_some(value)
    }
}

impl<'a> From<CheckRequest<'a>> for Request<'a> {
    /// The default cost of one unit leaves the route's cost in force.
    #[inline]
    fn from(request: CheckRequest<'a>) -> Self {
        Self {
            cost: Some(request.cost).filter(|cost| *cost != Cost::ONE),
            source: request.source,
            user: request.user,
            ..Self::new(request.credential)
        }
    }
}

impl fmt::Debug for Request<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The credential is a secret, and the path's query may hold one.
        f.debug_struct("Request")
            .field("method", &self.method)
            .field("cost", &self.cost)
            .field("costs", &self.costs)
            .field("source", &self.source)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cost_is_at_least_one_and_fits_an_account() {
        assert_eq!(Cost::new(1), Ok(Cost::ONE));
        assert_eq!(Cost::new(QUOTA_MAX).map(Cost::units), Ok(QUOTA_MAX));
        for found in [0, QUOTA_MAX + 1, Units::MAX] {
            assert_eq!(Cost::new(found), Err(CostError { found }));
        }
        let words = CostError { found: 0 }.to_string();
        assert_eq!(
            words,
            "the cost is 0, but must be 1 to 9223372036854775807 units; use peek to check \
             without charging"
        );
    }

    #[test]
    fn a_request_does_not_print_its_credential() {
        let request = CheckRequest::new("tg_live_secret");
        assert!(!format!("{request:?}").contains("secret"));
    }
}
