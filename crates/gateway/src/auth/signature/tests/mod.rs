//! Tests of everything after the signing key has been found.

mod rfc_examples;

use super::*;
use http::{HeaderName, HeaderValue, Uri};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use ring::hmac;
use sfv::ItemSerializer;
use tollgate_core::model::identity::SignatureAlgorithm;

const NOW: i64 = 1_800_000_000;
const SECRET: &str = "a shared secret that no refusal may show";
const URL: &str = "https://api.example/orders?page=2";
/// The least that a signature may consist of.
const INPUT: &str = r#"("@method" "@target-uri");created=1800000000"#;
const WITH_DIGEST: &str = r#"("@method" "@target-uri" "content-digest");created=1800000000"#;
/// The digest of `{"hello": "world"}`.
const HELLO_SHA512: &str = "sha-512=:WZDPaVn/7XgHaAy8pmojAkGWoRx2UFChF41A2svX+TaPm+AbwAgBWnrIiYllu7BNNyealdVLvRwEmTHWXvJwew==:";

pub(super) fn seeded(cases: u32) -> ProptestConfig {
    ProptestConfig {
        cases,
        rng_seed: RngSeed::Fixed(9421),
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

/// A request as the layer receives it.
#[derive(Clone)]
struct Sample {
    method: &'static str,
    uri: Uri,
    headers: HeaderMap,
    body: BodyAccess,
    trusts_peer: bool,
    purpose: Purpose,
    policy: SignaturePolicy,
}

impl Sample {
    fn new(method: &'static str, url: &str) -> Self {
        Self {
            method,
            uri: url.parse().unwrap(),
            headers: HeaderMap::new(),
            body: BodyAccess::Empty,
            trusts_peer: false,
            purpose: Purpose::Admit,
            policy: SignaturePolicy::default(),
        }
    }

    fn header(mut self, name: &'static str, value: &str) -> Self {
        let name = HeaderName::from_static(name);
        self.headers.append(name, value.parse().unwrap());
        self
    }

    /// Adds a signature with [`SECRET`]. If no base can be built, it is over an empty one.
    fn signed(self, input: &str) -> Self {
        let request = self.header("signature-input", &format!("sig={input}"));
        let key = hmac::Key::new(hmac::HMAC_SHA256, SECRET.as_bytes());
        let tag = hmac::sign(&key, &request.base().unwrap_or_default());
        let value = ItemSerializer::new().bare_item(tag.as_ref()).finish();
        request.header("signature", &format!("sig={value}"))
    }

    fn received(&self) -> ReceivedRequest<'_> {
        ReceivedRequest {
            headers: &self.headers,
            target: Ok((self.method, self.uri.path())),
            transport: RequestTransport::Direct {
                uri: &self.uri,
                trusts_peer: self.trusts_peer,
                body: self.body,
            },
            source: None,
            purpose: self.purpose,
        }
    }

    fn signature(&self) -> Result<Signature, SignatureRefusal> {
        let first = fields::parse(&self.headers)?.into_iter().next();
        first.ok_or_else(|| SignatureRefusal::invalid("There is no signature."))
    }

    fn base(&self) -> Result<Vec<u8>, SignatureRefusal> {
        let message = SignedMessage::read(&self.received(), &self.policy)?;
        base::build(&message, &self.signature()?)
    }

    /// Returns "ok", "check the body", or the reason and the detail of the refusal.
    fn answer_of(&self, signatures: &Signatures, now: i64) -> String {
        let key = CatalogSigningKey {
            blocked: None,
            id: "key".to_owned(),
            customer: "acme".to_owned(),
            verifier: Verifier {
                algorithm: SignatureAlgorithm::HmacSha256,
                material: SECRET.into(),
            },
        };
        let accepted = self.signature().and_then(|signature| {
            signatures.accept(&self.policy, &self.received(), &signature, &key, now)
        });
        match accepted {
            Ok(None) => "ok".to_owned(),
            Ok(Some(_)) => "check the body".to_owned(),
            Err(refusal) => format!("{}: {}", refusal.reason, refusal.detail),
        }
    }

    fn answer(&self) -> String {
        self.answer_of(&Signatures::default(), NOW)
    }
}

#[track_caller]
fn says(answer: &str, words: &str) {
    let is_expected = match words {
        "ok" => answer == words,
        _ => answer.contains(words),
    };
    assert!(is_expected, "expected `{words}`, found `{answer}`");
    assert!(!answer.contains(SECRET));
}

#[test]
fn a_refusal_says_what_is_wrong_with_the_signature() {
    let covering = |list: &str| format!("({list});created={NOW}");
    let also = |component: &str| covering(&format!(r#""@method" "@target-uri" {component}"#));
    let with = |parameter: &str| format!("{INPUT};{parameter}");
    let created = |offset: i64| with(&format!("created={}", NOW + offset));
    for (input, expected) in [
        (covering(r#""@method" "@authority" "@path" "@query""#), "ok"),
        (
            covering(r#""@method" "@authority" "@request-target""#),
            "ok",
        ),
        (covering(r#""@target-uri""#), "does not cover `@method`"),
        (
            covering(r#""@method" "@path" "@query""#),
            "does not cover `@authority`",
        ),
        (
            covering(r#""@method" "@authority" "@query""#),
            "does not cover `@path`",
        ),
        (
            covering(r#""@method" "@authority" "@path""#),
            "does not cover `@query`",
        ),
        (also(r#""host""#), "ok"),
        (also(r#""@method""#), "lists it twice"),
        (also(r#""@status""#), "not a component of a request"),
        (
            also(r#""@signature-params""#),
            "not a component of a request",
        ),
        (also(r#""@path";req"#), "parameters are not supported"),
        (also(r#""accept";tr"#), "parameters are not supported"),
        (also(r#""accept";bs;sf"#), "parameters are not supported"),
        (also(r#""Accept""#), "in lower case"),
        (also("accept"), "in double quotes"),
        (
            also(r#""date""#),
            r#"covers "date", but that header did not arrive"#,
        ),
        (also(r#""@query-param";name="size""#), "exactly once"),
        (
            also(&"a ".repeat(fields::COMPONENTS_MAX)),
            "at most 64 components",
        ),
        (
            r#"("@method" "@target-uri")"#.to_owned(),
            "needs the parameter `created`",
        ),
        (with("created=1.5"), "`created` must be a Unix time"),
        (created(-300), "ok"),
        (
            created(-301),
            "credential_expired: The signature is 301 s old",
        ),
        (created(30), "ok"),
        (created(31), "31 s in the future"),
        (with("expires=1800000000"), "ok"),
        (
            with("expires=1799999999"),
            "credential_expired: The signature's `expires`",
        ),
        (with(r#"alg="hmac-sha256";tag="any""#), "ok"),
        (with(r#"alg="none""#), "`alg` must be `hmac-sha256`"),
        (with("nonce=7"), "`nonce` must be a string"),
        (
            format!("{INPUT},b=(),c=(),d=(),e=()"),
            "at most 4 signatures",
        ),
        ("a".repeat(fields::FIELD_BYTES_MAX), "at most 8192 bytes"),
        ("(".to_owned(), "not a valid structured field"),
    ] {
        println!("{input:.100}");
        let request = Sample::new("GET", URL).header("accept", "*/*");
        says(&request.signed(&input).answer(), expected);
    }
    let unsigned = Sample::new("GET", URL).header("signature-input", &format!("sig={INPUT}"));
    says(&unsigned.answer(), "the same label");
}

#[test]
fn a_body_needs_a_signed_digest_that_can_be_checked() {
    use BodyAccess::*;
    let of_nothing = "sha-256=:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=:";
    let one_member = WITH_DIGEST.replace(r#"digest""#, r#"digest";key="sha-512""#);
    for (body, digest, input, expected) in [
        (
            Verifiable,
            Some(HELLO_SHA512),
            WITH_DIGEST,
            "check the body",
        ),
        (Verifiable, None, INPUT, "does not cover `content-digest`"),
        (
            Verifiable,
            Some(HELLO_SHA512),
            &one_member,
            "does not cover",
        ),
        (
            Verifiable,
            Some("md5=:AAAA:"),
            WITH_DIGEST,
            "SHA-256 or SHA-512",
        ),
        (
            Verifiable,
            Some("sha-256=:AAAA:"),
            WITH_DIGEST,
            "SHA-256 or SHA-512",
        ),
        (
            Opaque,
            Some(HELLO_SHA512),
            WITH_DIGEST,
            "cannot verify the body",
        ),
        (Opaque, None, INPUT, "does not cover"),
        (Empty, Some(of_nothing), WITH_DIGEST, "ok"),
        (
            Empty,
            Some(HELLO_SHA512),
            WITH_DIGEST,
            "does not match the header",
        ),
        (Unseen, Some(HELLO_SHA512), WITH_DIGEST, "ok"),
        (Unseen, Some(HELLO_SHA512), INPUT, "does not cover"),
        (Unseen, None, INPUT, "ok"),
    ] {
        let mut request = Sample::new("POST", URL);
        request.body = body;
        let request = digest.into_iter().fold(request, |request, digest| {
            request.header("content-digest", digest)
        });
        says(&request.signed(input).answer(), expected);
    }
}

#[test]
fn the_origin_comes_from_the_settings_or_a_trusted_proxy() {
    let arriving = |target: &str, host: &str| {
        let mut request = Sample::new("GET", URL).signed(INPUT).header("host", host);
        request.uri = target.parse().unwrap();
        request
    };
    let mut request =
        arriving("/orders?page=2", "api.example").header("x-forwarded-proto", "https");
    says(&request.answer(), "arrived for http://api.example.");
    request.trusts_peer = true;
    says(&request.answer(), "ok");

    let mut request = arriving("/orders?page=2", "api.example");
    request.policy.origins = Vec::from_iter(UrlOrigin::parse("HTTPS://API.example:443/"));
    says(&request.answer(), "ok");
    request.policy.origins = Vec::from_iter(UrlOrigin::parse("https://staging.example"));
    says(&request.answer(), "for the host api.example");

    says(&arriving(URL, "other.example").answer(), "one Host header");
    says(
        &arriving("/?page=2", "api.example/orders").answer(),
        "a valid host",
    );
}

#[test]
fn only_a_verified_signature_is_used_up_and_only_by_being_admitted() {
    let signatures = Signatures::default();
    let genuine = Sample::new("GET", URL).signed(&format!(r#"{INPUT};nonce="1""#));
    let answer = |purpose, now| {
        Sample {
            purpose,
            ..genuine.clone()
        }
        .answer_of(&signatures, now)
    };
    let forged = Sample {
        method: "DELETE",
        ..genuine.clone()
    };
    says(&forged.answer_of(&signatures, NOW), "does not match");
    says(&answer(Purpose::Peek, NOW), "ok");
    says(&answer(Purpose::Report, NOW), "ok");
    says(&answer(Purpose::Admit, NOW), "ok");
    says(&answer(Purpose::Peek, NOW), "used before");
    says(&answer(Purpose::Admit, NOW + 300), "used before");
    says(&answer(Purpose::Report, NOW + 3600), "ok");

    let same_nonce = Sample::new("PUT", URL).signed(&format!(r#"{INPUT};nonce="1""#));
    says(&same_nonce.answer_of(&signatures, NOW), "used before");
    let without_nonce = Sample::new("GET", URL).signed(INPUT);
    says(&without_nonce.answer_of(&signatures, NOW), "ok");
    says(&without_nonce.answer_of(&signatures, NOW), "used before");
}

proptest! {
    #![proptest_config(seeded(2000))]

    /// Whatever happens to a signed request, nothing panics, and it is accepted only if it still says
    /// the same.
    #[test]
    fn a_damaged_request_is_refused_or_means_the_same(
        name in prop::sample::select(&["signature-input", "signature", "content-digest", "host", "x-list"][..]),
        at: prop::sample::Index,
        removed in 0..6_usize,
        inserted in r#"[ -~]{0,3}|[(");=,:?*@\\ ]{1,3}|;(sf|bs|key="a"|name="page")|é"#,
    ) {
        let input = r#"("@method" "@target-uri" "@query-param";name="page" "content-digest" "x-list";key="a" "x-list";bs);created=1800000000;expires=1800000060;keyid="key";nonce="n""#;
        let mut genuine = Sample::new("POST", "/orders?page=2")
            .header("host", "api.example")
            .header("content-digest", HELLO_SHA512)
            .header("x-list", "a=(1 2), b")
            .signed(input);
        genuine.body = BodyAccess::Unseen;
        prop_assert_eq!(genuine.answer(), "ok");

        let mut value = genuine.headers[name].as_bytes().to_vec();
        let start = at.index(value.len() + 1);
        value.splice(start..value.len().min(start + removed), inserted.bytes());
        let mut damaged = genuine.clone();
        damaged.headers.insert(name, HeaderValue::try_from(value).unwrap());
        if damaged.answer() == "ok" {
            prop_assert_eq!(damaged.base().unwrap(), genuine.base().unwrap());
            let same = |request: &Sample| request.headers[name].as_bytes().trim_ascii().to_vec();
            prop_assert!(name.starts_with("signature") || same(&damaged) == same(&genuine));
        }
    }

    #[test]
    fn no_part_of_a_url_can_hide_in_an_origin(text in r"(https?|ftp)?(://)?[a-c.:/?#@\[\]0-9% ]{0,12}") {
        if UrlOrigin::parse(&text).is_some() {
            let (_, authority) = text.trim().split_once("://").unwrap();
            let authority = authority.strip_suffix('/').unwrap_or(authority);
            prop_assert!(!authority.is_empty() && !authority.contains(['/', '?', '#', '@', ' ']));
        }
    }
}
