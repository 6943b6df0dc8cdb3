//! [`JournalFile`]: the file that holds the journal.
//!
//! It is locked, because two processes with one journal would be two edges with one identity.

use crate::driver::journal::{Journal, JournalDisk, JournalError};
use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use tollgate_core::base::ids::SessionId;
use tollgate_core::model::account::Name;

/// An open, locked journal file.
#[derive(Debug)]
pub struct JournalFile {
    path: PathBuf,
    file: File,
    /// The lock is held as long as this file is open. It is a separate file, because compaction
    /// replaces the journal.
    _lock: File,
}

impl Journal<JournalFile> {
    /// Opens or creates this edge's journal, locks it and reads it.
    ///
    /// # Errors
    /// Returns a [`JournalError`]. The file is then unchanged, except that a torn last record may
    /// have been cut off.
    pub fn open(path: &Path, cluster: &Name, identity: &Name) -> Result<Self, JournalError> {
        let failed = |path: &Path, source| JournalError::Io {
            path: path.to_owned(),
            source,
        };
        let lock_path = with_suffix(path, ".lock");
        let lock = try_lock(&lock_path).map_err(|source| failed(&lock_path, source))?;
        let locked = || JournalError::Locked {
            path: path.to_owned(),
        };
        let file = JournalFile {
            _lock: lock.ok_or_else(locked)?,
            file: open_file(path).map_err(|source| failed(path, source))?,
            path: path.to_owned(),
        };
        if file.file.metadata().is_ok_and(|it| it.len() == 0) {
            sync_folder(path).map_err(|source| failed(path, source))?;
        }
        Self::load(file, cluster, identity)
    }
}

impl JournalDisk for JournalFile {
    fn path(&self) -> &Path {
        &self.path
    }

    fn read(&self) -> io::Result<(impl Read, u64)> {
        Ok((BufReader::new(&self.file), self.file.metadata()?.len()))
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        self.file.sync_data()
    }

    /// This opens the file again, because Windows does not let a handle that was opened for appending
    /// change the length.
    fn truncate(&mut self, size_bytes: u64) -> io::Result<()> {
        let file = OpenOptions::new().write(true).open(&self.path)?;
        file.set_len(size_bytes)?;
        file.sync_all()
    }

    fn replace(&mut self, bytes: &[u8]) -> io::Result<()> {
        let new = with_suffix(&self.path, ".new");
        // A crash may have left this file behind, and only a new one gets the journal's permissions.
        if new.try_exists()? {
            std::fs::remove_file(&new)?;
        }
        let mut file = open_file(&new)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        std::fs::rename(&new, &self.path)?;
        sync_folder(&self.path)?;
        self.file = open_file(&self.path)?;
        Ok(())
    }

    /// Renames the file to `PATH.lost-SESSION`, and adds a number if that name exists.
    fn move_aside(&mut self, session: SessionId) -> io::Result<PathBuf> {
        // The journal is locked, so no other process can take the name before the rename.
        let mut aside = with_suffix(&self.path, &format!(".lost-{session}"));
        let mut number = 1_u64;
        while aside.try_exists()? {
            number += 1;
            aside = with_suffix(&self.path, &format!(".lost-{session}-{number}"));
        }
        std::fs::rename(&self.path, &aside)?;
        Ok(aside)
    }
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Opens or creates a file for reading and appending. On Unix only its owner may read a new file.
/// On Windows it inherits the permissions of its directory.
fn open_file(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.read(true).append(true).create(true).open(path)
}

/// Locks `path` until the returned file is closed. Returns `None` if it is locked already.
#[cfg(unix)]
fn try_lock(path: &Path) -> io::Result<Option<File>> {
    use rustix::fs::{FlockOperation, flock};
    let file = open_file(path)?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(Some(file)),
        Err(rustix::io::Errno::WOULDBLOCK) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Locks `path` until the returned file is closed, by opening it without sharing. Returns `None`
/// if it is locked already.
#[cfg(windows)]
fn try_lock(path: &Path) -> io::Result<Option<File>> {
    use std::os::windows::fs::OpenOptionsExt;
    const ERROR_SHARING_VIOLATION: i32 = 32;
    let mut options = OpenOptions::new();
    match options.append(true).create(true).share_mode(0).open(path) {
        Ok(file) => Ok(Some(file)),
        Err(error) if error.raw_os_error() == Some(ERROR_SHARING_VIOLATION) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Syncs the directory of `path`, which makes a new or renamed file durable. Windows has no
/// documented way to do that, so there it is left to the file system.
fn sync_folder(path: &Path) -> io::Result<()> {
    if cfg!(windows) {
        return Ok(());
    }
    let folder = path
        .parent()
        .filter(|folder| !folder.as_os_str().is_empty());
    File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests;
