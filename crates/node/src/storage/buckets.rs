//! The file `buckets`, which carries the levels of rates from a graceful shutdown to the next start.
//!
//! A node normally hands its buckets to the next issuer through the log. When the whole cluster
//! stops there is no next issuer, and in the end no majority, so the node keeps the commands here and
//! proposes them after its next start. Each names the epoch that it is from, and the ledger accepts it
//! only in the epoch after that, so an old file does no harm. A missing or damaged one costs bursts.

use super::fault::{At, StoreError};
use super::folder;
use std::path::Path;
use std::{fs, io};
use tollgate_core::base::digest::hash64;
use tollgate_core::protocol::command::Command;
use tollgate_wire::codec;

const FILE_NAME: &str = "buckets";
/// The version of the file's layout: this number, a checksum, and the commands.
const VERSION: u8 = 1;
/// The divider hands over at most 8 MiB of named rates, and ten million subjects of up to 27 bytes.
const BUDGET: usize = codec::budget(288 << 20);

/// Saves the commands that hand the buckets over.
pub(crate) fn save(data_dir: &Path, commands: &[Command]) -> Result<(), StoreError> {
    let path = data_dir.join(FILE_NAME);
    let bytes = codec::encode(commands)
        .and_then(|body| codec::encode(&(VERSION, hash64(body.as_slice()), body)))
        .map_err(io::Error::other)
        .at("encode", &path)?;
    folder::write_durably(&path, &bytes)
}

/// Reads and removes the saved commands. There are none after a crash.
pub(crate) fn take(data_dir: &Path) -> Result<Vec<Command>, StoreError> {
    let path = data_dir.join(FILE_NAME);
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        read => read.at("read", &path)?,
    };
    fs::remove_file(&path).at("remove", &path)?;
    let damaged = || io::Error::other("the file is damaged");
    decode(&bytes).ok_or_else(damaged).at("read", &path)
}

fn decode(bytes: &[u8]) -> Option<Vec<Command>> {
    let (version, checksum, body) = codec::decode::<(u8, u64, Vec<u8>), BUDGET>(bytes).ok()?;
    if version != VERSION || checksum != hash64(body.as_slice()) {
        return None;
    }
    codec::decode::<Vec<Command>, BUDGET>(&body).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_commands_are_read_once_and_damage_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let commands = [Command::HandOver(Vec::new())];
        save(dir.path(), &commands).unwrap();
        let mut bytes = fs::read(dir.path().join(FILE_NAME)).unwrap();
        assert_eq!(take(dir.path()).unwrap(), commands);
        assert_eq!(take(dir.path()).unwrap(), []);
        bytes[3] ^= 1;
        fs::write(dir.path().join(FILE_NAME), bytes).unwrap();
        assert!(take(dir.path()).is_err());
    }
}
