//! The `tollgate` program with nodes that support cluster versions up to 2. `chaos campaign` uses it
//! in place of an older release, because its routes and meters need that version.

use std::process::ExitCode;
use tollgate_core::protocol::version::CLUSTER_VERSION_2;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    tollgate::program::main_up_to_version(CLUSTER_VERSION_2)
}
