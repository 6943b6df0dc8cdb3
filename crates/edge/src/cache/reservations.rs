//! [`Reservations`]: the open reservations.
//!
//! The table is bounded in total and per customer. A reservation that is not settled in time counts
//! in full, because its work may have been done, unless it asked for a refund. Reservations exist only in this process. If it
//! crashes, their units stay outstanding in the ledger, like all other units that it held.

use super::extra::Extra;
use crate::base::planted;
use crate::principal::credential::HashKeys;
use crate::principal::{Charge, Permits, Reserved};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tollgate_core::base::ids::{SessionId, Units};
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::{AccountId, Environment, Name};
use tollgate_core::model::tariff::Denied;

/// The most open reservations at one edge. Further ones are refused as `unavailable`. Checks that
/// run at the same moment can each exceed the bound by one.
pub const RESERVATIONS_MAX: usize = 100_000;
/// The most open reservations of one customer at one edge. The last quarter of the table is kept for
/// customers that have few, so it takes more than a thousand customers to fill it.
pub const RESERVATIONS_PER_CUSTOMER_MAX: usize = RESERVATIONS_MAX / 4;
/// While the table has fewer reservations than the first number, a customer may have the second.
const CUSTOMER_SHARES: [(usize, usize); 3] = [
    (RESERVATIONS_MAX / 4 * 3, RESERVATIONS_PER_CUSTOMER_MAX),
    (RESERVATIONS_MAX / 10 * 9, 500),
    (RESERVATIONS_MAX, 10),
];
/// The default lifetime of a reservation.
pub const RESERVATION_TTL: Duration = Duration::from_secs(60);
/// The longest lifetime of a reservation. It is bounded because a window's usage must be reported
/// before the ledger closes the window.
pub const RESERVATION_TTL_MAX: Duration = Duration::from_secs(15 * 60);

/// How many keys of its latest extensions a reservation remembers.
const EXTENSION_KEYS_MAX: usize = 32;
/// The first half of an id is a session if it is below this. Release 0.2.0 has a random number there.
const SESSIONS_END: u64 = 1 << 48;

/// How a reservation is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReserveOptions {
    /// How long it stays open. The default is [`RESERVATION_TTL`], and the maximum is
    /// [`RESERVATION_TTL_MAX`].
    pub ttl: Duration,
    /// If a quota has less left than the request wants, reserve what is left instead of refusing.
    /// The cost on `requests` shrinks only if the request has no other cost.
    pub partial: bool,
    /// If it expires, give its units back instead of counting them.
    pub refund_on_expiry: bool,
}

impl ReserveOptions {
    pub(crate) fn lasting(ttl: Duration) -> Self {
        Self {
            ttl,
            partial: false,
            refund_on_expiry: false,
        }
    }
}

impl Default for ReserveOptions {
    fn default() -> Self {
        Self::lasting(RESERVATION_TTL)
    }
}

/// Who ends a reservation.
#[derive(Clone, Copy)]
pub(crate) enum ReservationOwner {
    /// Whoever presents its id.
    Application(ReserveOptions),
    /// The guard of a running request, however long the response takes.
    InFlight,
}

/// The id of a reservation. It is unique across edges and restarts, and cannot be derived from other
/// ids. Whoever knows it can end the reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReservationId {
    /// The session of the edge that made it, or a random number if that has none.
    edge: u64,
    number: Number,
}

fn as_session(edge: u64) -> Option<SessionId> {
    (1..SESSIONS_END).contains(&edge).then_some(SessionId(edge))
}

impl ReservationId {
    /// The id that another edge has sent in these two parts.
    pub(crate) fn from_parts(session: SessionId, random: u64) -> Self {
        let number = Number {
            random,
            is_in_flight: false,
        };
        Self {
            edge: session.0,
            number,
        }
    }

    /// The session of the edge that made it, and its random half. It is `None` if other edges cannot
    /// reach the reservation.
    pub(crate) fn to_parts(self) -> Option<(SessionId, u64)> {
        let session = as_session(self.edge).filter(|_| !self.number.is_in_flight)?;
        Some((session, self.number.random))
    }
}

/// Identifies a reservation within its edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Number {
    random: u64,
    /// True for [`ReservationOwner::InFlight`]. An id that was parsed never has this, so no string names the
    /// reservation of a request that the proxy, the layer or Envoy is serving.
    is_in_flight: bool,
}

/// The error for a string that is not a reservation id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a reservation id must be the 32 hexadecimal digits that reserve returned")]
pub struct ReservationIdError;

impl fmt::Display for ReservationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:016x}", self.edge, self.number.random)
    }
}

impl FromStr for ReservationId {
    type Err = ReservationIdError;
    fn from_str(text: &str) -> Result<Self, ReservationIdError> {
        let part = |range| {
            let digits: Option<&str> = text.get(range);
            let digits = digits.filter(|text| text.bytes().all(|byte| byte.is_ascii_hexdigit()));
            digits.and_then(|digits| u64::from_str_radix(digits, 16).ok())
        };
        match (text.len(), part(0..16), part(16..32)) {
            (32, Some(edge), Some(random)) => Ok(Self::from_parts(SessionId(edge), random)),
            _ => Err(ReservationIdError),
        }
    }
}

/// Why a reservation could not be settled. The failed call has changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettleError {
    /// This edge has no open reservation with that id.
    #[error(
        "no such reservation at this edge: it was already settled or released, it expired and \
         counted in full, or another edge created it"
    )]
    Unknown,
    /// The usage is more than was reserved.
    #[error(
        "{found} units, but only {reserved} were reserved; settle those, and report the rest as \
         usage"
    )]
    Above {
        /// The usage that was given.
        found: Units,
        /// The units that were reserved.
        reserved: Units,
    },
}

/// Why a reservation could not be settled by meter or extended. The failed call has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReservationError {
    /// This edge has no open reservation with that id.
    #[error("{}", SettleError::Unknown)]
    Unknown,
    /// The costs name an unknown meter or exceed a bound.
    #[error(transparent)]
    Invalid(#[from] Denied),
    /// The quota with this name has too little left for the further units.
    #[error("the quota {0} has too little left")]
    QuotaExceeded(Name),
    /// The caller is no longer accepted, so its reservation can only be settled.
    #[error("the caller is refused as {0}")]
    Refused(crate::api::Reason),
    /// The further units did not arrive in time.
    #[error("the further units did not arrive in time; try again")]
    Unavailable,
}

/// The result of settling a reservation.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Settled {
    /// Units that count on `requests`.
    pub(crate) units: Units,
    /// The accounts on which a request is waiting for the released permits.
    pub(crate) awaited: Vec<AccountId>,
}

struct Open {
    held: Reserved,
    until: Mono,
    /// It cannot be extended beyond this, because the ledger will close its window.
    latest: Mono,
    refund_on_expiry: bool,
    /// The keys of its latest extensions, oldest first.
    extensions: VecDeque<u64>,
}

/// The moment that lies `ttl` after `from`, but no more than [`RESERVATION_TTL_MAX`].
fn after(from: Mono, ttl: Duration) -> Mono {
    let ms = ttl.min(RESERVATION_TTL_MAX).as_millis();
    from.plus_ms(u64::try_from(ms).unwrap_or(u64::MAX))
}

#[derive(Default)]
struct ReservationTable {
    /// How many numbers have been generated.
    last: u64,
    open: BTreeMap<ReservationId, Open>,
    by_end: BTreeSet<(Mono, ReservationId)>,
    /// The number of open reservations of each customer that has any.
    of_customer: BTreeMap<Name, usize>,
    /// See [`Reservations::overrun`].
    overrun: Units,
}

impl ReservationTable {
    fn has_room(&self, customer: &Name) -> bool {
        let count = self.of_customer.get(customer).copied().unwrap_or(0);
        let allows = |(total, share): &(usize, usize)| self.open.len() < *total && count < *share;
        CUSTOMER_SHARES.iter().any(allows)
    }

    fn insert(&mut self, id: ReservationId, open: Open) {
        self.by_end.insert((open.until, id));
        let customer = open.held.priced.principal.caller.customer.clone();
        *self.of_customer.entry(customer).or_default() += 1;
        self.open.insert(id, open);
    }

    fn remove(&mut self, id: ReservationId) -> Option<Open> {
        let open = self.open.remove(&id)?;
        self.by_end.remove(&(open.until, id));
        let customer = &open.held.priced.principal.caller.customer;
        match self.of_customer.get_mut(customer) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                self.of_customer.remove(customer);
            }
        }
        Some(open)
    }
}

/// The value at `index` of a sequence that cannot be predicted without the keys.
#[allow(
    clippy::cast_possible_truncation,
    reason = "one half is as good as the other"
)]
fn random(keys: &HashKeys, index: u64) -> u64 {
    // No string contains the byte 0xfe, so this never reveals the hash of a credential.
    keys.bits([[0xfe; 8], index.to_le_bytes()].as_flattened()) as u64
}

/// The open reservations of this edge, and the usage of those that have ended.
pub(crate) struct Reservations {
    keys: HashKeys,
    /// The first half of new ids.
    edge: AtomicU64,
    table: Mutex<ReservationTable>,
    pub(crate) extra: Extra,
}

impl Reservations {
    /// `keys` are the secret keys of this process, from which all ids are derived.
    pub(crate) fn new(keys: HashKeys) -> Self {
        Self {
            keys,
            edge: AtomicU64::new(random(&keys, 0) | SESSIONS_END),
            table: Mutex::default(),
            extra: Extra::default(),
        }
    }

    fn table(&self) -> MutexGuard<'_, ReservationTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes new ids name this session, so that other edges can pass calls about them on.
    pub(crate) fn set_session(&self, session: SessionId) {
        self.edge.store(session.0, Ordering::Relaxed);
    }

    /// The session that new ids name.
    pub(crate) fn session(&self) -> Option<SessionId> {
        as_session(self.edge.load(Ordering::Relaxed))
    }

    /// A random number that says nothing about any id.
    pub(crate) fn draw(&self) -> u64 {
        let mut table = self.table();
        table.last += 1;
        random(&self.keys, table.last)
    }

    /// The number of open reservations.
    pub(crate) fn count(&self) -> usize {
        self.table().open.len()
    }

    /// True if an application has yet to settle or release a reservation.
    pub(crate) fn awaits_application(&self) -> bool {
        self.table().open.keys().any(|id| !id.number.is_in_flight)
    }

    /// The live units that would be billed if every reservation expired now, by license and meter.
    pub(crate) fn billed_on_expiry(&self) -> BTreeMap<(Name, Name), Units> {
        let mut sums = BTreeMap::<_, Units>::new();
        for open in self.table().open.values() {
            let (priced, caller) = (&open.held.priced, &open.held.priced.principal.caller);
            if open.refund_on_expiry || caller.environment != Environment::Live {
                continue;
            }
            for (meter, units) in priced.named(&priced.full) {
                let sum = sums.entry((caller.license.clone(), meter)).or_default();
                *sum = sum.saturating_add(units);
            }
        }
        sums.retain(|_, units| *units > 0);
        sums
    }

    /// True if one more reservation of this customer may be added.
    pub(crate) fn has_room(&self, customer: &Name) -> bool {
        self.table().has_room(customer)
    }

    /// Keeps what a request holds until it is settled or expires. `window_ms` is the time until the
    /// first of its windows ends.
    pub(crate) fn add(
        &self,
        now: Mono,
        window_ms: u64,
        holder: ReservationOwner,
        held: Reserved,
    ) -> ReservationId {
        let (options, is_in_flight) = match holder {
            ReservationOwner::Application(options) => (options, false),
            ReservationOwner::InFlight => (ReserveOptions::lasting(RESERVATION_TTL_MAX), true),
        };
        let open = Open {
            held,
            until: after(now, options.ttl),
            latest: after(now.plus_ms(window_ms), RESERVATION_TTL_MAX),
            refund_on_expiry: options.refund_on_expiry,
            extensions: VecDeque::new(),
        };
        let mut table = self.table();
        let edge = self.edge.load(Ordering::Relaxed);
        let id = loop {
            table.last += 1;
            let number = Number {
                random: random(&self.keys, table.last),
                is_in_flight,
            };
            let id = ReservationId { edge, number };
            if !table.open.contains_key(&id) {
                break id;
            }
        };
        table.insert(id, open);
        id
    }

    /// Reads or changes what an open reservation holds. `None` if it is not open.
    pub(crate) fn with<R>(
        &self,
        id: ReservationId,
        with: impl FnOnce(&mut Reserved) -> R,
    ) -> Option<R> {
        let mut table = self.table();
        table.open.get_mut(&id).map(|open| with(&mut open.held))
    }

    /// True if an open reservation has had an extension with this key.
    pub(crate) fn has_extension(&self, id: ReservationId, key: u64) -> bool {
        let table = self.table();
        (table.open.get(&id)).is_some_and(|open| open.extensions.contains(&key))
    }

    /// Lets `grow` add units to an open reservation, unless it has had an extension with this key.
    /// Returns what the reservation costs afterwards.
    pub(crate) fn grow_once(
        &self,
        id: ReservationId,
        key: Option<u64>,
        grow: impl FnOnce(&mut Reserved) -> Result<(), ReservationError>,
    ) -> Result<Charge, ReservationError> {
        let mut table = self.table();
        let open = table.open.get_mut(&id).ok_or(ReservationError::Unknown)?;
        let former = open.held.priced.full;
        if key.is_some_and(|key| open.extensions.contains(&key)) {
            // Units may have been leased for this repeat while the first extension was running.
            open.held.trim(&former);
            return Ok(former);
        }
        grow(&mut open.held)?;
        open.extensions.extend(key);
        if open.extensions.len() > EXTENSION_KEYS_MAX {
            open.extensions.pop_front();
        }
        Ok(open.held.priced.full)
    }

    /// Lets an open reservation expire `ttl` from now. `None` if it is not open.
    pub(crate) fn prolong(&self, id: ReservationId, now: Mono, ttl: Duration) -> Option<()> {
        let mut table = self.table();
        let mut open = table.remove(id)?;
        open.until = after(now, ttl).min(open.latest);
        table.insert(id, open);
        Some(())
    }

    /// Ends a reservation with `used` units on `requests`, or with all reserved units if that is
    /// `None`. Other meters count as they were reserved.
    pub(crate) fn settle(
        &self,
        id: ReservationId,
        used: Option<Units>,
    ) -> Result<Settled, SettleError> {
        let full = self.with(id, |held| held.priced.full);
        let full = full.ok_or(SettleError::Unknown)?;
        let reserved = full.cost(0);
        let units = used.unwrap_or(reserved);
        if units > reserved {
            let found = units;
            return Err(SettleError::Above { found, reserved });
        }
        let used = full.map(|meter, cost| if meter == 0 { units } else { cost });
        let awaited = self.finish(id, &used).ok_or(SettleError::Unknown)?;
        Ok(Settled { units, awaited })
    }

    /// Ends a reservation with this usage, which may exceed what it holds. Returns the accounts on
    /// which a request is waiting for the released permits, or `None` if it is not open.
    pub(crate) fn finish(&self, id: ReservationId, used: &Charge) -> Option<Vec<AccountId>> {
        let mut table = self.table();
        let open = table.remove(id)?;
        Some(self.end(&table, open.held, used).release())
    }

    /// Takes the permits out of an open reservation. The caller of this function must release them.
    pub(crate) fn take_permits(&self, id: ReservationId) -> Permits {
        let permits = self.with(id, |held| std::mem::take(&mut held.permits));
        permits.unwrap_or_default()
    }

    /// The permits released so far because their reservation expired. Their requests may have
    /// continued.
    pub(crate) fn overrun(&self) -> Units {
        self.table().overrun
    }

    /// Ends the reservations that have expired by `now`, and returns how many counted in full.
    pub(crate) fn expire(&self, now: Mono) -> usize {
        let mut table = self.table();
        let mut count = 0;
        while let Some((until, id)) = table.by_end.first().copied()
            && until <= now
        {
            let Some(open) = table.remove(id) else {
                unreachable!("both tables have the same reservations");
            };
            let mut used = match open.refund_on_expiry {
                true => Charge::default(),
                false => open.held.priced.full,
            };
            planted!(expired_reservation_given_back, {
                used = Charge::default();
            });
            let permits = self.end(&table, open.held, &used);
            table.overrun += permits.count();
            // Waiting requests retry by themselves.
            permits.release();
            count += usize::from(!open.refund_on_expiry);
        }
        count
    }

    /// This runs under the table's lock, so that all usage is ready to report once the table is
    /// empty.
    fn end(&self, _: &MutexGuard<'_, ReservationTable>, held: Reserved, used: &Charge) -> Permits {
        let (priced, unleased, permits) = held.finish(used);
        self.extra
            .add(&priced.principal.caller, priced.admitted, used, &unleased);
        permits
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::principal::testing::{OWN, info, priced, principal};
    use crate::principal::{CachedPrincipal, ChargePolicy, Parts, Priced};
    use std::sync::Arc;
    use tollgate_core::quota::lessee::LesseeCell;

    fn hold(principal: &Arc<CachedPrincipal>, units: Units) -> Reserved {
        let full = priced(principal, units);
        principal
            .limits
            .charge(&full, ChargePolicy::Reserve)
            .unwrap();
        let (principal, route) = (principal.clone(), None);
        Reserved::new(
            Priced {
                admitted: Default::default(),
                credential: crate::principal::credential::Hash::LEAST,
                principal,
                route,
                full,
            },
            &full,
            (full, Mono(0)),
        )
    }

    fn lasting(ms: u64) -> ReservationOwner {
        ReservationOwner::Application(ReserveOptions::lasting(Duration::from_millis(ms)))
    }

    /// A caller with 10 units, of which 4 are reserved until 100 ms.
    fn reserved() -> (Reservations, Parts, ReservationId) {
        let (principal, parts) = principal(&info("k1", &[(OWN, "requests")]));
        parts.accounts[0].1.deposit(10);
        let reservations = Reservations::new(HashKeys::new((1, 2)));
        let id = reservations.add(Mono(40), 0, lasting(60), hold(&principal, 4));
        (reservations, parts, id)
    }

    fn used(reservations: &Reservations) -> Vec<Units> {
        let sums = reservations.extra.take();
        sums.values()
            .flat_map(|it| it.1.values())
            .map(|it| it.units)
            .collect()
    }

    #[test]
    fn a_reservation_counts_once_with_what_it_came_to() {
        let (reservations, parts, id) = reserved();
        let cell = &parts.accounts[0].1;
        assert_eq!(
            (cell.free(), cell.used()),
            (6, 0),
            "what is held is not used"
        );
        let above = SettleError::Above {
            found: 5,
            reserved: 4,
        };
        assert_eq!(reservations.settle(id, Some(5)), Err(above));
        assert_eq!(
            reservations
                .settle(id, Some(3))
                .map(|settled| settled.units),
            Ok(3)
        );
        assert_eq!((cell.free(), cell.used()), (7, 3));
        assert_eq!(used(&reservations), [3]);
        assert_eq!(reservations.settle(id, Some(3)), Err(SettleError::Unknown));
        assert!(used(&reservations).is_empty());
    }

    #[test]
    fn one_that_nobody_settles_counts_in_full_when_its_time_is_over() {
        let (reservations, parts, id) = reserved();
        assert_eq!(reservations.expire(Mono(99)), 0);
        assert_eq!(reservations.expire(Mono(100)), 1);
        assert_eq!(parts.accounts[0].1.used(), 4);
        assert_eq!(used(&reservations), [4]);
        assert_eq!(reservations.settle(id, Some(0)), Err(SettleError::Unknown));
        assert_eq!(reservations.count(), 0);
    }

    #[test]
    fn a_shutdown_knows_what_it_waits_for_and_what_it_would_bill() {
        let (reservations, _, id) = reserved();
        let principal = principal(&info("k1", &[])).0;
        let refunded = ReservationOwner::Application(ReserveOptions {
            refund_on_expiry: true,
            ..ReserveOptions::default()
        });
        let refunded = reservations.add(Mono(0), 0, refunded, hold(&principal, 100));
        reservations.add(Mono(0), 0, ReservationOwner::InFlight, hold(&principal, 1));
        assert_eq!(reservations.billed_on_expiry().values().sum::<Units>(), 5);
        for id in [id, refunded] {
            assert!(reservations.awaits_application());
            reservations.settle(id, Some(0)).unwrap();
        }
        // The listener of a request in flight waits for it.
        assert!(!reservations.awaits_application());
    }

    #[test]
    fn usage_above_the_reservation_takes_what_is_there_and_counts_the_rest_as_unleased() {
        let (reservations, parts, id) = reserved();
        let full = reservations.with(id, |held| held.priced.full).unwrap();
        reservations.finish(id, &full.map(|_, _| 13)).unwrap();
        let (cell, sums) = (&parts.accounts[0].1, reservations.extra.take());
        assert_eq!((cell.free(), cell.used()), (0, 10));
        let sums: Vec<_> = sums
            .values()
            .flat_map(|it| it.1.values())
            .map(|it| (it.units, it.unleased[&0]))
            .collect();
        assert_eq!(sums, [(13, 3)]);
    }

    #[test]
    fn a_reservation_is_prolonged_only_while_its_window_can_be_reported() {
        let (reservations, _, id) = reserved();
        let latest = after(Mono(40), RESERVATION_TTL_MAX);
        reservations
            .prolong(id, Mono(90), RESERVATION_TTL_MAX)
            .unwrap();
        assert_eq!(reservations.expire(Mono(latest.0 - 1)), 0);
        assert_eq!(reservations.expire(latest), 1);
    }

    #[test]
    fn names_are_read_as_they_are_written_and_not_of_other_edges() {
        let (reservations, _, id) = reserved();
        assert_eq!(id.to_string().parse(), Ok(id));
        for wrong in ["", "7", &"g".repeat(32), &"é".repeat(16), &"+1".repeat(16)] {
            assert_eq!(
                wrong.parse::<ReservationId>(),
                Err(ReservationIdError),
                "{wrong}"
            );
        }
        let others = ReservationId { edge: 8, ..id };
        assert_eq!(reservations.settle(others, None), Err(SettleError::Unknown));
    }

    #[test]
    fn no_string_names_the_reservation_of_a_request_in_flight() {
        let reservations = Reservations::new(HashKeys::new((1, 2)));
        let held = hold(&principal(&info("k1", &[])).0, 1);
        let id = reservations.add(Mono(0), 0, ReservationOwner::InFlight, held);
        let parsed = id.to_string().parse().unwrap();
        assert_eq!(reservations.settle(parsed, None), Err(SettleError::Unknown));
        assert_eq!(reservations.finish(parsed, &Charge::default()), None);
        assert_eq!(reservations.prolong(parsed, Mono(0), Duration::ZERO), None);
        assert!(reservations.settle(id, None).is_ok());
    }

    #[test]
    fn it_takes_a_thousand_customers_to_fill_the_table() {
        let reservations = Reservations::new(HashKeys::new((1, 2)));
        // Reserves all that a customer may, and returns how many that was.
        let fill = |customer: u64| {
            let mut info = info("k1", &[]);
            info.customer = Name::new(&format!("c{customer}")).unwrap();
            let (principal, before) = (principal(&info).0, reservations.count());
            while reservations.has_room(&info.customer) {
                reservations.add(Mono(customer), 0, lasting(1), hold(&principal, 1));
            }
            reservations.count() - before
        };
        let got: Vec<_> = (0..).map(fill).take_while(|count| *count > 0).collect();
        let runs = got.chunk_by(|a, b| a == b).map(|run| (run.len(), run[0]));
        assert_eq!(
            runs.collect::<Vec<_>>(),
            [(3, RESERVATIONS_PER_CUSTOMER_MAX), (30, 500), (1000, 10)]
        );
        assert_eq!(reservations.count(), RESERVATIONS_MAX);
        // The first customer's reservations expire.
        assert_eq!(reservations.expire(Mono(1)), RESERVATIONS_PER_CUSTOMER_MAX);
        assert_eq!((fill(1), fill(0)), (0, 500));
        reservations.expire(Mono(2000));
        assert!(reservations.table().of_customer.is_empty());
    }
}
