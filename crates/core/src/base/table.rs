//! A map of replicated records that tracks its digest and which records changed.
//!
//! Every change goes through [`Table::put`], [`Table::update`] or [`Table::remove`], which keep the
//! rolling state digest and the list of records for the next checkpoint up to date. The digest is
//! the wrapping sum of one 128-bit hash per record, stored beside the record. The order of changes
//! therefore does not matter, a change costs one hash, and a full scan at startup gives the same
//! digest.
//!
//! Lookups use a hash map and take constant time. Iteration is in key order, so nothing depends on
//! the order of the hash map. A node has tables of millions of records, so each key is stored only
//! once, beside its record, and both indexes hold only the record's place.
//!
//! A record can have a memo of type `M`, which caches a value computed from other records. A memo
//! is not part of the state: it is never digested or stored, and it is empty after a restart.

mod groups;
mod order;
mod slab;

pub(crate) use groups::{GroupOrder, Grouped};

use crate::base::digest::StableHasher;
use hashbrown::HashTable; // HASH ORDER: only looked up by key
use order::{Cursor, KeyOrder};
use slab::{Slab, SlabIndex};
use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};
use std::ops::{Bound, RangeBounds};

/// First kind of the catalog's tables; the catalog numbers on from here.
pub(crate) const KIND_CATALOG: u8 = 32;

/// A record with its share of the digest, and whether its key is among the changed ones already.
#[derive(Clone, Debug)]
struct TableEntry<K, V, M> {
    key: K,
    value: V,
    memo: M,
    /// The bytes of a `u128`, which as a number would pad every entry to a multiple of 16 bytes.
    hash: [u8; 16],
    dirty: bool,
}

/// A hash of a key. The hash map stores it, so that it can grow without reading any key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct KeyHash(u32);

impl KeyHash {
    fn of<Q: Hash + ?Sized>(key: &Q) -> Self {
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        Self((hasher.finish() >> u32::BITS) as u32)
    }

    /// The hash map uses both the lowest and the highest bits of 64.
    fn widened(self) -> u64 {
        u64::from(self.0) << u32::BITS | u64::from(self.0)
    }
}

/// A map of replicated records, with a rolling digest and a list of the keys that changed.
#[derive(Clone, Debug)]
pub struct Table<K, V, M = ()> {
    kind: u8,
    entries: Slab<TableEntry<K, V, M>>,
    // HASH ORDER: only looked up by key
    places: HashTable<(KeyHash, SlabIndex)>,
    order: KeyOrder,
    /// Each changed key once since the last [`Table::take_dirty`], removed ones perhaps more often.
    dirty: Vec<K>,
    digest: u128,
    /// Kept for its buffer.
    hasher: StableHasher,
}

impl<K: Ord + Clone + Hash, V: Hash, M: Default> Table<K, V, M> {
    /// An empty table; `kind` keeps equal keys of different tables apart in the digest.
    #[must_use]
    pub fn new(kind: u8) -> Self {
        Self {
            kind,
            entries: Slab::new(),
            places: HashTable::new(), // HASH ORDER: only looked up by key
            order: KeyOrder::default(),
            dirty: Vec::new(),
            digest: 0,
            hasher: StableHasher::default(),
        }
    }

    fn place_of<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<SlabIndex>
    where
        K: Borrow<Q>,
    {
        if self.places.is_empty() {
            return None;
        }
        let wanted = KeyHash::of(key);
        let found = self.places.find(wanted.widened(), |(hash, place)| {
            *hash == wanted && self.entries.get(*place).key.borrow() == key
        });
        found.map(|(_, place)| *place)
    }

    /// The record under a key.
    pub fn get<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        Some(&self.entries.get(self.place_of(key)?).value)
    }

    /// The memo of the record under a key.
    pub fn memo(&self, key: &K) -> Option<&M> {
        Some(&self.entries.get(self.place_of(key)?).memo)
    }

    /// Replaces a key by a clone of the equal one in this table, if there is one. A name in another
    /// record then needs no allocation of its own.
    pub(crate) fn share_key(&self, key: &mut K) {
        if let Some(place) = self.place_of::<K>(key) {
            key.clone_from(&self.entries.get(place).key);
        }
    }

    /// Whether there is a record under a key.
    pub fn contains<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.place_of(key).is_some()
    }

    /// All records, in order of their keys.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.between(Cursor::START, self.order.end())
    }

    /// The records whose keys lie in a range, in order.
    pub fn range<Q: Ord + ?Sized, R: RangeBounds<Q>>(
        &self,
        range: R,
    ) -> impl DoubleEndedIterator<Item = (&K, &V)>
    where
        K: Borrow<Q>,
    {
        let key = |place: SlabIndex| -> &Q { self.entries.get(place).key.borrow() };
        let from = match range.start_bound() {
            Bound::Included(start) => self.order.seek(|place| key(place) < start),
            Bound::Excluded(start) => self.order.seek(|place| key(place) <= start),
            Bound::Unbounded => Cursor::START,
        };
        let to = match range.end_bound() {
            Bound::Included(end) => self.order.seek_from(from, |place| key(place) <= end),
            Bound::Excluded(end) => self.order.seek_from(from, |place| key(place) < end),
            Bound::Unbounded => self.order.end(),
        };
        self.between(from, to)
    }

    fn between(&self, from: Cursor, to: Cursor) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.order.between(from, to).map(|place| {
            let entry = self.entries.get(place);
            (&entry.key, &entry.value)
        })
    }

    /// The position in the order at which a key is, or would be.
    fn cursor_of(&self, key: &K) -> Cursor {
        self.order.seek(|place| self.entries.get(place).key < *key)
    }

    /// How many records there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.places.len()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// Writes a record, whatever was there; its memo is empty.
    pub fn put(&mut self, key: K, value: V) {
        let hash = hash(&mut self.hasher, self.kind, &key, &value);
        self.digest = self.digest.wrapping_add(hash);
        let hash = hash.to_ne_bytes();
        let Some(place) = self.place_of(&key) else {
            self.dirty.push(key.clone());
            return self.add(TableEntry {
                key,
                value,
                memo: M::default(),
                hash,
                dirty: true,
            });
        };
        let entry = self.entries.get_mut(place);
        self.digest = self.digest.wrapping_sub(u128::from_ne_bytes(entry.hash));
        (entry.value, entry.memo, entry.hash) = (value, M::default(), hash);
        if !std::mem::replace(&mut entry.dirty, true) {
            self.dirty.push(key);
        }
    }

    fn add(&mut self, entry: TableEntry<K, V, M>) {
        let (hash, cursor) = (KeyHash::of(&entry.key), self.cursor_of(&entry.key));
        let place = self.entries.insert(entry);
        self.order.insert(cursor, place);
        self.places
            .insert_unique(hash.widened(), (hash, place), |(hash, _)| hash.widened());
    }

    /// Changes a record in place; `None` when there is none.
    pub fn update<R>(&mut self, key: &K, change: impl FnOnce(&mut V) -> R) -> Option<R> {
        self.update_with_memo(key, |value, _| change(value))
    }

    /// Changes a record in place, with its memo at hand; `None` when there is none.
    pub fn update_with_memo<R>(
        &mut self,
        key: &K,
        change: impl FnOnce(&mut V, &mut M) -> R,
    ) -> Option<R> {
        let place = self.place_of(key)?;
        let entry = self.entries.get_mut(place);
        let result = change(&mut entry.value, &mut entry.memo);
        let before = u128::from_ne_bytes(entry.hash);
        let after = hash(&mut self.hasher, self.kind, key, &entry.value);
        if before != after {
            entry.hash = after.to_ne_bytes();
            self.digest = self.digest.wrapping_sub(before).wrapping_add(after);
            if !std::mem::replace(&mut entry.dirty, true) {
                self.dirty.push(entry.key.clone());
            }
        }
        Some(result)
    }

    /// Takes a record out.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (place, hash) = (self.place_of(key)?, KeyHash::of(key));
        let found = self.places.find_entry(hash.widened(), |it| it.1 == place);
        found.ok()?.remove();
        let listed = self.order.remove(self.cursor_of(key));
        debug_assert_eq!(listed, place, "both indexes name the same record");
        let old = self.entries.remove(place)?;
        self.digest = self.digest.wrapping_sub(u128::from_ne_bytes(old.hash));
        if !old.dirty {
            self.dirty.push(old.key);
        }
        Some(old.value)
    }

    /// The digest of all records.
    #[must_use]
    pub fn digest(&self) -> u128 {
        self.digest
    }

    /// The keys changed since the last call, in order; their records are to be written or, where
    /// there is none any more, removed.
    pub fn take_dirty(&mut self) -> BTreeSet<K> {
        self.take_some_dirty(usize::MAX)
    }

    /// Works like [`Self::take_dirty`] for at most `most` keys, and leaves the others for later.
    pub(crate) fn take_some_dirty(&mut self, most: usize) -> BTreeSet<K> {
        let keys = match self.dirty.len().saturating_sub(most) {
            0 => std::mem::take(&mut self.dirty),
            kept => self.dirty.split_off(kept),
        };
        for key in &keys {
            if let Some(place) = self.place_of(key) {
                self.entries.get_mut(place).dirty = false;
            }
        }
        keys.into_iter().collect()
    }
}

fn hash<K: Hash, V: Hash>(hasher: &mut StableHasher, kind: u8, key: &K, value: &V) -> u128 {
    (kind, key, value).hash(hasher);
    hasher.take128()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn digest_depends_on_contents_only() {
        let mut one: Table<_, _> = Table::new(1);
        one.put(1_u64, 10_u64);
        one.put(2, 20);
        one.update(&1, |v| *v = 11);
        one.put(3, 30);
        one.remove(&3);
        let mut other: Table<_, _> = Table::new(1);
        other.put(2_u64, 20_u64);
        other.put(1, 11);
        assert_eq!(one.digest(), other.digest());
        other.update(&2, |v| *v = 21);
        assert_ne!(one.digest(), other.digest());
    }

    #[test]
    fn records_are_found_and_listed_alike_whatever_came_and_went() {
        let mut table: Table<_, _> = Table::new(1);
        let mut model = BTreeMap::new();
        // Keys come back, so places are used again.
        for step in 0_u64..2000 {
            let key = step.wrapping_mul(0x9e37_79b9_7f4a_7c15) % 61;
            if step % 3 == 0 {
                assert_eq!(table.remove(&key), model.remove(&key));
            } else {
                table.put(key, step);
                model.insert(key, step);
            }
            assert_eq!(table.get(&key), model.get(&key));
        }
        assert!(table.iter().eq(model.iter()));
        assert!(table.range(7..40).eq(model.range(7..40)));
        assert_eq!(table.len(), model.len());
        assert!(table.entries.places() <= 61, "places are used again");
    }

    #[test]
    fn dirty_names_what_changed_and_only_that() {
        let mut table: Table<_, _> = Table::new(1);
        table.put(1_u64, 10_u64);
        table.put(2, 20);
        assert_eq!(table.take_dirty(), BTreeSet::from([1, 2]));
        table.update(&1, |_| ());
        assert!(table.take_dirty().is_empty());
        table.remove(&2);
        assert_eq!(table.take_dirty(), BTreeSet::from([2]));
        // Once each, however often it changed, also when it was taken out between.
        table.update(&1, |v| *v = 11);
        table.update(&1, |v| *v = 12);
        table.remove(&1);
        table.put(1, 13);
        assert_eq!(table.take_dirty(), BTreeSet::from([1]));
        table.put(1, 14);
        assert_eq!(table.take_dirty(), BTreeSet::from([1]));
    }
}
