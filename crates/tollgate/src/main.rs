//! The `tollgate` binary. It sets the allocator and calls [`tollgate::program::main`].

use std::process::ExitCode;

/// Raft commands and checks make many small allocations, which mimalloc serves faster than the
/// system allocator. See `docs/decisions/0007-the-allocator.md`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    tollgate::program::main()
}
