//! [`News`] batches the updates that an issuer pushes to edges into as few messages as the size
//! limits allow.
//!
//! One log entry can bring units for thousands of accounts of one edge, and a message for each
//! account would not scale.

use crate::base::ids::{Boot, Epoch, Revision, Slot};
use crate::protocol::message::{
    AnswerLine, LEASE_BYTES_MAX, LEASE_LINES_MAX, LeaseAnswer, SlotAnswer, SlotOutcome,
};
use std::collections::{BTreeMap, VecDeque};

/// The largest encoded size of a line and its slot's header, without the account's name.
const LINE_BYTES: usize = 112;

/// The lines that are waiting to be sent to one edge.
struct EdgeNotices {
    revision: Revision,
    slots: BTreeMap<(Slot, Epoch), Vec<AnswerLine>>,
    lines: usize,
    bytes: usize,
}

/// Updates that are waiting to be pushed, grouped by edge.
#[derive(Default)]
pub(super) struct News {
    open: BTreeMap<Boot, EdgeNotices>,
    full: VecDeque<LeaseAnswer>,
}

impl News {
    /// Adds a line that was computed at this revision of the catalog. The lines of one account keep
    /// their order.
    pub(super) fn add(
        &mut self,
        (boot, revision): (Boot, Revision),
        part: (Slot, Epoch),
        line: AnswerLine,
    ) {
        let bytes = line.account.as_str().len().saturating_add(LINE_BYTES);
        let has_room = |bundle: &EdgeNotices| {
            bundle.revision == revision
                && bundle.lines < LEASE_LINES_MAX
                && bundle.bytes.saturating_add(bytes) <= LEASE_BYTES_MAX
        };
        if self.open.get(&boot).is_some_and(|bundle| !has_room(bundle))
            && let Some(bundle) = self.open.remove(&boot)
        {
            self.full.push_back(bundle.close(boot));
        }
        let bundle = self.open.entry(boot).or_insert_with(|| EdgeNotices {
            revision,
            slots: BTreeMap::new(),
            lines: 0,
            bytes: 0,
        });
        bundle.lines = bundle.lines.saturating_add(1);
        bundle.bytes = bundle.bytes.saturating_add(bytes);
        bundle.slots.entry(part).or_default().push(line);
    }

    /// The next answer to send.
    pub(super) fn pop(&mut self) -> Option<LeaseAnswer> {
        let open = &mut self.open;
        self.full.pop_front().or_else(|| {
            let (boot, bundle) = open.pop_first()?;
            Some(bundle.close(boot))
        })
    }
}

impl EdgeNotices {
    fn close(self, boot: Boot) -> LeaseAnswer {
        let part = |((slot, epoch), lines)| SlotAnswer {
            slot,
            outcome: SlotOutcome::Lines { epoch, lines },
        };
        LeaseAnswer {
            boot,
            revision: self.revision,
            slots: self.slots.into_iter().map(part).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::{LeaseNo, Units};
    use crate::model::account::AccountId;
    use crate::protocol::message::LeaseState;

    #[test]
    fn news_of_very_many_accounts_come_in_messages_that_fit_and_in_their_order() {
        let mut news = News::default();
        let account = AccountId::parse("live/acme/-/customer/calls/open").unwrap();
        let count = 3 * LEASE_LINES_MAX as Units;
        for granted_total in 0..count {
            let line = AnswerLine {
                account: account.clone(),
                lease_no: LeaseNo(1),
                granted_total,
                surrendered_total: 0,
                need_total: 0,
                remaining: 0,
                state: LeaseState::Granted,
            };
            let part = (account.slot(), Epoch(1));
            news.add((Boot(2), Revision::default()), part, line);
        }
        let mut told = Vec::new();
        while let Some(answer) = news.pop() {
            let SlotOutcome::Lines { lines, .. } = &answer.slots[0].outcome else {
                panic!("{answer:?}")
            };
            assert!(lines.len() <= LEASE_LINES_MAX);
            let bytes = |line: &AnswerLine| line.account.as_str().len() + LINE_BYTES;
            assert!(lines.iter().map(bytes).sum::<usize>() <= LEASE_BYTES_MAX);
            told.extend(lines.iter().map(|line| line.granted_total));
        }
        assert_eq!(told, (0..count).collect::<Vec<_>>());
    }
}
