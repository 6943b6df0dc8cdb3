//! Names and metadata, and the guard on changes of single resources.

use serde_json::{Value, json};
use tollgate_core::base::ids::Incarnation;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::catalog::file::CatalogFile;
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::Name;
use tollgate_core::protocol::admin::{AdminCommand, AdminReply, Change, Item};
use tollgate_core::protocol::command::{Command, Reply};
use tollgate_core::protocol::resources::{Guard, ResourceItem};
use tollgate_core::protocol::version::{CLUSTER_VERSION_2, CLUSTER_VERSION_3};

fn send(ledger: &mut Ledger, change: Change) -> AdminReply {
    let command = AdminCommand {
        principal: Name::new("ann").unwrap(),
        idempotency_key: None,
        base_revision: None,
        reason: "a test".into(),
        change,
    };
    ledger.begin(ledger.index() + 1, LedgerTime(1_800_000_000_000));
    match ledger.apply_command(&Command::Admin(Box::new(command))) {
        Reply::Admin(reply) => *reply,
        other => panic!("{other:?}"),
    }
}

fn ledger_at(to: u32) -> Ledger {
    let mut ledger = Ledger::new(Incarnation(1));
    send(&mut ledger, Change::RaiseClusterVersion { to });
    ledger
}

fn customer(entry: &Value) -> Vec<Item> {
    let file: CatalogFile = serde_json::from_value(json!({ "customer": [entry] })).unwrap();
    file.validate().unwrap().items
}

fn apply(ledger: &mut Ledger, entry: &Value) -> AdminReply {
    send(
        ledger,
        Change::Apply {
            items: customer(entry),
        },
    )
}

fn exported(ledger: &Ledger) -> Value {
    json!(CatalogFile::from_catalog(ledger.catalog()).customer[0])
}

#[test]
fn labels_need_version_3_and_stay_until_a_file_states_others() {
    let labeled = json!({ "id": "acme", "name": "Acme", "metadata": { "crm": "42" } });
    let refused = apply(&mut ledger_at(CLUSTER_VERSION_2), &labeled);
    assert!(matches!(refused, AdminReply::Invalid(_)), "{refused:?}");

    let mut ledger = ledger_at(CLUSTER_VERSION_3);
    let created = apply(&mut ledger, &labeled);
    assert!(
        matches!(created, AdminReply::Done { changed: 1, .. }),
        "{created:?}"
    );
    let bare = apply(&mut ledger, &json!({ "id": "acme" }));
    assert!(matches!(bare, AdminReply::Unchanged { .. }), "{bare:?}");
    let restored = Ledger::restore(ledger.records().collect::<Vec<_>>()).unwrap();
    assert_eq!(
        (restored.digest(), exported(&restored)),
        (ledger.digest(), labeled)
    );

    apply(
        &mut ledger,
        &json!({ "id": "acme", "name": "", "metadata": {} }),
    );
    assert_eq!(exported(&ledger), json!({ "id": "acme" }));
}

#[test]
fn a_guard_refuses_a_change_only_if_its_own_records_have_changed() {
    let guarded = |ledger: &Ledger, entry: Value| {
        let mut items = customer(&entry);
        let guard = Guard {
            request: [0; 32],
            revision: ledger.catalog().revision(),
            replaced: ledger.catalog().hash_of_replaced(&items),
        };
        items.push(ResourceItem::Guard(guard).into());
        Change::Apply { items }
    };
    let mut ledger = ledger_at(CLUSTER_VERSION_3);
    // The first round creates the customer, and the second one updates it.
    for name in ["First", "Second"] {
        let winner = guarded(&ledger, json!({ "id": "acme", "name": name }));
        let loser = guarded(&ledger, json!({ "id": "acme", "name": "Stale" }));
        apply(&mut ledger, &json!({ "id": "globex", "name": name }));
        assert!(matches!(send(&mut ledger, winner), AdminReply::Done { .. }));
        assert!(matches!(
            send(&mut ledger, loser),
            AdminReply::Conflict { .. }
        ));
        assert_eq!(exported(&ledger)["name"], name);
    }
}
