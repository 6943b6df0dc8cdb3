//! Tests imported keys, declared callers and checks by license. The mistakes of a catalog file are in
//! `testdata/catalog/credentials.txt`.

use super::book::{Book, account, audit_of, mac, name};
use tollgate_core::base::ids::Slot;
use tollgate_core::catalog::file::CatalogFile;
use tollgate_core::catalog::{CallerRefusal, Catalog};
use tollgate_core::model::account::Environment;
use tollgate_core::model::catalog::Key;
use tollgate_core::model::credential::slot_of_key;
use tollgate_core::model::identity::IdentityDigest;
use tollgate_core::model::terms::KeyTerms;
use tollgate_core::protocol::admin::{AdminReply, Change};
use tollgate_core::protocol::command::UsageLine;
use tollgate_core::protocol::credentials::{ImportedKey, KeyChange};

const CATALOG: &str = r#"
    customer = [{ id = "acme" }, { id = "globex" }]
    plan = [{ id = "pro", limit = [{ name = "each", per = "key", quota = 10, window = "open" }] }]
    license = [
        { id = "a", customer = "acme", plan = "pro" },
        { id = "g", customer = "globex", plan = "pro" },
    ]
    identity_provider = [{ id = "idp", issuer = "https://idp.example", audience = "api" }]
"#;

/// Lists the keys for a script, and checks that a restored replica finds the same credentials.
pub(super) fn keys(book: &Book) -> String {
    let catalog = book.ledger.catalog();
    let accepted = catalog.accepted_credentials();
    assert_eq!(book.restored().catalog().accepted_credentials(), accepted);
    let line = |key: &Key| {
        let details = catalog.key_details(key.id.as_str());
        let state = if details.removed { " removed" } else { "" };
        format!(
            "{} {} {}{state}\n",
            key.id,
            key.license,
            details.kind.as_str()
        )
    };
    let (signing, anonymous) = (accepted.signing_keys, accepted.anonymous);
    let lines: String = catalog.keys().map(line).collect();
    format!("{lines}signing keys: {signing}, anonymous: {anonymous}\n")
}

fn apply(book: &mut Book, text: &str) -> String {
    super::file::apply(book, &toml::from_str(text).unwrap())
}

fn book() -> Book {
    let mut book = Book::new();
    book.change(Change::RaiseClusterVersion { to: 2 });
    assert_eq!(apply(&mut book, CATALOG), "6 changed\n");
    book
}

/// States the client `c` with these fields, and returns its key. A restored replica must agree.
fn client(book: &mut Book, fields: &str) -> Option<Key> {
    apply(
        book,
        &format!("[[oauth_client]]\nprovider = 'idp'\nid = 'c'\n{fields}"),
    );
    let digest = IdentityDigest::oauth_client("idp", "c");
    let key = book.ledger.catalog().key_of_identity(digest).cloned();
    assert_eq!(
        book.restored().catalog().key_of_identity(digest),
        key.as_ref()
    );
    key
}

fn refusal(book: &Book, key: &Key) -> Option<CallerRefusal> {
    let catalog = book.ledger.catalog();
    catalog.principal(key.id.as_str(), book.ledger.time()).err()
}

fn set_suspended(book: &mut Book, key: &Key, suspended: bool) -> AdminReply {
    let key = key.id.clone();
    book.change(KeyChange::SetSuspended { key, suspended }.into())
}

fn is_billed(catalog: &Catalog, license: &str, key: &str) -> bool {
    catalog.knows_use(&UsageLine {
        environment: Environment::Live,
        license: name(license),
        key: name(key),
        meter: name("requests"),
        units: 1,
    })
}

fn import(book: &mut Book, keys: &[(&str, u8)]) -> AdminReply {
    let key = |(license, byte): &(&str, u8)| ImportedKey {
        license: name(license),
        mac: mac(*byte),
        name: None,
        terms: KeyTerms::default(),
    };
    book.change(KeyChange::Import(keys.iter().map(key).collect()).into())
}

#[test]
fn a_client_that_moves_gets_a_key_in_the_new_slot_and_its_late_usage_is_billed() {
    let mut book = book();
    let first = client(&mut book, "license = 'a'").unwrap();
    let before = book.revision();
    let second = client(&mut book, "license = 'g'").unwrap();
    assert_eq!(slot_of_key(first.id.as_str()), Some(Slot::of("acme")));
    assert_eq!(slot_of_key(second.id.as_str()), Some(Slot::of("globex")));
    let catalog = book.ledger.catalog();
    assert_eq!(
        catalog.customers_changed_since(before),
        Some(vec![name("acme"), name("globex")])
    );
    assert!(is_billed(catalog, "a", first.id.as_str()));
    assert_eq!(
        book.limit(&format!("live/globex/-/key={}/each/open", second.id)),
        Some(10)
    );
    // Revoking the former key would not stop the client.
    let reply = book.change(Change::RevokeKey {
        key: first.id.clone(),
    });
    assert!(matches!(reply, AdminReply::Invalid(_)), "{reply:?}");

    // It returns to its counters, so moving back and forth gains no quota.
    assert_eq!(client(&mut book, "license = 'a'"), Some(first));
    let before = book.revision();
    apply(
        &mut book,
        "identity_provider = [{ id = 'idp', remove = true }]",
    );
    assert_eq!(
        book.ledger.catalog().customers_changed_since(before),
        Some(vec![name("acme")])
    );
    assert_eq!(client(&mut book, "license = 'a'"), None);
}

#[test]
fn neither_a_repeated_file_nor_a_move_admits_a_client_that_was_shut_out() {
    let mut book = book();
    let key = client(&mut book, "license = 'a'").unwrap();
    set_suspended(&mut book, &key, true);
    let reply = set_suspended(&mut book, &key, true);
    assert!(matches!(reply, AdminReply::Unchanged { .. }), "{reply:?}");
    let moved = client(&mut book, "license = 'g'").unwrap();
    assert_eq!(refusal(&book, &moved), Some(CallerRefusal::Revoked));
    set_suspended(&mut book, &moved, false);
    assert_eq!(refusal(&book, &moved), None);

    book.change(Change::RevokeKey {
        key: moved.id.clone(),
    });
    for license in ["license = 'g'", "license = 'a'", "license = 'g'"] {
        let key = client(&mut book, license).unwrap();
        assert_eq!(refusal(&book, &key), Some(CallerRefusal::Revoked));
    }
    // Removing it and adding it again is a deliberate new start, under another key.
    assert_eq!(client(&mut book, "remove = true"), None);
    let new = client(&mut book, "license = 'g'").unwrap();
    assert_eq!(
        (refusal(&book, &new), refusal(&book, &moved)),
        (None, Some(CallerRefusal::Revoked))
    );
}

#[test]
fn an_import_is_whole_or_nothing_and_can_be_repeated() {
    let mut book = book();
    let before = book.revision();
    for wrong in [[("a", 1), ("g", 1)], [("a", 1), ("nobody", 2)]] {
        assert!(matches!(import(&mut book, &wrong), AdminReply::Invalid(_)));
    }
    assert_eq!(
        (book.revision(), book.ledger.catalog().keys().count()),
        (before, 0)
    );

    let keys = [("a", 1), ("g", 2), ("a", 1)];
    assert!(matches!(
        import(&mut book, &keys),
        AdminReply::Done { changed: 2, .. }
    ));
    assert_eq!(audit_of(&mut book).len(), 2);
    let restored = book.restored();
    assert_eq!(restored.digest(), book.ledger.digest());
    assert!(restored.catalog().accepted_credentials().imported_keys);
    let key = restored.catalog().imported_key(&mac(1)).unwrap();
    assert_eq!(slot_of_key(key.id.as_str()), Some(Slot::of("acme")));
    // Its digest alone must not find it, because that lookup checks no secret.
    assert_eq!(
        restored
            .catalog()
            .key_of_identity(IdentityDigest::imported(&mac(1))),
        None
    );

    book.change(Change::RevokeKey {
        key: key.id.clone(),
    });
    assert!(matches!(
        import(&mut book, &keys),
        AdminReply::Unchanged { .. }
    ));
    assert_eq!(refusal(&book, key), Some(CallerRefusal::Revoked));
    assert!(
        CatalogFile::from_catalog(book.ledger.catalog())
            .key
            .is_empty()
    );
}

#[test]
fn a_check_by_license_has_accounts_and_usage_without_a_record() {
    let mut book = book();
    for id in [
        "a".to_owned(),
        "x".repeat(56),
        "x".repeat(57),
        "x".repeat(64),
    ] {
        apply(
            &mut book,
            &format!("license = [{{ id = '{id}', customer = 'acme', plan = 'pro' }}]"),
        );
        let ledger = book.restored();
        let catalog = ledger.catalog();
        let (principal, _) = catalog
            .caller_of_license(&name(&id), ledger.time())
            .unwrap();
        let each = &principal.limits[0].account;
        assert!(catalog.knows(each) && catalog.quota_terms(each).is_some());
        assert_eq!(ledger.limit(each), Some(10));
        assert!(is_billed(catalog, &id, principal.key.as_str()));
        assert!(!is_billed(catalog, "g", principal.key.as_str()));
    }
    assert_eq!(book.limit("live/globex/-/key=license:a/each/open"), None);
    assert_eq!(book.ledger.catalog().keys().count(), 0);
}

#[test]
fn cluster_version_1_knows_none_of_this() {
    let mut book = super::book::acme();
    let reply = import(&mut book, &[("acme-free", 2)]);
    assert!(matches!(reply, AdminReply::Invalid(_)), "{reply:?}");
    let catalog = book.ledger.catalog();
    let caller = catalog.caller_of_license(&name("acme-free"), book.ledger.time());
    assert_eq!(caller.err(), Some(CallerRefusal::Invalid));
    assert!(!is_billed(catalog, "acme-free", "license:acme-free"));
    assert!(!catalog.knows(&account("live/acme/-/key=license:acme-free/each/open")));
}

#[test]
fn providers_must_fit_one_message_together() {
    let mut book = book();
    let provider = |n| {
        let audience = "a".repeat(2000);
        format!(
            "[[identity_provider]]\nid = 'p{n}'\nissuer = 'https://{n}.example'\naudience = '{audience}'\n"
        )
    };
    assert_eq!(
        apply(&mut book, &(0..29).map(provider).collect::<String>()),
        "29 changed\n"
    );
    let more = provider(29) + &provider(30);
    assert!(apply(&mut book, &more).contains("bytes of providers in all"));
}

#[test]
fn an_anonymous_plan_without_a_limit_per_address_is_warned_of() {
    let mut book = book();
    let warns = |book: &Book, text: &str| {
        let items = toml::from_str::<CatalogFile>(text)
            .unwrap()
            .validate()
            .unwrap()
            .items;
        !book.ledger.catalog().warnings(&items).is_empty()
    };
    let (anonymous, open) = ("anonymous = { license = 'a' }\n", "plan = [{ id = 'pro' }]");
    let guarded = "plan = [{ id = 'pro', limit = [{ name = 'ip', per = 'ip', rate = '1/s' }] }]";
    assert!(warns(&book, anonymous) && !warns(&book, open));
    assert!(!warns(&book, &format!("{anonymous}{guarded}")));
    apply(&mut book, anonymous);
    assert!(warns(&book, open));
    assert!(!warns(&book, "customer = [{ id = 'new' }]"));
    assert!(!warns(
        &book,
        &format!("anonymous = {{ remove = true }}\n{open}")
    ));
}
