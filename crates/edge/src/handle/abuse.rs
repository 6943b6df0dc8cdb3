//! What an adapter needs from the edge to throttle guesses and to recognize abuse.

use super::{Call, Decision, Edge};
use crate::api::Reason;
use crate::api::status::GuessCounts;
use crate::base::clock::Clock;
use crate::cache::source_limiter::{Obstacle, OpenLookup, Source, Suspicion};
use crate::driver::DriverRequest;
use crate::principal::credential::Hash;
use crate::shell::time;
use std::net::IpAddr;
use std::time::Duration;
use tollgate_core::model::account::{Name, Per};
use tollgate_core::protocol::command::ManyNetworks;

/// How often the first waiting guess of a source looks whether its turn has come.
const TURN_PAUSE: Duration = Duration::from_millis(2);

/// Permission to verify one credential that may be a guess. [`Edge::count_guess`] gives it.
///
/// Call [`Guess::wrong`] if the credential turns out to be wrong. Dropping it costs its source nothing.
#[must_use = "keep it until the credential is verified"]
pub struct Guess {
    lookup: OpenLookup,
    clock: Clock,
}

impl Guess {
    /// Counts the credential against its source.
    pub fn wrong(self) {
        self.lookup.wrong(self.clock.now());
    }
}

/// Tells the callers of one edge apart without holding their credentials. It is the same for all
/// requests with one key, and for all tokens of one OAuth client.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct CallerId {
    hash: Hash,
    is_anonymous: bool,
}

impl CallerId {
    /// True for the caller that all requests without a credential share.
    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        self.is_anonymous
    }
}

impl Edge {
    /// Asks for permission to verify a credential at some expense, such as by introspection. It draws
    /// on the same budget as the keys that `source` makes the edge look up, and waits while other
    /// credentials that are still being verified take up that budget.
    ///
    /// # Errors
    /// Returns `rate_limited` if `source` has presented too many wrong credentials, and `unavailable`
    /// if the wait takes longer than `cold_deadline`.
    pub async fn count_guess(&self, source: Option<IpAddr>) -> Result<Guess, Reason> {
        let (sources, source) = (&self.cache.sources, Source::of(source));
        let open = || match sources.open(self.clock.now(), source, Suspicion::New) {
            Ok(lookup) => Some(Ok(Guess {
                lookup,
                clock: self.clock.clone(),
            })),
            Err(Obstacle::Throttled(_)) => Some(Err(Reason::RateLimited)),
            Err(Obstacle::OpenLookups) => None,
        };
        if let Some(result) = open() {
            return result;
        }
        let in_turn = async {
            let _turn = sources.turn(source).lock_owned().await;
            loop {
                match open() {
                    Some(result) => return result,
                    None => time::sleep(TURN_PAUSE).await,
                }
            }
        };
        let waited = time::timeout(self.cold_deadline, in_turn).await;
        waited.unwrap_or(Err(Reason::Unavailable))
    }

    /// Takes back the guess that [`Edge::knows_key`] has counted for an unknown key, because the
    /// credential turned out to be a valid token.
    pub fn refund_guess(&self, source: Option<IpAddr>) {
        self.cache.sources.refund(Source::of(source));
    }

    /// The number of wrong credentials and of throttled requests since the edge started.
    #[must_use]
    pub fn guess_counts(&self) -> GuessCounts {
        self.cache.sources.counts()
    }

    /// Tells the cluster that the key with this public id was used from so many networks within an
    /// hour. The cluster records an event, unless it has heard that of the key lately.
    ///
    /// This does not wait, and the report is lost if no node is reachable.
    pub fn report_many_networks(&self, key: &Name, networks: u32) {
        let key = key.clone();
        let report = DriverRequest::ManyNetworks(ManyNetworks { key, networks });
        let _ = self.driver.try_send(report);
    }
}

impl Call<'_> {
    /// Identifies the request's caller, whether or not the edge knows it.
    #[must_use]
    pub fn caller_id(self) -> CallerId {
        CallerId {
            hash: self.edge.cache.hash_of_caller(self.request),
            is_anonymous: self.request.is_anonymous(),
        }
    }
}

impl Decision {
    /// The caller's limits that count per user, per address or per attribute, by their names.
    pub fn limits_per_subject(&self) -> impl Iterator<Item = (&Name, Per)> {
        let limits = self.principal.iter().flat_map(|it| it.caller.limits());
        limits.filter_map(|(limit, account)| Some((&limit.name, account.id.common().unnamed()?)))
    }
}
