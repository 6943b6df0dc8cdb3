//! The index that lists the records of a table in the order of their keys.
//!
//! It is a B-tree of two levels that holds only places, and asks the table to compare their keys. A
//! `BTreeMap` would hold a second copy of each key, in nodes that are about half empty.

use super::slab::SlabIndex;

/// The most places in one run. Inserting or removing a place moves the rest of its run.
const RUN_PLACES_MAX: usize = 256;

/// A position between two places. The end is at the start of the run after the last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cursor {
    run: usize,
    at: usize,
}

impl Cursor {
    pub(super) const START: Self = Self { run: 0, at: 0 };
}

/// Places in the order of their keys.
#[derive(Clone, Debug, Default)]
pub(super) struct KeyOrder {
    /// No run is empty.
    runs: Vec<Vec<SlabIndex>>,
}

impl KeyOrder {
    pub(super) fn end(&self) -> Cursor {
        Cursor {
            run: self.runs.len(),
            at: 0,
        }
    }

    /// The position after all places for which `is_before` is true.
    pub(super) fn seek(&self, is_before: impl Fn(SlabIndex) -> bool) -> Cursor {
        let is_passed = |run: &Vec<SlabIndex>| run.last().is_some_and(|last| is_before(*last));
        let run = self.runs.partition_point(is_passed);
        let places = self.runs.get(run).map_or(&[][..], Vec::as_slice);
        let at = places.partition_point(|place| is_before(*place));
        Cursor { run, at }
    }

    /// Like [`Self::seek`], but never returns a position before `from`. Most ranges hold one record
    /// or none, so it looks at the next two places before it searches.
    pub(super) fn seek_from(&self, from: Cursor, is_before: impl Fn(SlabIndex) -> bool) -> Cursor {
        let Some(run) = self.runs.get(from.run) else {
            return from;
        };
        let mut near = run.iter().enumerate().skip(from.at).take(2);
        match near.find(|(_, place)| !is_before(**place)) {
            Some((at, _)) => Cursor { at, ..from },
            None => self.seek(is_before).max(from),
        }
    }

    /// The places between two positions. `from` must not be after `to`.
    pub(super) fn between(
        &self,
        from: Cursor,
        to: Cursor,
    ) -> impl DoubleEndedIterator<Item = SlabIndex> {
        (from.run..self.runs.len().min(to.run + 1)).flat_map(move |number| {
            let run = &self.runs[number];
            let start = if number == from.run { from.at } else { 0 };
            let end = if number == to.run { to.at } else { run.len() };
            run[start..end].iter().copied()
        })
    }

    /// Inserts a place at a position that [`Self::seek`] has just returned.
    pub(super) fn insert(&mut self, Cursor { run, at }: Cursor, place: SlabIndex) {
        const HALF: usize = RUN_PLACES_MAX / 2;
        let Some(places) = self.runs.get_mut(run) else {
            // Keys often come in ascending order, and then leave only full runs behind.
            match self.runs.last_mut() {
                Some(last) if last.len() < RUN_PLACES_MAX => last.push(place),
                _ => self.runs.push(vec![place]),
            }
            return;
        };
        if places.len() < RUN_PLACES_MAX {
            return places.insert(at, place);
        }
        let mut upper = places.split_off(HALF);
        match at.checked_sub(HALF) {
            Some(at) => upper.insert(at, place),
            None => places.insert(at, place),
        }
        self.runs.insert(run + 1, upper);
    }

    /// Removes the place that follows a position.
    pub(super) fn remove(&mut self, Cursor { run, at }: Cursor) -> SlabIndex {
        let places = &mut self.runs[run];
        let place = places.remove(at);
        if places.is_empty() {
            self.runs.remove(run);
        } else if places.len() < places.capacity() / 4 {
            places.shrink_to_fit();
        }
        place
    }
}
