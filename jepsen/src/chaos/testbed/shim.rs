//! Builds and controls `shim.c`, the library that gives a process a faulty disk or a wrong clock.
//!
//! The library is loaded only into the runner's own children, and each has its own control file.

use super::{at, write};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use tollgate::output::Failure;

/// A field of the control file. Each is a 64-bit number, and 0 turns it off.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Setting {
    /// The milliseconds by which each sync is delayed.
    SyncDelayMs,
    /// The error number with which syncs fail.
    SyncError,
    /// The error number with which writes fail.
    WriteError,
    /// The seconds that are added to the wall clock.
    ClockJumpS,
}

/// The position of the field in which the library counts the calls that it has affected.
const AFFECTED_CALLS: u64 = 4;

/// Compiles the library in `dir`, and returns its path.
pub(super) fn build(dir: &Path) -> Result<PathBuf, Failure> {
    let (source, library) = (dir.join("shim.c"), dir.join("shim.so"));
    write(&source, include_str!("shim.c"))?;
    let output = Command::new("cc")
        .args(["-O2", "-shared", "-fPIC", "-o"])
        .args([&library, &source])
        .arg("-ldl")
        .output()
        .map_err(|e| {
            Failure::usage(format!(
                "the disk and clock faults need the C compiler `cc`: {e}"
            ))
        })?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(Failure::failed(format!(
            "cannot compile {}:\n{errors}",
            source.display()
        )));
    }
    Ok(library)
}

/// The control file of one process.
pub(crate) struct Control {
    pub(super) path: PathBuf,
    file: File,
}

impl Control {
    /// Opens the file, and creates it with every fault turned off if it is missing.
    pub(super) fn open(path: PathBuf) -> Result<Self, Failure> {
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path);
        let file = file.map_err(at(&path))?;
        file.set_len(8 * (AFFECTED_CALLS + 1)).map_err(at(&path))?;
        Ok(Self { path, file })
    }

    pub(crate) fn set(&self, setting: Setting, value: i64) -> Result<(), Failure> {
        let written = self
            .file
            .write_all_at(&value.to_ne_bytes(), 8 * setting as u64);
        written.map_err(at(&self.path))
    }

    /// The number of calls that the library has delayed, failed or given a wrong time.
    pub(crate) fn affected_calls(&self) -> Result<u64, Failure> {
        let mut bytes = [0; 8];
        let read = self.file.read_exact_at(&mut bytes, 8 * AFFECTED_CALLS);
        read.map_err(at(&self.path))?;
        Ok(u64::from_ne_bytes(bytes))
    }
}
