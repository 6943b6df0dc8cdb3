//! The file `lineage`, which only the data directories of a restored cluster have. It holds a
//! [`Lineage`] in the envelope of a stored record.

use super::fault::{At, StoreError};
use super::{folder, record};
use std::io::ErrorKind;
use std::path::Path;
use tollgate_wire::quic::Lineage;

pub(super) const FILE: &str = "lineage";

/// Reads the lineage of a data directory.
pub(crate) fn read(dir: &Path) -> Result<Lineage, StoreError> {
    let path = dir.join(FILE);
    let value = match std::fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Lineage::Original),
        read => read.at("read", &path)?,
    };
    let name = || format!("the file {}", path.display());
    let body = record::unwrap(FILE.as_bytes(), &value, name)?;
    Lineage::from_bytes(body)
        .ok_or_else(|| StoreError::damaged(name(), format!("{} bytes", body.len()), "8 or 16"))
}

/// Replaces the lineage of a data directory, durably.
pub(crate) fn write(dir: &Path, lineage: Lineage) -> Result<(), StoreError> {
    let value = record::wrap(FILE.as_bytes(), &lineage.to_bytes());
    folder::write_durably(&dir.join(FILE), &value)
}
