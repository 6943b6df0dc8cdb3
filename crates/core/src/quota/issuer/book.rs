//! An issuer's bookkeeping for one account in one epoch: the units it acquired, and the edge boots
//! it granted them to.
//!
//! A book has one *row* for each edge boot, which is an [`EdgeLease`]. An *opening* is the time
//! during which an edge uses one lease number, and all totals of a row count from its start. A
//! boot's *watermark* is the highest lease number whose row was dropped, and keeps late messages
//! from opening that row again.
//!
//! **Invariant I2**: `acquired = available + Σ(granted − surrendered) + gone + returned`.
//! [`Book::assert_balanced`] checks it after every change. The book counts only grants, and treats
//! usage as a hint about demand. Dropping an edge's row moves its net units to `gone` and never
//! frees them. A book is never carried over to another epoch.
//!
//! Edges also surrender units that earlier epochs granted, which appear in no book. All edges
//! together may surrender at most what was outstanding when the book was opened. Beyond that, each
//! boot may surrender only what it was granted. This bounds the harm that an edge can do by
//! overstating the units it carries.

use crate::base::ids::{Boot, Epoch, LeaseNo, Units};
use crate::base::time::Mono;
use crate::ledger::accounts::Row;
use crate::model::account::AccountId;
use crate::model::share::patience_ms;
use crate::planted::planted;
use crate::protocol::command::PositionLine;
use crate::protocol::message::{HELD_PART, Held, LeaseLine};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// How long a recall waits for the answers of edges that are near. It is also the shortest pause between two recalls.
const RECALL_WAIT_MS: u64 = 300;
/// The pause between two recalls of an account if nothing was granted in between.
const RECALL_PAUSE_MS: u64 = 1000;
/// The longest pause between two recalls. The pause doubles while recalls return no units.
const RECALL_PAUSE_MS_MAX: u64 = 4000;

/// A request for units that no check is waiting for expires after this long.
const REQUEST_TTL_MS: u64 = 2000;

/// The units of one account that an issuer acquired, granted and returned in one epoch.
#[derive(Clone, Debug, Default)]
pub(super) struct Book {
    /// The units that were outstanding under earlier epochs when the book was opened, minus those
    /// that have been surrendered since.
    before: Units,
    /// The units that each boot may still hold from openings whose rows were dropped.
    carried_by: BTreeMap<Boot, Units>,
    /// The highest `acquired_total` that the ledger has confirmed under this epoch.
    pub(super) acquired: Units,
    /// The `acquired_total` of an unanswered position, and when that was last proposed.
    pub(super) asked: Option<(Units, Mono)>,
    /// The units that this issuer has given back to the ledger under this epoch.
    pub(super) returned: Units,
    /// The part of `returned` that the ledger confirmed.
    pub(super) returned_known: Units,
    /// When `returned` was last proposed.
    pub(super) returned_at: Mono,
    /// The pool.
    pub(super) available: Units,
    /// All units that were granted under this epoch.
    pub(super) granted: Units,
    /// The granted minus the surrendered units of dropped rows. It is negative if they surrendered
    /// units of earlier epochs.
    pub(super) gone: i128,
    pub(super) rows: BTreeMap<Boot, EdgeLease>,
    /// The boots whose rows want more than they were granted. This index exists because thousands
    /// of edges may share an account, and few of them ask at a time.
    wanting: BTreeSet<Boot>,
    /// The sum of all rows' demand in units per second. It is wide enough that no input overflows
    /// it.
    demand: u128,
    pub(super) recall: RecallState,
    /// The last opening that ended for each boot. Later surrenders under its number still count,
    /// and a repeat of its closing request is told about any grant that the edge missed.
    closed: BTreeMap<Boot, Closed>,
    /// When units last entered or left the pool. A pool that stays idle is returned.
    pub(super) moved_at: Mono,
    /// When the book is next due for maintenance, if that is scheduled.
    pub(super) maintenance_at: Option<Mono>,
}

/// What was granted to one edge boot under one `lease_no`.
#[derive(Clone, Debug)]
pub(super) struct EdgeLease {
    pub(super) lease_no: LeaseNo,
    pub(super) carried: Units,
    pub(super) granted_total: Units,
    pub(super) surrendered_total: Units,
    /// The part of `granted_total` that has not been surrendered.
    kept: Units,
    pub(super) want_total: Units,
    pub(super) need_total: Units,
    pub(super) demand: Units,
    /// When the edge last asked. Unless a check is waiting, its request expires after
    /// [`REQUEST_TTL_MS`].
    pub(super) asked_at: Mono,
    /// When the edge first said that a check is waiting. Rows are served in this order.
    pub(super) waiting_since: Option<Mono>,
    /// True if a recall has already been repeated because a grant had not reached this edge. See
    /// [`Book::take_held`].
    awaited: bool,
}

/// Subtracts up to `stated` surrendered units from `sources`, in order, and returns how many it
/// found. The sources are the opening's own grants, the units that its boot carries from other
/// openings, and the units of earlier epochs.
fn take_back<const N: usize>(stated: Units, sources: [&mut Units; N]) -> Units {
    let mut rest = stated;
    for source in sources {
        let part = rest.min(*source);
        *source = source.saturating_sub(part);
        rest = rest.saturating_sub(part);
    }
    stated.saturating_sub(rest)
}

/// The part of an opening's grants that its edge had received when it answered a recall.
fn seen(held: &Held, lease_no: LeaseNo, granted_total: Units) -> Units {
    match held.lease_no.cmp(&lease_no) {
        Ordering::Less => 0,
        Ordering::Equal => held.granted_seen,
        // The edge has moved on to a later opening. After a census it accepts no more grants of
        // this one, and after a recall the next recall finds them.
        Ordering::Greater => granted_total,
    }
}

impl EdgeLease {
    /// An upper bound on the units that the edge holds. It includes the units that the edge has
    /// used, because the book does not track usage.
    pub(super) fn held_at_most(&self) -> Units {
        let had = self.carried.saturating_add(self.granted_total);
        had.saturating_sub(self.surrendered_total)
    }

    /// The units that waiting checks need beyond what was granted.
    pub(super) fn missing(&self) -> Units {
        self.need_total.saturating_sub(self.granted_total)
    }

    pub(super) fn waits(&self) -> bool {
        self.granted_total < self.need_total
    }

    fn wants(&self) -> bool {
        self.granted_total < self.want_total
    }

    fn net(&self) -> i128 {
        i128::from(self.granted_total).saturating_sub(i128::from(self.surrendered_total))
    }
}

/// The state of the recalls of one account.
#[derive(Clone, Debug, Default)]
pub(super) struct RecallState {
    /// The number of the latest recall, or 0 before the first.
    pub(super) number: u64,
    /// The latest recall, until all edges have answered or it has timed out.
    pub(super) open: Option<OpenRecall>,
    /// When the latest recall was sent.
    sent_at: Option<Mono>,
    /// The pause before the next recall. It doubles after each recall that returns no units.
    pause_ms: u64,
    /// True if units were granted or reached their edge after the latest recall was sent, or if a
    /// new node was still missing an edge then. An edge may hold idle units, so no check may be
    /// refused before the next recall.
    missed_units: bool,
    /// The edge that the latest recall skipped, and whether its holdings are known anyway. They are
    /// known if the previous recall asked it, its running requests held no units then, and nothing
    /// was granted since.
    spared: Option<(Boot, bool)>,
    /// The edges that answered with more units than they may keep. Running requests hold those
    /// units, and may release them at any time.
    in_hand: BTreeSet<Boot>,
    /// True if another recall will be sent as soon as the pause is over.
    pub(super) soon: bool,
}

impl RecallState {
    /// True if a waiting edge must not be refused until a recall has ended.
    pub(super) fn decides(&self, waiting: Boot) -> bool {
        self.open.is_some() || (self.soon && self.has_news(waiting))
    }

    /// True if the pause since the last recall is over, for a recall on behalf of this waiting
    /// edge.
    pub(super) fn is_due(&self, now: Mono, waiting: Boot) -> bool {
        let pause_ms = if self.has_news(waiting) {
            RECALL_WAIT_MS
        } else {
            self.pause_ms
        };
        self.sent_at
            .is_none_or(|sent_at| now.since_ms(sent_at) >= pause_ms)
    }

    /// True if a new recall could find units that the last one did not. That is so if units were
    /// granted since, or if it skipped another edge, which may hold idle units.
    pub(super) fn has_news(&self, waiting: Boot) -> bool {
        planted!(spared_edge_never_asked, {
            return self.sent_at.is_none() || self.missed_units;
        });
        let another = |(spared, is_known): (Boot, bool)| spared != waiting && !is_known;
        self.sent_at.is_none() || self.missed_units || self.spared.is_some_and(another)
    }

    /// Records that an edge may have units that the latest recall missed. No check is refused
    /// before the next recall.
    pub(super) fn note_unknown_units(&mut self) {
        self.missed_units = true;
    }

    /// Starts a recall from the edges in `from`, which does not include the `waiting` edge.
    pub(super) fn begin(
        &mut self,
        now: Mono,
        (number, keep): (u64, Units),
        waiting: Boot,
        from: BTreeSet<Boot>,
    ) {
        let was_asked = self.spared.is_some_and(|(spared, _)| spared != waiting);
        let had_in_hand = std::mem::take(&mut self.in_hand).contains(&waiting);
        let is_known = was_asked && !self.missed_units && !had_in_hand;
        self.spared = Some((waiting, is_known));
        self.sent_at = Some(now);
        self.missed_units = false;
        self.soon = false;
        self.number = number;
        self.open = Some(OpenRecall {
            unanswered: from,
            keep,
            brought: false,
        });
    }

    /// Ends the running recall if every edge has answered or disconnected, or if it has timed out.
    /// Returns true if a recall is still running.
    pub(super) fn end(
        &mut self,
        now: Mono,
        connected: &BTreeSet<Boot>,
        round_trips_ms: &BTreeMap<Boot, u64>,
    ) -> bool {
        let Some(recall) = &mut self.open else {
            return false;
        };
        recall.unanswered.retain(|boot| connected.contains(boot));
        let waited_ms = self.sent_at.map_or(0, |sent_at| now.since_ms(sent_at));
        let is_awaited = |boot| {
            waited_ms
                < patience_ms(
                    RECALL_WAIT_MS,
                    round_trips_ms.get(boot).copied().unwrap_or(0),
                )
        };
        if recall.unanswered.iter().any(is_awaited) {
            return true;
        }
        self.pause_ms = match (recall.brought || !self.in_hand.is_empty(), self.pause_ms) {
            (true, _) | (false, 0) => RECALL_PAUSE_MS,
            (false, last) => last.saturating_mul(2).min(RECALL_PAUSE_MS_MAX),
        };
        self.open = None;
        false
    }
}

#[derive(Clone, Debug)]
pub(super) struct OpenRecall {
    pub(super) unanswered: BTreeSet<Boot>,
    /// The number of units that each edge may keep.
    keep: Units,
    pub(super) brought: bool,
}

/// The final totals of an opening that has ended. They are kept because the edge can still
/// surrender units under that number: a grant that crossed its closing request, or what it held
/// while it was silent for so long that its row was dropped.
#[derive(Clone, Copy, Debug)]
struct Closed {
    lease_no: LeaseNo,
    carried: Units,
    granted_total: Units,
    surrendered_total: Units,
    awaited: bool,
}

/// How a line of a `Lease` relates to the row that the book has for its edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaseMatch {
    /// The line belongs to the current row, which it may just have opened.
    Row,
    /// The line belongs to the current row, but surrenders more than its edge can have had. Only
    /// the possible part counts.
    Overstated,
    /// The lease number is older than the row's, or is not above the watermark. No row is opened,
    /// and an edge that still uses this number must choose a new one.
    Stale,
    /// The opening had already ended, because its edge closed it or was silent. The values are its
    /// granted and surrendered totals, from which the edge learns of any grant that it missed.
    Ended(Units, Units),
}

/// The units that a row says were acquired and returned under an epoch.
fn totals(row: Option<&Row>, epoch: Epoch) -> (Units, Units) {
    row.map_or((0, 0), |row| {
        let returned = row.returned_under(epoch).unwrap_or(0);
        (row.acquired_under(epoch), returned)
    })
}

impl Book {
    /// Creates a book for an account that has `before` units outstanding under earlier epochs.
    pub(super) fn new(before: Units) -> Self {
        Self {
            before,
            ..Self::default()
        }
    }

    /// Creates a book in place of one that was forgotten in this epoch. The units that it had acquired
    /// are gone, and no opening up to the `forgotten` number of its boot can surrender any again.
    pub(super) fn resume(row: &Row, epoch: Epoch, forgotten: &BTreeMap<Boot, LeaseNo>) -> Self {
        let (acquired, returned) = totals(Some(row), epoch);
        let closed = |lease_no| Closed {
            lease_no,
            carried: 0,
            granted_total: 0,
            surrendered_total: 0,
            awaited: false,
        };
        let mut book = Self {
            acquired,
            returned,
            returned_known: returned,
            gone: i128::from(acquired).saturating_sub(returned.into()),
            closed: forgotten
                .iter()
                .map(|(boot, no)| (*boot, closed(*no)))
                .collect(),
            ..Self::new(row.out)
        };
        planted!(forgotten_book_resumed_at_zero, {
            book = Self::new(row.out);
        });
        book
    }

    /// True if the book is unused, no units are outstanding, and the replica's `row` has its totals.
    pub(super) fn is_settled(&self, row: Option<&Row>, epoch: Epoch) -> bool {
        self.is_unused()
            && self.available == 0
            && row.is_none_or(|row| row.out == 0)
            && totals(row, epoch) == (self.acquired, self.returned)
            // Only a book that has acquired units is resumed, so no other may have taken any back.
            && (self.acquired > 0 || (self.granted, self.returned) == (0, 0))
    }

    /// The number of the last opening that has ended, for each boot.
    pub(super) fn closed_openings(&self) -> impl Iterator<Item = (Boot, LeaseNo)> {
        self.closed.iter().map(|(boot, it)| (*boot, it.lease_no))
    }

    /// Finds or opens the row of a line, and moves the units that the line surrenders to the pool.
    pub(super) fn take_line(
        &mut self,
        now: Mono,
        boot: Boot,
        line: &LeaseLine,
        watermark: &mut LeaseNo,
    ) -> LeaseMatch {
        let mut was_dropped = line.lease_no <= *watermark;
        planted!(no_watermark, {
            was_dropped = false;
        });
        match self.rows.get(&boot).map(|row| row.lease_no) {
            // The edge's opening may have ended by silence, and a `Resolve` may have opened a later
            // one.
            Some(open) if line.lease_no < open => return self.take_ended_line(now, boot, line),
            Some(open) if line.lease_no > open => {
                let (granted_total, _) = self.close_row(boot, watermark);
                // A recall may have made the edge start a new opening before all grants of the old
                // one had arrived. Only the next recall finds those units.
                if granted_total > 0 && self.recall.open.is_some() {
                    self.recall.note_unknown_units();
                }
                self.open_row(now, boot, line.lease_no, line.carried);
            }
            Some(_) => {}
            None if was_dropped => return self.take_ended_line(now, boot, line),
            None => self.open_row(now, boot, line.lease_no, line.carried),
        }
        let Some(row) = self.rows.get_mut(&boot) else {
            unreachable!("the row was found or opened above");
        };
        row.asked_at = now;
        let others = self.demand.saturating_sub(row.demand.into());
        self.demand = others.saturating_add(line.demand.into());
        row.demand = line.demand;
        row.want_total = row.want_total.max(line.want_total);
        row.need_total = row.need_total.max(line.need_total.min(line.want_total));
        if row.waits() {
            row.waiting_since.get_or_insert(now);
        }
        let most = row.carried.saturating_add(row.granted_total);
        let surrendered = line.surrendered_total.min(most).max(row.surrendered_total);
        let stated = surrendered.saturating_sub(row.surrendered_total);
        let carried = self.carried_by.entry(boot).or_default();
        let growth = take_back(stated, [&mut row.kept, carried, &mut self.before]);
        row.surrendered_total = row.surrendered_total.saturating_add(growth);
        if growth > 0 {
            // An edge that surrenders units wants only what this line says. Its earlier request
            // must not bring the units straight back while another edge is waiting.
            row.want_total = line.want_total.max(row.need_total).max(row.granted_total);
            self.available = self.available.saturating_add(growth);
            self.moved_at = now;
            if let Some(recall) = &mut self.recall.open {
                recall.brought = true;
            }
        }
        self.note_want(boot);
        self.assert_balanced();
        if growth < stated {
            return LeaseMatch::Overstated;
        }
        LeaseMatch::Row
    }

    /// True if a line surrenders more than its boot was granted here plus what earlier epochs left
    /// outstanding. The rest may have been granted to a boot that is now fenced, and is found once
    /// that boot's row is dropped.
    pub(super) fn lacks_grants_of(&self, boot: Boot, line: &LeaseLine) -> bool {
        let row = self.rows.get(&boot);
        let closed = self.closed.get(&boot);
        let counted = row
            .map(|row| (row.lease_no, row.surrendered_total))
            .or(closed.map(|closed| (closed.lease_no, closed.surrendered_total)))
            .filter(|(lease_no, _)| *lease_no == line.lease_no)
            .map_or(0, |(_, surrendered_total)| surrendered_total);
        let kept = row.map_or(0, |row| row.kept);
        let carried = self.carried_by.get(&boot).copied().unwrap_or(0);
        let granted = kept.saturating_add(carried).saturating_add(self.before);
        line.surrendered_total.saturating_sub(counted) > granted
    }

    /// Drops the row of an opening that its edge has closed, or whose edge is silent. Returns its
    /// granted and surrendered totals.
    pub(super) fn close_row(&mut self, boot: Boot, watermark: &mut LeaseNo) -> (Units, Units) {
        let Some(row) = self.rows.get(&boot) else {
            return (0, 0);
        };
        let closed = Closed {
            lease_no: row.lease_no,
            carried: row.carried,
            granted_total: row.granted_total,
            surrendered_total: row.surrendered_total,
            awaited: row.awaited,
        };
        self.drop_row(boot, watermark);
        self.closed.insert(boot, closed);
        (closed.granted_total, closed.surrendered_total)
    }

    /// Handles a line of an opening that has ended, or that never began here because a `Resolve`
    /// had begun a later one. Each surrendered unit counts once. Openings end in the order of their
    /// numbers, so a line that is older than the last ended opening is stale.
    fn take_ended_line(&mut self, now: Mono, boot: Boot, line: &LeaseLine) -> LeaseMatch {
        let never_began = Closed {
            lease_no: line.lease_no,
            carried: line.carried,
            granted_total: 0,
            surrendered_total: 0,
            awaited: false,
        };
        let closed = self.closed.entry(boot).or_insert(never_began);
        match closed.lease_no.cmp(&line.lease_no) {
            Ordering::Less => *closed = never_began,
            Ordering::Equal => {}
            Ordering::Greater => return LeaseMatch::Stale,
        }
        let most = closed.carried.saturating_add(closed.granted_total);
        let stated = line.surrendered_total.min(most);
        let carried = self.carried_by.entry(boot).or_default();
        let growth = take_back(
            stated.saturating_sub(closed.surrendered_total),
            [carried, &mut self.before],
        );
        closed.surrendered_total = closed.surrendered_total.saturating_add(growth);
        let ended = LeaseMatch::Ended(closed.granted_total, closed.surrendered_total);
        if growth > 0 {
            self.gone = self.gone.saturating_sub(i128::from(growth));
            self.available = self.available.saturating_add(growth);
            self.moved_at = now;
            if let Some(recall) = &mut self.recall.open {
                recall.brought = true;
            }
        }
        self.assert_balanced();
        ended
    }

    /// Notes that an ended opening is being answered. Grants that its edge had not received count
    /// as new, because no earlier recall has seen them.
    pub(super) fn note_last_answer(&mut self, line: &LeaseLine, granted_total: Units) {
        // In a closing line, `want_total` is the total that the edge has received.
        let had_seen_all = line.closing && granted_total <= line.want_total;
        if !had_seen_all {
            self.recall.note_unknown_units();
        }
    }

    /// Records an edge's answer to the latest recall. Returns true if the recall overtook a grant,
    /// in which case only the next recall can tell what the edge holds. This happens at most once
    /// for each grant, so a grant that never arrives delays other edges by only one recall.
    pub(super) fn take_held(&mut self, held: &Held) -> bool {
        if let Some(open) = &mut self.recall.open {
            open.unanswered.remove(&held.boot);
            if held.held > open.keep {
                self.recall.in_hand.insert(held.boot);
            }
        }
        let row = self.rows.get_mut(&held.boot);
        let row = row.map(|row| (row.lease_no, row.granted_total, &mut row.awaited));
        // An edge that has learned that its opening is closed answers with no number or a later
        // one.
        let closed = self.closed.get_mut(&held.boot);
        let closed = closed.filter(|closed| closed.lease_no == held.lease_no);
        let closed =
            closed.map(|closed| (closed.lease_no, closed.granted_total, &mut closed.awaited));
        let Some((lease_no, granted_total, awaited)) = row.or(closed) else {
            return false;
        };
        let overtaken = seen(held, lease_no, granted_total) < granted_total
            && !std::mem::replace(awaited, true);
        planted!(held_taken_as_final, {
            return false;
        });
        if overtaken {
            self.recall.note_unknown_units();
        }
        overtaken
    }

    /// The units that were granted to an edge but had not reached it when it answered a recall.
    pub(super) fn under_way(&self, held: &Held) -> Units {
        let row = self.rows.get(&held.boot);
        let row = row.map(|row| (row.lease_no, row.granted_total));
        let closed = self.closed.get(&held.boot);
        let closed = closed.map(|closed| (closed.lease_no, closed.granted_total));
        let (lease_no, granted_total) = row.or(closed).unwrap_or_default();
        granted_total.saturating_sub(seen(held, lease_no, granted_total))
    }

    /// Like [`Self::under_way`], but only for the opening that the edge had when it answered. After
    /// a census, an edge accepts earlier grants of no other opening.
    pub(super) fn under_way_to_opening(&self, held: &Held) -> Units {
        let row = self.rows.get(&held.boot);
        let row = row.map(|row| (row.lease_no, row.granted_total));
        let closed = self.closed.get(&held.boot);
        let closed = closed.map(|closed| (closed.lease_no, closed.granted_total));
        let mut openings = row.into_iter().chain(closed);
        let found = openings.find(|(lease_no, _)| *lease_no == held.lease_no);
        found.map_or(0, |(_, granted)| granted.saturating_sub(held.granted_seen))
    }

    pub(super) fn open_row(&mut self, now: Mono, boot: Boot, lease_no: LeaseNo, carried: Units) {
        self.rows.insert(
            boot,
            EdgeLease {
                lease_no,
                carried,
                granted_total: 0,
                surrendered_total: 0,
                kept: 0,
                want_total: 0,
                need_total: 0,
                demand: 0,
                asked_at: now,
                waiting_since: None,
                awaited: false,
            },
        );
    }

    /// Drops a row, adds its net units to `gone`, and raises the watermark to its number. Returns
    /// its `granted_total`.
    pub(super) fn drop_row(&mut self, boot: Boot, watermark: &mut LeaseNo) -> Option<Units> {
        let row = self.rows.remove(&boot)?;
        self.note_want(boot);
        self.demand = self.demand.saturating_sub(row.demand.into());
        *watermark = (*watermark).max(row.lease_no);
        let carried = self.carried_by.entry(boot).or_default();
        *carried = carried.saturating_add(row.kept);
        self.gone = self.gone.saturating_add(row.net());
        planted!(dropped_row_frees_its_units, {
            self.free_gone(row.net());
        });
        self.assert_balanced();
        Some(row.granted_total)
    }

    /// The number of entries that the book has about edges, which is the cost of maintaining it.
    pub(super) fn edge_entries(&self) -> usize {
        let left = self.carried_by.len().saturating_add(self.closed.len());
        self.rows.len().saturating_add(left)
    }

    /// The boots of which the book remembers something beyond their current rows.
    pub(super) fn former_boots(&self) -> impl Iterator<Item = &Boot> {
        self.carried_by.keys().chain(self.closed.keys())
    }

    /// True if the book is waiting for the ledger or for a recall, or if an edge is waiting for
    /// units.
    pub(super) fn is_busy(&self) -> bool {
        self.asked.is_some()
            || self.unreturned() > 0
            || self.recall.open.is_some()
            || self.waiting().next().is_some()
    }

    /// True if no edge leases from it, and it waits for nothing.
    pub(super) fn is_unused(&self) -> bool {
        self.rows.is_empty() && !self.is_busy()
    }

    /// Forgets boots that will never send another message. The next boot of the same process may
    /// carry their units, so those now count like units of an earlier epoch.
    pub(super) fn forget_boots(&mut self, gone: impl Fn(&Boot) -> bool) {
        let before = &mut self.before;
        self.carried_by.retain(|boot, units| {
            let gone = gone(boot);
            if gone {
                *before = before.saturating_add(*units);
            }
            *units > 0 && !gone
        });
        self.closed.retain(|boot, _| !gone(boot));
    }

    /// Puts the units of a dropped row back into the pool. This breaks I2, and only planted faults
    /// use it.
    pub(super) fn free_gone(&mut self, net: i128) {
        if let Ok(units) = Units::try_from(net) {
            self.gone = self.gone.saturating_sub(net);
            self.available = self.available.saturating_add(units);
        }
    }

    /// The granted minus the surrendered units of a row. Only planted faults use it.
    pub(super) fn row_net(&self, boot: Boot) -> i128 {
        self.rows.get(&boot).map_or(0, EdgeLease::net)
    }

    /// Records an `acquired_total` from the ledger, and adds any increase to the pool.
    ///
    /// Only an increase ends the wait for a position. A late duplicate of an answer says nothing
    /// about later positions, and proposing again for each duplicate would multiply them. A
    /// position that gets no units is repeated until the replica shows that there is no room.
    pub(super) fn take_acquired(&mut self, now: Mono, acquired_total: Units) {
        if acquired_total > self.acquired {
            self.asked = None;
            let growth = acquired_total.saturating_sub(self.acquired);
            self.acquired = acquired_total;
            self.available = self.available.saturating_add(growth);
            self.moved_at = now;
        }
        self.assert_balanced();
    }

    /// Grants units from the pool, starting with the row that has waited longest. Returns the edges
    /// that got units, and the total.
    ///
    /// `room` is what the ledger could still give. While a check waits for more than the pool has,
    /// rows without a waiting check get nothing.
    pub(super) fn grant(&mut self, now: Mono, room: Units) -> (Vec<Boot>, Units) {
        let mut served = Vec::new();
        let mut granted: Units = 0;
        let mut is_unserved = false;
        for boot in self.order_of_serving() {
            let left = room.saturating_add(self.available);
            let Some(row) = self.rows.get_mut(&boot) else {
                continue;
            };
            if is_unserved && !row.waits() {
                // Units that were recalled for a waiting check must not refill another edge's cell.
                break;
            }
            let units = row.due(now, left).min(self.available);
            let missing = row.missing();
            if units == 0 || units < missing {
                is_unserved |= row.waits();
                continue;
            }
            self.available = self.available.saturating_sub(units);
            row.granted_total = row.granted_total.saturating_add(units);
            row.kept = row.kept.saturating_add(units);
            row.awaited = false;
            if !row.waits() {
                // A request ahead of demand is served only once. Otherwise the edge would get one
                // part of the remainder after another without using any.
                row.want_total = row.granted_total;
                row.waiting_since = None;
            }
            self.moved_at = now;
            self.recall.missed_units = true;
            granted = granted.saturating_add(units);
            served.push(boot);
            self.note_want(boot);
        }
        self.granted = self.granted.saturating_add(granted);
        self.assert_balanced();
        (served, granted)
    }

    fn order_of_serving(&self) -> Vec<Boot> {
        let mut order: Vec<(bool, Mono, Boot)> = self
            .wanting()
            .map(|(boot, row)| {
                (
                    row.waiting_since.is_none(),
                    row.waiting_since.unwrap_or(row.asked_at),
                    *boot,
                )
            })
            .collect();
        order.sort_unstable();
        order.into_iter().map(|(_, _, boot)| boot).collect()
    }

    /// The edge that has waited longest, preferring those for which a new recall could find more
    /// than the last. `most` is the most that any edge could get, and a check that needs more
    /// causes no recall.
    pub(super) fn first_waiting(&self, most: Units) -> Option<Boot> {
        self.waiting()
            .filter(|(_, row)| row.missing() <= most)
            .min_by_key(|(boot, row)| (!self.recall.has_news(**boot), row.waiting_since, **boot))
            .map(|(boot, _)| *boot)
    }

    /// Ends the wait of a row that was refused. Its edge asks again when a check needs units.
    pub(super) fn stop_waiting(&mut self, boot: Boot) {
        if let Some(row) = self.rows.get_mut(&boot) {
            row.need_total = row.granted_total;
            row.want_total = row.granted_total;
            row.waiting_since = None;
        }
        self.note_want(boot);
    }

    /// The units that the rows should get beyond the pool, if the ledger has `room` more.
    pub(super) fn shortfall(&self, now: Mono, room: Units) -> Units {
        let left = room.saturating_add(self.available);
        let due = self
            .wanting()
            .map(|(_, row)| row.due(now, left))
            .fold(0, Units::saturating_add);
        due.saturating_sub(self.available)
    }

    /// The sum of all rows' demand, in units per second.
    pub(super) fn demand(&self) -> Units {
        Units::try_from(self.demand).unwrap_or(Units::MAX)
    }

    /// Updates the index `wanting`. Call this after every change of what a row wants or was
    /// granted.
    fn note_want(&mut self, boot: Boot) {
        if self.rows.get(&boot).is_some_and(EdgeLease::wants) {
            self.wanting.insert(boot);
        } else {
            self.wanting.remove(&boot);
        }
    }

    fn wanting(&self) -> impl Iterator<Item = (&Boot, &EdgeLease)> {
        let wanting = self.wanting.iter();
        wanting.filter_map(|boot| Some((boot, self.rows.get(boot)?)))
    }

    /// The rows of edges at which a check is waiting.
    pub(super) fn waiting(&self) -> impl Iterator<Item = (&Boot, &EdgeLease)> {
        self.wanting().filter(|(_, row)| row.waits())
    }

    /// Moves the whole pool into `returned`. The caller must propose the position.
    pub(super) fn return_pool(&mut self, now: Mono) {
        self.returned = self.returned.saturating_add(self.available);
        self.available = 0;
        self.moved_at = now;
        self.assert_balanced();
    }

    /// Moves up to `most` units of the pool into `returned`, and returns how many.
    pub(super) fn return_up_to(&mut self, now: Mono, most: Units) -> Units {
        let units = most.min(self.available);
        if units > 0 {
            self.returned = self.returned.saturating_add(units);
            self.available = self.available.saturating_sub(units);
            self.moved_at = now;
            self.assert_balanced();
        }
        units
    }

    /// The totals of an account, as they are stated to the ledger.
    pub(super) fn line(&self, account: &AccountId) -> PositionLine {
        PositionLine {
            account: account.clone(),
            acquired_total: self.asked.map_or(self.acquired, |(asked, _)| asked),
            returned_total: self.returned,
        }
    }

    /// Units returned that the ledger has not confirmed.
    pub(super) fn unreturned(&self) -> Units {
        self.returned.saturating_sub(self.returned_known)
    }

    /// Checks invariant I2 in debug builds.
    pub(super) fn assert_balanced(&self) {
        debug_assert_eq!(
            i128::from(self.acquired),
            self.rows
                .values()
                .map(EdgeLease::net)
                .chain([
                    i128::from(self.available),
                    self.gone,
                    i128::from(self.returned)
                ])
                .fold(0, i128::saturating_add),
            "I2: acquired = available + Σ(granted − surrendered) + gone + returned"
        );
        debug_assert!(
            self.rows.values().filter(|row| row.wants()).count() == self.wanting.len(),
            "a change of a row was not noted"
        );
    }
}

impl EdgeLease {
    /// The grant that this row should get when `left` units remain for all edges. It is what the
    /// row wants, up to a twentieth of `left`, but never less than a waiting check needs.
    fn due(&self, now: Mono, left: Units) -> Units {
        if !self.waits() && now.since_ms(self.asked_at) > REQUEST_TTL_MS {
            return 0;
        }
        let wanted = self.want_total.saturating_sub(self.granted_total);
        let missing = self.need_total.saturating_sub(self.granted_total);
        let part = left / HELD_PART;
        wanted.min(part.max(missing).max(1))
    }
}
