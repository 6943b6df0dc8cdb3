//! The models of an LLM API, what their tokens cost, and the routes that are metered by tokens.
//!
//! These records need cluster version 4 and edge protocol 4, and are stored in the tagged encoding. Some
//! of their fields need version 5 of both.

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
/// The most surcharges of a model.
pub const SURCHARGES_MAX: usize = 16;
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
    /// The most tokens of one image. This and the next fields need version 5.
    #[serde(default, skip_serializing_if = "is_default")]
    pub image_tokens: Option<u64>,
    /// The prices that replace `cost` for some requests.
    #[serde(default, skip_serializing_if = "is_default")]
    pub surcharges: Vec<Surcharge>,
    /// True if its server refuses the field `stream_options`, and reports the usage of a stream anyway.
    #[serde(default, skip_serializing_if = "is_default")]
    pub omits_stream_options: bool,
}

/// Other prices for the requests that meet all of its conditions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Surcharge {
    /// The input must have more tokens than this.
    #[serde(default, skip_serializing_if = "is_default")]
    pub above_input: Option<u64>,
    /// The request must be served in this tier.
    #[serde(default, skip_serializing_if = "is_default")]
    pub service_tier: Option<String>,
    /// The prices, by meter. Other meters keep the model's own.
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
    /// An input token that was written to a cache for an hour, if that has its own price. It needs version 5.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cache_write_1h: Option<Price>,
}

/// The cost of a token in millionths of a unit. It is stored as a decimal string, which the audit log shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Price(u64);

impl Price {
    /// What a price may be, for messages.
    pub const EXPECTED: &str = "a number from 0 to 1000000 with at most six decimals";

    /// This price, changed in the proportion in which `from` changes to `to`, and rounded down.
    pub(crate) fn scaled(self, from: Self, to: Self) -> Self {
        let scaled = millionths(self, to.0).checked_div(from.0.into());
        let scaled = scaled.map_or(self.0, |it| u64::try_from(it).unwrap_or(u64::MAX));
        Self(scaled.min(SCALE * SCALE))
    }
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
    /// See [`Prices::cache_write_1h`].
    pub cache_write_1h: u64,
}

impl TokenCounts {
    /// The tokens of the input, whether or not a cache was involved.
    #[must_use]
    pub fn all_input(self) -> u64 {
        let cached = [self.cached_input, self.cache_write, self.cache_write_1h];
        cached.into_iter().fold(self.input, u64::saturating_add)
    }
}

fn millionths(price: Price, tokens: u64) -> u128 {
    u128::from(price.0).saturating_mul(tokens.into())
}

/// A cost in millionths of a unit. Costs are added exactly, and their sum is rounded once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExactCost(u128);

impl ExactCost {
    fn of<const N: usize>(parts: [(Price, u64); N]) -> Self {
        let products = parts.map(|(price, tokens)| Self(millionths(price, tokens)));
        products.into_iter().sum()
    }

    /// The cost, rounded up to whole units.
    #[must_use]
    pub fn units(self) -> Units {
        Units::try_from(self.0.div_ceil(SCALE.into())).map_or(QUOTA_MAX, |it| it.min(QUOTA_MAX))
    }
}

impl std::iter::Sum for ExactCost {
    fn sum<I: Iterator<Item = Self>>(costs: I) -> Self {
        Self(costs.map(|it| it.0).fold(0, u128::saturating_add))
    }
}

impl Prices {
    fn cost(&self, tokens: TokenCounts) -> ExactCost {
        ExactCost::of([
            (self.input, tokens.input),
            (self.cached_input, tokens.cached_input),
            (self.cache_write, tokens.cache_write),
            (
                self.cache_write_1h.unwrap_or(self.cache_write),
                tokens.cache_write_1h,
            ),
            (self.output, tokens.output),
        ])
    }

    /// The most that this many tokens can cost, whichever part of the input a cache takes.
    fn bound(&self, input: u64, output: u64) -> ExactCost {
        let cached = [self.cached_input, self.cache_write]
            .into_iter()
            .chain(self.cache_write_1h);
        ExactCost::of([
            (cached.fold(self.input, Price::max), input),
            (self.output, output),
        ])
    }
}

impl Model {
    /// What tokens cost on a meter in a service tier. If several surcharges apply, the dearest counts.
    #[must_use]
    pub fn charge(&self, meter: &Name, tokens: TokenCounts, tier: Option<&str>) -> ExactCost {
        let surcharges = self.surcharges(meter, tokens.all_input(), |it| tier == Some(it));
        let dearest = surcharges.map(|it| it.cost(tokens)).max();
        dearest
            .or_else(|| Some(self.cost.get(meter)?.cost(tokens)))
            .unwrap_or_default()
    }

    /// The most that up to this many tokens can cost on a meter. `tier` is the one that the request asks
    /// for. Without one, the provider may choose any.
    #[must_use]
    pub fn bound(
        &self,
        meter: &Name,
        (input, output): (u64, u64),
        tier: Option<&str>,
    ) -> ExactCost {
        let surcharges = self.surcharges(meter, input, |it| tier.is_none_or(|tier| tier == it));
        let bounds = surcharges
            .chain(self.cost.get(meter))
            .map(|it| it.bound(input, output));
        bounds.max().unwrap_or_default()
    }

    fn surcharges(
        &self,
        meter: &Name,
        input: u64,
        is_tier: impl Fn(&str) -> bool,
    ) -> impl Iterator<Item = &Prices> {
        let applies = move |it: &&Surcharge| {
            it.above_input.is_none_or(|above| input > above)
                && it.service_tier.as_deref().is_none_or(&is_tier)
        };
        self.surcharges
            .iter()
            .filter(applies)
            .filter_map(move |it| it.cost.get(meter))
    }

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
    pub fn route(&self, id: &Name) -> Option<&LlmRoute> {
        self.routes.get(id)
    }

    /// True if some route has this format.
    #[must_use]
    pub fn has_format(&self, format: LlmFormat) -> bool {
        self.routes.values().any(|it| it.llm == format)
    }

    /// True if some route is metered by tokens.
    #[must_use]
    pub fn has_routes(&self) -> bool {
        !self.routes.is_empty()
    }
}

/// How the requests of a route are metered by tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LlmRoute {
    /// The format of its requests and responses.
    pub llm: LlmFormat,
    /// What happens to a request whose hold does not fit.
    pub when_short: WhenShort,
    /// The model of all its requests, whatever they name. This and the next field need version 5.
    #[serde(default, skip_serializing_if = "is_default")]
    pub model: Option<String>,
    /// Members of a request that make the server add no input, although Tollgate does not know them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub text_fields: BTreeSet<String>,
}

/// The API whose format a route has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LlmFormat {
    /// Chat completions, completions, responses and embeddings.
    OpenAi,
    /// Messages.
    Anthropic,
    /// `generateContent`, `streamGenerateContent` and embeddings.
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
    fn a_cost_is_rounded_once() {
        let [input, cached_input, cache_write, output] = ["0.1", "0.01", "0.125", "0.7"].map(price);
        let prices = Prices {
            input,
            cached_input,
            cache_write,
            output,
            cache_write_1h: None,
        };
        let tokens = TokenCounts {
            input: 1,
            cached_input: 1,
            cache_write: 1,
            output: 1,
            cache_write_1h: 0,
        };
        assert_eq!(prices.cost(tokens).units(), 1);
        assert_eq!(prices.bound(81, 1).units(), 11);
    }
}
