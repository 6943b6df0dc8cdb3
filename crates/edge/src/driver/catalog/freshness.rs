//! [`Freshness`]: which catalog revision the cache has, and when that was last confirmed.
//!
//! A node confirms that its own data was current at some moment. The cache is equally fresh only
//! after it has applied every change up to the revision that the node named. Only the edge's clock
//! is trusted, so a confirmation counts from when the keepalive was sent, minus the age that the
//! node reports. That age is ignored if the node's clock was paused. If the edge's clock was
//! paused, all earlier confirmations are discarded.

use std::collections::BTreeMap;
use tollgate_core::base::ids::{Boot, NodeId, Revision};
use tollgate_core::base::time::Mono;
use tollgate_core::shares::drift::{DriftCheck, Marks, Stood};

/// The most confirmations that are kept for revisions that are not applied yet.
const AHEAD_MAX: usize = 16;
/// An unanswered request for changes is sent to another node after this time.
const ASK_AGAIN_MS: u64 = 500;
/// Pause before another node is asked because one could not answer.
const ELSEWHERE_MS: u64 = 50;

/// The applied and the newest known catalog revision, and their confirmations.
#[derive(Default)]
pub(super) struct Freshness {
    acted: Revision,
    known: Revision,
    /// The node that first named the newest revision. It is alive and has that revision.
    teller: Option<NodeId>,
    /// When each revision beyond `acted` was confirmed.
    ahead: Vec<(Revision, Mono)>,
    fresh_at: Option<Mono>,
    clocks: BTreeMap<NodeId, (Boot, DriftCheck)>,
    /// This edge's clock was paused before this time, so keepalives sent earlier prove nothing.
    proves_from: Mono,
    asked: Option<(NodeId, Mono)>,
    /// True if the node answered without any news. The next request then waits as if it had not
    /// answered.
    answered_in_vain: bool,
    /// The revision that the current refresh leads to.
    target: Option<Revision>,
}

impl Freshness {
    pub(super) fn acted(&self) -> Revision {
        self.acted
    }

    pub(super) fn known(&self) -> Revision {
        self.known
    }

    pub(super) fn fresh_at(&self) -> Option<Mono> {
        self.fresh_at
    }

    /// Notes a revision that a node has named, and returns whether it is new.
    pub(super) fn hear(&mut self, node: NodeId, revision: Revision) -> bool {
        let news = revision > self.known;
        if news {
            self.teller = Some(node);
            if std::mem::take(&mut self.answered_in_vain) {
                self.asked = None;
            }
        }
        self.known = self.known.max(revision);
        news
    }

    /// Handles the answer to a keepalive from a node whose data was confirmed `age_ms` earlier.
    /// Returns `true` if this edge's clock was paused, which voids all earlier confirmations.
    pub(super) fn handle_keepalive(
        &mut self,
        (node, boot): (NodeId, Boot),
        marks: Marks,
        age_ms: Option<u64>,
        revision: Revision,
    ) -> bool {
        let (of, drift) = self
            .clocks
            .entry(node)
            .or_insert((boot, DriftCheck::default()));
        if *of != boot {
            (*of, *drift) = (boot, DriftCheck::default());
        }
        if drift.compare(marks) == Some(Stood::This) {
            (self.fresh_at, self.proves_from) = (None, marks.answered);
            self.ahead.clear();
            self.clocks.clear();
            return true;
        }
        let is_believed = !drift.doubts(marks.answered) && marks.sent >= self.proves_from;
        if let Some(age_ms) = age_ms.filter(|_| is_believed) {
            self.note_confirmed(Mono(marks.sent.0.saturating_sub(age_ms)), revision);
        }
        false
    }

    /// Notes that this revision was current at the time `at`.
    fn note_confirmed(&mut self, at: Mono, revision: Revision) {
        if revision <= self.acted {
            self.fresh_at = self.fresh_at.max(Some(at));
            return;
        }
        if self.ahead.len() == AHEAD_MAX {
            self.ahead.remove(0);
        }
        self.ahead.push((revision, at));
    }

    /// If changes should be requested now, returns the preferred node and the node to avoid.
    pub(super) fn wants_changes(&self, now: Mono) -> Option<(Option<NodeId>, Option<NodeId>)> {
        if self.target.is_some() || self.known <= self.acted {
            return None;
        }
        match self.asked {
            Some((_, at)) if now.since_ms(at) < ASK_AGAIN_MS => None,
            Some((node, _)) => Some((None, Some(node))),
            None => Some((self.teller, None)),
        }
    }

    pub(super) fn asked(&mut self, now: Mono, node: NodeId) {
        self.asked = Some((node, now));
        self.answered_in_vain = false;
    }

    /// Notes that the node that was asked cannot answer or is down.
    pub(super) fn handle_unable(&mut self, now: Mono, node: NodeId) {
        if let Some((asked, at)) = &mut self.asked
            && *asked == node
        {
            *at = Mono(now.0.saturating_sub(ASK_AGAIN_MS - ELSEWHERE_MS));
        }
    }

    /// Starts to apply the changes up to `revision`, and returns whether they are new. The cache
    /// reaches that revision once the changed callers are resolved again.
    pub(super) fn begin(&mut self, revision: Revision) -> bool {
        self.known = self.known.max(revision);
        let news = self.target.is_none() && revision > self.acted;
        if news {
            self.asked = None;
            self.target = Some(revision);
        }
        self.answered_in_vain = !news;
        news
    }

    /// Notes that all changed callers were resolved again.
    pub(super) fn finish(&mut self) {
        let Some(target) = self.target.take() else {
            return;
        };
        self.reach(target);
    }

    /// Notes that nothing in the cache is older than `revision`.
    pub(super) fn reach(&mut self, revision: Revision) {
        self.acted = self.acted.max(revision);
        let acted = self.acted;
        for (revision, at) in std::mem::take(&mut self.ahead) {
            if revision <= acted {
                self.fresh_at = self.fresh_at.max(Some(at));
            } else {
                self.ahead.push((revision, at));
            }
        }
    }

    pub(super) fn is_refreshing(&self) -> bool {
        self.target.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_core::base::ids::Incarnation;

    fn revision(index: u64) -> Revision {
        Revision {
            incarnation: Incarnation(1),
            index,
        }
    }

    /// Handles a keepalive that was sent, received and answered at these times of the two clocks.
    /// The node always reports the same age.
    fn answer(freshness: &mut Freshness, node: u64, [sent, received, answered]: [u64; 3]) -> bool {
        let marks = Marks {
            sent: Mono(sent),
            received: Mono(received),
            answered: Mono(answered),
        };
        freshness.handle_keepalive((NodeId(node), Boot(7)), marks, Some(300), revision(5))
    }

    #[test]
    fn what_a_clock_says_that_stood_still_is_not_believed() {
        let mut freshness = Freshness::default();
        freshness.reach(revision(5));
        let mut fresh_at = |node, times| {
            let stood = answer(&mut freshness, node, times);
            (freshness.fresh_at().map(|at| at.0), stood)
        };
        assert_eq!(fresh_at(1, [1000, 51_001, 1002]), (Some(700), false));
        // The node was paused for a minute, and wrongly reports its data as 300 ms old.
        assert_eq!(fresh_at(1, [62_000, 52_001, 62_002]), (Some(700), false));
        assert_eq!(fresh_at(1, [63_000, 53_001, 63_002]), (Some(700), false));
        assert_eq!(fresh_at(1, [65_000, 55_001, 65_002]), (Some(64_700), false));
        // This edge was paused, so its data is older than it seems.
        assert_eq!(fresh_at(1, [66_000, 99_001, 66_002]), (None, true));
        assert_eq!(
            fresh_at(2, [66_001, 1, 66_003]),
            (None, false),
            "sent before"
        );
        assert_eq!(
            fresh_at(1, [67_000, 100_001, 67_002]),
            (Some(66_700), false)
        );
    }

    #[test]
    fn a_confirmation_counts_from_its_sending_less_its_age() {
        let mut freshness = Freshness::default();
        freshness.reach(revision(5));
        freshness.note_confirmed(Mono(700), revision(5));
        assert_eq!(freshness.fresh_at(), Some(Mono(700)));
        freshness.note_confirmed(Mono(600), revision(4));
        assert_eq!(
            freshness.fresh_at(),
            Some(Mono(700)),
            "an older one takes nothing back"
        );
    }

    #[test]
    fn a_node_that_knows_nothing_new_is_not_asked_in_a_loop() {
        let mut freshness = Freshness::default();
        freshness.reach(revision(5));
        freshness.hear(NodeId(1), revision(7));
        // The node that named the revision is down, and the others have not seen the commit yet.
        freshness.asked(Mono(2000), NodeId(2));
        assert!(!freshness.begin(revision(5)));
        assert_eq!(freshness.wants_changes(Mono(2001)), None);
        assert_eq!(
            freshness.wants_changes(Mono(2500)),
            Some((None, Some(NodeId(2))))
        );
        freshness.asked(Mono(2500), NodeId(3));
        assert!(!freshness.begin(revision(5)));
        // A revision that was unknown at the last request is requested at once.
        assert!(freshness.hear(NodeId(3), revision(8)));
        assert_eq!(
            freshness.wants_changes(Mono(2501)),
            Some((Some(NodeId(3)), None))
        );
    }

    #[test]
    fn a_view_that_lacks_changes_is_not_made_fresh_by_the_node_that_told_of_them() {
        let mut freshness = Freshness::default();
        freshness.reach(revision(5));
        assert!(freshness.hear(NodeId(1), revision(7)));
        freshness.note_confirmed(Mono(2000), revision(7));
        assert_eq!(freshness.fresh_at(), None);
        assert_eq!(
            freshness.wants_changes(Mono(2000)),
            Some((Some(NodeId(1)), None))
        );
        freshness.asked(Mono(2000), NodeId(1));
        assert_eq!(freshness.wants_changes(Mono(2400)), None);
        assert_eq!(
            freshness.wants_changes(Mono(2500)),
            Some((None, Some(NodeId(1))))
        );
        assert!(freshness.begin(revision(7)));
        assert_eq!(
            freshness.wants_changes(Mono(9000)),
            None,
            "a refresh is under way"
        );
        assert_eq!(freshness.fresh_at(), None);
        freshness.finish();
        assert_eq!(
            (freshness.acted(), freshness.fresh_at()),
            (revision(7), Some(Mono(2000)))
        );
    }
}
