//! The envelope of every stored record: a format version, a checksum and the body.
//!
//! The checksum also covers the key, so a record under the wrong key is detected as damage. A
//! checksum cannot show that a record is *missing*. The log's contiguity, the mark and the state
//! digest do that (see [`super::log`]).

use serde::{Serialize, de::DeserializeOwned};

use super::fault::StoreError;
use crate::raft_types::form::HasForm;
use crate::raft_types::{LogId, RaftEntry};
use tollgate_wire::codec;

/// The maximum size of an encoded record. A page of sixteen still fits in sled's log (see
/// [`super::store`]).
pub const RECORD_BYTES_MAX: usize = 64 * 1024;

/// Format of every record written by this build.
const VERSION: u8 = 1;

/// Version byte and CRC-32.
pub(crate) const HEADER_BYTES: usize = 5;

fn checksum(key: &[u8], body: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&[VERSION]);
    hasher.update(key);
    hasher.update(body);
    hasher.finalize()
}

/// Wraps `body` for storage under `key`.
pub(crate) fn wrap(key: &[u8], body: &[u8]) -> Vec<u8> {
    let mut value = Vec::with_capacity(HEADER_BYTES + body.len());
    value.push(VERSION);
    value.extend_from_slice(&checksum(key, body).to_le_bytes());
    value.extend_from_slice(body);
    value
}

/// The body of a stored value; `name` is for the operator.
pub(crate) fn unwrap<'a>(
    key: &[u8],
    value: &'a [u8],
    name: impl Fn() -> String,
) -> Result<&'a [u8], StoreError> {
    let Some((header, body)) = value.split_at_checked(HEADER_BYTES) else {
        return Err(StoreError::damaged(
            name(),
            format!("{} bytes", value.len()),
            format!("at least {HEADER_BYTES}"),
        ));
    };
    if header[0] != VERSION {
        return Err(StoreError::Format {
            what: name(),
            found: header[0].into(),
            expected: VERSION.into(),
        });
    }
    let found = u32::from_le_bytes([header[1], header[2], header[3], header[4]]);
    let expected = checksum(key, body);
    if found != expected {
        return Err(StoreError::damaged(
            name(),
            format!("checksum {found:08x}"),
            format!("{expected:08x}"),
        ));
    }
    Ok(body)
}

/// Budget of a record's own lengths; see [`codec::budget`].
const BUDGET: usize = codec::budget(2 * RECORD_BYTES_MAX);

/// Encodes the body of a record.
pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, StoreError> {
    codec::encode(value).map_err(|error| StoreError::Stopped {
        words: error.to_string(),
    })
}

/// Decodes the body of a record; `name` is for the operator.
pub(crate) fn decode<T: DeserializeOwned>(
    body: &[u8],
    name: impl Fn() -> String,
) -> Result<T, StoreError> {
    codec::decode::<T, BUDGET>(body)
        .map_err(|error| StoreError::damaged(name(), error.to_string(), "a readable record"))
}

/// Decodes a value of one of openraft's types from its form.
pub(crate) fn decode_form<T: HasForm>(
    body: &[u8],
    name: impl Fn() -> String,
) -> Result<T, StoreError> {
    T::from_form(decode(body, &name)?)
        .map_err(|found| StoreError::damaged(name(), found, "a readable record"))
}

/// The size of the log id at the start of an entry's record. A start reads every log id without
/// decoding the entries.
const LOG_ID_BYTES: usize = 16;

/// An entry's record without its envelope: term, index, encoded payload.
pub(crate) fn encode_entry(entry: &RaftEntry) -> Result<Vec<u8>, StoreError> {
    let payload = encode(&entry.payload.to_form())?;
    let mut body = Vec::with_capacity(LOG_ID_BYTES + payload.len());
    body.extend_from_slice(&entry.log_id.committed_leader_id().term.to_le_bytes());
    body.extend_from_slice(&entry.log_id.index.to_le_bytes());
    body.extend_from_slice(&payload);
    Ok(body)
}

/// The log id of an entry's record, and its payload, still encoded.
pub(crate) fn log_id_of(
    body: &[u8],
    name: impl Fn() -> String,
) -> Result<(LogId, &[u8]), StoreError> {
    let damaged = || {
        let expected = format!("at least {LOG_ID_BYTES}");
        StoreError::damaged(name(), format!("{} bytes", body.len()), expected)
    };
    let (term, rest) = body.split_first_chunk::<8>().ok_or_else(damaged)?;
    let (index, payload) = rest.split_first_chunk::<8>().ok_or_else(damaged)?;
    let id = LogId::new_term_index(u64::from_le_bytes(*term), u64::from_le_bytes(*index));
    Ok((id, payload))
}

/// The entry of a record.
pub(crate) fn decode_entry(
    body: &[u8],
    name: impl Fn() -> String,
) -> Result<RaftEntry, StoreError> {
    let (log_id, payload) = log_id_of(body, &name)?;
    Ok(RaftEntry {
        log_id,
        payload: decode_form(payload, name)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft_types::Payload;
    use crate::raft_types::form::tests::{bytes, log_id, snapshot_meta};
    use crate::storage::checkpoint::StateCheckpoint;
    use crate::storage::snapshot::SnapshotHead;

    /// Disks hold these bytes, so they may never change.
    #[test]
    fn entries_checkpoints_and_snapshot_headers_keep_their_bytes() {
        let name = String::new;
        let entry = RaftEntry {
            log_id: log_id(),
            payload: Payload::Normal(vec![7, 8].into()),
        };
        let stored = bytes("0300000000000000 e803000000000000 01020708");
        assert_eq!(encode_entry(&entry).unwrap(), stored);
        assert_eq!(decode_entry(&stored, name).unwrap(), entry);

        let membership = "010207 010101 02 0103613a31 0203623a32";
        let checkpoint = StateCheckpoint {
            generation: 1,
            number: 2,
            parts: 4,
            applied: Some(log_id()),
            membership: snapshot_meta().last_membership,
            digest: 5,
            audit_head: Some(6),
        };
        let stored = bytes(&format!("01 02 04 0103fbe803 {membership} 05 0106"));
        assert_eq!(encode(&checkpoint).unwrap(), stored);
        assert_eq!(
            decode::<StateCheckpoint>(&stored, name).unwrap(),
            checkpoint
        );

        let head = SnapshotHead {
            cluster: "c".into(),
            incarnation: 1,
            meta: snapshot_meta(),
            digest: 5,
        };
        let stored = bytes(&format!("0163 01 0103fbe803 {membership} 00 05"));
        assert_eq!(encode(&head).unwrap(), stored);
        assert_eq!(decode::<SnapshotHead>(&stored, name).unwrap(), head);
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_found() {
        let value = wrap(b"key", b"some body");
        assert_eq!(unwrap(b"key", &value, || "r".into()).unwrap(), b"some body");
        for bit in 0..value.len() * 8 {
            let mut flipped = value.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(
                unwrap(b"key", &flipped, || "r".into()).is_err(),
                "bit {bit}"
            );
        }
        for length in 0..value.len() {
            assert!(
                unwrap(b"key", &value[..length], || "r".into()).is_err(),
                "length {length}"
            );
        }
        assert!(
            unwrap(b"kez", &value, || "r".into()).is_err(),
            "another key"
        );
    }
}
