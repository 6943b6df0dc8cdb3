//! [`Permit`]: what a request holds while it runs, what is measured meanwhile, and whether it must end.

use crate::guard::llm::LlmCall;
use crate::guard::{Measured, RunningRequest};
use bytes::Bytes;
use http::{HeaderMap, Response, StatusCode};
use http_body::Frame;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Waker};
use std::time::{Duration, SystemTime};
use tokio::sync::Notify;
use tokio::time::Instant;
use tollgate_core::base::ids::Units;
use tollgate_edge::{Admission, Edge, InFlight, Interim, Reason};

/// How long a stream waits for units that other requests have reserved, before it is ended.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long a model's answer is read after a hang-up, if only its end tells the size of the input.
const REPORT_WAIT: Duration = Duration::from_secs(15 * 60);

/// A request's right to run, with its concurrency permits and reserved units. The layer adds it to every
/// request that has a caller.
///
/// The request is settled, and its permits are released, when its bodies have ended and every clone is
/// dropped. Keep a clone for work that outlives the response, such as a WebSocket, and stop that work when
/// [`Permit::ended`] completes. From then on the request holds no permits, and its time does not count.
#[derive(Clone)]
pub struct Permit(Arc<HeldPermit>);

/// A reference to a [`Permit`] that does not keep its request from being settled.
pub(crate) struct WeakPermit(Weak<HeldPermit>);

struct HeldPermit {
    admission: Admission,
    hang_up_wait: Duration,
    state: Mutex<PermitState>,
    ended: Notify,
}

/// The two halves of a request. They may run in different tasks.
#[derive(Clone, Copy)]
pub(super) enum Half {
    Upload,
    Response,
}

#[derive(Default)]
struct PermitState {
    running: Option<RunningRequest>,
    measured: Measured,
    is_uploading: bool,
    /// True if the client sends bytes outside the request's body.
    is_tunnel: bool,
    responded_at: Option<Instant>,
    hung_up_at: Option<Instant>,
    /// Since when it has been waiting for units that other requests have reserved.
    paused_at: Option<Instant>,
    /// Why the request must end, once it must.
    ended: Option<Reason>,
    /// The task that waits in each [`Half`].
    wakers: [Option<Waker>; 2],
}

impl Permit {
    pub(super) fn new(
        admission: Admission,
        held: Option<InFlight>,
        llm: Option<Box<LlmCall>>,
        hang_up_wait: Duration,
    ) -> Self {
        let mut state = PermitState {
            running: held.map(RunningRequest::new),
            ..PermitState::default()
        };
        state.measured.llm = llm;
        state.measured.request_bytes = Some(0);
        state.measured.response_bytes = Some(0);
        Self(Arc::new(HeldPermit {
            admission,
            hang_up_wait,
            state: Mutex::new(state),
            ended: Notify::new(),
        }))
    }

    /// Completes when the request must end, and says why: its caller is no longer accepted, or a quota on
    /// its bytes or time is used up.
    ///
    /// The layer ends the bodies of a request by itself. It cannot reach a connection that your handler has
    /// upgraded, so close a WebSocket when this completes.
    pub async fn ended(&self) -> Reason {
        loop {
            let notified = self.0.ended.notified();
            if let Some(reason) = self.state().ended {
                return reason;
            }
            notified.await;
        }
    }

    /// Counts bytes that the client sent outside the request's body, such as on a WebSocket.
    pub fn count_request_bytes(&self, bytes: usize) {
        let mut state = self.state();
        state.is_tunnel = true;
        add(&mut state.measured.request_bytes, bytes);
    }

    /// Counts bytes that the client is sent. The layer counts the response's body by itself.
    pub fn count_response_bytes(&self, bytes: usize) {
        add(&mut self.state().measured.response_bytes, bytes);
    }

    fn state(&self) -> MutexGuard<'_, PermitState> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn downgrade(&self) -> WeakPermit {
        WeakPermit(Arc::downgrade(&self.0))
    }

    /// True if the request's cost depends on its response or its trailers.
    pub(crate) fn is_settled_later(&self) -> bool {
        let state = self.state();
        state
            .running
            .as_ref()
            .and_then(RunningRequest::settled_route)
            .is_some()
    }

    /// True if the request is metered by tokens.
    #[cfg(feature = "proxy")]
    pub(crate) fn calls_model(&self) -> bool {
        self.state().measured.llm.is_some()
    }

    /// How long to read the response after a hang-up, or `None` if it has no usage left to tell.
    pub(crate) fn hang_up_wait(&self) -> Option<Duration> {
        let state = self.state();
        let wait = match state
            .measured
            .llm
            .as_ref()
            .is_some_and(|it| it.needs_report())
        {
            true => self.0.hang_up_wait.max(REPORT_WAIT),
            false => self.0.hang_up_wait,
        };
        (!wait.is_zero() && state.running.as_ref()?.awaits_usage(&state.measured)).then_some(wait)
    }

    pub(super) fn set_uploading(&self, is_uploading: bool) {
        self.state().is_uploading = is_uploading;
    }

    /// Counts bytes of the request's body.
    pub(super) fn count_upload(&self, bytes: usize) {
        add(&mut self.state().measured.request_bytes, bytes);
    }

    /// Notes the length of a request's body that cannot be counted as it is read.
    pub(super) fn assume_request_bytes(&self, bytes: Option<Units>) {
        self.state().measured.request_bytes = bytes;
    }

    /// Notes that the client broke or stalled its request, so that a later failure is not the API's.
    pub(crate) fn note_broken_off(&self) {
        self.state().measured.note_broken_off();
    }

    /// Notes that the client gets nothing more from the API, so that time and response bytes stop
    /// counting. Returns when that was first noted.
    pub(crate) fn note_hang_up(&self) -> Instant {
        self.stop_clock();
        *self.state().hung_up_at.get_or_insert_with(Instant::now)
    }

    /// Ends the time that `duration_ms` measures.
    pub(crate) fn stop_clock(&self) {
        if let Some(running) = &mut self.state().running {
            running.stop_clock();
        }
    }

    /// Notes the head of the response, or that the service failed.
    pub(super) fn note_answer<B, E>(&self, answer: &Result<Response<B>, E>) {
        let mut state = self.state();
        let Ok(response) = answer else {
            state.measured.has_failed = true;
            return;
        };
        state.responded_at = Some(Instant::now());
        state.measured.status = Some(response.status());
        state.is_tunnel |= response.status() == StatusCode::SWITCHING_PROTOCOLS;
        state.read(response.headers());
        if let Some(call) = &mut state.measured.llm {
            call.read_head(response.headers());
        }
    }

    /// True if the client gets only a part of the response's body.
    pub(super) fn shortens_body(&self) -> bool {
        self.state()
            .measured
            .llm
            .as_ref()
            .is_some_and(|call| call.shortens_body())
    }

    /// Notes that the response's body has ended.
    pub(super) fn note_end(&self) {
        let measured = &mut self.state().measured;
        measured.is_complete = !measured.has_failed;
    }

    /// Notes a part of the response's body, and takes out what the client must not see.
    pub(super) fn note_frame<E>(&self, frame: &mut Result<Frame<Bytes>, E>) {
        let mut state = self.state();
        if let (Some(call), Ok(Some(data))) =
            (&mut state.measured.llm, frame.as_mut().map(Frame::data_mut))
        {
            call.read(data);
        }
        match frame.as_ref().map(|it| (it.data_ref(), it.trailers_ref())) {
            Ok((Some(data), _)) if state.hung_up_at.is_none() => {
                add(&mut state.measured.response_bytes, data.len());
            }
            Ok((_, Some(trailers))) => state.read(trailers),
            Ok(_) => {}
            Err(_) => state.measured.has_failed = true,
        }
    }

    /// Why the request must end. If it need not, the task is woken once it must.
    pub(super) fn poll_ended(&self, half: Half, context: &Context<'_>) -> Option<Reason> {
        let mut state = self.state();
        match &mut state.wakers[half as usize] {
            Some(waker) => waker.clone_from(context.waker()),
            empty => *empty = Some(context.waker().clone()),
        }
        state.ended
    }

    /// True while no bytes may pass. The task that has called [`Permit::poll_ended`] is woken when they may.
    pub(super) fn is_paused(&self) -> bool {
        self.state().paused_at.is_some()
    }

    /// Completes once the bytes of a tunnel may pass.
    #[cfg(feature = "proxy")]
    pub(crate) fn poll_resumed(&self, context: &Context<'_>) -> std::task::Poll<()> {
        match self.poll_ended(Half::Response, context).is_none() && self.is_paused() {
            true => std::task::Poll::Pending,
            false => std::task::Poll::Ready(()),
        }
    }

    /// Ends the request if it is a stream, which means that its upload is incomplete or that its response
    /// began at least `long` ago. Any other request was admitted as a whole, and gets its answer.
    pub(super) fn end_stream(&self, reason: Reason, long: Duration) {
        let mut state = self.state();
        let is_stream =
            state.is_uploading || state.responded_at.is_some_and(|at| at.elapsed() >= long);
        if !is_stream || state.ended.is_some() {
            return;
        }
        (state.ended, state.paused_at) = (Some(reason), None);
        state.measured.note_broken_off();
        // A server does not poll a body while its client is not reading, so the body may live on for long.
        if let Some(running) = &mut state.running {
            running.stop_clock();
            running.release_permits();
        }
        let wakers = std::mem::take(&mut state.wakers);
        drop(state);
        wakers.into_iter().flatten().for_each(Waker::wake);
        self.0.ended.notify_waiters();
    }

    pub(super) fn responded_at(&self) -> Option<Instant> {
        self.state().responded_at
    }

    /// See [`Edge::refusal_of`]. An access token that has expired is refused too.
    pub(super) fn refusal(&self, edge: &Edge) -> Option<Reason> {
        let has_expired = |expiry| {
            SystemTime::UNIX_EPOCH
                .elapsed()
                .is_ok_and(|now| now >= expiry)
        };
        match self.0.admission.expiry().is_some_and(has_expired) {
            true => Some(Reason::CredentialExpired),
            false => edge.refusal_of(&self.0.admission),
        }
    }

    /// See [`InFlight::interim`].
    pub(super) fn interim(&self) -> Option<Interim> {
        let state = &mut *self.state();
        let running = state.running.as_mut()?;
        let is_sending = state.is_uploading || state.is_tunnel;
        let interim = running.interim(&self.0.admission, &state.measured, is_sending);
        if interim.is_none() {
            state.resume();
        }
        interim
    }

    /// See [`InFlight::advance`].
    pub(super) fn advance(&self, interim: Interim, settles: bool) -> Option<Reason> {
        let mut state = self.state();
        let running = state.running.as_mut()?;
        let refusal = running.advance(interim, settles);
        if running.awaits_reserved_units() && state.ended.is_none() {
            let paused_at = *state.paused_at.get_or_insert_with(Instant::now);
            return refusal.or((paused_at.elapsed() >= PAUSE_MAX).then_some(Reason::QuotaExceeded));
        }
        state.resume();
        refusal
    }
}

impl WeakPermit {
    pub(crate) fn upgrade(&self) -> Option<Permit> {
        self.0.upgrade().map(Permit)
    }

    pub(super) fn is_running(&self) -> bool {
        self.0.strong_count() > 0
    }
}

impl PermitState {
    fn resume(&mut self) {
        if self.paused_at.take().is_some() {
            self.wakers.iter().flatten().for_each(Waker::wake_by_ref);
        }
    }

    /// Notes the headers or the trailers of the response.
    fn read(&mut self, headers: &HeaderMap) {
        if let Some(running) = &self.running {
            running.read(headers, &mut self.measured);
        }
    }
}

impl Drop for HeldPermit {
    fn drop(&mut self) {
        let state = self.state.get_mut().unwrap_or_else(PoisonError::into_inner);
        // A handler that panics has failed.
        state.measured.has_failed |= std::thread::panicking();
        if let Some(running) = state.running.take() {
            running.finish(&state.measured);
        }
    }
}

fn add(count: &mut Option<Units>, bytes: usize) {
    *count = Some(count.unwrap_or_default().saturating_add(bytes as Units));
}
