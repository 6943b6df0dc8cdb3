//! Validates the models of a catalog file, and the fields that meter a route by tokens.

use super::Check;
use super::value::shown;
use crate::catalog::file::field::Field;
use crate::catalog::file::{ModelEntry, RouteEntry, SurchargeEntry};
use crate::model::account::Name;
use crate::model::llm::{
    LlmFormat, LlmRoute, MODEL_NAME_BYTES_MAX, Model, Price, Prices, SURCHARGES_MAX, Surcharge,
    TOKENS_MAX, WhenShort,
};
use crate::model::problem::Problem;
use crate::protocol::admin::Item;
use crate::protocol::item::TaggedItem;
use std::collections::BTreeMap;

const EXAMPLE: &str = "tokens = { input = 1, output = 1 }";
/// The longest name of a service tier, or of a member of a request.
const WORD_BYTES_MAX: usize = 48;

impl Check {
    pub(super) fn model(&mut self, path: &str, entry: &ModelEntry) -> Option<Item> {
        let at = |word: &str| format!("{path}.{word}");
        let id = self.model_name(at("id"), entry.id.as_ref());
        if self.flag(at("remove"), entry.remove.as_ref()) {
            return Some(TaggedItem::RemoveModel(id?).into());
        }
        let aliases = self.list(&at("aliases"), entry.aliases.as_ref(), Self::model_name);
        let feature = entry
            .feature
            .as_ref()
            .and_then(|it| self.name(at("feature"), Some(it)));
        let context = self.number(at("context"), entry.context.as_ref(), 1..=TOKENS_MAX);
        let max_output = self.number(at("max_output"), entry.max_output.as_ref(), 1..=TOKENS_MAX);
        let limit_field = entry.limit_field.as_ref().and_then(|field| {
            let words = ["max_tokens", "max_completion_tokens"].map(|word| (word, word));
            self.word(
                at("limit_field"),
                Some(field),
                &words,
                "leave it out to send both",
            )
            .map(str::to_owned)
        });
        let cost = self.cost(&at("cost"), entry.cost.as_ref(), None);
        let image_tokens = (entry.image_tokens.as_ref())
            .and_then(|it| self.number(at("image_tokens"), Some(it), 1..=TOKENS_MAX));
        let omits_stream_options = (entry.stream_options.as_ref())
            .is_some_and(|it| !self.flag(at("stream_options"), Some(it)));
        if entry.surcharge.len() > SURCHARGES_MAX {
            self.problems.add(Problem::new(
                at("surcharge"),
                format!("{} surcharges", entry.surcharge.len()),
                format!("at most {SURCHARGES_MAX}"),
                "keep those that your provider has",
            ));
        }
        let surcharges = (entry.surcharge.iter().enumerate())
            .map(|(number, it)| self.surcharge(&at(&format!("surcharge[{number}]")), it, &cost))
            .collect();
        let model = Model {
            id: id?,
            context: context?,
            max_output: max_output?,
            aliases,
            feature,
            limit_field,
            cost,
            image_tokens,
            surcharges,
            omits_stream_options,
        };
        self.fitting(path, TaggedItem::Model(model).into())
    }

    fn surcharge(
        &mut self,
        path: &str,
        entry: &SurchargeEntry,
        usual: &BTreeMap<Name, Prices>,
    ) -> Surcharge {
        let at = |word: &str| format!("{path}.{word}");
        if entry.above_input.is_none() && entry.service_tier.is_none() {
            let (expected, help) = ("above_input or service_tier", "say when these prices apply");
            self.problems
                .add(Problem::new(path, "no condition", expected, help));
        }
        Surcharge {
            above_input: (entry.above_input.as_ref())
                .and_then(|it| self.number(at("above_input"), Some(it), 1..=TOKENS_MAX)),
            service_tier: (entry.service_tier.as_ref())
                .and_then(|it| self.label(at("service_tier"), Some(it), WORD_BYTES_MAX))
                .map(|it| it.to_ascii_lowercase()),
            cost: self.cost(&at("cost"), entry.cost.as_ref(), Some(usual)),
        }
    }

    /// Prices by meter. For a surcharge, `usual` has those of its model.
    fn cost(
        &mut self,
        path: &str,
        field: Option<&Field>,
        usual: Option<&BTreeMap<Name, Prices>>,
    ) -> BTreeMap<Name, Prices> {
        if field.is_none_or(|it| *it == Field::Table([].into())) {
            let help = format!("write cost.{EXAMPLE}");
            self.problems.add(Problem::new(
                path,
                "nothing",
                "a cost on at least one meter",
                help,
            ));
        }
        self.table((path, EXAMPLE), field, |check, at, it| {
            let meter = at.strip_prefix(path)?.strip_prefix('.')?;
            let known = usual.map(|prices| prices.get(meter));
            if known == Some(None) {
                let (expected, help) = (
                    "a meter in the model's own cost",
                    "give the model a price on it",
                );
                check
                    .problems
                    .add(Problem::new(path, meter, expected, help));
            }
            check.prices(&at, it, known.flatten())
        })
    }

    /// The name becomes a label of metrics, so it has no character that would need an escape there.
    fn model_name(&mut self, path: String, field: Option<&Field>) -> Option<String> {
        let name = self.label(path.clone(), field, MODEL_NAME_BYTES_MAX)?;
        let wrong =
            field.filter(|_| name.contains(['"', '\\']) || (name.contains('*') && name != "*"));
        self.refuse(
            path,
            wrong,
            "a name without quotes, backslashes or wildcards",
            "list further names in aliases",
        );
        Some(name)
    }

    /// The prices of caches default to that of the input. In a surcharge, they keep their `usual` ratio to it.
    fn prices(&mut self, path: &str, field: &Field, usual: Option<&Prices>) -> Option<Prices> {
        const KINDS: [&str; 5] = [
            "input",
            "output",
            "cached_input",
            "cache_write",
            "cache_write_1h",
        ];
        let help = format!("write it like {EXAMPLE}");
        let Field::Table(kinds) = field else {
            self.refuse(path.to_owned(), Some(field), "a table of prices", &help);
            return None;
        };
        for kind in kinds.keys().filter(|it| !KINDS.contains(&it.as_str())) {
            self.word(
                path.to_owned(),
                Some(&Field::text(kind)),
                &KINDS.map(|it| (it, ())),
                &help,
            );
        }
        let mut price = |kind: &str| {
            let digits = match kinds.get(kind) {
                Some(Field::Text(digits) | Field::Decimal(digits)) => digits.clone(),
                other => shown(other),
            };
            let wrong = |expected| {
                Problem::new(
                    format!("{path}.{kind}"),
                    shown(kinds.get(kind)),
                    expected,
                    "give the units that one token costs",
                )
            };
            Price::try_from(digits)
                .map_err(|expected| self.problems.add(wrong(expected)))
                .ok()
        };
        let (input, output) = (price("input"), price("output"));
        let [cached_input, cache_write, cache_write_1h] =
            ["cached_input", "cache_write", "cache_write_1h"]
                .map(|it| kinds.contains_key(it).then(|| price(it)).flatten());
        let input = input?;
        let scaled =
            |kind: fn(&Prices) -> Option<Price>| Some(kind(usual?)?.scaled(usual?.input, input));
        Some(Prices {
            input,
            cached_input: cached_input
                .or(scaled(|it| Some(it.cached_input)))
                .unwrap_or(input),
            cache_write: cache_write
                .or(scaled(|it| Some(it.cache_write)))
                .unwrap_or(input),
            output: output?,
            cache_write_1h: cache_write_1h.or(scaled(|it| it.cache_write_1h)),
        })
    }

    pub(super) fn llm_route(&mut self, path: &str, entry: &RouteEntry) -> Option<LlmRoute> {
        let (at, when_short) = (format!("{path}.when_short"), entry.when_short.as_ref());
        if entry.llm.is_none() {
            for (word, field) in [
                ("when_short", &entry.when_short),
                ("model", &entry.model),
                ("text_fields", &entry.text_fields),
            ] {
                let help = "it applies only to a route with llm";
                self.refuse(format!("{path}.{word}"), field.as_ref(), "nothing", help);
            }
            return None;
        }
        let words = [
            ("refuse", WhenShort::Refuse),
            ("shorten", WhenShort::Shorten),
        ];
        let help = "shorten lowers the output limit of a request to what its budget covers";
        let when_short = when_short
            .and_then(|it| self.word(at, Some(it), &words, help))
            .unwrap_or_default();
        let words = [
            ("openai", LlmFormat::OpenAi),
            ("anthropic", LlmFormat::Anthropic),
            ("gemini", LlmFormat::Gemini),
        ];
        let help = "name the API whose format the route has. That of vLLM and llama.cpp is openai";
        let llm = self.word(format!("{path}.llm"), entry.llm.as_ref(), &words, help)?;
        let model = (entry.model.as_ref())
            .and_then(|it| self.model_name(format!("{path}.model"), Some(it)));
        let text_fields = self.list(
            &format!("{path}.text_fields"),
            entry.text_fields.as_ref(),
            |check, at, it| check.label(at, it, WORD_BYTES_MAX),
        );
        Some(LlmRoute {
            llm,
            when_short,
            model,
            text_fields,
        })
    }
}
