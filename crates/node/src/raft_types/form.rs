//! Tollgate's own types for the Raft values that it stores and sends: votes, log ids, memberships,
//! entries and snapshot descriptions.
//!
//! openraft changes its types between releases, so none of them is ever serialized directly. Each
//! is converted to its *form* first. The forms are frozen, and have the same bytes that Tollgate
//! 0.1.0 stored. Use `#[serde(with = "form")]` on a field that has one of openraft's types.

use std::collections::{BTreeMap, BTreeSet};

use openraft::{BasicNode, EntryPayload};
use serde::de::{self, DeserializeOwned};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{
    EncodedBatch, LogId, Membership, Payload, RaftEntry, SnapshotMeta, StoredMembership, Vote,
};

/// One of openraft's types that Tollgate stores or sends.
pub(crate) trait HasForm: Sized {
    /// The type that is encoded in its place.
    type Form: Serialize + DeserializeOwned;

    fn to_form(&self) -> Self::Form;

    /// Fails with a description if the form does not hold a valid value.
    fn from_form(form: Self::Form) -> Result<Self, String>;
}

/// Serializes the form of `value`.
pub(crate) fn serialize<T: HasForm, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
    value.to_form().serialize(to)
}

/// Deserializes a value from its form.
pub(crate) fn deserialize<'de, T: HasForm, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    T::from_form(T::Form::deserialize(from)?).map_err(de::Error::custom)
}

impl<T: HasForm> HasForm for Option<T> {
    type Form = Option<T::Form>;

    fn to_form(&self) -> Self::Form {
        self.as_ref().map(T::to_form)
    }

    fn from_form(form: Self::Form) -> Result<Self, String> {
        form.map(T::from_form).transpose()
    }
}

impl<T: HasForm> HasForm for Vec<T> {
    type Form = Vec<T::Form>;

    fn to_form(&self) -> Self::Form {
        self.iter().map(T::to_form).collect()
    }

    fn from_form(form: Self::Form) -> Result<Self, String> {
        form.into_iter().map(T::from_form).collect()
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct LogIdForm {
    term: u64,
    index: u64,
}

impl HasForm for LogId {
    type Form = LogIdForm;

    fn to_form(&self) -> LogIdForm {
        LogIdForm {
            term: self.committed_leader_id().term,
            index: self.index,
        }
    }

    fn from_form(form: LogIdForm) -> Result<Self, String> {
        Ok(Self::new_term_index(form.term, form.index))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteForm {
    term: u64,
    /// Always present. It is an `Option` because the released encoding has one.
    candidate: Option<u64>,
    /// True if a quorum granted the vote.
    committed: bool,
}

impl HasForm for Vote {
    type Form = VoteForm;

    fn to_form(&self) -> VoteForm {
        VoteForm {
            term: self.leader_id.term,
            candidate: Some(self.leader_id.voted_for),
            committed: self.committed,
        }
    }

    fn from_form(form: VoteForm) -> Result<Self, String> {
        let candidate = form.candidate.ok_or("a vote names no candidate")?;
        Ok(if form.committed {
            Self::new_committed(form.term, candidate)
        } else {
            Self::new(form.term, candidate)
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct MembershipForm {
    /// One set of voters, or none before the cluster is initialized.
    voters: Vec<BTreeSet<u64>>,
    /// The address that each voter and learner had when it joined.
    addresses: BTreeMap<u64, String>,
}

impl HasForm for Membership {
    type Form = MembershipForm;

    fn to_form(&self) -> MembershipForm {
        let addresses = self.nodes().map(|(id, node)| (*id, node.addr.clone()));
        MembershipForm {
            voters: self.get_joint_config().clone(),
            addresses: addresses.collect(),
        }
    }

    fn from_form(form: MembershipForm) -> Result<Self, String> {
        let nodes: BTreeMap<u64, BasicNode> = form
            .addresses
            .into_iter()
            .map(|(id, addr)| (id, BasicNode { addr }))
            .collect();
        Self::new(form.voters, nodes).map_err(|error| error.to_string())
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StoredMembershipForm {
    /// The entry that set the membership.
    entry: Option<LogIdForm>,
    membership: MembershipForm,
}

impl HasForm for StoredMembership {
    type Form = StoredMembershipForm;

    fn to_form(&self) -> StoredMembershipForm {
        StoredMembershipForm {
            entry: self.log_id().to_form(),
            membership: self.membership().to_form(),
        }
    }

    fn from_form(form: StoredMembershipForm) -> Result<Self, String> {
        Ok(Self::new(
            HasForm::from_form(form.entry)?,
            HasForm::from_form(form.membership)?,
        ))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum PayloadForm {
    Blank,
    Batch(EncodedBatch),
    Membership(MembershipForm),
}

impl HasForm for Payload {
    type Form = PayloadForm;

    fn to_form(&self) -> PayloadForm {
        match self {
            EntryPayload::Blank => PayloadForm::Blank,
            EntryPayload::Normal(batch) => PayloadForm::Batch(batch.clone()),
            EntryPayload::Membership(members) => PayloadForm::Membership(members.to_form()),
        }
    }

    fn from_form(form: PayloadForm) -> Result<Self, String> {
        Ok(match form {
            PayloadForm::Blank => Self::Blank,
            PayloadForm::Batch(batch) => Self::Normal(batch),
            PayloadForm::Membership(members) => Self::Membership(HasForm::from_form(members)?),
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct EntryForm {
    id: LogIdForm,
    payload: PayloadForm,
}

impl HasForm for RaftEntry {
    type Form = EntryForm;

    fn to_form(&self) -> EntryForm {
        EntryForm {
            id: self.log_id.to_form(),
            payload: self.payload.to_form(),
        }
    }

    fn from_form(form: EntryForm) -> Result<Self, String> {
        Ok(Self {
            log_id: HasForm::from_form(form.id)?,
            payload: HasForm::from_form(form.payload)?,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotMetaForm {
    /// The last entry that the snapshot covers.
    last: Option<LogIdForm>,
    membership: StoredMembershipForm,
    /// Always empty. It is here because the released encoding has it.
    unused: String,
}

impl HasForm for SnapshotMeta {
    type Form = SnapshotMetaForm;

    fn to_form(&self) -> SnapshotMetaForm {
        SnapshotMetaForm {
            last: self.last_log_id.to_form(),
            membership: self.last_membership.to_form(),
            unused: String::new(),
        }
    }

    fn from_form(form: SnapshotMetaForm) -> Result<Self, String> {
        Ok(Self {
            last_log_id: HasForm::from_form(form.last)?,
            last_membership: HasForm::from_form(form.membership)?,
        })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use std::fmt::Debug;
    use tollgate_wire::codec;

    /// Parses hexadecimal bytes. Spaces only group them for the reader.
    pub(crate) fn bytes(hex: &str) -> Vec<u8> {
        let hex = hex.replace(' ', "");
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        (0..hex.len()).step_by(2).map(byte).collect()
    }

    pub(crate) fn log_id() -> LogId {
        LogId::new_term_index(3, 1000)
    }

    /// Node 1 is a voter and node 2 is a learner.
    pub(crate) fn membership() -> Membership {
        let nodes = BTreeMap::from([(1, BasicNode::new("a:1")), (2, BasicNode::new("b:2"))]);
        Membership::new(vec![BTreeSet::from([1])], nodes).unwrap()
    }

    pub(crate) fn snapshot_meta() -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: Some(log_id()),
            last_membership: StoredMembership::new(Some(LogId::new_term_index(2, 7)), membership()),
        }
    }

    fn read<T: HasForm>(hex: &str) -> Result<T, String> {
        T::from_form(codec::decode::<T::Form, 4096>(&bytes(hex)).unwrap())
    }

    #[track_caller]
    fn golden<T: HasForm + Debug + PartialEq>(value: &T, hex: &str) {
        assert_eq!(codec::encode(&value.to_form()).unwrap(), bytes(hex));
        assert_eq!(read::<T>(hex).as_ref(), Ok(value));
    }

    /// Disks hold these bytes, so no line of this test may ever change.
    #[test]
    fn the_forms_have_the_bytes_that_the_first_release_stored() {
        golden(&log_id(), "03 fbe803");
        golden(&Some(log_id()), "01 03fbe803");
        golden(&None::<LogId>, "00");
        golden(&Vote::new(3, 2), "03 0102 00");
        golden(&Vote::new_committed(3, 2), "03 0102 01");
        golden(&StoredMembership::default(), "00 00 00");
        golden(&Payload::Blank, "00");
        golden(&Payload::Normal(vec![7, 8].into()), "01 020708");
        golden(
            &Payload::Membership(membership()),
            "02 010101 02 0103613a31 0203623a32",
        );
        golden(
            &snapshot_meta(),
            "0103fbe803 010207 010101 02 0103613a31 0203623a32 00",
        );
    }

    #[test]
    fn a_form_without_a_valid_value_is_rejected() {
        let no_candidate = read::<Vote>("03 00 00").unwrap_err();
        assert_eq!(no_candidate, "a vote names no candidate");
        let voter_without_address = read::<Membership>("010109 00").unwrap_err();
        assert!(voter_without_address.contains('9'));
    }
}
