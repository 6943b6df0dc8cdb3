//! Samples of inquiries, portal sessions and the role `support`, with every field set, and their golden bytes.

use crate::golden_delivery::line;
use crate::golden_licensing::parsed;
use expect_test::expect_file;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::ledger::admin::access::{AccessKey, AccessRecord};
use tollgate_core::model::catalog::{PepperId, SecretMac};
use tollgate_core::protocol::access::{AccessChange, AdminRole};
use tollgate_core::protocol::admin::Change;
use tollgate_core::protocol::message::ResolveOutcome;
use tollgate_core::protocol::portal::{PortalChange, PortalSecret};
use tollgate_core::protocol::relay::RelayBody;

const GRANT: &str = r#"{"customer": "acme", "allow": ["usage", "keys", "statements"], "max_keys": 3,
    "return_url": "https://app.example.com/"}"#;

const RELAYED: [&str; 6] = [
    r#"{"inquiry": {"refusals": "acme-pro"}}"#,
    r#"{"inquiry": {"remaining": {"license": "acme-pro"}}}"#,
    r#"{"inquiry": {"explain": [{"key": "k1"}, {"method": "GET", "path": "/", "address": "2001:db8::1", "user": "ann",
        "attributes": [["team", "red"]], "costs": [["tokens", 9]], "scopes": ["read"], "feature": "export"}]}}"#,
    r#"{"finding": {"refusals": [{"first": 1, "last": 2, "count": 3, "key": "k1", "route": "orders",
        "reason": "rate_limited", "limit": "rate", "address": "203.0.113.9"}]}}"#,
    r#"{"finding": {"remaining": [["rate", 4]]}}"#,
    r#"{"finding": {"explain": {"allowed": false, "reason": "rate_limited", "refused_by": "rate", "route": "orders",
        "steps": ["Why."]}}}"#,
];

pub(crate) fn ended(end: &str) -> ResolveOutcome {
    let ids = r#"{"customer": "acme", "license": "acme-pro", "key": "k1", "environment": "live"}"#;
    ResolveOutcome::Ended(parsed(&format!("{end:?}")), Box::new(Tagged(parsed(ids))))
}

#[test]
fn inquiries_and_portal_sessions_keep_their_bytes() {
    let (id, secret) = (|| parsed("\"a1\""), PortalSecret([7; 32]));
    let mac = || SecretMac {
        hmac: [8; 32],
        pepper: PepperId(1),
    };
    let changes = [
        PortalChange::Create {
            certificate: None,
            grant: parsed(GRANT),
            link: secret,
            lifetime_ms: 9,
        },
        PortalChange::Open(secret),
        PortalChange::Close,
        PortalChange::CreateKey {
            license: id(),
            key: id(),
            mac: mac(),
            name: Some("CI".to_owned()),
        },
        PortalChange::RotateKey {
            key: id(),
            mac: mac(),
            overlap_ms: 5,
        },
        PortalChange::RevokeKey(id()),
    ];
    let session = parsed(&format!(
        r#"{{"grant": {GRANT}, "creator": "ann", "is_open": true, "secret": "{}", "expires": 9, "new_secrets": 2}}"#,
        "07".repeat(32)
    ));
    let ends = [
        "KeyExpired",
        "LicenseSuspended",
        "LicenseExpired",
        "LicenseCancelled",
    ];
    let lines = [
        changes
            .map(|it| line("change", &Change::from(AccessChange::Portal(id(), it))))
            .concat(),
        line(
            "session",
            &(
                AccessKey::Portal(id()),
                AccessRecord::Portal(Box::new(Tagged(session))),
            ),
        ),
        line("role", &(AdminRole::Support, Tagged(AdminRole::Support))),
        RELAYED
            .map(|it| line("relayed", &Tagged::<RelayBody>(parsed(it))))
            .concat(),
        ends.map(|it| line("ended", &ended(it))).concat(),
    ];
    let path = format!("{}/testdata/support.txt", env!("CARGO_MANIFEST_DIR"));
    expect_file![path].assert_eq(&lines.concat());
}
