//! What the edge needs from the operating system: clocks and memory barriers.

pub(crate) mod clock;
mod membarrier;
pub(crate) mod stripes;

/// Runs a block only while the simulator has switched on this fault of [`tollgate_core::planted`]. The
/// code around it is correct and unconditional, so a reader can skip every `planted!`.
macro_rules! planted {
    ($name:ident, $wrong:block) => {
        if tollgate_core::planted::$name() $wrong
    };
}
pub(crate) use planted;
