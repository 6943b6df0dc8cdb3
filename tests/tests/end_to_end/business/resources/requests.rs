//! Creating, reading and updating single resources over HTTP.

use super::{Api, Dev};
use serde_json::{Value, json};

const PUBLIC_KEY: &str = "-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEAJrQLj5P/89iXES9+vFgrIy29clF9CC/oPPsw3c5D0bs=\n\
                          -----END PUBLIC KEY-----\n";

/// Creates a resource, and checks that a patch changes only its own fields.
fn create_and_update(api: &Api, (collection, id): (&str, &str), new: &Value, patch: &Value) {
    let path = format!("{collection}{id}");
    api.expect(404, &format!("GET {path}"), &Value::Null);
    api.expect(404, &format!("PATCH {path}"), patch);
    let created = api.expect(201, &format!("POST {collection}"), new);
    assert_eq!(api.get(&path), created);
    let again = api.expect(409, &format!("POST {collection}"), new);
    assert_eq!(again["type"], "/problems/exists");

    let updated = api.expect(200, &format!("PATCH {path}"), patch);
    for (field, value) in new.as_object().unwrap() {
        assert_eq!(
            updated[field],
            *patch.get(field).unwrap_or(value),
            "{field} of {path}"
        );
    }
    if !id.is_empty() {
        let listed = api.get(collection)[collection[1..].replace('-', "_")].take();
        assert!(
            listed.as_array().unwrap().contains(&updated),
            "{updated} in {listed}"
        );
    }
}

#[test]
fn every_resource_is_created_read_listed_and_updated() {
    let dev = Dev::start();
    // The edge looks for the provider's keys at this test's own node, which has none.
    let issuer = format!("http://{}", dev.api.address);
    let (free, pro) = ("acme-free", json!({ "license": "globex-pro" }));
    let resources = [
        (
            ("/customers", "/c"),
            json!({ "id": "c", "name": "C", "metadata": { "a": "b" } }),
            json!({ "name": null }),
        ),
        (
            ("/licenses", "/l"),
            json!({ "id": "l", "customer": "c", "plan": "free", "status": "trialing" }),
            json!({ "plan": "pro" }),
        ),
        (
            ("/meters", "/pages"),
            json!({ "id": "pages", "unit": "page" }),
            json!({ "unit": "sheet" }),
        ),
        (
            ("/routes", "/scan"),
            json!({ "id": "scan", "match": "POST /scan", "cost": { "pages": 2 } }),
            json!({ "match": "PUT /scan" }),
        ),
        (
            ("/identity-providers", "/idp"),
            json!({ "id": "idp", "issuer": issuer, "audience": ["a"] }),
            json!({ "audience": ["a", "b"] }),
        ),
        (
            ("/oauth-clients", "/idp/a%2Fb"),
            json!({ "provider": "idp", "id": "a/b", "license": free }),
            pro.clone(),
        ),
        (
            ("/signing-keys", "/k"),
            json!({ "id": "k", "license": free, "algorithm": "ed25519", "public_key": PUBLIC_KEY }),
            pro.clone(),
        ),
        (("/anonymous", ""), json!({ "license": free }), pro),
    ];
    for (path, new, patch) in &resources {
        create_and_update(&dev.api, *path, new, patch);
    }
    // Unlike the routes of a file, a single route does not replace the others.
    dev.api.get("/routes/health");

    let new = json!({ "license": free, "name": "ci", "expires": "90d", "metadata": { "a": "b" } });
    let path = format!(
        "/keys/{}",
        dev.api.expect(201, "POST /keys", &new)["key"]
            .as_str()
            .unwrap()
    );
    assert!(dev.api.get(&path)["terms"]["expires"].is_u64());
    let patch = json!({ "expires": null, "metadata": { "a": null, "c": "d" } });
    let key = dev.api.expect(200, &format!("PATCH {path}"), &patch);
    assert_eq!(
        (&key["name"], &key["terms"], &key["metadata"]),
        (&json!("ci"), &json!({}), &json!({ "c": "d" }))
    );

    for (status, start, body, field) in [
        (400, "GET /customers?limit=many", Value::Null, "limit"),
        (
            400,
            "POST /customers",
            json!({ "id": "x", "billing_day": "1" }),
            "billing_day",
        ),
        (
            422,
            "POST /customers",
            json!({ "id": "x", "name": "a\nb" }),
            "customer.name",
        ),
        (
            400,
            "PATCH /licenses/l",
            json!({ "customer": "acme" }),
            "customer",
        ),
    ] {
        let problem = dev.api.expect(status, start, &body);
        assert!(
            problem["detail"].as_str().unwrap().contains(field),
            "{problem}"
        );
    }
}

#[test]
fn concurrent_and_repeated_requests_lose_nothing() {
    const CLIENTS: usize = 8;
    let dev = Dev::start();
    let api = &dev.api;
    let client = |number: usize| {
        let (status, _) = api.send("POST /customers", &json!({ "id": "shared" }));
        api.expect(
            200,
            "PATCH /customers/shared",
            &json!({ "metadata": { number.to_string(): "set" } }),
        );
        status
    };
    let mut statuses: Vec<u16> = std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS)
            .map(|number| scope.spawn(move || client(number)))
            .collect();
        clients
            .into_iter()
            .map(|client| client.join().unwrap())
            .collect()
    });
    statuses.sort_unstable();
    assert_eq!(statuses, [vec![201], vec![409; CLIENTS - 1]].concat());
    assert_eq!(
        api.get("/customers/shared")["metadata"]
            .as_object()
            .unwrap()
            .len(),
        CLIENTS
    );

    // A late repeat is recognized, and does not undo what happened since.
    let rename =
        |headers, name| api.send_with("PATCH /customers/shared", headers, &json!({ "name": name }));
    rename("idempotency-key: first", "First");
    rename("idempotency-key: second", "Second");
    let (status, customer) = rename("idempotency-key: first", "First");
    assert_eq!((status, &customer["name"]), (200, &json!("Second")));
    assert_eq!(rename("idempotency-key: first", "Third").0, 409);
    assert_eq!(rename("if-match: \"1-1\"", "Third").0, 412);
}
