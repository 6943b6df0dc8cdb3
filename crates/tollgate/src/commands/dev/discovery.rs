//! Lets other commands find a `tollgate dev` that was started in the same directory.
//!
//! While `dev` runs, `.tollgate/dev.json` holds its addresses. The file is always in the working
//! directory, even if `--data` puts the data elsewhere.

use super::cluster::{self, DevNode};
use crate::cli::args::ConnectionArgs;
use crate::cli::output::warn;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The default data directory, which also holds the file.
pub(super) const DIRECTORY: &str = ".tollgate";
const FILE: &str = ".tollgate/dev.json";

/// Where a running `dev` can be reached.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Running {
    pub(crate) admin: SocketAddr,
    pub(crate) http: SocketAddr,
    pub(crate) tls_dir: PathBuf,
}

/// Removes the file when it is dropped, unless another `dev` has replaced it since.
pub(super) struct Announced(Running);

impl Running {
    pub(super) fn of(node: &DevNode, http: SocketAddr) -> Self {
        Self {
            admin: node.admin_address,
            http: super::greeting::reachable(http),
            tls_dir: node.dir.join("tls"),
        }
    }

    /// The `dev` of the working directory, if there is one.
    pub(crate) fn find() -> Option<Self> {
        serde_json::from_slice(&fs::read(FILE).ok()?).ok()
    }

    /// Writes the file. `dev` also works without it, so a failure is only a warning.
    pub(super) fn announce(self) -> Announced {
        let write = || -> io::Result<()> {
            cluster::create(Path::new(DIRECTORY))?;
            fs::write(FILE, serde_json::to_vec(&self)?)
        };
        if let Err(error) = write() {
            warn(format!(
                "cannot write {FILE}: {error}. Other commands need --addr {} --tls-dir {}",
                self.admin,
                self.tls_dir.display()
            ));
        }
        Announced(self)
    }
}

impl ConnectionArgs {
    /// These options, or those of the running `dev` if neither an address nor certificates were given.
    pub(crate) fn or_dev(&self) -> Self {
        let is_unset = self.addr.is_empty() && self.tls_dir.is_none();
        match is_unset.then(Running::find).flatten() {
            Some(dev) => Self {
                addr: vec![dev.admin.into()],
                tls_dir: Some(dev.tls_dir),
                ..self.clone()
            },
            None => self.clone(),
        }
    }
}

impl Drop for Announced {
    fn drop(&mut self) {
        if Running::find().as_ref() == Some(&self.0) {
            // A file that stays behind only makes other commands report that the node does not answer.
            let _ = fs::remove_file(FILE);
        }
    }
}
