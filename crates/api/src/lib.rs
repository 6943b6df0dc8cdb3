//! The request and response types of the admin API.
//!
//! The node serves these types and generates its OpenAPI document from them, and the command line
//! uses them as a client. They are separate from the stored records, which are frozen. Doc comments
//! in this crate become the descriptions in the document, so they are written for users.

pub mod traffic;

pub mod access;
pub mod delivery;
pub mod statements;
pub mod usage;
