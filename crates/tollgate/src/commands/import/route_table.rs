//! Turns operations into routes with valid ids and patterns that do not conflict.

use super::Notes;
use super::openapi::ApiOperation;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tollgate_core::model::account::{NAME_BYTES_MAX, Name};
use tollgate_core::model::routes::{Conflict, Pattern, Route, Router};
use tollgate_core::model::terms::{REQUESTS, Scope};

/// How many characters of an id are left for a number that makes it unique.
const NUMBER_CHARS: usize = 6;

pub(super) fn routes(operations: &[ApiOperation], notes: &mut Notes) -> Result<Vec<Route>, String> {
    let (mut routes, mut ids) = (Vec::new(), BTreeSet::new());
    for operation in operations {
        let route = route(operation, &mut ids, notes);
        routes
            .push(route.map_err(|why| format!("{} {}: {why}", operation.method, operation.path))?);
    }
    let mut deeper = BTreeSet::new();
    for (at, operation) in operations.iter().enumerate() {
        let Some((start, name)) = before_slashes(&routes[at].pattern, operation) else {
            continue;
        };
        // A pattern can have `{*name}` only at its end, and not beside another parameter.
        let shared = format!("{}/{{", shape(&start).trim_end_matches('/'));
        let is_beside = |it: &&Route| shape(&it.pattern).starts_with(&shared);
        let parsed =
            |rest: String| format!("{}/{rest}", start.to_string().trim_end_matches('/')).parse();
        if operation.path.ends_with(&format!("{{{name}}}"))
            && routes.iter().filter(is_beside).count() == 1
        {
            routes[at].pattern =
                parsed(format!("{{*{name}}}")).map_err(|error| format!("{error}"))?;
        } else if let Ok(pattern) = parsed(format!("{{{name}}}/{{*deeper}}")) {
            let id = unique_id(operation, &mut ids)?;
            deeper.insert(id.clone());
            routes.push(Route {
                id,
                pattern,
                ..routes[at].clone()
            });
        }
    }
    loop {
        routes = merged(routes, notes);
        let Err(conflict) = Router::new(routes.iter().cloned().map(Arc::new)) else {
            return Ok(routes);
        };
        let is_deeper = |it: &Route| {
            deeper.contains(&it.id) && [&conflict.route, &conflict.with].contains(&&it.id)
        };
        match routes.iter().position(is_deeper) {
            Some(at) => drop(notes.insert(format!(
                "{} would overlap another path, so its parameter cannot contain a slash.",
                routes.remove(at).pattern
            ))),
            None => widen(&mut routes, &conflict, notes)?,
        }
    }
}

/// The part of a pattern before its first parameter that may contain slashes, and that parameter's name.
fn before_slashes<'o>(
    pattern: &Pattern,
    operation: &'o ApiOperation,
) -> Option<(Pattern, &'o str)> {
    let text = pattern.to_string();
    let names = operation.multi_segment.iter();
    let places =
        names.filter_map(|name| Some((format!("{text}/").find(&format!("/{{{name}}}/"))?, name)));
    let (at, name) = places.min()?;
    Some((text[..=at].parse().ok()?, name))
}

fn route(
    operation: &ApiOperation,
    ids: &mut BTreeSet<Name>,
    notes: &mut Notes,
) -> Result<Route, String> {
    let mut route = Route::new(unique_id(operation, ids)?, pattern(operation, notes)?);
    let Some(scopes) = &operation.scopes else {
        return Ok(Route {
            public: true,
            ..route
        });
    };
    for written in scopes {
        let scope = written.replace(|c: char| c.to_string().parse::<Scope>().is_err(), "_");
        if scope != *written {
            notes.insert(format!("The scope `{written}` is written as {scope}."));
        }
        route
            .scopes
            .insert(scope.parse().map_err(|error| format!("{error}"))?);
    }
    route
        .cost
        .extend(Name::new(REQUESTS).map(|meter| (meter, 1)));
    Ok(route)
}

/// The `operationId`, or else the method and the path, made into a name that no other route has.
fn unique_id(operation: &ApiOperation, taken: &mut BTreeSet<Name>) -> Result<Name, String> {
    let slug = |text: &str| {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"._".contains(c));
        Vec::from_iter(words.filter(|word| !word.is_empty())).join("-")
    };
    let stated = operation
        .id
        .as_deref()
        .map(slug)
        .filter(|id| !id.is_empty());
    let mut stem = stated.unwrap_or_else(|| {
        slug(&format!(
            "{} {}",
            operation.method.to_ascii_lowercase(),
            operation.path
        ))
    });
    stem.truncate(NAME_BYTES_MAX);
    let mut id = stem.clone();
    stem.truncate(NAME_BYTES_MAX - NUMBER_CHARS);
    let mut number = 1;
    while taken.contains(id.as_str()) {
        number += 1;
        id = format!("{stem}-{number}");
    }
    let id = Name::new(&id).map_err(|error| format!("its id {error}"))?;
    taken.insert(id.clone());
    Ok(id)
}

/// The pattern of an operation. A segment that patterns cannot express becomes a parameter.
fn pattern(operation: &ApiOperation, notes: &mut Notes) -> Result<Pattern, String> {
    let ApiOperation { method, path, .. } = operation;
    // Some documents tell operations on one path apart by a query or a fragment.
    let bare = path.split(['?', '#']).next().unwrap_or_default();
    let mut segments: Vec<String> = bare
        .split('/')
        .filter(|it| !it.is_empty())
        .map(str::to_owned)
        .collect();
    // API Gateway writes `{proxy+}` for the rest of the path.
    if let Some(last) = segments.last_mut()
        && let Some(name) = last.strip_prefix('{').and_then(|it| it.strip_suffix("+}"))
    {
        *last = format!("{{*{name}}}");
    }
    for segment in &mut segments {
        if format!("GET /{segment}").parse::<Pattern>().is_err() {
            notes.insert(format!(
                "{method} {path} matches any segment in place of {segment}."
            ));
            "{segment}".clone_into(segment);
        }
    }
    let slash = if bare.ends_with('/') && !segments.is_empty() {
        "/"
    } else {
        ""
    };
    format!("{method} /{}{slash}", segments.join("/"))
        .parse()
        .map_err(|error| format!("{error}"))
}

/// Joins routes that differ only in parameter names, letter case or a trailing slash. The joined
/// route requires everything that either did.
fn merged(routes: Vec<Route>, notes: &mut Notes) -> Vec<Route> {
    let (mut kept, mut places) = (Vec::<Route>::new(), BTreeMap::new());
    for route in routes {
        match places.entry(shape(&route.pattern)) {
            Entry::Vacant(place) => {
                place.insert(kept.len());
                kept.push(route);
            }
            Entry::Occupied(place) => {
                let first = &mut kept[*place.get()];
                notes.insert(format!(
                    "{} is covered by the route {}, which requires the scopes of both.",
                    route.pattern, first.id
                ));
                first.public &= route.public;
                first.scopes.extend(route.scopes);
                first.cost.extend(route.cost);
            }
        }
    }
    kept
}

/// A pattern without what the router ignores.
fn shape(pattern: &Pattern) -> String {
    let text = pattern.to_string().to_ascii_lowercase();
    let parts = text.trim_end_matches('/').split(['{', '}']).enumerate();
    let shown = parts.map(|(at, part)| match at % 2 {
        0 => part,
        _ if part.starts_with('*') => "{*}",
        _ => "{}",
    });
    shown.collect()
}

/// Resolves a conflict between segments such as `{name}.json` and `v{number}`, by making each of
/// them a plain parameter.
fn widen(routes: &mut [Route], conflict: &Conflict, notes: &mut Notes) -> Result<(), String> {
    let mut is_changed = false;
    for route in routes
        .iter_mut()
        .filter(|it| it.id == conflict.route || it.id == conflict.with)
    {
        let before = route.pattern.to_string();
        let segments =
            before
                .split('/')
                .map(|segment| match (segment.find('{'), segment.find('}')) {
                    (Some(start), Some(end)) => &segment[start..=end],
                    _ => segment,
                });
        let after = Vec::from_iter(segments).join("/");
        if after != before {
            notes.insert(format!(
                "{before} overlaps another path, so it is widened to {after}."
            ));
            route.pattern = after.parse().map_err(|error| format!("{after}: {error}"))?;
            is_changed = true;
        }
    }
    is_changed.then_some(()).ok_or_else(|| conflict.to_string())
}
