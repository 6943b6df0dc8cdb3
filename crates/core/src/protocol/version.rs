//! The versions that let different builds work together. See
//! `docs/internals/formats-and-compatibility.md`.

/// The cluster version of an empty log. Every ledger starts here and is raised by a command, so
/// that every build computes the same state from the same log.
pub const CLUSTER_VERSION_FIRST: u32 = 1;

/// The cluster version that allows tagged records.
pub const CLUSTER_VERSION_2: u32 = 2;

/// The cluster version that has statements, deliveries, tokens and approvals.
pub const CLUSTER_VERSION_3: u32 = 3;

/// The cluster version of release 0.3.0. Approval follows the effects of a change, idempotency keys
/// are kept for each person, and backups are audited.
pub const CLUSTER_VERSION_4: u32 = 4;

/// The cluster version of release 0.4.0. The buckets of quiet subjects are handed over by their hashes,
/// and a license can have millions of subjects in one window of a quota.
pub const CLUSTER_VERSION_5: u32 = 5;

/// The newest cluster version that this build supports. A cluster version says which commands the
/// log may contain and what they mean.
pub const CLUSTER_VERSION: u32 = CLUSTER_VERSION_5;

/// The oldest edge protocol that a node of this build serves.
pub const EDGE_PROTOCOL_FIRST: u16 = 1;

/// The edge protocol that has tagged messages.
pub const EDGE_PROTOCOL_2: u16 = 2;

/// The edge protocol whose reports say when the usage happened.
pub const EDGE_PROTOCOL_3: u16 = 3;

/// The edge protocol of release 0.3.0. Nodes pass calls on between edges, and take direct reports.
pub const EDGE_PROTOCOL_4: u16 = 4;

/// The edge protocol of release 0.4.0. An issuer says when it has no room for a new subject, and serves
/// the plain rate limiter.
pub const EDGE_PROTOCOL_5: u16 = 5;

/// The newest edge protocol that this build speaks.
pub const EDGE_PROTOCOL: u16 = EDGE_PROTOCOL_5;

/// The lowest and the highest edge protocol of this build, as a `Hello` states them.
pub const EDGE_PROTOCOLS: (u16, u16) = (EDGE_PROTOCOL_FIRST, EDGE_PROTOCOL);

/// The protocol of a connection whose peer speaks the versions from `lowest` to `highest`: the
/// newest one that both sides know. Returns `None` if there is none.
#[must_use]
pub fn agree_edge_protocol((lowest, highest): (u16, u16)) -> Option<u16> {
    let newest = highest.min(EDGE_PROTOCOL);
    (newest >= lowest.max(EDGE_PROTOCOL_FIRST)).then_some(newest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_agree_on_the_newest_protocol_that_both_know() {
        assert_eq!(agree_edge_protocol((1, 1)), Some(1));
        assert_eq!(agree_edge_protocol((1, 2)), Some(2));
        assert_eq!(agree_edge_protocol((2, 99)), Some(EDGE_PROTOCOL));
        for unknown in [(0, 0), (98, 99), (2, 1)] {
            assert_eq!(agree_edge_protocol(unknown), None, "{unknown:?}");
        }
    }
}
