//! [`Patterns`]: the path patterns of one method, matched under one [`Leniency`].

use super::spelling::with_lower_case;
use std::collections::BTreeMap;

const REST: &str = "/{*rest}";

/// Which differences between a path and a pattern are ignored.
#[derive(Clone, Copy)]
pub(super) struct Leniency {
    pub(super) case: bool,
    /// This also lets `{*rest}` match the path that ends before it.
    pub(super) trailing_slash: bool,
}

impl Leniency {
    fn trimmed(self, path: &str) -> &str {
        match path.strip_suffix('/') {
            Some(rest) if self.trailing_slash && !rest.is_empty() => rest,
            _ => path,
        }
    }

    /// A pattern's path with its parameters renamed, so that equal patterns have equal keys.
    fn key(self, pattern: &str) -> String {
        let mut parts = self.trimmed(pattern).split('{');
        let mut key = parts.next().unwrap_or_default().to_owned();
        for (number, part) in parts.enumerate() {
            let (name, after) = part.split_once('}').unwrap_or_default();
            match name.starts_with('*') {
                true => key.push_str(&REST[1..]),
                false => key.push_str(&format!("{{p{number}}}{after}")),
            }
        }
        match self.case {
            true => key.to_ascii_lowercase(),
            false => key,
        }
    }
}

/// The kinds of segment in a pattern, from the most specific to the least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Segment {
    Literal,
    PartlyLiteral,
    Parameter,
    Rest,
}

impl Segment {
    fn of(segment: &str) -> Self {
        match (segment.find('{'), segment.ends_with('}')) {
            (None, _) => Self::Literal,
            _ if segment.starts_with("{*") => Self::Rest,
            (Some(0), true) => Self::Parameter,
            _ => Self::PartlyLiteral,
        }
    }
}

/// What a pattern leads to.
struct PatternTarget {
    route: usize,
    /// Of two patterns that match, the one with the lower segments is more specific.
    segments: Vec<Segment>,
    is_plain: bool,
}

/// A pattern that matches a path.
#[derive(Clone, Copy)]
pub(super) struct Match {
    pub(super) route: usize,
    /// True if the pattern has no capital letter or trailing slash.
    pub(super) is_plain: bool,
    /// True if the pattern ends in `{*rest}`, and the path ends before that.
    pub(super) has_empty_rest: bool,
    /// The route that matches if `{*rest}` cannot be empty.
    pub(super) otherwise: Option<usize>,
}

/// Path patterns that lead to routes.
pub(super) struct Patterns {
    leniency: Leniency,
    /// The patterns without `{*rest}`.
    whole: matchit::Router<PatternTarget>,
    /// The others, by what comes before `/{*rest}`. They are kept apart, because matchit does not
    /// allow a parameter and `{*rest}` in the same position.
    prefixes: matchit::Router<PatternTarget>,
    /// The pattern `/{*rest}`.
    root: Option<PatternTarget>,
    /// The segments of the most specific pattern with `{*rest}`, if there is one.
    best_rest: Option<Vec<Segment>>,
    /// The most segments in `prefixes`.
    depth: usize,
    /// The precedence and the route of each key.
    taken: BTreeMap<String, (u8, usize)>,
}

impl Patterns {
    pub(super) fn new(leniency: Leniency) -> Self {
        Self {
            leniency,
            whole: matchit::Router::new(),
            prefixes: matchit::Router::new(),
            root: None,
            best_rest: None,
            depth: 0,
            taken: BTreeMap::new(),
        }
    }

    /// Adds a pattern, unless the same one was added with a lower `precedence`. The error is the
    /// route that it conflicts with.
    pub(super) fn insert(&mut self, path: &str, route: usize, precedence: u8) -> Result<(), usize> {
        let key = self.leniency.key(path);
        match self.taken.get(&key) {
            Some(&(theirs, other)) if theirs == precedence => return Err(other),
            Some(_) => return Ok(()),
            None => {}
        }
        let (case, trailing_slash) = (true, true);
        let strict = Leniency {
            case: false,
            trailing_slash: false,
        };
        let target = PatternTarget {
            route,
            segments: key.split('/').skip(1).map(Segment::of).collect(),
            is_plain: strict.key(path)
                == Leniency {
                    case,
                    trailing_slash,
                }
                .key(path),
        };
        let prefix = key.strip_suffix(REST);
        if prefix.is_some() {
            self.depth = self.depth.max(target.segments.len() - 1);
            self.best_rest = self
                .best_rest
                .take()
                .into_iter()
                .chain([target.segments.clone()])
                .min();
        }
        let inserted = match prefix {
            None => self.whole.insert(&key, target),
            Some("") => {
                self.root = Some(target);
                Ok(())
            }
            Some(prefix) => self.prefixes.insert(prefix, target),
        };
        if let Err(error) = inserted {
            let other = match error {
                matchit::InsertError::Conflict { with } => {
                    self.taken.get(&(with + prefix.map_or("", |_| REST)))
                }
                _ => None,
            };
            return Err(other.map_or(route, |(_, other)| *other));
        }
        self.taken.insert(key, (precedence, route));
        Ok(())
    }

    /// The route of the pattern `/{*rest}`.
    pub(super) fn catch_all(&self) -> Option<usize> {
        Some(self.root.as_ref()?.route)
    }

    /// The most specific pattern that matches a path.
    #[inline]
    pub(super) fn at(&self, path: &str) -> Option<Match> {
        let path = self.leniency.trimmed(path);
        match self.leniency.case {
            true => with_lower_case(path, |path| self.find(path, self.leniency.trailing_slash)),
            false => self.find(path, self.leniency.trailing_slash),
        }
    }

    fn find(&self, path: &str, allows_empty_rest: bool) -> Option<Match> {
        let mut best = self.whole.at(path).ok().map(|found| (found.value, false));
        let may_lose = |rest: &Vec<Segment>| best.is_none_or(|(best, _)| *rest < best.segments);
        if self.best_rest.as_ref().is_some_and(may_lose) {
            let slashes = path.match_indices('/').skip(1).map(|(at, _)| at);
            let ends = slashes.chain([path.len()]).take(self.depth);
            let rests = ends.filter_map(|end| {
                let is_empty = end + 1 >= path.len();
                let found = self.prefixes.at(&path[..end]).ok()?;
                (!is_empty || allows_empty_rest).then_some((found.value, is_empty))
            });
            let all = best
                .into_iter()
                .chain(rests)
                .chain(self.root.iter().map(|root| (root, false)));
            best = all.min_by_key(|(target, _)| &target.segments);
        }
        best.map(|(target, has_empty_rest)| Match {
            route: target.route,
            is_plain: target.is_plain,
            has_empty_rest,
            otherwise: match has_empty_rest {
                true => self.find(path, false).map(|found| found.route),
                false => Some(target.route),
            },
        })
    }
}
