//! Counts tokens and calls by model. The label is the model's id in the catalog, which no client chooses.

use super::call::Basis;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use tollgate_core::model::llm::TokenCounts;
use tollgate_http::metrics::MetricsPage;

const KINDS: [&str; 4] = ["input", "cached_input", "cache_write", "output"];
/// The name of each [`Basis`].
const BASES: [&str; 5] = ["reported", "above_hold", "estimated", "hold", "failed"];
const ANOMALIES: [&str; 2] = ["contradictory", "unknown"];

#[derive(Default)]
struct ModelCounts {
    tokens: [u64; KINDS.len()],
    calls: [u64; BASES.len()],
    anomalies: [u64; ANOMALIES.len()],
}

#[derive(Default)]
pub(crate) struct TokenMetrics(Mutex<BTreeMap<String, ModelCounts>>);

impl TokenMetrics {
    /// Counts a call, and whether its counts contradicted each other or had an unknown kind of usage.
    pub(super) fn count_call(&self, model: &str, basis: Basis, anomalies: [bool; 2]) {
        let mut models = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let counts = models.entry(model.to_owned()).or_default();
        counts.calls[basis as usize] += 1;
        for (sum, has_it) in counts.anomalies.iter_mut().zip(anomalies) {
            *sum += u64::from(has_it);
        }
    }

    pub(super) fn count_tokens(&self, model: &str, tokens: TokenCounts) {
        let mut models = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let counts = models.entry(model.to_owned()).or_default();
        let written = tokens.cache_write.saturating_add(tokens.cache_write_1h);
        let added = [tokens.input, tokens.cached_input, written, tokens.output];
        for (sum, added) in counts.tokens.iter_mut().zip(added) {
            *sum = sum.saturating_add(added);
        }
    }

    pub(crate) fn add_to(&self, page: &mut MetricsPage) {
        let models = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let series = |label, names: &'static [&str], values: fn(&ModelCounts) -> &[u64]| {
            models.iter().flat_map(move |(model, counts)| {
                let labels =
                    move |name: &&str| vec![("model", model.clone()), (label, (*name).to_owned())];
                names.iter().map(labels).zip(values(counts).iter().copied())
            })
        };
        let help = "Tokens of the calls that have ended, including estimates.";
        page.counters(
            "tollgate_llm_tokens_total",
            help,
            series("kind", &KINDS, |it| &it.tokens),
        );
        let help = "Calls of a model that have ended, by what their charge was based on.";
        page.counters(
            "tollgate_llm_calls_total",
            help,
            series("basis", &BASES, |it| &it.calls),
        );
        let help = "Responses whose counts contradict each other, or that report an unknown kind of usage.";
        page.counters(
            "tollgate_llm_usage_anomalies_total",
            help,
            series("kind", &ANOMALIES, |it| &it.anomalies),
        );
    }
}
