//! The resources of the catalog.
//!
//! Requests have the fields of a catalog file. Responses show the records as they are stored, with
//! times in ms since 1970.

mod apply;
mod keys;
mod records;
mod requests;
mod signup;

pub use apply::*;
pub use keys::*;
pub use records::*;
pub use requests::*;
pub use signup::*;
