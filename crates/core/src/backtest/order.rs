//! Sorts the requests of a nearly sorted log by time.
//!
//! Web servers write a line when a request ends but may stamp it with the start time, so lines are
//! slightly out of order. Each request is buffered until one that is a whole window newer has been
//! seen. After that, any earlier request counts as too late. Requests in the same second keep their
//! order. Timestamps are whole seconds, so the buffer has one list per second of the window, and
//! the cost per request does not depend on how many are buffered.

use super::Second;
use std::collections::VecDeque;

/// The longest window: a month.
pub const REORDER_S_MAX: u32 = 31 * 24 * 3600;

/// Most requests held back, 16 bytes each without their routes. When there are more, the window is cut short.
const HELD_MAX: usize = 64 << 20;

/// How much room an emptied list keeps, in requests: there are as many lists as seconds in the
/// window.
const ROOM_KEPT: usize = 16;

/// A request came when its turn was over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it is {behind_s} s older than the newest request before it")]
pub struct Late {
    /// How far it lies behind the newest one.
    pub behind_s: u32,
}

#[derive(Debug)]
pub(super) struct RequestOrder<T> {
    window_s: u32,
    held_max: usize,
    /// What is held back: one list for each second from `first` on.
    held: VecDeque<Vec<T>>,
    /// How many are in it.
    count: usize,
    /// The earliest second that is still open.
    first: u32,
    newest: u32,
    /// An emptied list, for the next second.
    spare: Vec<T>,
}

impl<T> RequestOrder<T> {
    pub(super) fn new(window_s: u32) -> Self {
        Self {
            window_s: window_s.min(REORDER_S_MAX),
            held_max: HELD_MAX,
            held: VecDeque::new(),
            count: 0,
            first: 0,
            newest: 0,
            spare: Vec::new(),
        }
    }

    /// Takes a request and hands out, second by second, those whose turn has come by it.
    pub(super) fn put(
        &mut self,
        at: Second,
        subject: T,
        mut release: impl FnMut(Second, &[T]),
    ) -> Result<(), Late> {
        let Second(at) = at;
        self.newest = self.newest.max(at);
        let open_from = self.newest.saturating_sub(self.window_s);
        while self.first < open_from {
            self.hand_out_first(&mut release);
            if !self.close_first() {
                self.first = open_from;
            }
        }
        let Some(place) = at.checked_sub(self.first) else {
            let behind_s = self.newest.saturating_sub(at);
            return Err(Late { behind_s });
        };
        let place = place as usize;
        while self.held.len() <= place {
            self.held.push_back(std::mem::take(&mut self.spare));
        }
        if let Some(second) = self.held.get_mut(place) {
            second.push(subject);
            self.count += 1;
        }
        // What was handed out leaves its second open: more of the same second is still in order.
        while self.count > self.held_max {
            if self.hand_out_first(&mut release) == 0 {
                self.close_first();
            }
        }
        Ok(())
    }

    /// Hands out everything.
    pub(super) fn finish(&mut self, mut release: impl FnMut(Second, &[T])) {
        while !self.held.is_empty() {
            self.hand_out_first(&mut release);
            self.close_first();
        }
    }

    /// Hands out what is held of the earliest open second; answers how many that were.
    fn hand_out_first(&mut self, release: &mut impl FnMut(Second, &[T])) -> usize {
        let Some(subjects) = self.held.front_mut().filter(|list| !list.is_empty()) else {
            return 0;
        };
        release(Second(self.first), subjects);
        let count = subjects.len();
        subjects.clear();
        subjects.shrink_to(ROOM_KEPT);
        self.count -= count;
        count
    }

    /// Lets nothing more come for the earliest open second; false when no list is left.
    fn close_first(&mut self) -> bool {
        let Some(emptied) = self.held.pop_front() else {
            return false;
        };
        self.first = self.first.saturating_add(1);
        if emptied.capacity() > self.spare.capacity() {
            self.spare = emptied;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backtest::SubjectNo;
    use proptest::prelude::*;

    /// What comes out, and how many were late.
    fn run(mut order: RequestOrder<SubjectNo>, times: &[u32]) -> (Vec<(u32, u32)>, Vec<u32>) {
        let (mut out, mut late) = (Vec::new(), Vec::new());
        let mut release = |Second(at): Second, subjects: &[SubjectNo]| {
            out.extend(subjects.iter().map(|subject| (at, subject.0)));
        };
        for (number, at) in (0..).zip(times) {
            if let Err(Late { behind_s }) = order.put(Second(*at), SubjectNo(number), &mut release)
            {
                late.push(behind_s);
            }
        }
        order.finish(&mut release);
        (out, late)
    }

    #[test]
    fn what_lies_further_behind_than_the_window_is_late() {
        let (out, late) = run(
            RequestOrder::new(10),
            &[100, 90, 89, 101, 90, 91, u32::MAX, 101, 0],
        );
        let found: Vec<u32> = out.iter().map(|(at, _)| *at).collect();
        assert_eq!(found, [90, 91, 100, 101, u32::MAX]);
        assert_eq!(late, [11, 11, u32::MAX - 101, u32::MAX]);
    }

    #[test]
    fn without_a_window_only_time_that_goes_back_is_late() {
        let (out, late) = run(RequestOrder::new(0), &[5, 5, 7, 6, 7]);
        assert_eq!(out, [(5, 0), (5, 1), (7, 2), (7, 4)]);
        assert_eq!(late, [1]);
    }

    #[test]
    fn a_full_window_is_cut_short_and_stays_in_order() {
        let mut order = RequestOrder::new(100);
        order.held_max = 3;
        let (out, late) = run(order, &[7, 7, 7, 7, 7, 8, 7, 9, 9, 9, 7, 10]);
        let found: Vec<u32> = out.iter().map(|(at, _)| *at).collect();
        assert_eq!(found, [7, 7, 7, 7, 7, 7, 8, 9, 9, 9, 10]);
        assert_eq!(late, [2]);
    }

    proptest! {
        /// Within the window the order is that of a stable sort by time.
        #[test]
        fn it_sorts(steps in prop::collection::vec((0..40_u32, 0..=30_u32), 0..300)) {
            let mut newest = 1000;
            let times: Vec<u32> = steps.iter().map(|(on, back)| { newest += on; newest - back }).collect();
            let mut sorted: Vec<(u32, u32)> = times.iter().copied().zip(0..).collect();
            sorted.sort();
            prop_assert_eq!(run(RequestOrder::new(30), &times), (sorted, vec![]));
        }
    }
}
