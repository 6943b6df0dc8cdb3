//! [`ShareCell`]: this edge's share of a rate or of a concurrency limit.
//!
//! A share is valid only while the edge is in contact with its issuer. Each slot has a table of
//! deadlines ([`SlotContacts`]), and each share points to one of them, so a keepalive extends all
//! shares at once. The cell also caches the issuer's last refusal. The issuer and the core's sharer
//! decide the size of shares.

mod estimate;

use super::balance::Balance;
use super::no_room::NoRoomMark;
use crate::base::clock;
use estimate::Rest;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use tollgate_core::base::ids::Units;
use tollgate_core::base::time::Mono;
use tollgate_core::model::catalog::Pace;
use tollgate_core::model::share::{CONTACT_TTL_MS, Share};
use tollgate_core::shares::sharer::{Deadline, Refused, SharerCell};
use tollgate_counters::{Contacts, PLACES, PermitRef, Place, RateRef, RateShort};

/// How often checks that do not wait tell the driver that an account lacks units, in ms. All
/// callers share the driver's queue, and one thread can refuse checks faster than the driver reads
/// it.
pub(crate) const LACK_NEWS_MS: u64 = 50;

/// How long a rate that no caller refers to stays open because it was refused. A retry then asks that
/// rate first, and takes nothing from the others.
const REFUSAL_KEPT_MS: u64 = 60_000;

pub(crate) const NS_PER_MS: u64 = 1_000_000;
const CONTACT_TTL_NS: u64 = CONTACT_TTL_MS * NS_PER_MS;

/// The deadlines of the shares of one slot.
#[derive(Debug)]
pub(crate) struct SlotContacts {
    table: Contacts,
    /// A bit for each place that is in use.
    taken: Mutex<u64>,
    /// True once any rate of the slot has had a debt or a credit. Until then checks look for none.
    has_balances: AtomicBool,
}

const _: () = assert!(PLACES == u64::BITS as usize);

impl SlotContacts {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            table: Contacts::new(),
            taken: Mutex::new(0),
            has_balances: AtomicBool::new(false),
        })
    }

    #[inline]
    pub(crate) fn has_balances(&self) -> bool {
        self.has_balances.load(Ordering::Relaxed)
    }

    pub(crate) fn table(&self) -> &Contacts {
        &self.table
    }

    /// Allocates an unused place. There are far more places than simultaneous contacts.
    fn take(&self) -> Option<Place> {
        let mut taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        let free = usize::try_from(taken.trailing_ones()).unwrap_or(PLACES);
        let place = Place::new(free)?;
        *taken |= 1 << free;
        Some(place)
    }

    fn give_back(&self, place: Place) {
        self.table.clear(place);
        let mut taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        *taken &= !(1 << place.number());
    }
}

/// The [`Deadline`] of all shares of one contact in one slot.
#[derive(Clone, Debug)]
pub(crate) struct End(Arc<EndInner>);

#[derive(Debug)]
struct EndInner {
    until: AtomicU64,
    /// Its place in the slot's table, allocated when the first share uses it.
    place: OnceLock<(Arc<SlotContacts>, Option<Place>)>,
}

impl Drop for EndInner {
    fn drop(&mut self) {
        // The sharer has dropped the deadline, so no cell refers to its place.
        if let Some((contacts, Some(place))) = self.place.get() {
            contacts.give_back(*place);
        }
    }
}

impl End {
    /// The deadline's place in the table of its slot.
    fn place(&self, contacts: &Arc<SlotContacts>) -> Option<Place> {
        let stands = || (contacts.clone(), contacts.take());
        let (_, place) = self.0.place.get_or_init(stands);
        self.tell();
        *place
    }

    fn tell(&self) {
        if let Some((contacts, Some(place))) = self.0.place.get() {
            let until_ns = self.until().0.saturating_mul(NS_PER_MS);
            let sent_ns = until_ns.saturating_sub(CONTACT_TTL_NS);
            contacts.table.extend(*place, sent_ns, CONTACT_TTL_NS);
        }
    }
}

impl Deadline for End {
    fn new(until: Mono) -> Self {
        Self(Arc::new(EndInner {
            until: AtomicU64::new(until.0),
            place: OnceLock::new(),
        }))
    }

    fn extend(&self, until: Mono) {
        self.0.until.fetch_max(until.0, Ordering::Relaxed);
        self.tell();
    }

    fn until(&self) -> Mono {
        Mono(self.0.until.load(Ordering::Relaxed))
    }
}

/// The cell of one rate or concurrency limit. Clones share the cell.
#[derive(Clone, Debug)]
pub(crate) struct ShareCell {
    units: ShareCounter,
    contacts: Arc<SlotContacts>,
    word: Arc<ShareVerdict>,
}

/// The counter of a share.
#[derive(Clone, Debug)]
pub(crate) enum ShareCounter {
    Rate(RateRef),
    Permits(PermitRef),
}

/// The state that checks and the driver exchange about a share.
#[derive(Debug, Default)]
struct ShareVerdict {
    /// The units of checks that found too little in the share.
    lacked: AtomicU64,
    /// Until this time in ms, checks that do not wait and cost at most `told_cost` are not reported
    /// to the driver.
    told_until: AtomicU64,
    told_cost: AtomicU64,
    /// Until this time in ms, checks that cost at least `refused_cost` need not ask the issuer. It
    /// will have the units at `comes_at`. The driver writes all three.
    refused_until: AtomicU64,
    refused_cost: AtomicU64,
    comes_at: AtomicU64,
    /// Since when checks have waited without success, in ms, or 0. Only the driver uses it.
    vain_since: AtomicU64,
    /// True if a request is waiting for permits. The driver writes it.
    awaited: AtomicBool,
    /// True if `balance` may have a debt or a credit. It is written under that lock.
    is_uneven: AtomicBool,
    /// This is created by the first reservation or report on a rate.
    balance: OnceLock<Box<Mutex<Balance>>>,
    /// What the issuer and the other edges have of the limit.
    rest: Mutex<Rest>,
    /// True once an estimate of the whole limit has been read.
    is_shown: AtomicBool,
    /// The permits that were in use when the driver last looked.
    seen_in_use: AtomicU64,
    no_room: NoRoomMark,
}

impl ShareCell {
    /// Wraps an unused counter.
    pub(crate) fn new(units: ShareCounter, contacts: Arc<SlotContacts>) -> Self {
        Self {
            units,
            contacts,
            word: Arc::default(),
        }
    }

    pub(crate) fn units(&self) -> &ShareCounter {
        &self.units
    }

    pub(crate) fn is_of_permits(&self) -> bool {
        matches!(self.units, ShareCounter::Permits(_))
    }

    /// True if this is the only reference to the cell.
    pub(crate) fn is_unshared(&self) -> bool {
        Arc::strong_count(&self.word) == 1
    }

    pub(crate) fn no_room(&self) -> &NoRoomMark {
        &self.word.no_room
    }

    /// True if the issuer's last refusal still says something: it is recent, and the units have not come yet.
    pub(crate) fn is_exhausted(&self, now: Mono) -> bool {
        let until = Mono(self.word.refused_until.load(Ordering::Relaxed));
        now < self
            .issuer_has_at(Units::MAX)
            .min(until.plus_ms(REFUSAL_KEPT_MS))
    }

    /// Counts the demand of a check that found too little.
    pub(crate) fn note_lack(&self, units: Units) {
        self.word.lacked.fetch_add(units, Ordering::Relaxed);
    }

    /// True if the driver should be told about a check that lacks units and does not wait. See
    /// [`LACK_NEWS_MS`].
    pub(crate) fn is_lack_news(&self, now: Mono, cost: Units) -> bool {
        // ORDERING: Relaxed. After a race, the driver hears of one check more, or a little later.
        let word = &self.word;
        let is_news = now.0 >= word.told_until.load(Ordering::Relaxed)
            || cost > word.told_cost.load(Ordering::Relaxed);
        if is_news {
            word.told_cost.store(cost, Ordering::Relaxed);
            word.told_until
                .store(now.plus_ms(LACK_NEWS_MS).0, Ordering::Relaxed);
        }
        is_news
    }

    /// Caches a refusal by the issuer.
    pub(crate) fn refuse(&self, refused: Refused) {
        // ORDERING: Relaxed. A check that sees parts of two refusals at worst asks once too often,
        // or waits for an answer that is already known.
        let word = &self.word;
        word.refused_cost.store(refused.cost, Ordering::Relaxed);
        word.comes_at.store(refused.comes_at.0, Ordering::Relaxed);
        word.refused_until.store(refused.until.0, Ordering::Relaxed);
    }

    /// Notes that a check waited without success. Returns for how many ms that has been happening.
    pub(crate) fn note_vain(&self, now: Mono) -> u64 {
        let since = self.word.vain_since.load(Ordering::Relaxed);
        if since == 0 {
            self.word.vain_since.store(now.0, Ordering::Relaxed);
            return 0;
        }
        now.since_ms(Mono(since))
    }

    /// Notes that something arrived, so that checks may wait again.
    pub(crate) fn note_change(&self) {
        self.word.vain_since.store(0, Ordering::Relaxed);
    }

    /// True if a request is waiting for permits to be released.
    pub(crate) fn is_awaited(&self) -> bool {
        self.word.awaited.load(Ordering::Relaxed)
    }

    pub(crate) fn set_awaited(&self, is_awaited: bool) {
        self.word.awaited.store(is_awaited, Ordering::Relaxed);
    }

    /// If a cached refusal covers `cost`, returns the ms until the issuer has enough.
    pub(crate) fn refused_for_ms(&self, now: Mono, cost: Units) -> Option<u64> {
        let word = &self.word;
        let refused_cost = word.refused_cost.load(Ordering::Relaxed);
        if now.0 >= word.refused_until.load(Ordering::Relaxed) || cost < refused_cost {
            return None;
        }
        let wait_ms = Mono(word.comes_at.load(Ordering::Relaxed)).since_ms(now);
        // A check that costs more than the refused one may have to wait longer.
        let is_larger = cost > refused_cost && !self.is_of_permits();
        let expected_ms = is_larger.then(|| self.expected_wait_ms(cost)).flatten();
        Some(wait_ms.max(expected_ms.unwrap_or(0)))
    }

    /// When the issuer will have `cost` units according to its last refusal, which may have
    /// expired.
    pub(crate) fn issuer_has_at(&self, cost: Units) -> Mono {
        let is_meant = cost >= self.word.refused_cost.load(Ordering::Relaxed);
        Mono(if is_meant {
            self.word.comes_at.load(Ordering::Relaxed)
        } else {
            0
        })
    }

    /// The ms until the local share of a rate has `units`, or `None` if it never will.
    pub(crate) fn comes_in_ms(&self, units: Units) -> Option<u64> {
        let ShareCounter::Rate(cell) = &self.units else {
            return None;
        };
        if let Some(wait_ms) = self.debt_wait_ms(units) {
            return wait_ms;
        }
        match cell.try_take(self.contacts.table(), clock::nanos(), units) {
            Ok(in_hand) => {
                cell.put_back(in_hand, clock::nanos);
                Some(0)
            }
            Err(short) => wait_ms(short),
        }
    }

    /// The whole units or permits that a check could take now.
    pub(crate) fn level(&self) -> Units {
        match &self.units {
            // With a late clock, the most recent unit would be missing.
            ShareCounter::Rate(cell) => {
                let both = self.if_uneven(|now, balance| (balance.credit(now), balance.debt(now)));
                let (credit, debt) = both.unwrap_or_default();
                let level = cell.read(clock::nanos()).level;
                level.saturating_add(credit).saturating_sub(debt)
            }
            ShareCounter::Permits(cell) => {
                let seen = cell.read();
                seen.cap.saturating_sub(seen.in_use)
            }
        }
    }
}

/// The debt and the credit of a rate.
impl ShareCell {
    /// Creates the balance, unless it exists.
    pub(crate) fn open_balance(&self, pace: Pace) {
        let new = || Box::new(Mutex::new(Balance::new(pace)));
        self.word.balance.get_or_init(new);
    }

    /// Reads or changes the balance, if it is open. Then repays what the share can of its debt.
    pub(crate) fn with_balance<R>(&self, with: impl FnOnce(Mono, &mut Balance) -> R) -> Option<R> {
        let balance = self.word.balance.get()?;
        let mut balance = balance.lock().unwrap_or_else(PoisonError::into_inner);
        let now = clock::now();
        let result = with(now, &mut balance);
        let repaid = self.take_up_to(balance.debt(now));
        balance.repay(repaid);
        // ORDERING: Relaxed. A check that misses a new debt is one that came just before it.
        let is_uneven = balance.debt(now) > 0 || balance.credit(now) > 0;
        self.word.is_uneven.store(is_uneven, Ordering::Relaxed);
        if is_uneven && !self.contacts.has_balances() {
            self.contacts.has_balances.store(true, Ordering::Relaxed);
        }
        Some(result)
    }

    /// Works like [`Self::with_balance`], but takes no lock if there is no debt and no credit.
    pub(crate) fn if_uneven<R>(&self, with: impl FnOnce(Mono, &mut Balance) -> R) -> Option<R> {
        let is_uneven = self.word.is_uneven.load(Ordering::Relaxed);
        is_uneven.then(|| self.with_balance(with))?
    }

    /// Repays what the share can of the debt, and returns the rest.
    pub(crate) fn debt(&self) -> Units {
        self.if_uneven(|_, _| ());
        self.if_uneven(|now, balance| balance.debt(now))
            .unwrap_or(0)
    }

    /// If a debt stands in the way of a check, returns the ms until the rate has caught up. That
    /// time is `None` without a share, because only the issuer can tell then.
    pub(crate) fn debt_wait_ms(&self, cost: Units) -> Option<Option<u64>> {
        let (ShareCounter::Rate(cell), 1..) = (&self.units, self.debt()) else {
            return None;
        };
        let now_ns = clock::nanos();
        let is_void = matches!(
            cell.try_take(self.contacts.table(), now_ns, Units::MAX),
            Err(RateShort::Void)
        );
        let wait_ms = self.if_uneven(|now, balance| balance.wait_ms(now, cost))?;
        Some((!is_void).then_some(wait_ms))
    }

    /// Gives back units that were taken at `taken_at` or later, and forgets the cached refusal.
    pub(crate) fn give_back(&self, units: Units, taken_at: Mono) {
        self.with_balance(|now, balance| balance.give_back(now, units, taken_at));
        self.word.refused_until.store(0, Ordering::Relaxed);
    }

    /// Forgets the cached refusal, because the issuer has refilled the bucket. A reset also ends the debt.
    pub(crate) fn note_refill(&self, is_reset: bool) {
        self.word.refused_until.store(0, Ordering::Relaxed);
        self.word.comes_at.store(0, Ordering::Relaxed);
        if is_reset {
            self.if_uneven(|now, balance| balance.repay(balance.debt(now)));
            self.tell_rest(clock::now(), u64::MAX);
        }
    }

    /// Takes as many of `units` as the share of a rate has, and returns how many that were.
    fn take_up_to(&self, units: Units) -> Units {
        let (ShareCounter::Rate(cell), 1..) = (&self.units, units) else {
            return 0;
        };
        let now_ns = clock::nanos();
        let units = units.min(cell.read(now_ns).level);
        let Ok(in_hand) = cell.try_take(self.contacts.table(), now_ns, units) else {
            return 0;
        };
        cell.commit(in_hand);
        units
    }
}

/// The ms until a share has enough, or `None` if it never will.
pub(crate) fn wait_ms(short: RateShort) -> Option<u64> {
    match short {
        RateShort::Wait { wait_ns } => Some(wait_ns.div_ceil(NS_PER_MS)),
        RateShort::Never { .. } | RateShort::Void => None,
    }
}

impl SharerCell for ShareCell {
    type Deadline = End;

    fn replace(&self, _: Mono, share: Share, brings: Units, end: &End) -> Units {
        let Some(contact) = end.place(&self.contacts) else {
            // The table is full. A share without a deadline must not be used.
            self.void();
            return 0;
        };
        match &self.units {
            ShareCounter::Rate(cell) => {
                let local = tollgate_counters::CellShare {
                    refill: share.refill.units_per_hour(),
                    cap: share.cap,
                    contact,
                };
                // The lock keeps an estimate from missing the units that move.
                let mut rest = self.rest();
                let surrendered = cell.replace(self.contacts.table(), clock::nanos, &local, brings);
                rest.follow_share(share, brings, surrendered);
                surrendered
            }
            ShareCounter::Permits(cell) => {
                cell.grant(contact, share.cap);
                0
            }
        }
    }

    fn void(&self) {
        match &self.units {
            ShareCounter::Rate(cell) => {
                cell.void();
                self.rest().follow_share(Share::NONE, 0, 0);
            }
            ShareCounter::Permits(cell) => {
                cell.void();
            }
        }
    }

    fn covers(&self, cost: Units) -> bool {
        matches!(&self.units, ShareCounter::Rate(cell) if cell.read(clock::nanos()).level >= cost)
            && self.debt() == 0
    }

    fn wanted(&self) -> Units {
        let lacked = self.word.lacked.load(Ordering::Relaxed);
        match &self.units {
            ShareCounter::Rate(cell) => cell.taken().wrapping_add(lacked),
            ShareCounter::Permits(_) => lacked,
        }
    }

    fn in_use(&self) -> Option<Units> {
        match &self.units {
            ShareCounter::Rate(_) => None,
            ShareCounter::Permits(cell) => Some(cell.read().in_use),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use tollgate_core::model::rate::Rate;
    use tollgate_counters::LimitBlock;

    fn take(cell: &ShareCell, cost: u64) -> bool {
        let (contacts, now_ns) = (cell.contacts.table(), clock::nanos());
        match &cell.units {
            ShareCounter::Rate(rate) => {
                let taken = rate.try_take(contacts, now_ns, cost);
                taken.map(|in_hand| rate.commit(in_hand)).is_ok()
            }
            ShareCounter::Permits(permits) => permits.try_take(contacts, now_ns, cost).is_ok(),
        }
    }

    #[test]
    fn permits_in_use_stay_so_when_their_contact_ends() {
        let permits = ShareCounter::Permits(Arc::new(LimitBlock::new()).into());
        let cell = ShareCell::new(permits, SlotContacts::new());
        let share = |cap| Share {
            refill: Rate::ZERO,
            cap,
        };
        let now = clock::now();
        let end = End::new(now.plus_ms(CONTACT_TTL_MS));
        cell.replace(now, share(3), 0, &end);
        assert!(take(&cell, 2) && !take(&cell, 2));
        assert_eq!((cell.in_use(), cell.level()), (Some(2), 1));
        cell.void();
        assert!(!take(&cell, 1));
        assert_eq!((cell.in_use(), cell.level()), (Some(2), 0));
    }

    #[test]
    fn a_share_lives_as_long_as_its_deadline_and_a_place_is_used_again_from_nothing() {
        let contacts = SlotContacts::new();
        let rate = RateRef::new(Arc::new(LimitBlock::new()), 0).unwrap();
        let cell = ShareCell::new(ShareCounter::Rate(rate), contacts);
        let share = Share {
            refill: Rate::per_hour(3600).unwrap(),
            cap: 3,
        };
        let now = clock::now();
        let end = End::new(now.plus_ms(CONTACT_TTL_MS));
        cell.replace(now, share, 3, &end);
        assert!(take(&cell, 2) && !take(&cell, 2));
        assert_eq!((cell.wanted(), cell.level()), (2, 1));
        cell.void();
        assert!(!take(&cell, 1));
        drop(end);
        // The place was released with a deadline far in the future.
        let over = End::new(Mono(now.0 - 1));
        cell.replace(now, share, 3, &over);
        assert!(!take(&cell, 1), "it ended before it was granted");
        over.extend(now.plus_ms(CONTACT_TTL_MS));
        cell.replace(now, share, 1, &over);
        assert!(take(&cell, 1));
    }
}
