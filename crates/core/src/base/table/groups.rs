//! A second order of a table's records, which takes a few bytes for each.

use super::Table;
use super::order::{Cursor, KeyOrder};
use std::hash::Hash;

/// A record that belongs to one group for good.
pub(crate) trait Grouped {
    type Group: Ord;

    fn group(&self) -> &Self::Group;
}

/// The records of one table by group, and then by key. They must never be removed from that table.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupOrder(KeyOrder);

impl<K: Ord + Clone + Hash, V: Hash> Table<K, V> {
    /// Writes a record, and adds it to `groups` if it is new.
    pub(crate) fn put_grouped(&mut self, groups: &mut GroupOrder, key: &K, value: V)
    where
        V: Grouped,
    {
        let cursor = (!self.contains(key)).then(|| self.behind(groups, value.group(), Some(key)));
        self.put(key.clone(), value);
        if let Some((cursor, place)) = cursor.zip(self.place_of(key)) {
            groups.0.insert(cursor, place);
        }
    }

    /// The records of a group after a key, in order.
    pub(crate) fn in_group<'a>(
        &'a self,
        groups: &'a GroupOrder,
        group: &'a V::Group,
        after: Option<&K>,
    ) -> impl Iterator<Item = &'a V> + use<'a, K, V>
    where
        V: Grouped,
    {
        let places = groups
            .0
            .between(self.behind(groups, group, after), groups.0.end());
        places
            .map(|place| &self.entries.get(place).value)
            .take_while(move |value| value.group() == group)
    }

    /// The position behind a key of a group, or the start of the group.
    fn behind(&self, groups: &GroupOrder, group: &V::Group, key: Option<&K>) -> Cursor
    where
        V: Grouped,
    {
        groups.0.seek(|place| {
            let entry = self.entries.get(place);
            (entry.value.group(), Some(&entry.key)) <= (group, key)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Grouped for (u32, u32) {
        type Group = u32;

        fn group(&self) -> &u32 {
            &self.0
        }
    }

    #[test]
    fn a_group_lists_each_of_its_records_once_and_in_order() {
        let (mut table, mut groups) = (Table::new(0), GroupOrder::default());
        for key in (0..4000).map(|step| step * 7919 % 2000) {
            table.put_grouped(&mut groups, &key, (key % 3, key));
        }
        for group in 0..4 {
            for after in [None, Some(0), Some(1000), Some(1999)] {
                let expected = (0..2000).filter(|key| key % 3 == group && Some(*key) > after);
                assert!(
                    table
                        .in_group(&groups, &group, after.as_ref())
                        .map(|it| it.1)
                        .eq(expected)
                );
            }
        }
    }
}
