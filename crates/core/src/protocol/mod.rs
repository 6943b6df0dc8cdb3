//! The types that are stored or transmitted: log commands, network messages and audit entries.
//!
//! Their encoding is positional, so never reorder fields or variants. Add new variants at the end.

pub mod access;
pub mod admin;
pub mod audit;
pub mod billing;
pub mod buckets;
pub(crate) mod calendars;
pub mod cluster_info;
pub mod command;
pub mod credentials;
pub mod credit;
pub mod delivery;
pub mod direct_report;
pub mod estimates;
pub mod inquiry;
pub mod item;
pub mod losses;
pub mod message;
pub mod needs;
pub(crate) mod no_room;
pub mod portal;
pub mod relay;
pub mod report_date;
pub mod resources;
pub mod rules;
pub mod seats;
pub mod set_aside;
pub mod traffic;
pub mod version;
