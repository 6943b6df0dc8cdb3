//! [`TokenRefusal`]: why a token is not accepted, and what its sender is told.

use super::TOKEN_BYTES_MAX;
use tollgate_edge::Reason;

/// Why a token is not accepted. The messages go to the API's customer, and never quote the token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TokenRefusal {
    #[error("The access token is longer than {TOKEN_BYTES_MAX} bytes.")]
    TooLong,
    #[error("The access token's header or signature is malformed, or uses an unknown extension.")]
    Malformed,
    #[error("The access token is not from an issuer that this API accepts. Check its `iss` claim.")]
    UnknownIssuer,
    #[error("The access token is not signed with an algorithm that this API accepts.")]
    Algorithm,
    #[error("The access token is not signed with a current key of its issuer. Get a new token.")]
    UnknownKey,
    #[error("The access token's signature is wrong. Check that it was copied completely.")]
    Signature,
    #[error("This is an ID token or another kind of token. Send the access token instead.")]
    NotAnAccessToken,
    #[error(
        "The access token is bound to a key or certificate. This API takes only bearer tokens."
    )]
    SenderConstrained,
    #[error("The access token was not issued for this API. Check its `aud` claim.")]
    Audience,
    #[error("The access token's `{0}` claim is missing or has the wrong type.")]
    Claim(String),
    #[error("The access token is not valid yet. Check its `nbf` claim.")]
    NotYetValid,
    #[error("The access token has expired. Get a new one.")]
    Expired,
    #[error("The credential is neither a valid key nor an active access token.")]
    Inactive,
    #[error("Too many unknown credentials came from this address. Check yours and try again.")]
    TooManyGuesses,
    #[error(
        "The credential cannot be verified at the moment, and the request was not counted. Try \
         again shortly."
    )]
    Unavailable,
}

impl TokenRefusal {
    /// The refusal for a credential that the edge could not, or would not, look up.
    pub(super) fn of_lookup(reason: Reason) -> Self {
        match reason {
            Reason::RateLimited => Self::TooManyGuesses,
            _ => Self::Unavailable,
        }
    }

    pub(super) fn reason(&self) -> Reason {
        match self {
            Self::Expired => Reason::CredentialExpired,
            Self::TooManyGuesses => Reason::RateLimited,
            Self::Unavailable => Reason::Unavailable,
            _ => Reason::CredentialInvalid,
        }
    }
}
