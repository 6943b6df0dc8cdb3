//! The `tollgate` program with nodes that support only cluster version 1. `chaos upgrade` uses it
//! in place of an older release.

use std::process::ExitCode;
use tollgate_core::protocol::version::CLUSTER_VERSION_FIRST;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    tollgate::program::main_up_to_version(CLUSTER_VERSION_FIRST)
}
