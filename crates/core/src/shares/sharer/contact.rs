//! [`NodeContact`] tracks how long an edge may rely on the shares that one node granted.
//!
//! A contact lasts [`CONTACT_TTL_MS`] from the *sending* of the last keepalive that got a confirmed
//! answer. An answer from a node with a newer slot table than the edge's does not extend it,
//! because a slot may have moved to another node.
//!
//! Both clocks must have run at the same speed between two answers. If the edge's clock stopped, as
//! on a paused machine, the edge cannot tell which shares have expired and drops them all. If the
//! node's clock stopped, the edge ignores that node's confirmations for as long as one lasts.

use crate::base::ids::{Boot, ContactNo};
use crate::base::time::Mono;
use crate::model::share::CONTACT_TTL_MS;
use crate::planted::planted;
use crate::protocol::message::Standing;
use crate::shares::drift::{DriftCheck, Marks, Stood};

/// What the answer to a keepalive means for the shares from that node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Heard {
    /// The answer extends nothing.
    Nothing,
    /// The shares are valid until this time.
    Lives(Mono),
    /// A clock stopped. If it was this edge's, none of its shares can be trusted.
    Stood(Stood),
}

/// An edge's contact with one boot of one node.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeContact {
    pub(super) boot: Boot,
    pub(super) number: ContactNo,
    until: Mono,
    drift: DriftCheck,
    /// The round trips of the last keepalives, the newest first.
    round_trips_ms: [Option<u64>; 4],
}

impl NodeContact {
    pub(super) fn new(boot: Boot) -> Self {
        Self {
            boot,
            number: ContactNo(0),
            until: Mono(0),
            drift: DriftCheck::default(),
            round_trips_ms: [None; 4],
        }
    }

    /// The shortest of the last round trips, because a single slow answer says nothing about the distance.
    pub(super) fn round_trip_ms(&self) -> Option<u64> {
        self.round_trips_ms.into_iter().flatten().min()
    }

    /// When the contact expires, or `None` if it has expired.
    pub(super) fn lives_until(&self, now: Mono) -> Option<Mono> {
        (now < self.until).then_some(self.until)
    }

    /// Handles the answer to a keepalive. `routes_index` is the log index of this edge's slot
    /// table.
    pub(super) fn hear(&mut self, now: Mono, standing: &Standing, routes_index: u64) -> Heard {
        let sent = Mono(standing.sent_mark);
        if standing.contact < self.number || sent > now {
            return Heard::Nothing;
        }
        self.round_trips_ms.rotate_right(1);
        self.round_trips_ms[0] = Some(now.since_ms(sent));
        if standing.contact > self.number {
            self.number = standing.contact;
            self.until = Mono(0);
        }
        let marks = Marks {
            sent,
            received: Mono(standing.received_mark),
            answered: now,
        };
        if let Some(stood) = self.drift.compare(marks) {
            return Heard::Stood(stood);
        }
        let mut is_newer = standing.routes_index > routes_index;
        planted!(keepalive_extends_a_lost_slot, {
            is_newer = false;
        });
        if !standing.confirmed || is_newer || self.drift.doubts(now) {
            return Heard::Nothing;
        }
        planted!(ttl_counted_from_receipt, {
            self.until = self.until.max(now.plus_ms(CONTACT_TTL_MS));
            return Heard::Lives(self.until);
        });
        self.until = self.until.max(sent.plus_ms(CONTACT_TTL_MS));
        Heard::Lives(self.until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A keepalive sent, received and answered at these times of the two clocks; the node's shows
    /// 50,000 more.
    fn hear(contact: &mut NodeContact, sent: u64, received: u64, answered: u64) -> Heard {
        let standing = Standing {
            boot: Boot(7),
            sent_mark: sent,
            contact: ContactNo(1),
            received_mark: 50_000 + received,
            confirmed: true,
            routes_index: 3,
        };
        contact.hear(Mono(answered), &standing, 3)
    }

    #[test]
    fn delays_are_no_reason_to_doubt_a_clock() {
        let mut contact = NodeContact::new(Boot(1));
        assert_eq!(
            hear(&mut contact, 1000, 3900, 4000),
            Heard::Lives(Mono(6000))
        );
        assert_eq!(
            hear(&mut contact, 4500, 4500, 4501),
            Heard::Lives(Mono(9500))
        );
        assert_eq!(
            hear(&mut contact, 5500, 8000, 9000),
            Heard::Lives(Mono(10_500))
        );
        assert_eq!(
            hear(&mut contact, 5000, 9400, 9500),
            Heard::Lives(Mono(10_500))
        );
    }

    #[test]
    fn a_clock_that_stood_still_is_found_by_the_other() {
        let mut contact = NodeContact::new(Boot(1));
        hear(&mut contact, 1000, 1001, 1002);
        // The node was paused for two seconds: what it proved before may be older than it says.
        assert_eq!(
            hear(&mut contact, 4000, 2001, 4002),
            Heard::Stood(Stood::Other)
        );
        assert_eq!(hear(&mut contact, 5000, 3001, 5002), Heard::Nothing);
        assert_eq!(
            hear(&mut contact, 7000, 5001, 7002),
            Heard::Lives(Mono(12_000))
        );
        // This edge was paused for two seconds.
        assert_eq!(
            hear(&mut contact, 8000, 8001, 8002),
            Heard::Stood(Stood::This)
        );
    }
}
