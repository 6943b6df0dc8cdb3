//! Cells for rates and permits that use plain numbers and behave like the atomic cells of an edge.
//!
//! The cluster simulator (`jepsen/src/sim/shares`) includes this file too.

use std::cell::{Cell as Value, RefCell};
use std::rc::Rc;
use tollgate_core::base::ids::Units;
use tollgate_core::base::time::Mono;
use tollgate_core::model::rate::Bucket;
use tollgate_core::model::share::Share;
use tollgate_core::shares::sharer::{Deadline, SharerCell};

/// A deadline that the cells of a slot share.
#[derive(Clone)]
pub(crate) struct End(Rc<Value<Mono>>);

impl Deadline for End {
    fn new(until: Mono) -> Self {
        Self(Rc::new(Value::new(until)))
    }

    fn extend(&self, until: Mono) {
        self.0.set(self.0.get().max(until));
    }

    fn until(&self) -> Mono {
        self.0.get()
    }
}

struct Inner {
    is_rate: bool,
    bucket: Bucket,
    share: Share,
    end: Option<End>,
    wanted: Units,
    /// Permits in use, each with the number of the life that allowed it.
    in_use: Vec<u64>,
    /// Counts lives: a share that follows one that has ended begins another.
    life: u64,
}

/// A cell that the driver and the sharer both hold.
#[derive(Clone)]
pub(crate) struct PlainCell(Rc<RefCell<Inner>>);

impl PlainCell {
    pub(crate) fn new(now: Mono, is_rate: bool) -> Self {
        Self(Rc::new(RefCell::new(Inner {
            is_rate,
            bucket: Bucket::empty(now, Share::NONE.refill, 0),
            share: Share::NONE,
            end: None,
            wanted: 0,
            in_use: Vec::new(),
            life: 0,
        })))
    }

    /// A check of a rate begins: it counts once, however often it tries.
    pub(crate) fn want(&self, cost: Units) {
        self.0.borrow_mut().wanted += cost;
    }

    /// Whether a check would find so much.
    pub(crate) fn has(&self, now: Mono, cost: Units) -> bool {
        let mut inner = self.0.borrow_mut();
        let free = if inner.is_rate {
            inner.bucket.units(now)
        } else {
            inner.share.cap.saturating_sub(inner.in_use.len() as Units)
        };
        inner.life(now).is_some() && free >= cost
    }

    /// A check takes units of a rate.
    pub(crate) fn take(&self, now: Mono, cost: Units) -> bool {
        self.has(now, cost) && self.0.borrow_mut().bucket.take(now, cost)
    }

    /// A check takes a permit; answers what to give back: the life of the cell that allowed it.
    pub(crate) fn enter(&self, now: Mono) -> Option<u64> {
        let life = self.life(now).filter(|_| self.has(now, 1))?;
        self.0.borrow_mut().in_use.push(life);
        Some(life)
    }

    /// Its request has ended.
    pub(crate) fn leave(&self, permit: u64) {
        let mut inner = self.0.borrow_mut();
        let at = inner.in_use.iter().position(|in_use| *in_use == permit);
        inner
            .in_use
            .swap_remove(at.expect("who leaves has entered"));
    }

    /// The life that permits are given under now: what was given under another has outlived its
    /// contact.
    pub(crate) fn life(&self, now: Mono) -> Option<u64> {
        self.0.borrow().life(now)
    }

    /// What the observer counts: the share, as long as it lives by this clock; for permits what is
    /// in use under it where that is more.
    pub(crate) fn valid(&self, now: Mono) -> Share {
        let inner = self.0.borrow();
        let Some(life) = inner.life(now) else {
            return Share::NONE;
        };
        let used = inner.in_use.iter().filter(|permit| **permit == life);
        Share {
            cap: inner.share.cap.max(used.count() as Units),
            ..inner.share
        }
    }
}

impl Inner {
    fn life(&self, now: Mono) -> Option<u64> {
        let end = self.end.as_ref()?;
        (now < end.until()).then_some(self.life)
    }
}

impl SharerCell for PlainCell {
    type Deadline = End;

    fn replace(&self, now: Mono, share: Share, brings: Units, deadline: &End) -> Units {
        let mut inner = self.0.borrow_mut();
        if inner.life(now).is_none() {
            inner.bucket = Bucket::empty(now, share.refill, share.cap);
            inner.life += 1;
        }
        let surrendered = inner.bucket.units(now).saturating_sub(share.cap);
        inner.bucket.reshape(now, share.refill, share.cap);
        inner.bucket.put(now, brings);
        inner.share = share;
        inner.end = Some(deadline.clone());
        surrendered
    }

    fn void(&self) {
        self.0.borrow_mut().end = None;
    }

    fn wanted(&self) -> Units {
        self.0.borrow().wanted
    }

    fn in_use(&self) -> Option<Units> {
        let inner = self.0.borrow();
        (!inner.is_rate).then_some(inner.in_use.len() as Units)
    }
}
