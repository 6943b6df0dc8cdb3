//! [`Lineage`] keeps the nodes of a restored cluster apart from those of the cluster that it replaces.
//!
//! Both clusters have the same name and certificates, and may have the same node ids. A node
//! therefore shows its lineage in the welcome frame of every connection from another node, and the
//! dialer hangs up unless it has the same. The welcome of an original cluster is empty, which is the
//! only one that older releases accept.

use std::fmt;

/// Where the data of a node comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Lineage {
    /// The cluster was never restored, or the node has no data yet.
    #[default]
    Original,
    /// The node was restored, and has not met the other members yet.
    Restored {
        /// A hash of the state and the members that the restore produced.
        state: u64,
    },
    /// The members have met after a restore.
    Founded {
        /// A hash of the state and the members that the restore produced.
        state: u64,
        /// A random number, which tells two restores of one backup apart.
        id: u64,
    },
}

impl Lineage {
    /// Its form in a welcome frame and on disk.
    #[must_use]
    pub fn to_bytes(self) -> Vec<u8> {
        match self {
            Self::Original => Vec::new(),
            Self::Restored { state } => state.to_le_bytes().to_vec(),
            Self::Founded { state, id } => [state.to_le_bytes(), id.to_le_bytes()].concat(),
        }
    }

    /// Reads what [`Self::to_bytes`] wrote.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        match bytes.as_chunks::<8>() {
            ([], []) => Some(Self::Original),
            ([state], []) => Some(Self::Restored {
                state: u64::from_le_bytes(*state),
            }),
            ([state, id], []) => Some(Self::Founded {
                state: u64::from_le_bytes(*state),
                id: u64::from_le_bytes(*id),
            }),
            _ => None,
        }
    }

    /// True if nodes of these two lineages may replicate one log.
    pub(super) fn is_compatible(self, other: Self) -> bool {
        self == other && !matches!(self, Self::Restored { .. })
    }
}

impl fmt::Display for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Original => f.write_str("data that was not restored"),
            Self::Restored { state } => write!(f, "the unused restored state {state:016x}"),
            Self::Founded { state, id } => write!(f, "restore {id:016x} of state {state:016x}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Disks and other nodes hold these bytes, so they may never change.
    #[test]
    fn a_lineage_keeps_its_bytes() {
        let (state, id) = (1, 2);
        for (lineage, hex) in [
            (Lineage::Original, ""),
            (Lineage::Restored { state }, "0100000000000000"),
            (
                Lineage::Founded { state, id },
                "01000000000000000200000000000000",
            ),
        ] {
            assert_eq!(tollgate_core::base::hex::encode(&lineage.to_bytes()), hex);
            assert_eq!(Lineage::from_bytes(&lineage.to_bytes()), Some(lineage));
        }
        assert_eq!(Lineage::from_bytes(&[0; 9]), None);
    }
}
