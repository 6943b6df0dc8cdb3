//! [`SlotState`] holds an edge's accounts in one slot, and the deadline of their shares.
//!
//! All shares that one contact granted in one slot have the same deadline, which keepalives extend.
//! A new epoch stops the extensions. The existing shares stay valid until that deadline, or until
//! the new issuer adopts them.

use super::row::SharedAccount;
use super::{Deadline, SharerCell};
use crate::base::ids::{ContactNo, NodeId, Rev};
use crate::base::time::Mono;
use crate::model::account::AccountId;
use crate::model::share::SHARE_LINES_MAX;
use crate::planted::planted;
use crate::protocol::message::{Rejoin, Route};
use std::collections::BTreeMap;

/// An unanswered rejoin is sent again after this long.
const REJOIN_REPEAT_MS: u64 = 500;

/// The route, the share deadline and the open accounts of one slot on an edge.
pub(super) struct SlotState<C: SharerCell> {
    pub(super) route: Route,
    /// The contact and the deadline of the shares granted in this epoch.
    term: Option<(ContactNo, C::Deadline)>,
    /// When to declare the shares from earlier epochs, or `None` once the issuer has them all.
    pub(super) rejoin_at: Option<Mono>,
    /// The highest share revision of any dropped account. Late shares up to it are ignored.
    dropped: Rev,
    pub(super) rows: BTreeMap<AccountId, SharedAccount<C>>,
}

impl<C: SharerCell> SlotState<C> {
    pub(super) fn new(now: Mono, route: Route) -> Self {
        Self {
            route,
            term: None,
            rejoin_at: Some(now),
            dropped: Rev(0),
            rows: BTreeMap::new(),
        }
    }

    /// The issuer, if the slot has one.
    pub(super) fn owner(&self) -> Option<NodeId> {
        self.route.owner.map(|(node, _)| node)
    }

    /// Switches the slot to a new epoch.
    pub(super) fn handle_route(&mut self, now: Mono, route: Route) {
        self.route = route;
        self.rejoin_at = Some(now);
        self.dropped = Rev(0);
        self.rows.values_mut().for_each(SharedAccount::rejoin);
        planted!(keepalive_extends_a_lost_slot, {
            return;
        });
        self.term = None;
    }

    /// Extends the shares of a contact after an answered keepalive. Shares whose deadline has
    /// passed stay expired, even if the node considers the contact alive.
    pub(super) fn extend(&mut self, now: Mono, contact: ContactNo, until: Mono) {
        let Some((number, deadline)) = &self.term else {
            return;
        };
        if *number != contact {
            return;
        }
        planted!(a_contact_resumes, {
            deadline.extend(until);
            return;
        });
        if now < deadline.until() {
            deadline.extend(until);
        } else {
            self.term = None;
        }
    }

    /// The deadline for a share that is granted now.
    pub(super) fn deadline(&mut self, now: Mono, contact: ContactNo, until: Mono) -> C::Deadline {
        let lives = |(number, deadline): &&(ContactNo, C::Deadline)| {
            *number == contact && now < deadline.until()
        };
        if let Some((_, deadline)) = self.term.as_ref().filter(lives) {
            return deadline.clone();
        }
        let deadline = C::Deadline::new(until);
        self.term = Some((contact, deadline.clone()));
        deadline
    }

    /// Builds the next rejoin with as many earlier shares as fit, and says whether those are all.
    pub(super) fn next_rejoin(&mut self, now: Mono) -> Rejoin {
        self.rejoin_at = Some(now.plus_ms(REJOIN_REPEAT_MS));
        let shown = self.rows.iter().filter_map(|(account, row)| {
            let share = row.to_show(now)?;
            Some((account.clone(), share))
        });
        let mut held: Vec<_> = shown.take(SHARE_LINES_MAX.saturating_add(1)).collect();
        let complete = held.len() <= SHARE_LINES_MAX;
        held.truncate(SHARE_LINES_MAX);
        Rejoin { held, complete }
    }

    /// Records the revision of a dropped share. Returns the highest revision of any account without
    /// a row.
    pub(super) fn dropped(&mut self, rev: Rev) -> Rev {
        self.dropped = self.dropped.max(rev);
        self.dropped
    }
}
