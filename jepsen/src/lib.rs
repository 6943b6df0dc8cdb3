//! Fault-injection tests for Tollgate: a deterministic simulator (`sim`), and a chaos runner
//! (`chaos`) that connects real processes through a faulty UDP proxy (`proxy`).

#[cfg(feature = "chaos")]
pub mod chaos;
pub mod proxy;
pub mod sim;
