//! [`Claims`]: checks what a token says, and finds its client, user and scopes.
//!
//! JWTs and answers to introspections go through the same checks. Few providers follow RFC 9068 by
//! default, so the spellings of the common ones are accepted too.

use super::TokenRefusal;
use serde_json::{Map, Value};
use std::time::Duration;
use tollgate_core::model::identity::ProviderRecord;
use tollgate_edge::Identity;

/// The claim with the client's id in RFC 9068 and RFC 7662.
const CLIENT_ID: &str = "client_id";
/// Roughly what a scope takes in an [`Identity`], in addition to its text.
const SCOPE_BYTES: usize = 48;

/// The payload of a JWT, or a provider's answer about an active token.
pub(super) struct Claims {
    values: Map<String, Value>,
    is_introspected: bool,
}

/// What a valid token allows.
#[derive(Debug, PartialEq)]
pub(super) struct Grant<'c> {
    client: &'c str,
    user: Option<&'c str>,
    scopes: Vec<&'c str>,
    /// When the token expires, as the time since 1970. This includes the leeway.
    pub(super) valid_until: Duration,
}

impl Claims {
    pub(super) fn of_jwt(values: Map<String, Value>) -> Self {
        Self {
            values,
            is_introspected: false,
        }
    }

    pub(super) fn of_introspection(values: Map<String, Value>) -> Self {
        Self {
            values,
            is_introspected: true,
        }
    }

    pub(super) fn issuer(&self) -> Option<&str> {
        self.text("iss")
    }

    /// True if the token names one of the provider's audiences, or the provider has none.
    fn is_for(&self, provider: &ProviderRecord) -> bool {
        let is_wanted = |named: &str| provider.audience.iter().any(|wanted| wanted == named);
        provider.audience.is_empty() || self.texts("aud").any(is_wanted)
    }

    /// Checks the claims at `now`, which is the time since 1970.
    pub(super) fn grant(
        &self,
        provider: &ProviderRecord,
        now: Duration,
        leeway: Duration,
    ) -> Result<Grant<'_>, TokenRefusal> {
        // RFC 7662 makes every claim optional.
        let may_lack = |name| self.is_introspected && self.get(name).is_none();
        if !may_lack("iss") && self.issuer() != Some(&provider.issuer) {
            return Err(TokenRefusal::UnknownIssuer);
        }
        if self.get("cnf").is_some() {
            return Err(TokenRefusal::SenderConstrained);
        }
        if !self.is_access_token() {
            return Err(TokenRefusal::NotAnAccessToken);
        }
        if !self.is_for(provider) {
            return Err(TokenRefusal::Audience);
        }
        let valid_until = match may_lack("exp") {
            true => Duration::MAX,
            false => self.time("exp")?.saturating_add(leeway),
        };
        if now >= valid_until {
            return Err(TokenRefusal::Expired);
        }
        if self.get("nbf").is_some() && self.time("nbf")? > now.saturating_add(leeway) {
            return Err(TokenRefusal::NotYetValid);
        }
        // Okta has `cid` in its JWTs, and `client_id` in its answers to introspections.
        let client = provider.client_claim.as_deref();
        let client = client.filter(|name| !may_lack(name)).unwrap_or(CLIENT_ID);
        let user = self.get("sub").map(|_| self.required_text("sub"));
        Ok(Grant {
            client: self.required_text(client)?,
            user: user.transpose()?.filter(|user| !user.is_empty()),
            scopes: self.scopes(&provider.scope_claims),
            valid_until,
        })
    }

    /// False if the claims show that this is an ID token, a refresh token or the like.
    fn is_access_token(&self) -> bool {
        let is_among =
            |text: &str, words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
        let names_access = |kind| is_among(kind, &["access", "access_token", "bearer"]);
        // Cognito has `token_use`, introspection has `token_type`, and Keycloak has `typ`.
        let typ = self.text("typ");
        if typ.is_some_and(|typ| is_among(typ, &["id", "refresh", "offline", "logout"])) {
            return false;
        }
        let token_type = self.text("token_type").filter(|_| self.is_introspected);
        if let Some(kind) = self.text("token_use").or(token_type) {
            return names_access(kind);
        }
        // Some providers copy `nonce` into their access tokens, which then have scopes as well.
        let has = |name| self.get(name).is_some();
        let has_id_claims = has("at_hash") || has("c_hash");
        let has_only_nonce = has("nonce") && !has("scope") && !has("scp");
        typ.is_some_and(names_access) || !(has_id_claims || has_only_nonce)
    }

    fn scopes(&self, claims: &[String]) -> Vec<&str> {
        if !claims.is_empty() {
            // An entry of a list is one role, so the role "former admin" must not give the scope `admin`.
            let scopes = claims
                .iter()
                .flat_map(|name| match nested(&self.values, name) {
                    Some(Value::String(text)) => text.split_ascii_whitespace().collect(),
                    list => texts(list).collect::<Vec<_>>(),
                });
            return scopes.collect();
        }
        // Entra ID, whose tokens have `tid`, gives an application without a user `roles` instead.
        let roles = self.get("tid").map(|_| "roles");
        let mut names = ["scope", "scp"].into_iter().chain(roles);
        let name = names.find(|name| self.get(name).is_some());
        let texts = name.into_iter().flat_map(|name| self.texts(name));
        texts.flat_map(str::split_ascii_whitespace).collect()
    }

    /// A claim. One that is `null` counts as absent.
    fn get(&self, name: &str) -> Option<&Value> {
        self.values.get(name).filter(|value| !value.is_null())
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.get(name)?.as_str()
    }

    fn required_text(&self, name: &str) -> Result<&str, TokenRefusal> {
        self.text(name)
            .ok_or_else(|| TokenRefusal::Claim(name.to_owned()))
    }

    /// The strings of a claim that is either a string or a list.
    fn texts<'c>(&'c self, name: &str) -> impl Iterator<Item = &'c str> + use<'c> {
        texts(self.get(name))
    }

    /// A claim that holds seconds since 1970, which need not be whole.
    fn time(&self, name: &str) -> Result<Duration, TokenRefusal> {
        let seconds = self.get(name).and_then(Value::as_f64);
        let time = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds.max(0.0)).ok());
        time.ok_or_else(|| TokenRefusal::Claim(name.to_owned()))
    }
}

fn texts(claim: Option<&Value>) -> impl Iterator<Item = &str> {
    let values = match claim {
        Some(Value::Array(values)) => values.as_slice(),
        Some(value) => std::slice::from_ref(value),
        None => &[],
    };
    values.iter().filter_map(Value::as_str)
}

/// The claim at a path such as `realm_access.roles`. A name may itself contain dots, as a URL does.
fn nested<'c>(object: &'c Map<String, Value>, path: &str) -> Option<&'c Value> {
    let inside =
        |(dot, _): (usize, &str)| nested(object.get(&path[..dot])?.as_object()?, &path[dot + 1..]);
    object
        .get(path)
        .or_else(|| path.match_indices('.').find_map(inside))
}

impl Grant<'_> {
    pub(super) fn identity(&self, provider: &ProviderRecord) -> Identity {
        let identity = Identity::oauth_client(provider.id.as_str(), self.client)
            .with_scopes(self.scopes.iter().copied())
            .with_expiry(self.valid_until);
        match self.user {
            Some(user) => identity.with_user(user),
            None => identity,
        }
    }

    /// Roughly the memory that the user and the scopes take in an [`Identity`].
    pub(super) fn bytes(&self) -> usize {
        let scopes = self.scopes.iter().map(|scope| SCOPE_BYTES + scope.len());
        self.user.map_or(0, str::len) + scopes.sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{ISSUER, record};
    use super::*;
    use serde_json::json;

    const NOW: Duration = Duration::from_secs(1000);
    const LEEWAY: Duration = Duration::from_secs(10);

    /// Valid claims with some of them replaced.
    fn values(changes: &Value) -> Map<String, Value> {
        let valid = json!({"iss": ISSUER, "aud": "api", "exp": 2000, "client_id": "app"});
        let all = [&valid, changes].map(|values| values.as_object().unwrap().clone());
        all.into_iter().flatten().collect()
    }

    #[test]
    fn each_claim_of_a_jwt_is_checked() {
        let claim = |name: &str| Some(TokenRefusal::Claim(name.to_owned()));
        let not_access = || Some(TokenRefusal::NotAnAccessToken);
        for (changes, expected) in [
            (json!({}), None),
            (json!({"iss": "other"}), Some(TokenRefusal::UnknownIssuer)),
            (json!({"aud": ["other", "api"]}), None),
            (json!({"aud": ["other", 1]}), Some(TokenRefusal::Audience)),
            (json!({"aud": "other api"}), Some(TokenRefusal::Audience)),
            (json!({"aud": null}), Some(TokenRefusal::Audience)),
            (json!({"exp": 990.5}), None),
            (json!({"exp": 990}), Some(TokenRefusal::Expired)),
            (json!({"exp": -1}), Some(TokenRefusal::Expired)),
            (json!({"exp": null}), claim("exp")),
            (json!({"exp": "2000"}), claim("exp")),
            (json!({"exp": 1e300}), claim("exp")),
            (json!({"nbf": 1010}), None),
            (json!({"nbf": 1011}), Some(TokenRefusal::NotYetValid)),
            (json!({"nbf": "5000"}), claim("nbf")),
            (json!({"client_id": null, "azp": "app"}), claim("client_id")),
            (json!({"sub": 7}), claim("sub")),
            (json!({"cnf": {}}), Some(TokenRefusal::SenderConstrained)),
            (json!({"typ": "Refresh"}), not_access()),
            (json!({"token_use": "id"}), not_access()),
            (json!({"at_hash": "x"}), not_access()),
            (json!({"nonce": "x"}), not_access()),
            (json!({"nonce": "x", "typ": "Bearer"}), None),
            (json!({"nonce": "x", "scp": "read"}), None),
        ] {
            let claims = Claims::of_jwt(values(&changes));
            let found = claims.grant(&record(), NOW, LEEWAY).err();
            assert_eq!(found, expected, "{changes}");
        }
    }

    #[test]
    fn an_introspection_may_leave_out_the_issuer_and_the_expiry() {
        let mut provider = record();
        provider.client_claim = Some("cid".to_owned());
        for (changes, expected) in [
            (json!({"iss": null, "exp": null}), None),
            (json!({"token_type": "Bearer"}), None),
            (json!({"iss": "other"}), Some(TokenRefusal::UnknownIssuer)),
            (json!({"aud": null}), Some(TokenRefusal::Audience)),
            (
                json!({"token_type": "refresh_token"}),
                Some(TokenRefusal::NotAnAccessToken),
            ),
        ] {
            let claims = Claims::of_introspection(values(&changes));
            let found = claims.grant(&provider, NOW, LEEWAY).err();
            assert_eq!(found, expected, "{changes}");
        }
    }

    #[test]
    fn scopes_are_found_in_every_spelling() {
        for (changes, expected) in [
            (json!({}), &[][..]),
            (json!({"scope": " a  b"}), &["a", "b"]),
            (json!({"scope": ["a", 1, "b"]}), &["a", "b"]),
            (json!({"scp": "a b"}), &["a", "b"]),
            (json!({"scp": ["a", "b"]}), &["a", "b"]),
            (json!({"tid": "t", "roles": ["a"]}), &["a"]),
            (json!({"tid": "t", "roles": ["a"], "scp": "b"}), &["b"]),
            (json!({"roles": ["a"]}), &[]),
        ] {
            let claims = Claims::of_jwt(values(&changes));
            assert_eq!(claims.scopes(&[]), expected, "{changes}");
        }
    }
}
