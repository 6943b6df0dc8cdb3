//! Runs a local cluster and sends checks to it, for the demo, the chaos runner, the end-to-end
//! tests and the benchmarks.

pub mod load;
pub mod local_cluster;
pub mod process;
