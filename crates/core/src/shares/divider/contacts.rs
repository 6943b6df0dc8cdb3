//! [`EdgeContacts`] tracks which edges are in contact with this node.
//!
//! A contact lasts while keepalives arrive. The node counts from the receipt of the latest
//! keepalive, and one percent longer than the edge does ([`outlast`]). An expired contact never
//! resumes: the next keepalive starts a new one with a higher number.
//!
//! The shares of an expired contact may live on under another issuer that has taken over the slot
//! in the meantime. Only a confirmation requested after the expiry rules that out, and only then
//! does [`super::allocation`] free them.

use crate::base::ids::{Boot, ContactNo};
use crate::base::time::{Mono, Received, Sent};
use crate::model::share::{CONTACT_TTL_MS, outlast};
use crate::planted::planted;
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug)]
struct EdgeContact {
    number: ContactNo,
    ends_at: Mono,
}

/// The live contacts of this node, and the expired ones whose end is not yet confirmed.
#[derive(Default)]
pub(super) struct EdgeContacts {
    /// The latest contact of each edge boot.
    latest: BTreeMap<Boot, EdgeContact>,
    /// Expired contacts and the latest time they can have ended, until a confirmation proves the
    /// end.
    ended: BTreeMap<(Boot, ContactNo), Mono>,
    last: ContactNo,
    /// The earliest end of a live contact, as of the last [`Self::take_over`].
    first_end: Option<Mono>,
}

impl EdgeContacts {
    /// Handles a keepalive. Returns the number of the contact that it extends or starts.
    pub(super) fn hear(&mut self, received: Received, boot: Boot) -> ContactNo {
        let Received(now) = received;
        let ends_at = now.plus_ms(outlast(CONTACT_TTL_MS));
        if let Some(contact) = self.latest.get_mut(&boot) {
            planted!(a_contact_resumes, {
                contact.ends_at = contact.ends_at.max(ends_at);
                return contact.number;
            });
            if now < contact.ends_at {
                contact.ends_at = contact.ends_at.max(ends_at);
                return contact.number;
            }
            self.ended.insert((boot, contact.number), now);
        }
        self.last = self.last.next();
        let number = self.last;
        self.latest.insert(boot, EdgeContact { number, ends_at });
        number
    }

    /// The live contact of an edge, under which it can be granted shares.
    pub(super) fn live(&self, now: Mono, boot: Boot) -> Option<ContactNo> {
        let contact = self.latest.get(&boot)?;
        (now < contact.ends_at).then_some(contact.number)
    }

    /// The number of live contacts.
    pub(super) fn count(&self) -> usize {
        self.latest.len()
    }

    /// When [`Self::take_over`] may next find something.
    pub(super) fn due_at(&self) -> Mono {
        match self.ended.is_empty() {
            true => self.first_end.unwrap_or(Mono(u64::MAX)),
            false => Mono(0),
        }
    }

    /// Returns the contacts that have provably ended since the last call. `confirmed` is when the
    /// request for this node's latest confirmation was sent.
    pub(super) fn take_over(
        &mut self,
        now: Mono,
        confirmed: Option<Sent>,
    ) -> Vec<(Boot, ContactNo)> {
        let ended = &mut self.ended;
        self.latest.retain(|boot, contact| {
            let lives = now < contact.ends_at;
            if !lives {
                ended.insert((*boot, contact.number), contact.ends_at);
            }
            planted!(a_contact_resumes, {
                return true;
            });
            lives
        });
        self.first_end = self.latest.values().map(|it| it.ends_at).min();
        let mut over = Vec::new();
        ended.retain(|contact, ended_by| {
            planted!(freed_without_a_new_confirmation, {
                over.push(*contact);
                return false;
            });
            let proved = confirmed.is_some_and(|Sent(sent)| sent > *ended_by);
            if proved {
                over.push(*contact);
            }
            !proved
        });
        over
    }
}
