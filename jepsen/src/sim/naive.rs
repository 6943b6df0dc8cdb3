//! The observer's reference ledger: a second implementation of the ledger rules in
//! `docs/internals/protocol.md`, written with plain maps.
//!
//! It shares only the command and reply types with the core. It replays the committed log and
//! predicts every reply and every changed row. It also keeps what only a checker needs: the highest
//! limit ever in force, every settled unit and every applied report.

use super::bookings::Bookings;
use super::books::{Balance, Books};
use super::calendar::{Calendar, Counter};
use super::catalog;
use super::former::{self, Admission, Terms};
use super::meters::Meters;
use super::parts::{Parts, Switched};
use super::refunds::Refunds;
use std::collections::{BTreeMap, BTreeSet};
use tollgate_core::base::ids::{Boot, Epoch, NodeId, Nonce, Seq, SessionId, Slot};
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::account::{AccountId, Name};
use tollgate_core::model::window::Window;
use tollgate_core::protocol::admin::{AdminCommand, Change, Item};
use tollgate_core::protocol::command::{
    Assign, AssignReply, CloseSession, Command, Entry, LineOutcome, OpenNode, OpenNodeReply,
    OpenSession, OpenSessionReply, Position, PositionOutcome, PositionReply, Reply, Report,
    ReportReply, SpentLine,
};
use tollgate_core::protocol::losses::LossLine;
use tollgate_core::protocol::report_date::ReportDate;

/// Units of a window can be had from so long before it begins …
pub(super) const EARLY_MS: u64 = 60_000;
/// … until so long after it ended.
const LATE_MS: u64 = 10_000;
/// How long a row with late use stays.
const ADJUSTMENT_KEPT_MS: u64 = 35 * 24 * 3_600_000;
/// So long after its end its count is final, and what is out lapses. Its row stays for as long again as it lasted.
const GRACE_MS: u64 = 3_600_000;

/// The row of an account, as it must be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct NaiveRow {
    pub(super) settled: u64,
    pub(super) out: u64,
    pub(super) excess: u64,
    pub(super) epoch: u64,
    pub(super) acquired: u64,
    pub(super) returned: u64,
    /// The epoch before, and what was acquired and came back under it: its issuer may bring more.
    pub(super) former: (u64, u64, u64),
    /// When its window ends; `u64::MAX` where it has no end.
    pub(super) ends: u64,
    /// The count of its window is final: what is reported now is late.
    pub(super) closed: bool,
    pub(super) late: u64,
}

impl NaiveRow {
    /// A row made at a moment, for an account that counts this.
    fn new(counter: Option<Counter>, time: u64) -> Self {
        let ends = counter.map_or(u64::MAX, |counter| counter.span.1);
        Self {
            ends,
            closed: time >= ends.saturating_add(GRACE_MS),
            ..Self::default()
        }
    }
}

/// Whether units of a window can be had at a moment.
fn can_be_had(counter: &Counter, time: u64) -> bool {
    let (begins, ends) = counter.span;
    time + EARLY_MS >= begins && time < ends.saturating_add(LATE_MS)
}

/// When the row of a window goes.
pub(super) fn goes_at(counter: &Counter) -> u64 {
    let (begins, ends) = counter.span;
    ends.saturating_add(GRACE_MS).saturating_add(ends - begins)
}

/// A session, with every report that was applied.
#[derive(Clone, Debug)]
pub(super) struct NaiveSession {
    identity: String,
    boot: Boot,
    nonce: Nonce,
    pub(super) reports: Vec<Vec<SpentLine>>,
    hashes: Vec<u64>,
    closed: bool,
}

/// What an entry must do.
#[derive(Clone, Debug, Default)]
pub(super) struct Expected {
    /// One per command; `None` where the observer has no opinion.
    pub(super) replies: Vec<Option<Reply>>,
    /// Rows touched, as they are afterwards; `None` where one is gone.
    pub(super) rows: Vec<(AccountId, Option<NaiveRow>)>,
    /// How many rows there are.
    pub(super) count: usize,
    pub(super) balance: Balance,
}

/// The reference ledger, which predicts the replies and rows of the real one.
#[derive(Default)]
pub(super) struct Naive {
    pub(super) rows: BTreeMap<AccountId, NaiveRow>,
    calendar: Calendar,
    /// The numbers in force.
    limits: BTreeMap<(usize, usize), u64>,
    /// What switches of plans made of windows.
    pub(super) parts: Parts,
    /// The last plan that was stated for each customer.
    plans: BTreeMap<usize, Item>,
    /// When each customer got its license, or 0 if the ledger kept no history then.
    created: BTreeMap<usize, u64>,
    /// Every change of `plans` and `parts`.
    history: Vec<Terms>,
    /// The index of the last entry, and that of the catalog's revision.
    index: u64,
    revision: u64,
    /// Credits, overage and events.
    pub(super) books: Books,
    /// Refunds, and how far they let clients exceed a limit.
    pub(super) refunds: Refunds,
    /// Usage by meter.
    pub(super) meters: Meters,
    /// Usage by hour.
    pub(super) bookings: Bookings,
    /// The customer whose key is revoked.
    revoked: Option<usize>,
    /// The highest limit under which units of a counter could be had.
    pub(super) highest: BTreeMap<Counter, u64>,
    /// Accounts with reports that came after their count was final.
    pub(super) late: BTreeSet<AccountId>,
    /// Accounts whose final count is kept for reports that are dated back.
    pub(super) kept: BTreeSet<AccountId>,
    /// Units were out when the count of their window became final.
    pub(super) lapsed: bool,
    /// A limit was lowered below what was used and out.
    pub(super) frozen: bool,
    pub(super) sessions: BTreeMap<SessionId, NaiveSession>,
    pub(super) slots: BTreeMap<Slot, (u64, Option<(NodeId, Boot)>)>,
    nodes: BTreeMap<NodeId, (Boot, Nonce)>,
    /// Owner of every (slot, epoch) there ever was.
    owners: BTreeMap<(Slot, u64), (NodeId, Boot)>,
    by_identity: BTreeMap<(String, AccountId), u64>,
    last_boot: u64,
    last_session: u64,
    time: LedgerTime,
    changes: BTreeSet<Name>,
    touched: Vec<AccountId>,
    /// The first rule that the log itself broke.
    pub(super) broken: Option<(&'static str, AccountId, String)>,
}

/// How many report hashes the ledger keeps per session.
const HASHES_KEPT: usize = 8;

impl Naive {
    pub(super) fn new(calendar: Calendar, books: Books) -> Self {
        Self {
            calendar,
            books,
            ..Self::default()
        }
    }

    /// Applies an entry.
    pub(super) fn apply(&mut self, entry: &Entry) -> Expected {
        self.time = self.time.max(entry.time);
        self.touched.clear();
        self.index += 1;
        let mut replies = Vec::with_capacity(entry.commands.len());
        for command in &entry.commands {
            replies.push(match command {
                Command::OpenNode(c) => Some(Reply::OpenNode(self.open_node(c))),
                Command::OpenSession(c) => Some(Reply::OpenSession(self.open_session(c))),
                Command::Assign(c) => Some(Reply::Assign(self.assign(c))),
                Command::Position(c) => Some(Reply::Position(self.position(c))),
                Command::Report(c) => Some(Reply::Report(self.report(c, None))),
                Command::DatedReport(c, date) => Some(Reply::Report(self.report(c, Some(date)))),
                Command::CloseSession(c) => Some(Reply::CloseSession(self.close(c))),
                Command::Tick => {
                    self.close_windows();
                    Some(Reply::Tick(self.time))
                }
                Command::Losses(losses) => {
                    for line in losses.lines.iter().filter(|line| line.refund) {
                        self.refund(line);
                    }
                    Some(Reply::Noted)
                }
                // The observer checks what edges make of seats, and how many the replicas have.
                Command::Seats(_) => None,
                // Only scripted tests make these.
                Command::DirectReport(_) | Command::GuardedAdmin(..) => None,
                // No node of the simulator has a pepper.
                Command::NamePepper(_)
                | Command::Attendance(_)
                | Command::HandOver(_)
                | Command::HandOverSubjects(_)
                | Command::ManyNetworks(_)
                | Command::Delivery(_)
                | Command::SetClusterId(_) => None,
                Command::Admin(c) => {
                    self.administer(c);
                    None
                }
            });
        }
        self.touched.sort_unstable();
        self.touched.dedup();
        let row = |account: &AccountId| (account.clone(), self.rows.get(account).copied());
        Expected {
            replies,
            rows: self.touched.iter().map(row).collect(),
            count: self.rows.len(),
            balance: self.books.balance(),
        }
    }

    /// Frees the outstanding units that a census of the current epoch did not find, and that were
    /// not acquired since. Earlier epochs can return nothing afterwards.
    fn refund(&mut self, line: &LossLine) {
        let LossLine {
            account, census, ..
        } = line;
        let epoch = self.slots.get(&account.slot()).map_or(0, |slot| slot.0);
        let row = self.rows.get_mut(account);
        let Some(row) = row.filter(|_| epoch == census.epoch.0) else {
            return;
        };
        let acquired = if row.epoch == epoch { row.acquired } else { 0 };
        let held = census.held + acquired - census.acquired_total;
        if row.out <= held {
            return;
        }
        *self.refunds.refunded.entry(account.clone()).or_default() += row.out - held;
        if row.epoch != epoch {
            (row.epoch, row.acquired, row.returned) = (epoch, 0, 0);
        }
        (row.out, row.former) = (held, (epoch, 0, 0));
        self.touched.push(account.clone());
        self.book(account, None);
    }

    /// Only notes which changes of the catalog an entry has.
    pub(super) fn note_changes(&mut self, entry: &Entry) {
        for command in &entry.commands {
            if let Command::Admin(admin) = command {
                self.changes.extend(admin.idempotency_key.clone());
            }
        }
    }

    /// Takes in a change of the catalog, once.
    fn administer(&mut self, command: &AdminCommand) {
        let Some((key, limits)) = catalog::change_of(command) else {
            return;
        };
        if !self.changes.insert(key) {
            return;
        }
        if let Change::RaiseClusterVersion { to } = command.change {
            return self.books.raise_version(to);
        }
        if let Change::AddCredit(credit) = &command.change {
            let expires = credit.expires.map_or(u64::MAX, |e| e.time(self.time).0);
            let limit = catalog::counted(&credit.license, &credit.meter);
            self.books.add_credit(limit, credit.units, expires);
        }
        let mut changed = BTreeSet::new();
        for (customer, to, how) in catalog::licensed_by(command) {
            changed.insert(customer);
            let to = to.clone();
            let created = u64::from(self.books.has_items) * self.time.0;
            self.created.entry(customer).or_insert(created);
            match how {
                None => self.parts.begin(customer, to),
                Some(how) => self.switch(&Switched { customer, to, how }),
            }
        }
        for (limit, units) in limits {
            self.parts.note(limit, units);
            self.limits.insert(limit, units);
        }
        // A new version of a plan begins new terms even if its quotas are the same.
        for (customer, plan) in catalog::plan_items(command) {
            if self.plans.insert(customer, plan.clone()).as_ref() != Some(plan) {
                changed.insert(customer);
            }
        }
        self.revision = self.index.max(self.revision + 1);
        self.history
            .extend(changed.into_iter().map(|customer| Terms {
                customer,
                revision: self.revision,
                time: self.time.0,
                limits: self.limits.clone(),
                parts: self.parts.clone(),
            }));
        if !self.books.has_items {
            // Before cluster version 4 the ledger keeps no history, so the latest terms have always held.
            for terms in &mut self.history {
                (terms.revision, terms.time) = (0, 0);
            }
        }
        self.revoked = catalog::revoked_by(command).or(self.revoked);
        let revoked = self.revoked;
        self.limits.retain(|(customer, limit), _| {
            Some(*customer) != revoked || !catalog::is_of_key(*customer, *limit)
        });
        self.frozen |= self.has_frozen();
    }

    /// A license goes to another plan; the numbers are still those of the one before.
    fn switch(&mut self, switched: &Switched) {
        let (customer, time) = (switched.customer, self.time.0);
        let created = u64::from(self.books.has_customer_rules) * self.created[&customer];
        for limit in 0..self.calendar.limits_of(customer) {
            let limit = (customer, limit);
            let whole = self.calendar.counter(limit, time);
            let account = self.account_now(&whole);
            let units = self.limits.get(&limit).copied().unwrap_or(0);
            let has_out = self.row(&account).out > 0;
            self.parts
                .change(&whole, switched, (units, has_out), (created, time));
        }
        self.parts.end(switched, time);
    }

    /// The account that a window counts in now.
    pub(super) fn account_now(&self, whole: &Counter) -> AccountId {
        let begins = self.parts.begins(whole);
        let counter = self.calendar.counter_from(whole.limit, begins);
        self.calendar.account(&counter)
    }

    /// What a counter allows; `None` where nothing can be had of it whatever the time.
    pub(super) fn limit_of(&self, counter: &Counter) -> Option<u64> {
        let units = self.limits.get(&counter.limit)?;
        self.parts.allows(counter, *units)
    }

    /// What an account may have in all: its quota, its credits and its cap.
    fn ceiling(&self, account: &AccountId, counter: &Counter) -> Option<u64> {
        let quota = self.limit_of(counter)?;
        Some(self.books.limit(
            (account, self.row(account)),
            counter.limit,
            quota,
            self.time.0,
        ))
    }

    /// Tells the books that a row has changed, and which `units` were added.
    fn book(&mut self, account: &AccountId, units: Option<(&SpentLine, Admission)>) {
        let Some(counter) = self.calendar.counter_of(account) else {
            return;
        };
        let (row, time) = (self.row(account), self.time.0);
        let is_over = time >= row.ends.saturating_add(LATE_MS);
        let quota = (self.limit_of(&counter), is_over);
        (self.books).update((account, counter, row), quota, units, time);
    }

    /// Ends the count of windows past their grace; removes rows that were kept long enough.
    fn close_windows(&mut self) {
        let time = self.time.0;
        let is_due = |row: &NaiveRow| !row.closed && time >= row.ends.saturating_add(GRACE_MS);
        while let Some((account, row)) = self.rows.iter_mut().find(|(_, row)| is_due(row)) {
            self.lapsed |= row.out > 0;
            (row.closed, row.out) = (true, 0);
            let (account, is_used) = (account.clone(), row.settled > 0);
            self.book(&account, None);
            let is_long = match account.parts().window.window() {
                Window::Minute | Window::Hour => false,
                Window::Fixed(length) => length.as_ms() >= 24 * 3_600_000,
                _ => true,
            };
            let counter = self.calendar.counter_of(&account);
            let bills = counter.is_some_and(|it| self.books.bills(&account, it.limit));
            if self.books.has_customer_rules && is_used && is_long && bills {
                self.kept.insert(account);
            }
        }
        let (touched, books, calendar) = (&mut self.touched, &mut self.books, &self.calendar);
        let kept = &mut self.kept;
        self.rows.retain(|account, row| {
            if time < row.ends.saturating_add(GRACE_MS) {
                return true;
            }
            touched.push(account.clone());
            let counter = calendar.counter_of(account);
            let adjusts = (row.late > 0 || kept.contains(account))
                && time < row.ends + GRACE_MS + ADJUSTMENT_KEPT_MS;
            let stays = adjusts || counter.is_none_or(|counter| time < goes_at(&counter));
            if !stays {
                books.forget(account);
                kept.remove(account);
            }
            stays
        });
    }

    /// Whether units of a customer are out.
    pub(super) fn has_out(&self, customer: &str) -> bool {
        let mut rows = self.rows.iter();
        rows.any(|(account, row)| row.out > 0 && account.parts().customer == customer)
    }

    /// Whether more is used and out of an account than its limit allows by now.
    fn has_frozen(&self) -> bool {
        let mut rows = self.rows.iter().filter(|(_, row)| !row.closed);
        rows.any(|(account, row)| {
            let counter = self.calendar.counter_of(account);
            let limit = counter.and_then(|counter| self.ceiling(account, &counter));
            limit.is_some_and(|limit| row.settled - row.excess + row.out > limit)
        })
    }

    pub(super) fn row(&self, account: &AccountId) -> NaiveRow {
        self.rows.get(account).copied().unwrap_or_default()
    }

    /// What may still be acquired of an account.
    pub(super) fn room(&self, account: &AccountId) -> u64 {
        let row = self.row(account);
        let counter = self.calendar.counter_of(account);
        let limit = counter.and_then(|counter| self.ceiling(account, &counter));
        limit
            .unwrap_or(0)
            .saturating_sub(row.settled - row.excess + row.out)
    }

    /// Whether what is out of an account may have lapsed.
    pub(super) fn has_lapsed(&self, counter: &Counter) -> bool {
        self.time.0 >= counter.span.1.saturating_add(GRACE_MS)
    }

    /// The session that a boot is the latest of.
    pub(super) fn session_of(&self, boot: Boot) -> Option<SessionId> {
        let mut sessions = self.sessions.iter();
        sessions.find_map(|(id, session)| (session.boot == boot).then_some(*id))
    }

    pub(super) fn has_change(&self, key: &Name) -> bool {
        self.changes.contains(key)
    }

    /// Settled units of an account that came from the sessions of one identity.
    pub(super) fn settled_by(&self, identity: &str, account: &AccountId) -> u64 {
        self.by_identity
            .get(&(identity.to_owned(), account.clone()))
            .copied()
            .unwrap_or(0)
    }

    /// Hash of the report applied under a number.
    pub(super) fn hash_of(&self, session: SessionId, seq: u64) -> Option<u64> {
        let at = usize::try_from(seq.checked_sub(1)?).ok()?;
        self.sessions.get(&session)?.hashes.get(at).copied()
    }

    fn open_node(&mut self, open: &OpenNode) -> OpenNodeReply {
        if let Some((boot, nonce)) = self.nodes.get(&open.node) {
            if open.nonce == *nonce {
                return OpenNodeReply::Boot(*boot);
            }
            if open.nonce < *nonce {
                return OpenNodeReply::StaleNonce { last: *nonce };
            }
        }
        self.last_boot += 1;
        let boot = Boot(self.last_boot);
        self.nodes.insert(open.node, (boot, open.nonce));
        let owned: Vec<Slot> = self
            .slots
            .iter()
            .filter(|(_, (_, owner))| owner.is_some_and(|(node, _)| node == open.node))
            .map(|(slot, _)| *slot)
            .collect();
        for slot in owned {
            self.set_owner(slot, open.node, boot);
        }
        OpenNodeReply::Boot(boot)
    }

    fn set_owner(&mut self, slot: Slot, node: NodeId, boot: Boot) -> u64 {
        let entry = self.slots.entry(slot).or_default();
        entry.0 += 1;
        entry.1 = Some((node, boot));
        self.owners.insert((slot, entry.0), (node, boot));
        entry.0
    }

    fn assign(&mut self, assign: &Assign) -> AssignReply {
        let latest = self.nodes.get(&assign.node).map(|(boot, _)| *boot);
        if latest != Some(assign.boot) {
            return AssignReply::StaleBoot { latest };
        }
        let mut assigned = Vec::new();
        for (slot, expected) in &assign.slots {
            if self.slots.entry(*slot).or_default().0 == expected.0 {
                let epoch = self.set_owner(*slot, assign.node, assign.boot);
                assigned.push((*slot, Epoch(epoch)));
            }
        }
        AssignReply::Assigned(assigned)
    }

    fn open_session(&mut self, open: &OpenSession) -> OpenSessionReply {
        let Some(id) = open.session else {
            let again = self.sessions.iter().rev().find(|(_, session)| {
                session.identity == open.identity.as_str()
                    && session.nonce == open.nonce
                    && !session.closed
            });
            if let Some((id, session)) = again {
                return opened(*id, session);
            }
            self.last_boot += 1;
            self.last_session += 1;
            let session = NaiveSession {
                identity: open.identity.as_str().to_owned(),
                boot: Boot(self.last_boot),
                nonce: open.nonce,
                reports: Vec::new(),
                hashes: Vec::new(),
                closed: false,
            };
            let reply = opened(SessionId(self.last_session), &session);
            self.sessions.insert(SessionId(self.last_session), session);
            return reply;
        };
        let Some(session) = self.sessions.get_mut(&id) else {
            return OpenSessionReply::Unknown;
        };
        if session.identity != open.identity.as_str() {
            return OpenSessionReply::Unknown;
        }
        if session.closed {
            return OpenSessionReply::Expired;
        }
        if open.nonce < session.nonce {
            return OpenSessionReply::StaleNonce {
                last: session.nonce,
            };
        }
        if open.nonce > session.nonce {
            self.last_boot += 1;
            session.boot = Boot(self.last_boot);
            session.nonce = open.nonce;
        }
        opened(id, session)
    }

    fn position(&mut self, position: &Position) -> PositionReply {
        let current = self
            .slots
            .get(&position.slot)
            .map_or(0, |(epoch, _)| *epoch);
        if position.epoch.0 < current {
            for line in &position.lines {
                self.late_return(&line.account, position.epoch.0, line.returned_total);
            }
        }
        let outcome = if current == position.epoch.0 {
            let mut lines = Vec::new();
            for line in &position.lines {
                let (acquired, returned) = (line.acquired_total, line.returned_total);
                let outcome = self.line(&line.account, current, acquired, returned);
                if self.rows.contains_key(&line.account) {
                    self.book(&line.account, None);
                }
                lines.push((line.account.clone(), outcome));
            }
            PositionOutcome::Lines(lines)
        } else {
            PositionOutcome::WrongEpoch {
                current: Epoch(current),
            }
        };
        PositionReply {
            slot: position.slot,
            epoch: position.epoch,
            outcome,
        }
    }

    /// An issuer that has lost its slot brings back what it had. Two epochs are remembered.
    fn late_return(&mut self, account: &AccountId, epoch: u64, returned: u64) {
        let time = self.time.0;
        let lasts = |row: &&mut NaiveRow| time < row.ends.saturating_add(LATE_MS);
        let Some(row) = self.rows.get_mut(account).filter(lasts) else {
            return;
        };
        let before = match epoch {
            _ if epoch == row.epoch => row.returned,
            _ if epoch == row.former.0 => row.former.2,
            _ if epoch > row.former.0 => 0,
            _ => return,
        };
        if returned <= before {
            return;
        }
        self.touched.push(account.clone());
        if epoch > row.epoch {
            row.former = (row.epoch, row.acquired, row.returned);
            (row.epoch, row.acquired) = (epoch, 0);
        }
        if epoch == row.epoch {
            row.returned = returned;
        } else {
            let acquired = if epoch == row.former.0 {
                row.former.1
            } else {
                0
            };
            row.former = (epoch, acquired, returned);
        }
        let back = returned - before;
        if back > row.out + self.refunds.bound(account) {
            let text = format!("returned {back} units late while {} were out", row.out);
            self.broken
                .get_or_insert(("I2 returned beyond out", account.clone(), text));
        }
        row.out -= back.min(row.out);
        self.book(account, None);
    }

    fn line(
        &mut self,
        account: &AccountId,
        epoch: u64,
        acquired: u64,
        returned: u64,
    ) -> LineOutcome {
        let counter = self.calendar.counter_of(account);
        let had = counter.filter(|counter| can_be_had(counter, self.time.0));
        let limit = had.and_then(|counter| {
            let limit = self.ceiling(account, &counter)?;
            let highest = self.highest.entry(counter).or_default();
            *highest = limit.max(*highest);
            Some(limit)
        });
        if limit.is_none() && !self.rows.contains_key(account) {
            return LineOutcome::NoLimit {
                acquired_total: 0,
                returned_total: 0,
            };
        }
        self.touched.push(account.clone());
        let row = self.rows.entry(account.clone());
        let row = row.or_insert_with(|| NaiveRow::new(counter, self.time.0));
        if row.epoch != epoch {
            row.former = (row.epoch, row.acquired, row.returned);
            (row.epoch, row.acquired, row.returned) = (epoch, 0, 0);
        }
        if counter.is_some() && had.is_none() {
            // Over: what is out lapses, returned or not.
            return LineOutcome::NoLimit {
                acquired_total: row.acquired,
                returned_total: row.returned,
            };
        }
        if returned > row.returned {
            let back = returned - row.returned;
            if back > row.out + self.refunds.bound(account) {
                let text = format!("returned {back} units while {} were out", row.out);
                self.broken
                    .get_or_insert(("I2 returned beyond out", account.clone(), text));
            }
            row.out -= back.min(row.out);
            row.returned = returned;
        }
        if acquired > row.acquired {
            let committed = row.settled - row.excess + row.out;
            let room = limit.unwrap_or(0).saturating_sub(committed);
            let granted = room.min(acquired - row.acquired);
            row.out += granted;
            row.acquired += granted;
        }
        let (acquired_total, returned_total) = (row.acquired, row.returned);
        match limit {
            Some(_) => LineOutcome::Stands {
                acquired_total,
                returned_total,
            },
            None => LineOutcome::NoLimit {
                acquired_total,
                returned_total,
            },
        }
    }

    fn report(&mut self, report: &Report, date: Option<&ReportDate>) -> ReportReply {
        let Some(session) = self.sessions.get_mut(&report.session) else {
            return ReportReply::Unknown;
        };
        if session.closed {
            return ReportReply::Expired;
        }
        if session.boot != report.boot {
            return ReportReply::Fenced;
        }
        let last = session.reports.len();
        let seq = usize::try_from(report.seq.0).unwrap_or(usize::MAX);
        if seq <= last {
            let kept = last - seq < HASHES_KEPT;
            if kept && session.hashes[seq - 1] != report.hash {
                return ReportReply::HashMismatch { seq: report.seq };
            }
            return ReportReply::Settled {
                last_seq: Seq(last as u64),
            };
        }
        if seq > last + 1 {
            return ReportReply::Gap {
                expected: Seq(last as u64 + 1),
            };
        }
        session.reports.push(report.spent.clone());
        session.hashes.push(report.hash);
        let identity = session.identity.clone();
        self.meters.report(&identity, &report.usage);
        let (now, mut admissions) = (self.time, Vec::new());
        let items = date.and_then(|date| date.items_of(report));
        if items.is_none() {
            self.bookings
                .report(&report.usage, date.map(|it| it.happened), now);
        }
        for item in items.into_iter().flatten() {
            let customer = catalog::counted(&item.usage.license, &item.usage.meter).0;
            let known = self
                .history
                .iter()
                .rfind(|it| it.customer == customer && it.revision <= item.revision.index);
            let admitted = LedgerTime(known.map_or(0, |it| it.time)).max(item.admitted);
            self.bookings.report(&[item.usage], Some(admitted), now);
            admissions.extend(
                item.spent
                    .iter()
                    .map(|_| (item.revision.index, item.admitted.min(now).0)),
            );
        }
        for (at, line) in report.spent.iter().enumerate() {
            let SpentLine {
                account,
                leased,
                unleased,
            } = line;
            self.touched.push(account.clone());
            let of = (identity.clone(), account.clone());
            *self.by_identity.entry(of).or_default() += leased + unleased;
            let counter = self.calendar.counter_of(account);
            let units = counter.map(|counter| {
                let (revision, time) = admissions.get(at).copied().unwrap_or((u64::MAX, now.0));
                let times = (self.calendar.period_start(time), time);
                let mut admission = former::admission(&self.history, &counter, revision, times);
                // A line that is part of no item is settled by the latest terms.
                admission.quota.take_if(|_| admissions.is_empty());
                (line, admission)
            });
            let row = self.rows.entry(account.clone());
            let row = row.or_insert_with(|| NaiveRow::new(counter, self.time.0));
            if row.closed {
                row.late += leased + unleased;
                self.late.insert(account.clone());
                self.book(account, units);
                continue;
            }
            let covered = row.out.min(*leased);
            row.out -= covered;
            row.settled += leased + unleased;
            row.excess += leased - covered + unleased;
            if covered + self.refunds.bound(account) < *leased {
                let text =
                    format!("a report settles {leased} leased units, only {covered} were out");
                self.broken
                    .get_or_insert(("I1 excess = 0", account.clone(), text));
            }
            self.book(account, units);
        }
        ReportReply::Settled {
            last_seq: report.seq,
        }
    }

    fn close(&mut self, close: &CloseSession) -> ReportReply {
        let Some(session) = self.sessions.get_mut(&close.session) else {
            return ReportReply::Unknown;
        };
        let last = Seq(session.reports.len() as u64);
        if session.closed {
            return match session.boot == close.boot {
                true => ReportReply::Settled { last_seq: last },
                false => ReportReply::Expired,
            };
        }
        if session.boot != close.boot {
            return ReportReply::Fenced;
        }
        if last != close.last_seq {
            return ReportReply::Gap {
                expected: last.next(),
            };
        }
        session.closed = true;
        ReportReply::Settled { last_seq: last }
    }
}

fn opened(session: SessionId, known: &NaiveSession) -> OpenSessionReply {
    let last_seq = Seq(known.reports.len() as u64);
    OpenSessionReply::Opened {
        session,
        boot: known.boot,
        last_seq,
    }
}
