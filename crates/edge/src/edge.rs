//! [`Edge`]: the handle that applications and doors hold.
//!
//! Owns the start (configuration, certificates, journal, driver, links), the waiting of cold checks and
//! the end. Refuses to decide: that is `view.rs`. Clones are cheap and share everything; when the last one
//! is gone the edge stops without a word, so close it ([`Edge::close`]).

use crate::clock;
use crate::config::{ConfigError, EdgeConfig};
use crate::counts::CheckCounts;
use crate::credential::{self, HashKeys, Presented};
use crate::decision::{CheckRequest, Decision, Outcome, Reason};
use crate::driver::{ANSWERS_MS, ASKS_MAX, Ask, Driver, EVENTS_MAX, Inputs, Told, Wake};
use crate::held::Permits;
use crate::journal::{Journal, JournalEntry, JournalError};
use crate::link::{Introduction, Link};
use crate::passes::{Pass, Passes};
use crate::principal::{LimitCell, Principal};
use crate::purse::{Passed, Purse, Short};
use crate::reservations::{ReservationId, SettleError};
use crate::share::ShareCell;
use crate::status::{Left, SessionState, Status};
use crate::subject;
use crate::view::{Answer, Cold, Mode, View, look};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tollgate_core::account::AccountId;
use tollgate_core::ids::{Nonce, Units};
use tollgate_core::message::PrincipalLimit;
use tollgate_core::time::Mono;
use tollgate_wire::identity::Role;
use tollgate_wire::quic::{Endpoint, ListenError};
use tollgate_wire::tls::{Tls, TlsError};

/// Why an edge cannot start. None of these is cured by trying again.
#[derive(Debug, thiserror::Error)]
pub enum EdgeError {
    /// The configuration.
    #[error("configuration: {0}")]
    Config(#[from] ConfigError),
    /// The certificates.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The certificate is of another cluster than the configuration.
    #[error(
        "`cluster` is `{configured}`, but the certificate is for {found}: use the certificate of this cluster"
    )]
    OtherCluster {
        /// In the configuration.
        configured: String,
        /// In the certificate.
        found: String,
    },
    /// The journal.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// No UDP socket.
    #[error(transparent)]
    Socket(#[from] ListenError),
    /// No randomness.
    #[error("the system has no randomness to give: {0}")]
    Randomness(getrandom::Error),
}

/// How soon a check that waits for the edge to be ready looks again.
const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// How often use that was reported asks for what is left of a quota: the last of them leaves at most an eighth of it behind.
const HALVES_MAX: usize = 4;

/// An edge: answers checks from memory. See the module's text.
#[derive(Clone)]
pub struct Edge {
    view: Arc<View>,
    asks: mpsc::Sender<Ask>,
    status: watch::Receiver<Status>,
    cold_deadline: Duration,
    /// `None` where there is no cluster.
    tls: Option<Tls>,
}

impl Edge {
    /// Starts an edge. It connects by itself, for as long as it takes: see [`Edge::ready`].
    ///
    /// Call it inside a tokio runtime with time and I/O.
    ///
    /// # Errors
    /// [`EdgeError`]: what is wrong on this machine; a cluster that does not answer is no error.
    pub async fn connect(config: EdgeConfig) -> Result<Self, EdgeError> {
        config.validate()?;
        let tls = Tls::load((&config.tls).into(), Role::Edge)?;
        if *tls.identity().cluster() != config.cluster {
            let (configured, found) = (config.cluster.to_string(), tls.identity().to_string());
            return Err(EdgeError::OtherCluster { configured, found });
        }
        let drawn = getrandom::u64().map_err(EdgeError::Randomness)?;
        let (journal, nonce) = match config.journal.clone() {
            Some(path) => {
                let (cluster, identity) = (config.cluster.clone(), tls.identity().name().clone());
                let open = move || open_journal(&path, &cluster, &identity, drawn);
                let opened = tokio::task::spawn_blocking(open).await;
                let (journal, nonce) = opened.map_err(|error| JournalError::Io {
                    path: config.journal.clone().unwrap_or_default(),
                    source: std::io::Error::other(error),
                })??;
                (Some(journal), nonce)
            }
            None => (None, Nonce(0).next_start(drawn)),
        };
        Self::start(config, &tls, journal, nonce)
    }

    /// Sets everything going. No `async fn`: those are compiled again in every program that awaits them.
    fn start(
        config: EdgeConfig,
        tls: &Tls,
        journal: Option<Journal>,
        nonce: Nonce,
    ) -> Result<Self, EdgeError> {
        let endpoint = Endpoint::dialling(tls)?;
        let max_stale_ms = u64::try_from(config.max_stale.as_millis()).unwrap_or(u64::MAX);
        let hash_keys = HashKeys::draw().map_err(EdgeError::Randomness)?;
        let view = Arc::new(View::new(hash_keys, max_stale_ms));
        let (asks, asks_in) = mpsc::channel(ASKS_MAX);
        let (events_out, events) = mpsc::channel(EVENTS_MAX);
        let introduction = Introduction {
            cluster: config.cluster.clone(),
            incarnation: None,
            boot: None,
        };
        let (introduction, introduced) = watch::channel(introduction);
        let (status, status_in) = watch::channel(Driver::first_status(&config));
        let mut links = JoinSet::new();
        for node in &config.nodes {
            let (endpoint, introduced) = (endpoint.clone(), introduced.clone());
            links.spawn(Link::new(node.clone(), endpoint, introduced, events_out.clone()).run());
        }
        let renewed = tls.clone();
        links.spawn(async move {
            loop {
                // Not within the macro: what nobody logs is not awaited.
                let renewal = renewed.renewal().await;
                tracing::warn!("{renewal}");
            }
        });
        let cold_deadline = config.cold_deadline;
        let driver = Driver::new(Inputs {
            config,
            view: view.clone(),
            asks: asks_in,
            events,
            introduction,
            status,
            journal,
            nonce,
        });
        tokio::spawn(async move {
            let end = driver.run().await;
            links.shutdown().await;
            endpoint.close("the edge stops").await;
            if let Some((done, left)) = end {
                // Whoever asked to close may be gone.
                let _ = done.send(left);
            }
        });
        Ok(Self {
            view,
            asks,
            status: status_in,
            cold_deadline,
            tls: Some(tls.clone()),
        })
    }

    /// An edge that decides on `view` for ever: there is nobody to ask.
    pub(crate) fn without_driver(view: View, status: Status) -> Self {
        let (asks, _) = mpsc::channel(1);
        let (_, status) = watch::channel(status);
        Self {
            view: Arc::new(view),
            asks,
            status,
            cold_deadline: Duration::ZERO,
            tls: None,
        }
    }

    /// An edge whose driver a test made and runs itself.
    #[cfg(test)]
    pub(crate) fn with_driver(
        view: Arc<View>,
        asks: mpsc::Sender<Ask>,
        status: watch::Receiver<Status>,
    ) -> Self {
        Self {
            view,
            asks,
            status,
            cold_deadline: Duration::from_secs(10),
            tls: None,
        }
    }

    /// Waits until checks are answered: a session is open and the view is proved fresh. `false` if that
    /// takes longer than `deadline`, or will never be; [`Edge::status`] says why.
    pub async fn ready(&self, deadline: Duration) -> bool {
        let mut status = self.status.clone();
        let ready = status.wait_for(|status| status.ready || is_over(status));
        matches!(tokio::time::timeout(deadline, ready).await, Ok(Ok(status)) if status.ready)
    }

    /// Decides from memory: no await, no lock, and no allocation when it allows.
    ///
    /// What this edge has not got (an unknown caller, too few units) is `unavailable` here and asked for,
    /// so that the next check finds it; [`Edge::check_or_wait`] waits for it. A rate whose burst is too small to be divided
    /// (less than 2 for each edge that wants some) stays with its issuer, and lets only checks pass that wait.
    #[must_use]
    pub fn check(&self, request: &CheckRequest<'_>) -> Decision {
        let now = clock::of_checks();
        let take = |purse: &Purse| purse.take(request.cost.units(), Passed::default());
        self.view
            .decide(now, request, Mode::Take, take, |answer, who, _| Decision {
                outcome: self.outcome_or_ask(request, answer, who),
                principal: who.map(|purse| purse.handle().clone()),
                time: self.view.ledger_time(now),
            })
    }

    /// As [`Edge::check`] without the caller's limits: not even a reference is counted.
    #[must_use]
    pub fn admit(&self, request: &CheckRequest<'_>) -> Outcome {
        let now = clock::of_checks();
        let take = |purse: &Purse| purse.take(request.cost.units(), Passed::default());
        self.view
            .decide(now, request, Mode::Take, take, |answer, who, _| {
                self.outcome_or_ask(request, answer, who)
            })
    }

    /// The outcome for a check that does not wait; what it lacks is asked for.
    #[inline]
    fn outcome_or_ask(
        &self,
        request: &CheckRequest<'_>,
        answer: Answer,
        who: Option<&Purse>,
    ) -> Outcome {
        match answer.cold {
            None => answer.outcome,
            Some(cold) => self.ask(request, lacking(cold, answer, who, request), None),
        }
    }

    /// As [`Edge::check`], but waits up to `cold_deadline` for what this edge has not got; then the answer
    /// is `unavailable`. A dropped call takes nothing with it: units go to the cell.
    pub async fn check_or_wait(&self, request: &CheckRequest<'_>) -> Decision {
        let take = |purse: &Purse, _, passed| purse.take(request.cost.units(), passed);
        let (decision, _) = self.wait(request, Mode::Take, take, Otherwise::GoOn).await;
        decision
    }

    /// What [`Edge::check_or_wait`] would say, by the best estimate, without taking anything.
    pub async fn peek(&self, request: &CheckRequest<'_>) -> Decision {
        let take = |purse: &Purse, now, _| look(purse.principal(), now, request.cost.units());
        let (decision, _) = self.wait(request, Mode::Peek, take, Otherwise::GoOn).await;
        decision
    }

    /// As [`Edge::check_or_wait`], for a request that is under way for a while: it has one of the caller's permits in
    /// use until it is settled, and `request.cost` is the most that it may come to. Rates count that, quotas what it
    /// comes to.
    ///
    /// The reservation is there exactly where the request is allowed. One that is not settled within `ttl`
    /// ([`RESERVATION_TTL_MAX`](crate::RESERVATION_TTL_MAX) at most) counts in full: its work may have been done. Where too
    /// many stand already, in all or of the customer, the request is `unavailable`
    /// ([`RESERVATIONS_PER_CUSTOMER_MAX`](crate::RESERVATIONS_PER_CUSTOMER_MAX)).
    pub async fn reserve(
        &self,
        request: &CheckRequest<'_>,
        ttl: Duration,
    ) -> (Decision, Option<ReservationId>) {
        let take = |purse: &Purse, now, passed| {
            let (principal, units) = (purse.principal(), request.cost.units());
            let reservations = &self.view.reservations;
            reservations.reserve(principal, units, passed, (now, ttl))
        };
        self.wait(request, Mode::Take, take, Otherwise::Refuse)
            .await
    }

    /// A reserved request has ended: it came to `used` units, at most what was reserved, or to all of them (`None`).
    /// Answers how many count; with 0 it was for nothing.
    ///
    /// # Errors
    /// [`SettleError`]; nothing has changed then.
    pub fn settle(&self, id: ReservationId, used: Option<Units>) -> Result<Units, SettleError> {
        let settled = self.view.reservations.settle(id, used)?;
        self.tell_released(settled.awaited);
        Ok(settled.units)
    }

    fn tell_released(&self, awaited: Vec<AccountId>) {
        for account in awaited {
            // A full queue drops it: whoever waits looks again by itself, only later.
            let _ = self.asks.try_send(Ask::Released { account });
        }
    }

    /// A reservation that ends with what it is held by: dropped, it counts in full, as the handler of a request that was
    /// broken off may have done its work.
    ///
    /// Its permits are in use for as long as the guard lives, also beyond the reservation's `ttl`: then only its units
    /// count in full.
    pub fn hold(&self, id: ReservationId) -> Reservation {
        let edge = self.clone();
        let permits = self.view.reservations.take_permits(id);
        Reservation {
            edge,
            id: Some(id),
            permits,
        }
    }

    /// Counts use that has happened already. What the caller's quotas have no units for counts as well, as
    /// [`Reason::Overage`], or as [`Reason::Emergency`] where no issuer answers, whatever `on_unavailable` says; its rates
    /// and permits are not asked. Whatever is not allowed was not counted: where it is `unavailable`, say it again.
    pub async fn record(&self, request: &CheckRequest<'_>) -> Decision {
        let all_rates = Passed::all();
        let take = |purse: &Purse, _, _| purse.take(request.cost.units(), all_rates);
        let (decision, _) = self.wait(request, Mode::Take, take, Otherwise::Count).await;
        if decision.reason() != Reason::QuotaExceeded {
            return decision;
        }
        if let Some(principal) = &decision.principal {
            self.bring_the_rest(principal, request.cost.units()).await;
        }
        let now = clock::of_checks();
        let Some(principal) = self.view.record(now, request, Reason::Overage) else {
            return decision;
        };
        self.on_purpose(now, principal, Reason::Overage)
    }

    /// Has issuers bring what they have of each quota, up to `cost`: else checks would go on to spend what this use came to.
    /// How much that is nobody says, so it is found by halves, between what is here and what remained by the last word.
    async fn bring_the_rest(&self, principal: &Principal, cost: Units) {
        let deadline = Instant::now() + self.cold_deadline;
        for (limit, cell) in principal.cells() {
            let (LimitCell::Quota(cell), Some(quota)) = (cell, limit.allowance.quota()) else {
                continue;
            };
            let mut most = cost.min(cell.remaining(quota.units));
            let mut wanted = most;
            for _ in 0..HALVES_MAX {
                if cell.quota().free() >= most {
                    break;
                }
                // A refusal that is remembered stands for all reports that come meanwhile.
                if cell.refused(clock::of_checks(), wanted).is_none() {
                    let (wake, woken) = oneshot::channel();
                    let ask = Ask::Want {
                        accounts: vec![limit.account.clone()],
                        cost: wanted,
                        wake: Some(wake),
                    };
                    let is_asked = self.asks.try_send(ask).is_ok();
                    let told = tokio::time::timeout_at(deadline, woken).await;
                    if !(is_asked && matches!(told, Ok(Ok(Told::LookAgain)))) {
                        return;
                    }
                }
                let here = cell.quota().free();
                if here < wanted {
                    most = wanted.saturating_sub(1);
                }
                wanted = here.saturating_add(most.saturating_sub(here).div_ceil(2));
            }
        }
    }

    /// Looks, and asks for what is lacking, until there is an answer or no time left. `take` is as for
    /// [`View::decide`], with the time and the rates that let this check pass.
    async fn wait<T>(
        &self,
        request: &CheckRequest<'_>,
        mode: Mode,
        take: impl Fn(&Purse, Mono, Passed) -> Result<T, Short>,
        otherwise: Otherwise,
    ) -> (Decision, Option<T>) {
        let (decision, cold, taken) = self.look(request, mode, |purse, now| {
            take(purse, now, Passed::default())
        });
        // Most calls end here: no deadline is computed for them.
        if cold.is_none() {
            return (decision, taken);
        }
        let (first, mut passes) = ((decision, cold), Passes::new(&self.asks));
        let waited = self.wait_for(first, request, (mode, otherwise), take, &mut passes);
        let (decision, taken) = waited.await;
        if decision.is_allowed() {
            passes.use_up();
        }
        (decision, taken)
    }

    /// The rest of [`Edge::wait`], where its first look lacked something.
    async fn wait_for<T>(
        &self,
        (mut decision, mut cold): (Decision, Option<Lacking>),
        request: &CheckRequest<'_>,
        (mode, otherwise): (Mode, Otherwise),
        take: impl Fn(&Purse, Mono, Passed) -> Result<T, Short>,
        passes: &mut Passes<'_>,
    ) -> (Decision, Option<T>) {
        let goes_on = otherwise != Otherwise::Refuse;
        if goes_on
            && (matches!(cold, Some(Lacking::Ready)) || self.is_in_vain(request, &decision.outcome))
            && let Some(decision) = self.go_on_or_wait(request, mode, otherwise).await
        {
            return (decision, None);
        }
        let deadline = Instant::now() + self.cold_deadline;
        let mut lacked = Passed::default();
        while let Some(lacking) = cold {
            // The rate whose issuer refused this check, and when it may come again.
            let mut too_fast = None;
            let woken = if matches!(lacking, Lacking::Ready) {
                // What was published may be older than what was looked at.
                tokio::time::sleep_until(deadline.min(Instant::now() + LOOK_AGAIN)).await;
                let mut status = self.status.clone();
                let changed = status.wait_for(|status| status.ready || is_over(status));
                let result = tokio::time::timeout_at(deadline, changed).await;
                matches!(result, Ok(Ok(status)) if status.ready)
            } else {
                let (wake, woken) = oneshot::channel();
                let asks_for = lacking.rate();
                if let Some((limit, _)) = asks_for {
                    lacked.add(limit);
                }
                let asked_at = clock::now();
                let outcome = self.ask(request, lacking, Some(wake));
                let told = tokio::time::timeout_at(deadline, woken).await;
                if matches!(told, Ok(Ok(Told::Busy))) {
                    self.view.count(decision.reason());
                    return (decision, None);
                }
                let is_refused = outcome.reason != Reason::Unavailable && asks_for.is_none();
                if is_refused && !matches!(told, Ok(Ok(_))) {
                    decision.outcome = outcome;
                    break;
                }
                match (&told, asks_for) {
                    (&Ok(Ok(Told::Passes(ask))), Some((limit, account))) => passes.add(Pass {
                        limit,
                        account,
                        ask,
                        asked_at,
                    }),
                    (&Ok(Ok(Told::TooFast(retry_ms))), Some((limit, _))) => {
                        too_fast = Some((limit, retry_ms));
                    }
                    _ => {}
                }
                match told {
                    // Whoever has a share has an answer of its own.
                    Ok(Ok(Told::Unanswered)) => outcome.reason == Reason::Unavailable,
                    told => matches!(told, Ok(Ok(_))),
                }
            };
            let passed = passes.valid(clock::now());
            let mode = match mode {
                Mode::Peek => Mode::Peek,
                Mode::Take | Mode::Again { .. } => Mode::Again { passed, lacked },
            };
            // Also when nobody woke it: it may be there by now.
            let taken;
            (decision, cold, taken) =
                self.look(request, mode, |purse, now| take(purse, now, passed));
            if let (Some(_), Some((limit, retry_ms))) = (&cold, too_fast) {
                decision.outcome.refuse_as_too_fast(limit, retry_ms);
                break;
            }
            match &cold {
                None => return (decision, taken),
                Some(lacking) if !woken => {
                    let waited = self.cold_deadline.saturating_sub(deadline - Instant::now());
                    tracing::debug!(?waited, %lacking, "a check was not served in time");
                    break;
                }
                Some(_) if goes_on && self.is_in_vain(request, &decision.outcome) => {
                    if let Some(decision) = self.go_on(request, mode, otherwise) {
                        return (decision, None);
                    }
                }
                Some(_) => {}
            }
        }
        if goes_on
            && decision.reason() == Reason::Unavailable
            && let Some(decision) = self.go_on_or_wait(request, mode, otherwise).await
        {
            return (decision, None);
        }
        self.view.count(decision.reason());
        (decision, None)
    }

    /// Whether a check has no answer of its own, and whom it would ask is silent.
    fn is_in_vain(&self, request: &CheckRequest<'_>, outcome: &Outcome) -> bool {
        outcome.reason == Reason::Unavailable
            && credential::slot(request.credential).is_some_and(|slot| self.view.is_silent(slot))
    }

    /// The decision of the caller's limits for when nobody can be asked.
    fn go_on(
        &self,
        request: &CheckRequest<'_>,
        mode: Mode,
        otherwise: Otherwise,
    ) -> Option<Decision> {
        let now = clock::of_checks();
        let principal = match otherwise {
            Otherwise::Refuse => None,
            Otherwise::GoOn => self.view.go_on(now, request, mode),
            Otherwise::Count => self.view.record(now, request, Reason::Emergency),
        }?;
        Some(self.on_purpose(now, principal, Reason::Emergency))
    }

    /// As [`Edge::go_on`], but waits until the check's caller is in the view: where it rested, and where the check names
    /// somebody within it, the driver needs no node for that.
    async fn go_on_or_wait(
        &self,
        request: &CheckRequest<'_>,
        mode: Mode,
        otherwise: Otherwise,
    ) -> Option<Decision> {
        let mut decision = self.go_on(request, mode, otherwise);
        // First the credential's caller, then the one within it.
        for _ in 0..2 {
            if decision.is_some() {
                break;
            }
            let (wake, woken) = oneshot::channel();
            if !self.bring(request, Some(wake)) {
                break;
            }
            // Also when nobody woke it: it may be there by now.
            let _ = tokio::time::timeout(self.cold_deadline, woken).await;
            decision = self.go_on(request, mode, otherwise);
        }
        decision
    }

    /// Has the driver bring a caller into the view whose checks could go on then; `false` where there is nobody to bring.
    fn bring(&self, request: &CheckRequest<'_>, wake: Option<Wake>) -> bool {
        let hash = self.view.hash(request.credential);
        let ask = if self.view.has(hash) {
            // It waits for no units: there is nobody to ask for them.
            let within = self.view.to_tell_apart(clock::of_checks(), request);
            within.map(|within| self.apart(request, within, 0, wake))
        } else {
            let presented = credential::parse(request.credential);
            return presented.is_some_and(|presented| self.rouse(hash, presented, wake));
        };
        // A full queue drops the ask.
        ask.is_some_and(|ask| self.asks.try_send(ask).is_ok())
    }

    /// Has the driver bring back who rests. Not where its queue is half full: whoever guesses credentials asks this, too, and
    /// is not to keep out others.
    fn rouse(&self, hash: credential::Hash, presented: Presented, wake: Option<Wake>) -> bool {
        let ask = Ask::Rouse {
            hash,
            presented,
            wake,
        };
        self.asks.capacity() > self.asks.max_capacity() / 2 && self.asks.try_send(ask).is_ok()
    }

    fn apart(
        &self,
        request: &CheckRequest<'_>,
        hash: credential::Hash,
        cost: Units,
        wake: Option<Wake>,
    ) -> Ask {
        let of = self.view.hash(request.credential);
        let within = (of, subject::named(request));
        Ask::Apart {
            hash,
            within,
            cost,
            wake,
        }
    }

    /// What was admitted although there were no units.
    fn on_purpose(&self, now: Mono, principal: Arc<Principal>, reason: Reason) -> Decision {
        let outcome = Outcome {
            retry_after_ms: None,
            ..self.outcome(reason)
        };
        Decision {
            outcome,
            principal: Some(principal),
            time: self.view.ledger_time(now),
        }
    }

    fn look<T>(
        &self,
        request: &CheckRequest<'_>,
        mode: Mode,
        take: impl FnOnce(&Purse, Mono) -> Result<T, Short>,
    ) -> (Decision, Option<Lacking>, Option<T>) {
        let now = clock::of_checks();
        let take = |purse: &Purse| take(purse, now);
        self.view
            .decide(now, request, mode, take, |answer, who, taken| {
                let cold = answer.cold.map(|cold| lacking(cold, answer, who, request));
                let decision = Decision {
                    outcome: answer.outcome,
                    principal: who.map(|purse| purse.handle().clone()),
                    time: self.view.ledger_time(now),
                };
                (decision, cold, taken)
            })
    }

    /// Asks the driver for what a check lacks; answers what to say to a check that does not wait. Never waits:
    /// a full queue drops the ask.
    #[cold]
    fn ask(&self, request: &CheckRequest<'_>, lacking: Lacking, wake: Option<Wake>) -> Outcome {
        let waits = wake.is_some();
        let (ask, answer) = match lacking {
            Lacking::Ready => {
                if !waits {
                    if let Some(decision) = self.go_on(request, Mode::Take, Otherwise::GoOn) {
                        return decision.outcome;
                    }
                    self.bring(request, None);
                }
                return self.counted(waits, self.outcome(Reason::Unavailable));
            }
            Lacking::Pace {
                account,
                cell,
                answer,
                ..
            } => {
                let cost = request.cost.units();
                if !waits && !cell.is_lack_news(clock::now(), cost) {
                    return self.meanwhile(request, answer.outcome);
                }
                (
                    Ask::Pace {
                        account,
                        cost,
                        wake,
                    },
                    answer,
                )
            }
            Lacking::Window { hash, answer } => (Ask::Window { hash, wake }, answer),
            Lacking::Apart { hash, answer } => {
                let cost = request.cost.units();
                (self.apart(request, hash, cost, wake), answer)
            }
            Lacking::Units { accounts, answer } => (
                Ask::Want {
                    accounts,
                    cost: request.cost.units(),
                    wake,
                },
                answer,
            ),
            Lacking::Principal { hash, answer } => {
                let Some(presented) = credential::parse(request.credential) else {
                    return self.counted(waits, self.outcome(Reason::CredentialInvalid));
                };
                let source = match request.source {
                    Some(source) => match self.view.sources.admit(clock::now(), source) {
                        Some(slot) => Some(slot),
                        None => {
                            // Strangers at its address do not keep out a caller that rests.
                            self.rouse(hash, presented, wake);
                            return self.counted(waits, self.view.throttled(&answer));
                        }
                    },
                    None => None,
                };
                let cost = request.cost.units();
                (
                    Ask::Resolve {
                        hash,
                        presented,
                        cost,
                        wake,
                        source,
                    },
                    answer,
                )
            }
        };
        if let Err(error) = self.asks.try_send(ask) {
            let (wake, source) = error.into_inner().into_asker();
            if let Some(source) = source {
                self.view.sources.pay_back(source);
            }
            let is_answered = answer.outcome.stale_ms.is_some_and(|ms| ms < ANSWERS_MS);
            if let Some(wake) = wake.filter(|_| is_answered) {
                // The one who waits for it is the caller.
                let _ = wake.send(Told::Busy);
            }
        }
        match waits {
            true => answer.outcome,
            false => self.meanwhile(request, answer.outcome),
        }
    }

    /// What becomes of a check that does not wait for what was asked.
    fn meanwhile(&self, request: &CheckRequest<'_>, outcome: Outcome) -> Outcome {
        if self.is_in_vain(request, &outcome)
            && let Some(decision) = self.go_on(request, Mode::Take, Otherwise::GoOn)
        {
            return decision.outcome;
        }
        self.counted(false, outcome)
    }

    fn counted(&self, waits: bool, outcome: Outcome) -> Outcome {
        if !waits {
            self.view.count(outcome.reason);
        }
        outcome
    }

    fn outcome(&self, reason: Reason) -> Outcome {
        Outcome {
            reason,
            retry_after_ms: Some(1000),
            revision: self.view.revision(),
            stale_ms: self.view.stale_ms(clock::now()),
            refused_by: None,
        }
    }

    /// Checks answered since the start, by reason.
    #[must_use]
    pub fn check_counts(&self) -> CheckCounts {
        self.view.counts.totals()
    }

    /// What the edge says about itself; at most 250 ms old, `ready` and `stale_ms` are of now.
    #[must_use]
    pub fn status(&self) -> Status {
        let now = clock::now();
        let mut status = self.status.borrow().clone();
        status.stale_ms = self.view.stale_ms(now);
        status.ready = self.view.is_ready(now);
        status.certificate_expires = self.tls.as_ref().map(Tls::expires);
        status
    }

    /// Waits until this edge has stopped for good and says why, and what to do; for ever while it has not, and
    /// when it is closed. It then refuses every check as `unavailable`: whoever runs it should end it.
    pub async fn failed(&self) -> String {
        let mut status = self.status.clone();
        let failed = |status: &Status| matches!(status.session, SessionState::Failed(_));
        if let Ok(status) = status.wait_for(failed).await
            && let SessionState::Failed(reason) = &status.session
        {
            return reason.clone();
        }
        // Nothing is published any more: it was closed.
        std::future::pending().await
    }

    /// Stops checks, hands in every unit, reports all use, ends the session; at most for `deadline`.
    /// Answers what was left, once the connections are closed and the journal is free for the next start.
    pub async fn close(&self, deadline: Duration) -> Left {
        let (done, left) = oneshot::channel();
        let nothing_known = Left {
            units: 0,
            reports: 0,
            closed: false,
        };
        if self.asks.send(Ask::Close { deadline, done }).await.is_err() {
            return nothing_known;
        }
        left.await.unwrap_or(nothing_known)
    }
}

/// A request that is under way: see [`Edge::hold`].
#[must_use = "dropped at once, it ends at once"]
pub struct Reservation {
    edge: Edge,
    /// Until it is settled.
    id: Option<ReservationId>,
    permits: Permits,
}

impl Reservation {
    /// As [`Edge::settle`].
    ///
    /// # Errors
    /// As there; its units stay reserved until its time is over then.
    pub fn settle(mut self, used: Units) -> Result<Units, SettleError> {
        let id = self.id.take().ok_or(SettleError::Unknown)?;
        self.edge.settle(id, Some(used))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Some(id) = self.id.take()
            && let Err(error) = self.edge.settle(id, None)
        {
            tracing::debug!(%id, %error, "a reservation had ended before its request");
        }
        let awaited = std::mem::take(&mut self.permits).release();
        self.edge.tell_released(awaited);
    }
}

/// What becomes of a check that nobody answers for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Otherwise {
    /// It is refused as unavailable.
    Refuse,
    /// Its limits say: see [`View::go_on`].
    GoOn,
    /// It has happened, and counts.
    Count,
}

/// What a check lacks, taken out of the view so that it can be asked for.
enum Lacking {
    Ready,
    Principal {
        hash: credential::Hash,
        answer: Answer,
    },
    Window {
        hash: credential::Hash,
        answer: Answer,
    },
    /// Whom the check names does not stand apart yet.
    Apart {
        hash: credential::Hash,
        answer: Answer,
    },
    /// A share of a rate or of permits, by its limit's place.
    Pace {
        limit: usize,
        account: AccountId,
        cell: ShareCell,
        answer: Answer,
    },
    Units {
        accounts: Vec<AccountId>,
        answer: Answer,
    },
}

impl Lacking {
    /// The rate that its issuer is asked for: its place in the plan, and its account.
    fn rate(&self) -> Option<(usize, AccountId)> {
        match self {
            Self::Pace { limit, account, .. } => Some((*limit, account.clone())),
            _ => None,
        }
    }
}

impl fmt::Display for Lacking {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ready => f.write_str("the edge is not ready"),
            Self::Principal { .. } => f.write_str("nobody said who this is"),
            Self::Window { .. } => f.write_str("a window began"),
            Self::Apart { .. } => f.write_str("nobody told this caller apart"),
            Self::Pace { account, .. } => write!(f, "no share of {account}"),
            Self::Units { accounts, .. } => write!(f, "no units of {accounts:?}"),
        }
    }
}

#[cold]
fn lacking(cold: Cold, answer: Answer, who: Option<&Purse>, request: &CheckRequest<'_>) -> Lacking {
    match (cold, who) {
        (Cold::NotReady, _) => Lacking::Ready,
        (Cold::Unknown(hash), _) => Lacking::Principal { hash, answer },
        (Cold::Over(hash), _) => Lacking::Window { hash, answer },
        (Cold::Apart(hash), _) => Lacking::Apart { hash, answer },
        (Cold::Short, Some(purse)) => Lacking::Units {
            accounts: purse.principal().short_of(request.cost.units()),
            answer,
        },
        (Cold::Paced(limit), Some(purse)) => match purse.principal().cells().nth(limit) {
            Some((PrincipalLimit { account, .. }, LimitCell::Share(cell))) => Lacking::Pace {
                limit,
                account: account.clone(),
                cell: cell.clone(),
                answer,
            },
            _ => Lacking::Ready,
        },
        (Cold::Short | Cold::Paced(_), None) => Lacking::Ready,
    }
}

fn is_over(status: &Status) -> bool {
    use crate::status::SessionState::{Closed, Failed, Open, Opening};
    match status.session {
        Failed(_) | Closed => true,
        Opening | Open { .. } => false,
    }
}

/// The journal and a start number that is on disk.
fn open_journal(
    path: &std::path::Path,
    cluster: &tollgate_core::account::Name,
    identity: &tollgate_core::account::Name,
    drawn: u64,
) -> Result<(Journal, Nonce), JournalError> {
    let mut journal = Journal::open(path, cluster, identity)?;
    let nonce = journal.kept().nonce.next_start(drawn);
    journal.append(&[JournalEntry::Start(nonce)])?;
    Ok((journal, nonce))
}
