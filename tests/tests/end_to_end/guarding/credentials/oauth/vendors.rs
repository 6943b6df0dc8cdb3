//! Tokens in the shapes that well-known providers issue, with the guide's settings for each of them.

use super::provider::{Provider, with};
use super::{LICENSE, accepted, guide_blocks, is_invalid, start};
use crate::tools;
use serde_json::{Value, json};

const TENANT: &str = "11111111-2222-3333-4444-555555555555";

/// The header's `typ`, the claims apart from `iss`, and the words of the refusal if there is one.
type Case = (Option<&'static str>, Value, Option<&'static str>);

/// Each provider's id in the guide, with its tokens. Accepted ones have the scope `orders:read`.
fn cases() -> Vec<(&'static str, Vec<Case>)> {
    let (jwt, id_token) = (Some("JWT"), Some("ID token"));
    let (api, application) = (
        "https://api.acme.example",
        "66666666-7777-8888-9999-000000000000",
    );
    let auth0 = vec![
        (
            jwt,
            json!({"aud": [api, "https://acme.us.auth0.com/userinfo"], "azp": "abc123", "scope": "openid orders:read"}),
            None,
        ),
        (
            jwt,
            json!({"aud": api, "azp": "abc123", "gty": "client-credentials", "scope": "orders:read", "permissions": []}),
            None,
        ),
        (
            jwt,
            json!({"aud": "abc123", "sid": "s", "email": "ada@acme.example"}),
            Some("`aud`"),
        ),
        (jwt, json!({"aud": "abc123", "nonce": "n"}), id_token),
    ];
    let keycloak = vec![
        (
            jwt,
            json!({"typ": "Bearer", "aud": ["orders-api", "account"], "azp": "abc123", "scope": "profile orders:read", "nonce": "n", "nbf": 0}),
            None,
        ),
        (
            jwt,
            json!({"typ": "Bearer", "aud": "account", "azp": "abc123"}),
            Some("`aud`"),
        ),
        (
            jwt,
            json!({"typ": "ID", "aud": ["abc123", "orders-api"], "azp": "abc123"}),
            id_token,
        ),
    ];
    let okta = vec![
        (
            None,
            json!({"ver": 1, "jti": "AT.x", "aud": "api://default", "cid": "abc123", "uid": "u", "scp": ["openid", "orders:read"]}),
            None,
        ),
        (
            None,
            json!({"ver": 1, "jti": "ID.x", "aud": "abc123", "amr": ["pwd"], "at_hash": "h"}),
            id_token,
        ),
    ];
    let entra = vec![
        (
            jwt,
            json!({"ver": "2.0", "tid": TENANT, "aud": application, "azp": "abc123", "scp": "orders:read", "roles": ["orders:write"]}),
            None,
        ),
        (
            jwt,
            json!({"ver": "2.0", "tid": TENANT, "aud": application, "azp": "abc123", "roles": ["orders:read"]}),
            None,
        ),
        (
            jwt,
            json!({"ver": "2.0", "tid": TENANT, "aud": application, "roles": ["orders:read"]}),
            Some("`azp`"),
        ),
    ];
    let entra_v1 = vec![(
        jwt,
        json!({"ver": "1.0", "tid": TENANT, "aud": format!("api://{application}"), "appid": "abc123", "scp": "orders:read"}),
        None,
    )];
    let cognito = vec![
        (
            None,
            json!({"token_use": "access", "client_id": "abc123", "scope": "openid orders:read", "username": "ada"}),
            None,
        ),
        (
            None,
            json!({"token_use": "id", "aud": "abc123", "cognito:username": "ada"}),
            id_token,
        ),
    ];
    vec![
        ("auth0", auth0),
        ("keycloak", keycloak),
        ("okta", okta),
        ("entra", entra),
        ("entra-v1", entra_v1),
        ("cognito", cognito),
    ]
}

#[test]
fn the_guides_settings_accept_access_tokens_and_refuse_id_tokens() {
    if tools::is_missing("oauth") {
        return;
    }
    let (provider, blocks) = (Provider::start(&[]), guide_blocks());
    let block = |id: &str| {
        let start = format!("[[identity_provider]]\nid = \"{id}\"\n");
        blocks
            .iter()
            .find(|block| block.starts_with(&start))
            .unwrap()
    };
    // With `jwks_url`, the edge contacts only the provider on loopback and never the issuer.
    let entries = cases().into_iter().map(|(id, _)| {
        format!(
            "{}jwks_url = \"{}/jwks\"\n\
             [[oauth_client]]\nprovider = \"{id}\"\nid = \"abc123\"\nlicense = \"acme-shop\"\n",
            block(id),
            provider.issuer
        )
    });
    let setup = start(&format!("{LICENSE}{}", entries.collect::<String>()));
    for (id, cases) in cases() {
        let issuer = block(id).split("issuer = \"").nth(1).unwrap();
        let base = json!({"iss": issuer.split('"').next(), "sub": "ada"});
        for (typ, claims, refusal) in cases {
            let mut header = json!({"alg": "RS256"});
            if let Some(typ) = typ {
                header["typ"] = typ.into();
            }
            let token = provider.sign(&header, &with(&base, &claims));
            if let Some(words) = refusal {
                is_invalid(setup.second_proxy, &token, words);
                continue;
            }
            let headers = accepted(setup.second_proxy, &token);
            assert_eq!(headers["x-tollgate-user"], "ada", "{claims}");
            assert_eq!(headers["x-tollgate-scopes"], "orders:read", "{claims}");
        }
    }
}
