//! Reads the requests and responses of LLM APIs. This module does no I/O, and `layer/llm.rs` uses it.
//!
//! [`LlmRequest`] works out the most that a request can use, and writes that limit into it. [`LlmCall`]
//! then reads the response as it passes, and says what to charge. What differs between providers is in
//! `formats/`.

mod call;
mod content;
mod fields;
mod formats;
mod metrics;
mod reported;
mod request;
mod response;
mod scanner;
#[cfg(test)]
mod tests;

pub(crate) use call::{CallEnding, LlmCall};
pub(crate) use formats::with_error;
pub(crate) use metrics::TokenMetrics;
pub(crate) use request::LlmRequest;
