//! Reads the bodies of requests to models into memory and parses them, within limits on both memory and CPU.

use super::room::{Holder, Portion, Room};
use crate::problem::{self, Problem};
use axum::body::Body;
use http_body::Body as _;
use http_body_util::BodyExt;
use std::collections::HashMap;
use std::num::NonZero;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use tokio::sync::Semaphore;

const BODY_BYTES_MAX: usize = 64 << 20;
const CUSTOMER_BYTES_MAX: usize = 128 << 20;
const ALL_BYTES_MAX: usize = 512 << 20;
/// The least that a request counts, for its headers and its state.
const REQUEST_BYTES_MIN: usize = 16 << 10;
/// A larger body is parsed away from the threads that serve requests.
const INLINE_BYTES_MAX: usize = 16 << 10;

pub(super) struct Buffers {
    bytes: Arc<Room>,
    /// A customer parses one body at a time, so each has at most one in the queue for `threads`.
    turns: Mutex<HashMap<Holder, Weak<Semaphore>>>,
    threads: Arc<Semaphore>,
}

/// A request's body. It counts towards the limits until it is dropped.
pub(super) struct Buffered {
    pub(super) bytes: Vec<u8>,
    holder: Holder,
    portion: Portion,
}

impl Buffers {
    pub(super) fn new() -> Arc<Self> {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        Arc::new(Self {
            bytes: Room::new(ALL_BYTES_MAX, CUSTOMER_BYTES_MAX),
            turns: Mutex::default(),
            // With a single thread, one customer's body would keep all others waiting.
            threads: Arc::new(Semaphore::new((cores / 2).clamp(2, 8))),
        })
    }

    pub(super) async fn read(&self, holder: Holder, body: &mut Body) -> Result<Buffered, Problem> {
        let portion = self.bytes.portion(holder.clone());
        let mut buffered = Buffered {
            bytes: Vec::new(),
            holder,
            portion,
        };
        buffered.count(REQUEST_BYTES_MIN)?;
        let length = body
            .size_hint()
            .upper()
            .and_then(|it| usize::try_from(it).ok());
        loop {
            let announced = body.size_hint().lower();
            if announced.saturating_add(buffered.bytes.len() as u64) > BODY_BYTES_MAX as u64 {
                return Err(problem::body_too_long(BODY_BYTES_MAX));
            }
            let Some(frame) = body.frame().await else {
                return Ok(buffered);
            };
            let frame = frame.map_err(|_| Problem::body_broken())?;
            buffered.push(
                &frame.into_data().unwrap_or_default(),
                length.unwrap_or(BODY_BYTES_MAX),
            )?;
        }
    }

    /// Replaces a body by the one that `work` makes of it.
    pub(super) async fn rewrite<T: Send + 'static>(
        &self,
        mut buffered: Buffered,
        work: impl FnOnce(&[u8]) -> Result<(T, String), Problem> + Send + 'static,
    ) -> Result<(T, Buffered), Problem> {
        let turn =
            (buffered.bytes.len() > INLINE_BYTES_MAX).then(|| self.turn_of(&buffered.holder));
        let rewritten = move || {
            let (found, json) = work(&buffered.bytes)?;
            buffered.bytes = json.into_bytes();
            Ok((found, buffered))
        };
        let Some(turn) = turn else {
            return rewritten();
        };
        let permits = (
            turn.acquire_owned().await,
            self.threads.clone().acquire_owned().await,
        );
        // The permits move with the work, which goes on if the client hangs up.
        let done = tokio::task::spawn_blocking(move || {
            let _permits = permits;
            rewritten()
        });
        done.await.unwrap_or_else(|_| Err(Problem::body_broken()))
    }

    fn turn_of(&self, holder: &Holder) -> Arc<Semaphore> {
        let mut turns = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
        turns.retain(|_, turn| turn.strong_count() > 0);
        let turn = turns.get(holder).and_then(Weak::upgrade);
        let turn = turn.unwrap_or_else(|| Arc::new(Semaphore::new(1)));
        turns.insert(holder.clone(), Arc::downgrade(&turn));
        turn
    }
}

impl Buffered {
    fn count(&mut self, bytes: usize) -> Result<(), Problem> {
        let counted = self.portion.grow_to(bytes);
        counted.map_err(|full| problem::no_room(full.held, "bytes of requests"))
    }

    /// Adds to a body that is expected to have this `length` at most. Its whole allocation counts.
    fn push(&mut self, data: &[u8], length: usize) -> Result<(), Problem> {
        let needed = self.bytes.len() + data.len();
        if needed > self.bytes.capacity() {
            let capacity = (2 * self.bytes.capacity()).min(length).max(needed);
            self.count(capacity)?;
            self.bytes.reserve_exact(capacity - self.bytes.len());
        }
        self.bytes.extend_from_slice(data);
        Ok(())
    }
}

impl AsRef<[u8]> for Buffered {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    async fn read(buffers: &Buffers, customer: &str, bytes: usize) -> Option<Buffered> {
        let holder = Holder::Customer(serde_json::from_value(customer.into()).unwrap());
        buffers.read(holder, &mut vec![0; bytes].into()).await.ok()
    }

    #[tokio::test]
    async fn every_request_counts_against_its_customer_however_small() {
        let (buffers, mut held) = (Buffers::new(), Vec::new());
        while let Some(buffered) = read(&buffers, "a", 1).await {
            held.push(buffered);
            assert!(held.len() <= CUSTOMER_BYTES_MAX / REQUEST_BYTES_MIN);
        }
        assert!(read(&buffers, "b", BODY_BYTES_MAX).await.is_some());
        held.clear();
        assert!(read(&buffers, "a", BODY_BYTES_MAX).await.is_some());
    }

    #[tokio::test]
    async fn bodies_that_take_long_to_parse_hold_up_only_their_own_customer() {
        let (buffers, mut ends) = (Buffers::new(), Vec::new());
        for _ in 0..20 {
            let (end, ended) = mpsc::channel::<()>();
            let (buffers, body) = (buffers.clone(), read(&buffers, "a", 1 << 20).await.unwrap());
            tokio::spawn(async move {
                buffers
                    .rewrite(body, move |_| Ok((ended.recv(), String::new())))
                    .await
                    .is_ok()
            });
            ends.push(end);
        }
        tokio::task::yield_now().await;
        let body = read(&buffers, "b", 1 << 20).await.unwrap();
        let (_, body) = buffers
            .rewrite(body, |_| Ok(((), "{}".to_owned())))
            .await
            .unwrap();
        assert_eq!(body.bytes, b"{}");
    }
}
