//! [`UpstreamSecret`]: adds the upstream's own secret to requests, and keeps it out of the answers.

use super::masker::{Masker, Spellings};
use crate::config::UpstreamSecretConfig;
use crate::guard::SettingError;
use axum::body::Body;
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};
use http_body::{Frame, SizeHint};
use std::fs::File;
use std::io::Read;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// The longest secret.
const SECRET_BYTES_MAX: usize = 16 * 1024;
/// A shorter secret may be an ordinary word, such as `ollama`. It is masked in errors, but not in answers.
const DISTINCT_BYTES_MIN: usize = 12;
/// How the names of headers begin that choose or describe the seller's account at a provider.
const ACCOUNT_HEADERS: [&str; 9] = [
    "openai-organization",
    "openai-project",
    "anthropic-organization-",
    "anthropic-workspace-",
    "anthropic-ratelimit-",
    "anthropic-priority-",
    "anthropic-fast-",
    "x-goog-user-project",
    "x-ratelimit-",
];

pub(super) struct UpstreamSecret {
    name: HeaderName,
    value: HeaderValue,
    /// The value without its scheme.
    spellings: Arc<Spellings>,
    is_distinct: bool,
}

impl UpstreamSecret {
    pub(super) fn load(config: &UpstreamSecretConfig) -> Result<Self, SettingError> {
        let name = HeaderName::try_from(&config.header);
        let name = name.map_err(|_| {
            SettingError::new(
                "proxy.upstream_secret.header",
                "must be the name of a header",
            )
        })?;
        // The error has no path, because somebody may have written the secret in its place.
        let wrong = |problem: String| SettingError::new("proxy.upstream_secret.file", problem);
        let text = File::open(&config.file)
            .and_then(|it| std::io::read_to_string(it.take(SECRET_BYTES_MAX as u64 + 1)));
        let text = text.map_err(|error| wrong(format!("cannot be read: {error}")))?;
        let line = text.trim_start_matches('\u{feff}').trim();
        let secret = line.rsplit(' ').next().unwrap_or(line).to_owned();
        let scheme = if name == header::AUTHORIZATION && line == secret {
            "Bearer "
        } else {
            ""
        };
        let value = HeaderValue::try_from(format!("{scheme}{line}")).ok();
        let mut value = value
            .filter(|_| !line.is_empty() && text.len() <= SECRET_BYTES_MAX)
            .ok_or_else(|| {
                wrong(format!(
                    "must hold one line of 1 to {SECRET_BYTES_MAX} bytes"
                ))
            })?;
        value.set_sensitive(true);
        Ok(Self {
            name,
            value,
            spellings: Spellings::of(&secret),
            is_distinct: secret.len() >= DISTINCT_BYTES_MIN,
        })
    }

    pub(super) fn add_to(&self, headers: &mut HeaderMap) {
        remove_account_headers(headers);
        headers.insert(&self.name, self.value.clone());
        headers.insert(
            header::ACCEPT_ENCODING,
            HeaderValue::from_static("identity"),
        );
        // What is compressed cannot be searched.
        headers.remove("grpc-accept-encoding");
        headers.remove(header::SEC_WEBSOCKET_EXTENSIONS);
    }

    pub(super) fn masker_of_answers(&self) -> Option<Masker> {
        self.is_distinct
            .then(|| Masker::new(self.spellings.clone()))
    }

    /// Takes the secret out of a response's headers, body and trailers. Fails with the cause for the log if
    /// the client must not get the response.
    pub(super) fn screen(&self, response: Response<Body>) -> Result<Response<Body>, &'static str> {
        let (mut head, body) = response.into_parts();
        // Such an answer is not about the client's key, and often quotes a part of the secret.
        if head.status == StatusCode::UNAUTHORIZED {
            return Err("it does not accept the secret of `proxy.upstream_secret`");
        }
        let is_error = head.status >= StatusCode::BAD_REQUEST;
        let is_plain = head
            .headers
            .get(header::CONTENT_ENCODING)
            .is_none_or(|it| it == "identity");
        if is_error && !is_plain {
            return Err("its error response cannot be searched for the secret");
        }
        remove_account_headers(&mut head.headers);
        mask_headers(&self.spellings, &mut head.headers);
        let masker = is_error.then(|| Masker::new(self.spellings.clone()));
        let body = MaskedBody {
            body,
            masker: masker
                .or_else(|| self.masker_of_answers())
                .filter(|_| is_plain),
            spellings: self.spellings.clone(),
            last: None,
        };
        Ok(Response::from_parts(head, Body::new(body)))
    }
}

fn remove_account_headers(headers: &mut HeaderMap) {
    let is_private = |name: &&HeaderName| {
        ACCOUNT_HEADERS
            .iter()
            .any(|it| name.as_str().starts_with(it))
    };
    for name in headers
        .keys()
        .filter(is_private)
        .cloned()
        .collect::<Vec<_>>()
    {
        headers.remove(name);
    }
}

fn mask_headers(spellings: &Arc<Spellings>, headers: &mut HeaderMap) {
    let mask =
        |bytes: &[u8]| Masker::new(spellings.clone()).mask(Bytes::copy_from_slice(bytes), true);
    for (name, value) in headers.iter_mut() {
        // gRPC writes the details of an error in base64.
        let encoded = value
            .to_str()
            .ok()
            .filter(|_| name.as_str().ends_with("-bin"));
        let masked =
            match encoded.and_then(|it| STANDARD_NO_PAD.decode(it.trim_end_matches('=')).ok()) {
                Some(decoded) if mask(&decoded) != decoded => {
                    STANDARD_NO_PAD.encode(mask(&decoded)).into()
                }
                _ => mask(value.as_bytes()),
            };
        if let Ok(masked) = HeaderValue::from_maybe_shared(masked) {
            *value = masked;
        }
    }
}

type Polled = Option<Result<Frame<Bytes>, axum::Error>>;

struct MaskedBody {
    body: Body,
    masker: Option<Masker>,
    spellings: Arc<Spellings>,
    /// How the body has ended, while the bytes that were held back go first.
    last: Option<Polled>,
}

impl http_body::Body for MaskedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Polled> {
        let Self {
            body,
            masker,
            spellings,
            last,
        } = self.get_mut();
        loop {
            if let Some(last) = last.take() {
                return Poll::Ready(last);
            }
            let mut polled = ready!(Pin::new(&mut *body).poll_frame(context));
            // A body that breaks off may do so in the middle of the secret.
            if matches!(polled, Some(Err(_))) {
                return Poll::Ready(polled);
            }
            let mut frame = polled.as_mut().and_then(|it| it.as_mut().ok());
            if let Some(trailers) = frame.as_mut().and_then(|it| it.trailers_mut()) {
                mask_headers(spellings, trailers);
            }
            let Some(masker) = masker else {
                return Poll::Ready(polled);
            };
            let passed = match frame.and_then(Frame::data_mut) {
                Some(data) => masker.mask(std::mem::take(data), body.is_end_stream()),
                None => {
                    *last = Some(polled);
                    masker.mask(Bytes::new(), true)
                }
            };
            if !passed.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(passed))));
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.last.is_none()
            && self.body.is_end_stream()
            && self.masker.as_ref().is_none_or(|it| it.held() == 0)
    }

    fn size_hint(&self) -> SizeHint {
        let held = self.masker.as_ref().map_or(0, Masker::held) as u64;
        let exact = self.body.size_hint().exact();
        exact.map_or_else(SizeHint::new, |rest| SizeHint::with_exact(rest + held))
    }
}
