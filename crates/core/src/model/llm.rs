//! The models of an LLM API, what their tokens cost, and the routes that are metered by tokens.
//!
//! These records need cluster version 4 and edge protocol 4, and are stored in the tagged encoding.

use crate::base::ids::Units;
use crate::base::tagged::is_default;
use crate::model::account::Name;
use crate::model::catalog::QUOTA_MAX;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// The most models in a catalog.
pub const MODELS_MAX: usize = 2000;
/// The longest name of a model, in bytes.
pub const MODEL_NAME_BYTES_MAX: usize = 256;
/// The largest `context` and `max_output`.
pub const TOKENS_MAX: u64 = 1_000_000_000;
/// The id of the model that stands for every name that no other has.
pub const ANY_MODEL: &str = "*";

/// A price has six decimals.
const SCALE: u64 = 1_000_000;

/// A model that callers may ask for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Model {
    /// Its name in requests, or [`ANY_MODEL`].
    pub id: String,
    /// Its other names.
    #[serde(default, skip_serializing_if = "is_default")]
    pub aliases: BTreeSet<String>,
    /// The feature that the caller's plan must have.
    #[serde(default, skip_serializing_if = "is_default")]
    pub feature: Option<Name>,
    /// The most input tokens of one prompt.
    pub context: u64,
    /// The most output tokens of one answer.
    pub max_output: u64,
    /// The only field that carries the output limit of a chat request, for a server that refuses others.
    #[serde(default, skip_serializing_if = "is_default")]
    pub limit_field: Option<String>,
    /// What its tokens cost, by meter.
    pub cost: BTreeMap<Name, Prices>,
}

/// What each kind of token costs on one meter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prices {
    /// An input token that no cache was involved in.
    pub input: Price,
    /// An input token that was read from a cache.
    pub cached_input: Price,
    /// An input token that was written to a cache.
    pub cache_write: Price,
    /// An output token, including one of reasoning.
    pub output: Price,
}

/// The cost of a token in millionths of a unit. It is stored as a decimal string, which the audit log shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Price(u64);

impl Price {
    /// What a price may be, for messages.
    pub const EXPECTED: &str = "a number from 0 to 1000000 with at most six decimals";
}

impl TryFrom<String> for Price {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, &'static str> {
        let (whole, decimals) = text.split_once('.').unwrap_or((&text, ""));
        let millionths = format!("{whole}{decimals:0<6}").parse().ok();
        let is_valid = |it: &u64| !whole.is_empty() && decimals.len() <= 6 && *it <= SCALE * SCALE;
        millionths.filter(is_valid).map(Self).ok_or(Self::EXPECTED)
    }
}

impl From<Price> for String {
    fn from(price: Price) -> Self {
        price.to_string()
    }
}

impl fmt::Display for Price {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = format!("{}.{:06}", self.0 / SCALE, self.0 % SCALE);
        f.write_str(text.trim_end_matches('0').trim_end_matches('.'))
    }
}

/// The tokens of one request. Each is in exactly one of the counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TokenCounts {
    /// See [`Prices::input`].
    pub input: u64,
    /// See [`Prices::cached_input`].
    pub cached_input: u64,
    /// See [`Prices::cache_write`].
    pub cache_write: u64,
    /// See [`Prices::output`].
    pub output: u64,
}

fn millionths(price: Price, tokens: u64) -> u128 {
    u128::from(price.0).saturating_mul(tokens.into())
}

/// Adds the products exactly, and rounds the sum up to whole units.
fn total<const N: usize>(parts: [(Price, u64); N]) -> Units {
    let products = parts
        .into_iter()
        .map(|(price, tokens)| millionths(price, tokens));
    let units = products
        .fold(0, u128::saturating_add)
        .div_ceil(SCALE.into());
    Units::try_from(units).map_or(QUOTA_MAX, |units| units.min(QUOTA_MAX))
}

impl Prices {
    /// What these tokens cost.
    #[must_use]
    pub fn cost(&self, tokens: TokenCounts) -> Units {
        total([
            (self.input, tokens.input),
            (self.cached_input, tokens.cached_input),
            (self.cache_write, tokens.cache_write),
            (self.output, tokens.output),
        ])
    }

    /// The most that this many tokens can cost, whichever part of the input a cache takes.
    #[must_use]
    pub fn bound(&self, input: u64, output: u64) -> Units {
        total([(self.dearest_input(), input), (self.output, output)])
    }

    /// The most output tokens whose [`Self::bound`] is within `units`, or `None` if the input alone is not.
    #[must_use]
    pub fn affordable_output(&self, input: u64, units: Units) -> Option<u64> {
        let left =
            millionths(Price(SCALE), units).checked_sub(millionths(self.dearest_input(), input))?;
        let tokens = left.checked_div(self.output.0.into()).unwrap_or(u128::MAX);
        Some(tokens.try_into().unwrap_or(u64::MAX))
    }

    fn dearest_input(&self) -> Price {
        self.input.max(self.cached_input).max(self.cache_write)
    }
}

impl Model {
    /// Its id and its aliases, in the form in which names are compared.
    pub fn names(&self) -> impl Iterator<Item = String> {
        std::iter::once(&self.id)
            .chain(&self.aliases)
            .map(|name| fold(name))
    }
}

/// Some servers ignore letter case, so another case must not get the price of [`ANY_MODEL`].
fn fold(name: &str) -> String {
    name.trim().to_uppercase().to_lowercase()
}

/// The models and the LLM routes of a catalog, as an edge looks them up.
#[derive(Clone, Debug, Default)]
pub struct LlmTable {
    models: BTreeMap<String, Arc<Model>>,
    routes: BTreeMap<Name, LlmRoute>,
}

impl LlmTable {
    /// Adds models under all their names, and routes by their ids.
    pub fn extend(&mut self, models: Vec<Arc<Model>>, routes: BTreeMap<Name, LlmRoute>) {
        for model in models {
            self.models
                .extend(model.names().map(|name| (name, model.clone())));
        }
        self.routes.extend(routes);
    }

    /// The model that prices requests with this name.
    #[must_use]
    pub fn model(&self, name: &str) -> Option<&Arc<Model>> {
        // Folding can triple the length, and shortens a character by no more than that.
        let may_be_listed = name.trim().len() <= 3 * MODEL_NAME_BYTES_MAX;
        (may_be_listed
            .then(|| self.models.get(&fold(name)))
            .flatten())
        .or_else(|| self.models.get(ANY_MODEL))
    }

    /// How a route is metered by tokens, if it is.
    #[must_use]
    pub fn route(&self, id: &Name) -> Option<LlmRoute> {
        self.routes.get(id).copied()
    }

    /// True if some route is metered by tokens.
    #[must_use]
    pub fn has_routes(&self) -> bool {
        !self.routes.is_empty()
    }
}

/// How the requests of a route are metered by tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LlmRoute {
    /// The format of its requests and responses.
    pub llm: LlmFormat,
    /// What happens to a request whose hold does not fit.
    pub when_short: WhenShort,
}

/// The API whose format a route has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LlmFormat {
    /// Chat completions, completions, responses and embeddings.
    OpenAi,
    /// Messages.
    Anthropic,
    /// `generateContent` and `streamGenerateContent`.
    Gemini,
}

/// What happens to a request whose hold does not fit into the caller's limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WhenShort {
    /// It is refused.
    #[default]
    Refuse,
    /// Its output limit is lowered until the hold fits.
    Shorten,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn price(text: &str) -> Price {
        text.to_owned().try_into().unwrap()
    }

    #[test]
    fn a_price_is_exact_to_six_decimals() {
        for text in ["0", "10", "0.000001", "3.125", "1000000"] {
            assert_eq!(price(text).to_string(), text);
        }
        for text in ["", "-1", "0.0000001", "1000000.1", "NaN", "1.2.3"] {
            assert!(Price::try_from(text.to_owned()).is_err(), "{text}");
        }
    }

    #[test]
    fn a_cost_is_rounded_once_and_the_affordable_output_is_the_largest_that_fits() {
        let [input, cached_input, cache_write, output] = ["0.1", "0.01", "0.125", "0.7"].map(price);
        let prices = Prices {
            input,
            cached_input,
            cache_write,
            output,
        };
        let tokens = TokenCounts {
            input: 1,
            cached_input: 1,
            cache_write: 1,
            output: 1,
        };
        assert_eq!(prices.cost(tokens), 1);
        assert_eq!(prices.affordable_output(81, 10), None);
        for units in 11..200 {
            let most = prices.affordable_output(81, units).unwrap();
            assert!(prices.bound(81, most) <= units && prices.bound(81, most + 1) > units);
        }
    }
}
