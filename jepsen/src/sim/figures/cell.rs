//! The simulator's quota cell: plain counters behind an `Rc`. It also updates the observer's total
//! of the units that all edges hold for the account.

use std::cell::Cell;
use std::rc::Rc;
use tollgate_core::base::ids::Units;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::quota::lessee::{self, Refusal};

#[derive(Debug)]
struct Numbers {
    free: Cell<Units>,
    /// Held by requests that are under way.
    in_hand: Cell<Units>,
    used: Cell<Units>,
    refusal: Cell<Option<Refusal>>,
    /// What the observer counts as held by edges of this account, over all living cells.
    held_by_edges: Rc<Cell<Units>>,
    /// When the window of its account ends.
    ends_at: LedgerTime,
    /// The quota and the overage cap of its plan.
    size: Cell<(Units, Units)>,
}

/// The units that an edge holds for one account. Clones refer to the same cell.
#[derive(Clone, Debug)]
pub(super) struct SimCell(Rc<Numbers>);

impl SimCell {
    pub(super) fn new(held_by_edges: Rc<Cell<Units>>, ends_at: LedgerTime) -> Self {
        Self(Rc::new(Numbers {
            free: Cell::default(),
            in_hand: Cell::default(),
            used: Cell::default(),
            refusal: Cell::default(),
            held_by_edges,
            ends_at,
            size: Cell::default(),
        }))
    }

    pub(super) fn set_size(&self, included: Units, overage_cap: Units) {
        self.0.size.set((included, overage_cap));
    }

    pub(super) fn ends_at(&self) -> LedgerTime {
        self.0.ends_at
    }

    /// Takes units for an admitted check; the caller saw that they are there.
    pub(super) fn spend(&self, units: Units) {
        self.change(self.0.free.get() - units);
        self.0.used.set(self.0.used.get() + units);
    }

    /// Takes units for a request that will say what it came to; the caller saw that they are there.
    pub(super) fn hold(&self, units: Units) {
        self.0.free.set(self.0.free.get() - units);
        self.0.in_hand.set(self.0.in_hand.get() + units);
    }

    /// A request that held units came to `used` of them; the rest is free again.
    pub(super) fn settle(&self, held: Units, used: Units) {
        self.0.in_hand.set(self.0.in_hand.get() - held);
        self.0.free.set(self.0.free.get() + held);
        self.spend(used);
    }

    pub(super) fn refusal(&self) -> Option<Refusal> {
        self.0.refusal.get()
    }

    /// The process that held this cell is dead, or its window over: nobody spends from it again.
    pub(super) fn bury(&self) -> Units {
        let lost = self.0.free.get() + self.0.in_hand.take();
        self.0.free.set(lost);
        self.change(0);
        lost
    }

    /// Puts units in that no issuer granted: only a planted fault does.
    #[cfg_attr(
        not(feature = "planted"),
        allow(dead_code, reason = "only planted faults do this")
    )]
    pub(super) fn conjure(&self, units: Units) {
        self.change(self.0.free.get() + units);
    }

    fn change(&self, free: Units) {
        let sum = &self.0.held_by_edges;
        sum.set(sum.get() - self.0.free.get() + free);
        self.0.free.set(free);
    }
}

impl lessee::LesseeCell for SimCell {
    fn deposit(&self, units: Units) {
        self.change(self.0.free.get() + units);
    }

    fn withdraw(&self, at_most: Units) -> Units {
        let units = at_most.min(self.0.free.get());
        self.change(self.0.free.get() - units);
        units
    }

    fn free(&self) -> Units {
        self.0.free.get()
    }

    fn used(&self) -> Units {
        self.0.used.get()
    }

    fn held(&self) -> Units {
        self.0.free.get() + self.0.in_hand.get()
    }

    fn included(&self) -> Units {
        self.0.size.get().0
    }

    fn overage_cap(&self) -> Units {
        self.0.size.get().1
    }

    fn set_refusal(&self, refusal: Option<Refusal>) {
        self.0.refusal.set(refusal);
    }
}
