//! Reads single records of the stored state, for those that the machine does not keep in memory.

use super::checkpoint::{self, state_key, state_name};
use super::fault::{Doing, StoreError};
use super::record;
use super::store::Store;

impl Store {
    /// Reads the records under some keys, in the same order. A record that the last checkpoint does
    /// not have is `None`, and so may be any record while a snapshot is being installed. This blocks
    /// on the disk.
    ///
    /// # Errors
    /// [`StoreError`] names a damaged record.
    pub fn state_records(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, StoreError> {
        let (_, state) = self.halves();
        let tree = &state.shared.state;
        let generation = checkpoint::read(tree)?.unwrap_or_default().generation;
        let read = |key: &Vec<u8>| {
            let full = state_key(generation, key);
            let Some(value) = tree.get(&full).doing("read from")? else {
                return Ok(None);
            };
            let content = record::unwrap(&full, &value, || state_name(key))?;
            Ok(Some(content.to_vec()))
        };
        keys.iter().map(read).collect()
    }
}
