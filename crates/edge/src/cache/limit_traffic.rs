//! [`LimitTraffic`] counts the calls of the plain rate limiter by namespace and rule, and remembers the
//! identifiers that were refused last.
//!
//! Callers can invent namespaces, so only so many outside the catalog are counted by name.

use crate::api::Reason;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::limiter::namespace::RULES_MAX;
use tollgate_core::model::limiter::{IDENTIFIER_BYTES_MAX, RateLimit};
use tollgate_core::protocol::inquiry::RefusedIdentifier;

/// The most namespaces outside the catalog that are counted by name. Further ones count under the empty name.
const INVENTED_MAX: usize = 256;
/// How many refused identifiers, and how many limits that calls have stated, are kept for one namespace.
const RECENT_MAX: usize = 16;

/// How many calls under a quota may wait for the cluster at once. Each new identifier needs the log, and
/// paying customers would wait behind a flood of them.
pub(crate) const QUOTA_TURNS: usize = 128;

/// The places of those calls, which others wait for in the order of arrival.
// OUTSIDE THE SHELL: this is a fair lock that needs no runtime.
pub(crate) type QuotaTurns = tokio::sync::Semaphore;

/// One decided call.
pub(crate) struct CountedCall<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) is_in_catalog: bool,
    /// The label of its rule, or the empty string.
    pub(crate) rule: &'a str,
    /// Its limit, if the call has stated that itself.
    pub(crate) stated: Option<RateLimit>,
    pub(crate) reason: Reason,
    /// Its identifier and its limit with the time, if it was beyond that limit.
    pub(crate) refused: Option<(&'a str, RateLimit, LedgerTime)>,
}

/// The calls of one namespace.
#[derive(Default)]
pub(crate) struct Traffic {
    pub(crate) rules: BTreeMap<String, BTreeMap<Reason, u64>>,
    /// This and the next list have the newest entry first.
    pub(crate) refused: VecDeque<RefusedIdentifier>,
    pub(crate) limits: VecDeque<RateLimit>,
}

/// The calls of all namespaces since the edge started.
#[derive(Default)]
pub(crate) struct LimitTraffic {
    namespaces: papaya::HashMap<String, Mutex<Traffic>>,
    invented: AtomicUsize,
}

fn lock(traffic: &Mutex<Traffic>) -> MutexGuard<'_, Traffic> {
    traffic.lock().unwrap_or_else(PoisonError::into_inner)
}

impl LimitTraffic {
    pub(crate) fn add(&self, call: &CountedCall<'_>) {
        let namespaces = self.namespaces.pin();
        let traffic = namespaces.get(call.namespace).unwrap_or_else(|| {
            let has_name =
                call.is_in_catalog || self.invented.fetch_add(1, Ordering::Relaxed) < INVENTED_MAX;
            let name = if has_name { call.namespace } else { "" };
            namespaces.get_or_insert_with(name.to_owned(), Mutex::default)
        });
        lock(traffic).add(call);
    }

    /// Reads each namespace that has had a call.
    pub(crate) fn read_all(&self, mut read: impl FnMut(&str, &Traffic)) {
        for (name, traffic) in &self.namespaces.pin() {
            read(name, &lock(traffic));
        }
    }

    /// Reads one namespace, if it has had a call.
    pub(crate) fn read<R>(&self, namespace: &str, read: impl FnOnce(&Traffic) -> R) -> Option<R> {
        Some(read(&lock(self.namespaces.pin().get(namespace)?)))
    }
}

impl Traffic {
    fn add(&mut self, call: &CountedCall<'_>) {
        // The labels of removed rules stay, because a counter must not disappear.
        let is_full = self.rules.len() >= 2 * RULES_MAX;
        let counts = match self.rules.get_mut(call.rule) {
            Some(counts) => counts,
            None if is_full => self.rules.entry(String::new()).or_default(),
            None => self.rules.entry(call.rule.to_owned()).or_default(),
        };
        *counts.entry(call.reason).or_default() += 1;
        if let Some(limit) = call.stated.filter(|it| self.limits.front() != Some(it)) {
            self.limits.retain(|known| *known != limit);
            self.limits.truncate(RECENT_MAX - 1);
            self.limits.push_front(limit);
        }
        if let Some((identifier, limit, last)) = call.refused {
            let fits = |end: &usize| identifier.is_char_boundary(*end);
            let identifier = &identifier[..(0..=identifier.len().min(IDENTIFIER_BYTES_MAX))
                .rfind(fits)
                .unwrap_or(0)];
            let known = self
                .refused
                .iter()
                .position(|it| it.identifier == identifier && it.limit == limit);
            let new = || RefusedIdentifier {
                identifier: identifier.to_owned(),
                limit,
                last,
                count: 0,
            };
            let entry = known
                .and_then(|at| self.refused.remove(at))
                .unwrap_or_else(new);
            self.refused.truncate(RECENT_MAX - 1);
            self.refused.push_front(RefusedIdentifier {
                last,
                count: entry.count + 1,
                ..entry
            });
        }
    }
}
