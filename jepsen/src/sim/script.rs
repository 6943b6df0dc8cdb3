//! [`Script`] selects the faults and checks that a run executes, so that [`super::shrink`] can
//! leave some out.
//!
//! Each remaining one gets the random numbers that it had in the full run, regardless of what was
//! left out before it.

use super::rng::Rng;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

/// Things that happen one after the other, by the numbers of a stream.
#[derive(Clone, Debug, Default)]
pub(super) struct Acts {
    /// Where the stream stood as each began; noted while all are played, and outlives a run that ends in an assertion.
    began: Rc<RefCell<Vec<Rng>>>,
    /// Those that are played; `None`: all.
    played: Option<BTreeSet<usize>>,
    next: usize,
}

impl Acts {
    /// The next one begins. Answers whether it is played.
    pub(super) fn begin(&mut self, stream: &mut Rng) -> bool {
        let number = self.next;
        self.next += 1;
        let mut began = self.began.borrow_mut();
        let Some(played) = &self.played else {
            began.push(stream.clone());
            return true;
        };
        if let Some(then) = began.get(number) {
            stream.clone_from(then);
        }
        played.contains(&number)
    }

    /// The numbers of all that began.
    pub(super) fn all(&self) -> BTreeSet<usize> {
        (0..self.began.borrow().len()).collect()
    }

    /// The same, of which only these are played.
    pub(super) fn only(&self, played: &BTreeSet<usize>) -> Self {
        Self {
            began: Rc::clone(&self.began),
            played: Some(played.clone()),
            next: 0,
        }
    }
}

/// The faults and checks that a run executes. By default it executes all of them and runs to the
/// end.
#[derive(Clone, Debug, Default)]
pub(super) struct Script {
    pub(super) faults: Acts,
    pub(super) pauses: Acts,
    /// Clocks that are set.
    pub(super) clocks: Acts,
    /// Clocks that leap.
    pub(super) leaps: Acts,
    /// Nodes that leave, slots that are released.
    pub(super) handovers: Acts,
    /// Licenses that go to other plans.
    pub(super) switches: Acts,
    pub(super) checks: Acts,
    /// The run is broken off after so long, without what it slept.
    pub(super) until_ms: Option<u64>,
    /// True if the leader assigns no slots, because a test does that.
    pub(super) holds_slots: bool,
}
