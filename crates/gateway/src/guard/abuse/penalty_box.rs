//! [`PenaltyBox`]: refuses a caller for a while if it keeps sending requests that its limits refuse.

use crate::guard::SettingError;
use serde::Deserialize;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};
use tollgate_core::base::duration;
use tollgate_core::base::recent::RecentMap;
use tollgate_core::model::account::{Name, Per, network};
use tollgate_edge::{CallerId, Decision, Request};
use tollgate_http::metrics::Counter;

/// At least this many counts and this many penalties are remembered, and at most twice as many.
const OFFENDERS: usize = 65_536;

/// The `[http.penalty_box]` section. A caller whose limits refuse `refusals` of its requests `within`
/// some time is refused altogether for `duration`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct PenaltyBoxConfig {
    /// The number of refusals that starts a penalty. The default is 100.
    pub refusals: u32,
    /// The time in which they are counted, from the first one. The default is 10 s.
    #[serde(deserialize_with = "duration::deserialize")]
    pub within: Duration,
    /// How long a penalty lasts. The default is 1 minute.
    #[serde(deserialize_with = "duration::deserialize")]
    pub duration: Duration,
}

impl Default for PenaltyBoxConfig {
    fn default() -> Self {
        Self {
            refusals: 100,
            within: Duration::from_secs(10),
            duration: Duration::from_secs(60),
        }
    }
}

impl PenaltyBoxConfig {
    fn validate(&self) -> Result<(), SettingError> {
        if self.refusals == 0 {
            let problem =
                "is 0, but must be at least 1. To turn the penalty box off, remove its section";
            return Err(SettingError::new("http.penalty_box.refusals", problem));
        }
        for (setting, found) in [
            ("http.penalty_box.within", self.within),
            ("http.penalty_box.duration", self.duration),
        ] {
            if !(Duration::from_secs(1)..=Duration::from_secs(24 * 3600)).contains(&found) {
                let problem = format!("is {found:?}, but must be between 1s and 24h");
                return Err(SettingError::new(setting, problem));
            }
        }
        Ok(())
    }
}

/// The part of a caller's requests that a penalty applies to.
#[derive(Clone, Copy, Hash)]
enum Offender<'r> {
    WholeCaller,
    User(&'r str),
    Address(IpAddr),
    /// The name of an attribute, and its value.
    Attribute(&'r str, &'r str),
}

impl<'r> Offender<'r> {
    /// Every offender that a request belongs to.
    fn all_of(request: &Request<'r>) -> impl Iterator<Item = Self> {
        let attributes = request.attributes.iter();
        let attributes = attributes.map(|(name, value)| Self::Attribute(name, value));
        let others = [
            Some(Self::WholeCaller),
            Self::user(request),
            Self::address(request),
        ];
        others.into_iter().flatten().chain(attributes)
    }

    /// Who is to blame for a refusal. It is nobody if the caller stands for many clients and the request
    /// does not say which of them sent it.
    fn to_blame(caller: CallerId, request: &Request<'r>, decision: &Decision) -> Option<Self> {
        if caller.is_anonymous() {
            return Self::address(request);
        }
        // The limit that refused comes first, and then the plan's others in their order.
        let mut limits: Vec<_> = decision.limits_per_subject().collect();
        limits.sort_by_key(|(name, _)| Some(*name) != decision.refused_by());
        if limits.is_empty() {
            return Some(Self::WholeCaller);
        }
        limits.into_iter().find_map(|(limit, per)| match per {
            Per::User => Self::user(request),
            Per::Ip => Self::address(request),
            _ => Self::attribute(request, decision, limit),
        })
    }

    fn user(request: &Request<'r>) -> Option<Self> {
        request.user.filter(|user| !user.is_empty()).map(Self::User)
    }

    fn address(request: &Request<'r>) -> Option<Self> {
        request.source.map(network).map(Self::Address)
    }

    fn attribute(request: &Request<'r>, decision: &Decision, limit: &Name) -> Option<Self> {
        let wanted = decision
            .terms()?
            .plan
            .limits
            .get(limit)?
            .attribute
            .as_ref()?;
        let mut attributes = request.attributes.iter();
        let (name, value) = attributes.find(|(name, _)| *name == wanted.as_str())?;
        (!value.is_empty()).then_some(Self::Attribute(name, value))
    }
}

/// The refusals of one offender since the first of them.
struct Strikes {
    since: Instant,
    count: u32,
}

/// The offenders of one edge. Both maps are keyed by a hash of the caller and the [`Offender`].
pub(crate) struct PenaltyBox {
    config: PenaltyBoxConfig,
    hasher: RandomState,
    strikes: Mutex<RecentMap<u64, Strikes>>,
    /// When each penalty ends. Every request reads this, and only a new penalty writes it.
    ends: RwLock<RecentMap<u64, Instant>>,
    /// Penalties that have started.
    pub(crate) penalties: Counter,
    /// Requests that were refused because of a penalty.
    pub(crate) refusals: Counter,
}

impl PenaltyBox {
    pub(super) fn new(config: &PenaltyBoxConfig) -> Result<Self, SettingError> {
        config.validate()?;
        Ok(Self {
            config: config.clone(),
            hasher: RandomState::new(),
            strikes: Mutex::new(RecentMap::new(OFFENDERS)),
            ends: RwLock::new(RecentMap::new(OFFENDERS)),
            penalties: Counter::default(),
            refusals: Counter::default(),
        })
    }

    /// The time until the last penalty that applies to a request ends, if there is any.
    pub(super) fn time_left(
        &self,
        now: Instant,
        caller: CallerId,
        request: &Request<'_>,
    ) -> Option<Duration> {
        let ends = self.ends.read().unwrap_or_else(PoisonError::into_inner);
        let end_of = |offender| ends.get(&self.hasher.hash_one((caller, offender)));
        let end = *Offender::all_of(request).filter_map(end_of).max()?;
        (end > now).then(|| end - now)
    }

    /// Counts a request that a limit has refused. Returns true if this starts a penalty.
    pub(super) fn count_refusal(
        &self,
        now: Instant,
        caller: CallerId,
        request: &Request<'_>,
        decision: &Decision,
    ) -> bool {
        let Some(offender) = Offender::to_blame(caller, request, decision) else {
            return false;
        };
        let hash = self.hasher.hash_one((caller, offender));
        let none = || Strikes {
            since: now,
            count: 0,
        };
        let mut all = self.strikes.lock().unwrap_or_else(PoisonError::into_inner);
        let strikes = all.get_or_insert_with(hash, none);
        if now >= strikes.since + self.config.within {
            *strikes = none();
        }
        strikes.count += 1;
        if strikes.count < self.config.refusals {
            return false;
        }
        all.remove(&hash);
        let mut ends = self.ends.write().unwrap_or_else(PoisonError::into_inner);
        let end = ends.get_or_insert_with(hash, || now);
        // Requests that were under way when a penalty began must not move the end that it has stated.
        if *end > now {
            return false;
        }
        *end = now + self.config.duration;
        self.penalties.inc();
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_edge::FakeEdge;

    #[test]
    fn a_penalty_needs_enough_refusals_in_time_and_ends_when_it_said() {
        let fake = FakeEdge::new();
        let key = fake.add_key("acme", &[("calls", 0)]).unwrap();
        let (edge, request) = (fake.into_edge(), Request::new(&key));
        let (caller, refused) = (edge.on(&request).caller_id(), edge.on(&request).check());
        let config = PenaltyBoxConfig {
            refusals: 3,
            ..PenaltyBoxConfig::default()
        };
        let (penalty_box, start) = (PenaltyBox::new(&config).unwrap(), Instant::now());
        let at = |second| start + Duration::from_secs(second);
        let refuse = |second| penalty_box.count_refusal(at(second), caller, &request, &refused);
        let left = |second| {
            Some(
                penalty_box
                    .time_left(at(second), caller, &request)?
                    .as_secs(),
            )
        };

        assert_eq!([0, 9, 10, 11].map(refuse), [false; 4]);
        assert_eq!(left(11), None);
        assert!(refuse(12));
        assert_eq!([13, 13, 13].map(refuse), [false; 3]);
        assert_eq!([12, 71, 72].map(left), [Some(60), Some(1), None]);
        assert_eq!([72, 72, 72].map(refuse), [false, false, true]);
    }
}
