//! Validates the meters and routes of a catalog file.

use super::Check;
use crate::base::ids::Units;
use crate::catalog::file::field::Field;
use crate::catalog::file::{MeterEntry, PathsEntry, RouteEntry};
use crate::model::account::Name;
use crate::model::catalog::QUOTA_MAX;
use crate::model::problem::Problem;
use crate::model::routes::{ChargeOn, EncodedSlash, PathRules, ROUTES_MAX, Route, TrailingSlash};
use crate::model::terms::{Meter, REQUESTS};
use crate::protocol::admin::Item;
use crate::protocol::item::TaggedItem;
use std::collections::BTreeMap;

/// The longest name of a meter's unit, in characters.
const UNIT_CHARS_MAX: usize = 64;

impl Check {
    pub(super) fn meter(&mut self, path: &str, meter: &MeterEntry) -> Option<Item> {
        let id = self.id(path, "meter", meter.id.as_ref());
        let is_valid = |text: &str| {
            (1..=UNIT_CHARS_MAX).contains(&text.chars().count()) && !text.contains(char::is_control)
        };
        let unit = match &meter.unit {
            Some(Field::Text(text)) if is_valid(text) => Some(text.clone()),
            other => {
                let expected = format!("a string of 1 to {UNIT_CHARS_MAX} characters");
                let help = "name one unit, such as unit = \"token\"";
                self.refuse(format!("{path}.unit"), other.as_ref(), &expected, help);
                None
            }
        };
        Some(TaggedItem::Meter(Meter { id: id?, unit }).into())
    }

    pub(super) fn paths(&mut self, entry: &PathsEntry) -> Item {
        let help = "leave the field out unless that is true of your API";
        let trailing_slash = entry.trailing_slash.as_ref().and_then(|field| {
            let words = [("same", TrailingSlash::Same)];
            self.word("paths.trailing_slash".to_owned(), Some(field), &words, help)
        });
        let encoded_slash = entry.encoded_slash.as_ref().and_then(|field| {
            let words = [("keep", EncodedSlash::Keep)];
            self.word("paths.encoded_slash".to_owned(), Some(field), &words, help)
        });
        TaggedItem::Paths(PathRules {
            trailing_slash,
            encoded_slash,
        })
        .into()
    }

    pub(super) fn routes(&mut self, routes: &[RouteEntry]) -> Vec<Item> {
        if routes.is_empty() {
            return vec![TaggedItem::NoRoutes.into()];
        }
        if routes.len() > ROUTES_MAX {
            self.problems.add(Problem::new(
                "route",
                format!("{} routes", routes.len()),
                format!("at most {ROUTES_MAX}"),
                "cover similar paths with one pattern",
            ));
        }
        let routes = routes.iter().enumerate();
        routes
            .filter_map(|(at, route)| self.route(&format!("route[{at}]"), route))
            .collect()
    }

    fn route(&mut self, path: &str, entry: &RouteEntry) -> Option<Item> {
        let at = |word: &str| format!("{path}.{word}");
        let id = self.id(path, "route", entry.id.as_ref());
        let expected = "methods and a path, such as \"GET /v1/orders/{id}\"";
        let pattern = self.parsed(at("match"), entry.pattern.as_ref(), expected);
        if self.flag(at("public"), entry.public.as_ref()) {
            for (word, field) in [
                ("scopes", &entry.scopes),
                ("feature", &entry.feature),
                ("cost", &entry.cost),
                ("reserve", &entry.reserve),
                ("measure", &entry.measure),
                ("charge_on", &entry.charge_on),
                ("llm", &entry.llm),
                ("when_short", &entry.when_short),
                ("model", &entry.model),
                ("text_fields", &entry.text_fields),
            ] {
                let help = format!(
                    "a public route has no caller to check or charge: remove {word} or public"
                );
                self.refuse(at(word), field.as_ref(), "nothing", &help);
            }
            let route = Route {
                public: true,
                ..Route::new(id?, pattern?)
            };
            return Some(TaggedItem::Route(route).into());
        }
        let scopes = self.scopes(&at("scopes"), entry.scopes.as_ref());
        let feature = entry
            .feature
            .as_ref()
            .and_then(|name| self.name(at("feature"), Some(name)));
        // A plain number is a cost on `requests`.
        let plain = entry
            .cost
            .clone()
            .filter(|cost| matches!(cost, Field::Integer(_) | Field::Text(_)));
        let plain = plain.map(|cost| Field::Table([(REQUESTS.to_owned(), cost)].into()));
        let mut cost = self.amounts(&at("cost"), plain.as_ref().or(entry.cost.as_ref()));
        let reserve = self.amounts(&at("reserve"), entry.reserve.as_ref());
        let measure = self.table(
            (&at("measure"), "tokens = \"header:x-tokens-used\""),
            entry.measure.as_ref(),
            |check, path, source| check.parsed(path, Some(source), "a source of usage"),
        );
        let words = [("always", ChargeOn::Always), ("success", ChargeOn::Success)];
        let help = "success gives the units back unless the status is 2xx or 3xx";
        let charge_on = entry
            .charge_on
            .as_ref()
            .and_then(|word| self.word(at("charge_on"), Some(word), &words, help));
        if entry.cost.is_none()
            && !reserve.contains_key(REQUESTS)
            && !measure.contains_key(REQUESTS)
        {
            cost.insert(Name::new(REQUESTS).ok()?, 1);
        }
        for (meter, units) in cost.iter().chain(&reserve) {
            let largest = self.largest_costs.entry(meter.clone()).or_default();
            *largest = (*largest).max(*units);
        }
        let llm = self.llm_route(path, entry);
        let route = Route {
            scopes,
            feature,
            cost,
            reserve,
            measure,
            charge_on: charge_on.unwrap_or_default(),
            ..Route::new(id?, pattern?)
        };
        self.fitting(path, Item::of_route(route, llm))
    }

    /// Units by meter.
    fn amounts(&mut self, path: &str, field: Option<&Field>) -> BTreeMap<Name, Units> {
        self.table((path, "tokens = 500"), field, |check, path, units| {
            check.number(path, Some(units), 0..=QUOTA_MAX)
        })
    }
}
