//! Rules about the source tree: which crates and modules may depend on which, and what must not
//! appear where.

mod arrows;
mod bans;
mod layers;
mod one_path;
mod released_api;
mod supported_api;
