//! Stores the records of a table, and gives each a small number that the indexes refer to.
//!
//! The records lie in pages. A large table therefore grows without copying its records, which would
//! hold up `apply` and need twice the memory for a moment.

/// The number of a record in a [`Slab`].
pub(super) type SlabIndex = u32;

/// How many records a page holds.
const PAGE_RECORDS: usize = 1024;

/// Values in no particular order. The place of a removed value is used again.
#[derive(Clone, Debug)]
pub(super) struct Slab<T> {
    /// Every page except the last is full.
    pages: Vec<Vec<Option<T>>>,
    /// The places whose value was removed.
    free: Vec<SlabIndex>,
}

impl<T> Slab<T> {
    pub(super) fn new() -> Self {
        Self {
            pages: Vec::new(),
            free: Vec::new(),
        }
    }

    /// How many places there are, including the free ones.
    pub(super) fn places(&self) -> usize {
        let last = self.pages.last().map_or(0, Vec::len);
        self.pages.len().saturating_sub(1) * PAGE_RECORDS + last
    }

    pub(super) fn get(&self, place: SlabIndex) -> &T {
        let at = place as usize;
        match &self.pages[at / PAGE_RECORDS][at % PAGE_RECORDS] {
            Some(value) => value,
            None => unreachable!("an index names only places that have a record"),
        }
    }

    pub(super) fn get_mut(&mut self, place: SlabIndex) -> &mut T {
        match self.cell(place) {
            Some(value) => value,
            None => unreachable!("an index names only places that have a record"),
        }
    }

    fn cell(&mut self, place: SlabIndex) -> &mut Option<T> {
        let at = place as usize;
        &mut self.pages[at / PAGE_RECORDS][at % PAGE_RECORDS]
    }

    pub(super) fn insert(&mut self, value: T) -> SlabIndex {
        if let Some(place) = self.free.pop() {
            *self.cell(place) = Some(value);
            return place;
        }
        let Ok(place) = SlabIndex::try_from(self.places()) else {
            unreachable!("four billion records of one table do not fit into a node's memory");
        };
        match self.pages.last_mut() {
            Some(page) if page.len() < PAGE_RECORDS => page.push(Some(value)),
            _ => self.pages.push(vec![Some(value)]),
        }
        place
    }

    pub(super) fn remove(&mut self, place: SlabIndex) -> Option<T> {
        let value = self.cell(place).take()?;
        self.free.push(place);
        Some(value)
    }
}
