//! Tells every node how many checks the edge has allowed and refused, for the admin API's view of
//! the traffic. It reads the counters that checks keep anyway, so it adds nothing to a check.

use super::nodes::Nodes;
use crate::cache::counts::{CheckCounts, Counts};
use std::collections::BTreeMap;
use tollgate_core::base::ids::NodeId;
use tollgate_core::base::tagged::Advisory;
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::Name;
use tollgate_core::protocol::message::EdgeMessage;
use tollgate_core::protocol::traffic::{CheckTotals, TRAFFIC_INTERVAL_MS};
use tollgate_core::protocol::version::EDGE_PROTOCOL_3;

/// What each node has been told about checks.
#[derive(Default)]
pub(super) struct ToldChecks {
    looked_at: Mono,
    nodes: BTreeMap<NodeId, Told>,
}

struct Told {
    /// The counts when the connection began.
    start: CheckCounts,
    /// The counts when the last message was sent.
    sent: CheckCounts,
}

impl ToldChecks {
    /// Begins to count for a new connection.
    pub(super) fn handle_up(&mut self, node: NodeId, start: CheckCounts) {
        self.nodes.insert(node, Told { start, sent: start });
    }

    /// Sends the counts to the nodes that lack some, if the interval has passed.
    pub(super) fn tell(
        &mut self,
        now: Mono,
        counts: &Counts,
        nodes: &Nodes,
        mut send: impl FnMut(NodeId, EdgeMessage),
    ) {
        if now < self.looked_at.next_multiple(TRAFFIC_INTERVAL_MS) {
            return;
        }
        self.looked_at = now;
        (self.nodes).retain(|node, _| nodes.protocol(*node) >= Some(EDGE_PROTOCOL_3));
        let counts = counts.totals();
        for (node, told) in self.nodes.iter_mut().filter(|(_, it)| it.sent != counts) {
            let totals = totals_since(&told.start, &counts);
            send(*node, EdgeMessage::Traffic(Advisory(totals)));
            told.sent = counts;
        }
    }
}

fn totals_since(start: &CheckCounts, counts: &CheckCounts) -> CheckTotals {
    let mut totals = CheckTotals::default();
    for (reason, count) in counts.iter() {
        let count = count.saturating_sub(start.of(reason));
        if reason.verdict().is_allowed() {
            totals.allowed = totals.allowed.saturating_add(count);
        } else if count > 0
            && let Ok(reason) = Name::new(reason.as_str())
        {
            totals.refused.insert(reason, count);
        }
    }
    totals
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Reason;
    use tollgate_core::protocol::traffic::REASONS_MAX;

    #[test]
    fn every_check_since_the_connection_began_is_counted() {
        let counts = Counts::new();
        counts.enter().leave(Reason::Ok);
        counts.enter().leave(Reason::RateLimited);
        let start = counts.totals();
        for reason in Reason::ALL {
            counts.enter().leave(*reason);
        }
        let totals = totals_since(&start, &counts.totals());
        assert_eq!(totals.allowed, 4, "ok, overage, shadow and emergency");
        assert_eq!(totals.refused.len(), Reason::ALL.len() - 4);
        assert!(totals.refused.values().all(|count| *count == 1));
        assert!(totals.refused.len() <= REASONS_MAX);
    }
}
