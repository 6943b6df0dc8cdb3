//! The chaos runner: real nodes and edges under load and faults, judged by an independent checker.
//!
//! A [`schedule`] says which faults happen when. A [`campaign`] draws its schedule from a seed, and
//! each of the [`scenarios`] has a fixed one. [`run`] plays it: `faults` injects the faults into
//! the processes of `testbed`, while `load` sends requests and `administrator` changes the
//! [`catalog`]. All of them record [`evidence`], which the [`checker`] judges at the end.
//! `docs/internals/testing.md` describes the faults and the promises.

mod administrator;
mod books;
pub mod campaign;
pub mod catalog;
pub mod checker;
pub mod evidence;
mod faults;
mod http;
mod load;
mod random;
mod recovery;
mod report;
pub mod run;
pub mod saved;
pub mod scenarios;
pub mod schedule;
mod testbed;
