//! [`ContentDigest`]: the header that ties a body to a signature (RFC 9530).

use super::SignatureRefusal;
use super::fields::{self, Signature};
use super::message::{BodyAccess, SignedMessage};
use http::HeaderName;
use ring::digest::{Context, SHA256, SHA512};

const CONTENT_DIGEST: HeaderName = HeaderName::from_static("content-digest");

/// What a client is told about a body that has another digest than the signed one.
pub(crate) const MISMATCH: &str = "The body does not match the header content-digest. Compute the \
    digest over the exact bytes that you send, after any compression.";

/// Hashes a body, to compare it with the digest that was signed.
pub(crate) struct ContentDigest {
    hash: Context,
    expected: Vec<u8>,
}

impl ContentDigest {
    /// Reads the header. If it has both algorithms, the stronger one is checked.
    pub(crate) fn parse(headers: &http::HeaderMap) -> Option<Self> {
        let digests = fields::dictionary(headers, &CONTENT_DIGEST).ok()?;
        let (algorithm, digest) = [("sha-512", &SHA512), ("sha-256", &SHA256)]
            .into_iter()
            .find_map(|(name, algorithm)| Some((algorithm, digests.get(name)?)))?;
        let expected = fields::byte_sequence(digest)?;
        (expected.len() == algorithm.output_len()).then(|| Self {
            hash: Context::new(algorithm),
            expected: expected.to_vec(),
        })
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
    }

    /// True if the bytes given so far are the signed body.
    pub(crate) fn matches(&self) -> bool {
        self.hash.clone().finish().as_ref() == self.expected
    }
}

/// The digest that the adapter has to check the body against, if it has to check one.
///
/// A `Content-Digest` that is not covered is refused even if the adapter does not see the body. The
/// upstream can therefore trust every such header of a signed request.
pub(super) fn expected(
    message: &SignedMessage<'_>,
    signature: &Signature,
) -> Result<Option<ContentDigest>, SignatureRefusal> {
    if !signature.covers("content-digest") {
        let may_have_body = matches!(message.body, BodyAccess::Verifiable | BodyAccess::Opaque);
        if may_have_body || message.headers.contains_key(CONTENT_DIGEST) {
            return Err(SignatureRefusal::invalid(
                "The signature does not cover `content-digest`. A request with a body needs that \
                 header, and a request with that header must sign all of it.",
            ));
        }
        return Ok(None);
    }
    let digest = ContentDigest::parse(message.headers).ok_or_else(|| {
        SignatureRefusal::invalid(
            "The header content-digest must hold the body's SHA-256 or SHA-512 in base64 between \
             colons, such as sha-256=:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=:.",
        )
    })?;
    match message.body {
        BodyAccess::Unseen => Ok(None),
        BodyAccess::Empty if digest.matches() => Ok(None),
        BodyAccess::Empty => Err(SignatureRefusal::invalid(MISMATCH)),
        BodyAccess::Verifiable => Ok(Some(digest)),
        BodyAccess::Opaque => Err(SignatureRefusal::invalid(
            "This server cannot verify the body of a signed request. Contact the API's provider.",
        )),
    }
}
