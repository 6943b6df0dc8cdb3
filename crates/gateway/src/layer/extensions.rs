//! The request extensions that the layer reads and adds.

use tollgate_core::model::account::{Environment, Name};
use tollgate_core::model::terms::Feature;
use tollgate_edge::Decision;

/// Who made an allowed request. The layer adds it to the request's extensions, unless the
/// route is public.
#[derive(Clone, Debug)]
pub struct Caller(pub(super) Decision);

impl Caller {
    /// The id of the customer who pays.
    #[must_use]
    pub fn customer(&self) -> &str {
        self.0.customer().map_or("", Name::as_str)
    }

    /// The id of the license that the key belongs to.
    #[must_use]
    pub fn license(&self) -> &str {
        self.0.license().map_or("", Name::as_str)
    }

    /// The id of the license's plan.
    #[must_use]
    pub fn plan(&self) -> &str {
        self.0.plan().map_or("", Name::as_str)
    }

    /// The public id of the key. It is not a secret and may be logged.
    #[must_use]
    pub fn key(&self) -> &str {
        self.0.key().map_or("", Name::as_str)
    }

    /// The key's environment. Usage in `test` is never billed, so do the real work only for `live`.
    #[must_use]
    pub fn environment(&self) -> Environment {
        // The layer creates a `Caller` only for a decision that has one.
        self.0.environment().unwrap_or(Environment::Test)
    }

    /// True if the caller has this scope.
    #[must_use]
    pub fn has_scope(&self, scope: &str) -> bool {
        self.0.scopes().any(|known| known.as_str() == scope)
    }

    /// The value that the plan gives a feature, if it names the feature.
    #[must_use]
    pub fn feature(&self, name: &str) -> Option<&Feature> {
        self.0.terms()?.plan.features.get(name)
    }

    /// The whole decision, with the caller's limits.
    #[must_use]
    pub fn decision(&self) -> &Decision {
        &self.0
    }
}

/// The user that seats and limits with `per = "user"` count a request for.
///
/// Insert it in a middleware that runs before the layer, after you have authenticated the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndUser(pub String);

/// The names and values that limits with `per = "attribute:NAME"` count a request for.
///
/// Insert it in a middleware that runs before the layer. Its values replace those from headers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attributes(pub Vec<(String, String)>);
