//! What every other part of a node needs: the clocks, the stop signal and the pepper.

pub(crate) mod blocking;
pub mod clock;
pub mod fatal;
pub mod pepper;
pub mod sealing;
