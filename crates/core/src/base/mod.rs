//! Building blocks that know nothing about licensing: ids, time, hashing and the replicated table.

pub mod digest;
pub mod duration;
pub mod frequent;
pub mod hex;
pub mod ids;
pub(crate) mod number;
pub mod recent;
pub mod table;
pub mod tagged;
pub mod time;
