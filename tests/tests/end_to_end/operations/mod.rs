//! What operators meet: a great distance, a disk that hangs, a log that nobody reads and a wrong clock.

mod distance;
mod machines;
