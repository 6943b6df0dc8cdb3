//! Remembers the replies to admin commands by idempotency key.
//!
//! A command that is repeated with the same `idempotency_key` gets the first reply and changes
//! nothing, on every replica and after a restart. A copy that arrives after its reply was forgotten
//! is evaluated again, and is rejected if it has a base revision.
//!
//! From cluster version 4 on, each reply has a [`Holder`], which decides how long it is kept. Below
//! that version, the last [`REPLIES_MAX`] replies of all administrators together are kept.

use super::records::{KIND_REPLY, KIND_REPLY_HOLDER};
use crate::base::table::Table;
use crate::base::tagged::Tagged;
use crate::model::account::Name;
use crate::protocol::access::AdminRole;
use crate::protocol::admin::AdminReply;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The most replies that are kept for one [`Holder::Person`].
pub const REPLIES_MAX: usize = 1024;

/// The most replies that are kept for all persons together. Whoever has the most makes room.
const PERSONAL_REPLIES_MAX: usize = 64 * REPLIES_MAX;

/// For whom or what a reply is kept. It is stored in the tagged encoding.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Holder {
    /// A person's certificates, or that person's tokens of one role. The roles are counted apart, so
    /// that a read-only token cannot push out the replies of the admin who created it.
    Person {
        /// The name in the certificate.
        name: Name,
        /// The role of the tokens, or `None` for the certificates.
        token_role: Option<AdminRole>,
    },
    /// The credit with this number. The reply is kept for as long as the credit exists.
    Credit(u64),
    /// The change request with this id, which asks for a credit. The credit takes the reply over.
    Request(u64),
}

/// One remembered answer.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Remembered {
    /// Who asked.
    pub principal: Name,
    /// The key chosen.
    pub key: Name,
    /// [`crate::protocol::admin::AdminCommand::content_hash`] of the command.
    pub content: u128,
    /// The answer.
    pub reply: AdminReply,
}

/// The remembered replies, numbered from the oldest to the newest, with indexes that depend only on
/// the records.
#[derive(Clone, Debug)]
pub(crate) struct RememberedReplies {
    pub(super) records: Table<u64, Remembered>,
    /// The holder of each record, from cluster version 4 on.
    pub(super) holders: Table<u64, Tagged<Holder>>,
    by_key: BTreeMap<(Name, Name), u64>,
    by_holder: BTreeSet<(Holder, u64)>,
    /// How many replies each [`Holder::Person`] has.
    counts: BTreeMap<Holder, usize>,
}

impl RememberedReplies {
    pub(crate) fn new() -> Self {
        Self {
            records: Table::new(KIND_REPLY),
            holders: Table::new(KIND_REPLY_HOLDER),
            by_key: BTreeMap::new(),
            by_holder: BTreeSet::new(),
            counts: BTreeMap::new(),
        }
    }

    pub(crate) fn find(&self, principal: &Name, key: &Name) -> Option<&Remembered> {
        let number = self.by_key.get(&(principal.clone(), key.clone()))?;
        self.records.get(number)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&u64, &Remembered)> {
        self.records.iter()
    }

    /// Remembers a reply as cluster versions 1 to 3 do, within one bound for everybody.
    pub(crate) fn remember_in_ring(&mut self, remembered: Remembered) {
        self.append(remembered);
        let surplus = self.records.len().saturating_sub(REPLIES_MAX);
        let oldest: Vec<u64> = self.iter().take(surplus).map(|it| *it.0).collect();
        for number in oldest {
            self.forget(number);
        }
    }

    /// Remembers a reply. If that exceeds a bound, the person with the most loses the oldest one.
    pub(crate) fn remember(&mut self, holder: Holder, remembered: Remembered) {
        let number = self.append(remembered);
        self.set_holder(number, holder);
        let total = self.counts.values().copied().fold(0, usize::saturating_add);
        if let Some((largest, count)) = self.counts.iter().max_by_key(|(_, count)| **count)
            && (*count > REPLIES_MAX || total > PERSONAL_REPLIES_MAX)
            && let Some(oldest) = self.oldest_of(largest)
        {
            self.forget(oldest);
        }
    }

    fn append(&mut self, remembered: Remembered) -> u64 {
        let last = self.records.iter().next_back().map_or(0, |it| *it.0);
        let number = last.saturating_add(1);
        self.put(number, remembered);
        number
    }

    pub(super) fn put(&mut self, number: u64, remembered: Remembered) {
        let name = (remembered.principal.clone(), remembered.key.clone());
        self.by_key.insert(name, number);
        self.records.put(number, remembered);
    }

    pub(crate) fn set_holder(&mut self, number: u64, holder: Holder) {
        self.remove_holder(number);
        if matches!(holder, Holder::Person { .. }) {
            let count = self.counts.entry(holder.clone()).or_default();
            *count = count.saturating_add(1);
        }
        self.by_holder.insert((holder.clone(), number));
        self.holders.put(number, Tagged(holder));
    }

    fn remove_holder(&mut self, number: u64) {
        let Some(Tagged(holder)) = self.holders.remove(&number) else {
            return;
        };
        if let Some(count) = self.counts.remove(&holder).filter(|count| *count > 1) {
            self.counts.insert(holder.clone(), count.saturating_sub(1));
        }
        self.by_holder.remove(&(holder, number));
    }

    fn oldest_of(&self, holder: &Holder) -> Option<u64> {
        let (found, number) = self.by_holder.range((holder.clone(), 0)..).next()?;
        (found == holder).then_some(*number)
    }

    /// Gives all replies of one holder to a different one.
    pub(crate) fn hand_over(&mut self, from: &Holder, to: &Holder) {
        while let Some(number) = self.oldest_of(from) {
            self.set_holder(number, to.clone());
        }
    }

    pub(crate) fn forget(&mut self, number: u64) {
        self.remove_holder(number);
        if let Some(dropped) = self.records.remove(&number) {
            self.by_key.remove(&(dropped.principal, dropped.key));
        }
    }

    pub(crate) fn forget_all_of(&mut self, holder: &Holder) {
        while let Some(number) = self.oldest_of(holder) {
            self.forget(number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn when_many_persons_fill_the_table_those_with_the_most_make_room() {
        let mut replies = RememberedReplies::new();
        let name = |number: usize| Name::new(&format!("n{number}")).unwrap();
        let mut remember = |person, key| {
            let holder = Holder::Person {
                name: name(person),
                token_role: None,
            };
            let remembered = Remembered {
                principal: name(person),
                key: name(key),
                content: 0,
                reply: AdminReply::Staged { parts: 0 },
            };
            replies.remember(holder, remembered);
        };
        remember(0, 0);
        for person in 1..=PERSONAL_REPLIES_MAX / REPLIES_MAX + 1 {
            (0..REPLIES_MAX).for_each(|key| remember(person, key));
        }
        assert_eq!(replies.records.len(), PERSONAL_REPLIES_MAX);
        assert!(replies.find(&name(0), &name(0)).is_some());
    }
}
