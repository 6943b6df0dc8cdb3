//! Admin tokens and four-eyes approval, as the ledger enforces them.

use tollgate_core::base::ids::Incarnation;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::catalog::file::CatalogFile;
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::admin::access::{
    REQUEST_RECORDS_MAX, REQUEST_TTL_MS, REQUESTS_MAX, REQUESTS_PER_PERSON_MAX,
};
use tollgate_core::model::account::{Environment, Name};
use tollgate_core::model::catalog::{PepperId, SecretMac};
use tollgate_core::protocol::access::{
    AccessChange, AccessReply, AdminRole, NewToken, ResourceKind as Kind,
};
use tollgate_core::protocol::admin::{AdminCommand, AdminReply, Change, Item, items_hash, parts};
use tollgate_core::protocol::billing::BillingChange;
use tollgate_core::protocol::command::{Command, Reply};
use tollgate_core::protocol::credentials::KeyChange;
use tollgate_core::protocol::credit::NewCredit;
use tollgate_core::protocol::delivery::{
    DestinationAction, DestinationChange, DestinationId, DestinationKind, Format, Settings,
};
use tollgate_core::protocol::version::CLUSTER_VERSION;

use serde_json::{Value, json};

const DAY_MS: u64 = 24 * 3_600_000;

pub(crate) fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

pub(crate) fn mac(byte: u8) -> SecretMac {
    SecretMac {
        hmac: [byte; 32],
        pepper: PepperId(1),
    }
}

fn items(file: Value) -> Vec<Item> {
    let file: CatalogFile = serde_json::from_value(file).unwrap();
    file.validate().unwrap().into_items(|_| mac(0))
}

pub(crate) fn apply(file: Value) -> Change {
    Change::Apply { items: items(file) }
}

pub(crate) fn plan(id: &str, quota: u64) -> Value {
    let limit = json!({
        "name": "calls", "meter": "requests", "per": "customer", "quota": quota, "window": "month",
    });
    json!({ "id": id, "limit": [limit] })
}

fn license_on(plan: &str) -> Value {
    json!({ "id": "acme-1", "customer": "acme", "plan": plan })
}

pub(crate) fn new_key(id: &str) -> Change {
    Change::CreateKey {
        license: name("acme-1"),
        environment: Environment::Live,
        id: name(id),
        mac: mac(1),
        valid_until: None,
    }
}

pub(crate) fn pending(reply: AdminReply) -> u64 {
    match reply {
        AdminReply::Access(Tagged(AccessReply::Pending { request, .. })) => request,
        other => panic!("expected a pending change, found {other:?}"),
    }
}

#[track_caller]
pub(crate) fn assert_done(reply: &AdminReply) {
    assert!(matches!(reply, AdminReply::Done { .. }), "{reply:?}");
}

#[track_caller]
pub(crate) fn assert_says(reply: &AdminReply, words: &str) {
    assert!(format!("{reply:?}").contains(words), "{reply:?}");
}

/// A ledger with two plans and one license. A minute passes before each command.
#[derive(Clone)]
pub(crate) struct World {
    pub(crate) ledger: Ledger,
    pub(crate) now: u64,
}

impl World {
    pub(crate) fn new(policy: &[Kind]) -> Self {
        Self::at_version(CLUSTER_VERSION, policy)
    }

    pub(crate) fn at_version(to: u32, policy: &[Kind]) -> Self {
        let mut world = Self {
            ledger: Ledger::new(Incarnation(1)),
            now: 1_800_000_000_000,
        };
        world.send("ann", Change::RaiseClusterVersion { to });
        let file = json!({
            "plan": [plan("free", 10), plan("pro", 1000)],
            "customer": [{ "id": "acme", "time_zone": "Europe/Berlin" }],
            "license": [license_on("free")],
        });
        assert_done(&world.send("ann", apply(file)));
        let kinds = policy.iter().copied().collect();
        world.send("ann", AccessChange::SetPolicy(kinds));
        world
    }

    pub(crate) fn send(&mut self, principal: &str, change: impl Into<Change>) -> AdminReply {
        self.send_with_key(principal, None, change)
    }

    pub(crate) fn send_with_key(
        &mut self,
        principal: &str,
        key: Option<&str>,
        change: impl Into<Change>,
    ) -> AdminReply {
        let command = AdminCommand {
            principal: name(principal),
            idempotency_key: key.map(name),
            base_revision: None,
            reason: "a test".into(),
            change: change.into(),
        };
        self.now += 60_000;
        (self.ledger).begin(self.ledger.index() + 1, LedgerTime(self.now));
        let command = Command::Admin(Box::new(command));
        match self.ledger.apply_command(&command) {
            Reply::Admin(reply) => *reply,
            other => panic!("{other:?}"),
        }
    }

    fn approve_as(&mut self, principal: &str, caller_role: AdminRole, request: u64) -> AdminReply {
        let change = AccessChange::Approve {
            request,
            caller_role,
        };
        self.send(principal, change)
    }

    pub(crate) fn approve(&mut self, principal: &str, request: u64) -> AdminReply {
        self.approve_as(principal, AdminRole::Admin, request)
    }

    fn reject(&mut self, principal: &str, caller_role: AdminRole, request: u64) -> AdminReply {
        let change = AccessChange::Reject {
            request,
            caller_role,
        };
        self.send(principal, change)
    }

    /// Creates the token whose principal is `token:t:ID`, for 30 days.
    pub(crate) fn token(
        &mut self,
        creator: (&str, AdminRole),
        id: &str,
        role: AdminRole,
    ) -> AdminReply {
        let new = NewToken {
            holder: None,
            certificate: None,
            id: name(id),
            name: name("t"),
            role,
            sha256: [7; 32],
            lifetime_ms: 30 * DAY_MS,
            caller_role: creator.1,
        };
        self.send(creator.0, AccessChange::CreateToken(new))
    }

    fn revoke(&mut self, (principal, caller_role): (&str, AdminRole), id: &str) -> AdminReply {
        let id = name(id);
        self.send(principal, AccessChange::RevokeToken { id, caller_role })
    }

    fn status(&self, request: u64) -> &'static str {
        let request = self.ledger.change_request(request).unwrap();
        request.status(self.ledger.time())
    }

    fn plan_of_license(&self) -> &str {
        let license = self.ledger.catalog().license("acme-1");
        license.unwrap().plan.as_str()
    }

    /// Continues with a ledger that was rebuilt from its records, as after a restart.
    pub(crate) fn restart(&mut self) {
        let restored = Ledger::restore(self.ledger.records()).unwrap();
        assert_eq!(restored.digest(), self.ledger.digest());
        self.ledger = restored;
    }
}

const ANN: (&str, AdminRole) = ("ann", AdminRole::Admin);

#[test]
fn a_token_belongs_to_the_root_of_its_chain_and_ends_with_its_parent() {
    let mut world = World::new(&[]);
    world.token(ANN, "c", AdminRole::Admin);
    world.token(("token:t:c", AdminRole::Admin), "b", AdminRole::Operator);
    let operator = ("token:t:b", AdminRole::Operator);
    assert_says(&world.token(operator, "x", AdminRole::Admin), "Forbidden");
    world.token(operator, "a", AdminRole::Operator);
    world.token(ANN, "unrelated", AdminRole::Admin);
    world.restart();

    let [root, leaf] = ["c", "a"].map(|id| world.ledger.token(&name(id)).unwrap().clone());
    assert_eq!((leaf.person.as_str(), leaf.expires), ("ann", root.expires));
    assert_says(&world.revoke(operator, "c"), "Forbidden");
    let stranger = ("bob", AdminRole::Operator);
    assert_says(&world.revoke(stranger, "a"), "Forbidden");
    assert_says(&world.revoke(ANN, "c"), "changed: 3");
    assert_says(&world.send("token:t:a", new_key("k")), "revoked");
    let key = new_key("k");
    assert_says(&world.send("token:t:unrelated", key), "KeyCreated");
    world.now += 30 * DAY_MS;
    assert_says(&world.send("token:t:unrelated", new_key("l")), "expired");
}

#[test]
fn only_another_person_with_a_fitting_role_approves_and_only_once() {
    let mut world = World::new(&[Kind::Licenses]);
    world.token(ANN, "one", AdminRole::Admin);
    world.token(("token:t:one", AdminRole::Admin), "two", AdminRole::Admin);
    world.ledger.take_audit();
    let upgrade = apply(json!({ "license": [license_on("pro")] }));
    let id = pending(world.send("token:t:one", upgrade));
    for same_person in ["ann", "token:t:one", "token:t:two"] {
        assert_says(&world.approve(same_person, id), "another person must");
    }
    let by_operator = world.approve_as("bob", AdminRole::Operator, id);
    assert_says(&by_operator, "needs the role admin");
    assert_eq!(world.plan_of_license(), "free");

    assert_done(&world.approve("bob", id));
    assert_eq!(world.plan_of_license(), "pro");
    assert_says(&world.approve("cy", id), "is approved");
    let audit = world.ledger.take_audit();
    let who = audit
        .iter()
        .map(|it| format!("{} {}", it.principal, it.resource));
    assert_eq!(
        who.filter(|it| !it.contains("customer/"))
            .collect::<Vec<_>>(),
        [
            format!("token:t:one change/{id}"),
            "token:t:one license/acme-1".to_owned(),
            format!("bob change/{id}"),
        ]
    );
}

#[test]
fn the_holder_of_a_token_cannot_approve_what_it_or_its_children_request() {
    let mut world = World::new(&[Kind::Licenses]);
    let held_by = |id: &str, holder: &str| {
        AccessChange::CreateToken(NewToken {
            holder: Some(name(holder)),
            certificate: None,
            id: name(id),
            name: name("t"),
            role: AdminRole::Admin,
            sha256: [7; 32],
            lifetime_ms: DAY_MS,
            caller_role: AdminRole::Admin,
        })
    };
    world.send("ann", held_by("one", "bob"));
    world.send("cy", held_by("other", "bob"));
    assert_says(
        &world.send("token:t:one", held_by("two", "cy")),
        "only for bob",
    );
    world.token(("token:t:one", AdminRole::Admin), "two", AdminRole::Admin);
    let id = pending(world.send(
        "token:t:two",
        apply(json!({ "license": [license_on("pro")] })),
    ));
    world.restart();
    for same_person in ["bob", "token:t:other", "ann"] {
        assert_says(&world.approve(same_person, id), "another person must");
    }
    assert_done(&world.approve("cy", id));
}

#[test]
fn a_usage_import_names_its_licenses_and_counts_in_no_other_customers_quota() {
    let mut world = World::new(&[]);
    let mut import = |customer: &str| {
        let item = json!({
            "usage": { "environment": "live", "license": "acme-1", "key": "k", "meter": "requests", "units": 60 },
            "spent": [{ "account": format!("live/{customer}/-/customer/calls/open"), "leased": 60, "unleased": 0 }],
            "admitted": world.now, "revision": world.ledger.catalog().revision(),
        });
        let part = json!({ "id": "p", "edge": "e", "session": 1, "seq": 1, "newest": 1, "lines": [{ "item": item }] });
        let import = json!({ "part": part, "unverified": true, "skip_unknown": false });
        world.send(
            "ann",
            BillingChange::Import(serde_json::from_value(import).unwrap()),
        )
    };
    assert_says(&import("globex"), "a quota of the license acme-1");
    assert_done(&import("acme"));
    let entry = format!("{:?}", world.ledger.take_audit().last());
    assert!(
        entry.contains("licenses") && entry.contains("acme-1"),
        "{entry}"
    );
}

#[test]
fn an_approval_fails_if_the_diff_would_differ_but_not_after_unrelated_changes() {
    let mut world = World::new(&[Kind::Plans, Kind::Licenses]);
    let [first, second] = [20, 30]
        .map(|quota| pending(world.send("ann", apply(json!({ "plan": [plan("free", quota)] })))));
    let upgrade = pending(world.send("ann", apply(json!({ "license": [license_on("pro")] }))));
    // This file repeats a plan without changing it, so it needs no approval.
    let unrelated = json!({ "plan": [plan("pro", 1000)], "customer": [{ "id": "globex" }] });
    assert_done(&world.send("ann", apply(unrelated)));
    world.now += 3 * DAY_MS;
    world.restart();

    assert_done(&world.approve("bob", upgrade));
    assert_done(&world.approve("bob", first));
    let revision = world.ledger.catalog().revision();
    assert_says(&world.approve("bob", second), "plan/free@2 has changed");
    assert_eq!(world.status(second), "outdated");
    assert_eq!(world.ledger.catalog().revision(), revision);
}

#[test]
fn the_policy_protects_itself_and_revocations_never_wait() {
    let mut world = World::new(&Kind::SELECTABLE);
    let created = pending(world.send("ann", new_key("k")));
    assert!(world.ledger.catalog().key("k").is_none());
    assert_done(&world.approve_as("bob", AdminRole::Operator, created));
    let suspend = |suspended| KeyChange::SetSuspended {
        key: name("k"),
        suspended,
    };
    assert_done(&world.send("ann", suspend(true)));
    let resumed = pending(world.send("ann", suspend(false)));
    assert_done(&world.send("ann", Change::RevokeKey { key: name("k") }));
    assert_says(&world.approve("bob", resumed), "a revoked key");

    let token = pending(world.token(ANN, "ci", AdminRole::Admin));
    assert_done(&world.approve("bob", token));
    let off = || AccessChange::SetPolicy([].into());
    let by_token = pending(world.send("token:t:ci", off()));
    assert_done(&world.revoke(ANN, "ci"));
    assert_says(&world.approve("bob", by_token), "was revoked");

    let by_certificate = pending(world.send("ann", off()));
    assert_done(&world.approve("bob", by_certificate));
    assert_says(&world.send("ann", new_key("l")), "KeyCreated");
}

#[test]
fn a_request_is_void_once_the_policy_covers_more_of_it() {
    let mut world = World::new(&[Kind::Licenses]);
    let file = json!({ "plan": [plan("free", 20)], "license": [license_on("pro")] });
    let id = pending(world.send("ann", apply(file)));
    let stricter = AccessChange::SetPolicy([Kind::Licenses, Kind::Plans].into());
    let stricter = pending(world.send("ann", stricter));
    assert_done(&world.approve("bob", stricter));
    assert_says(&world.approve("bob", id), "covers more");
    assert_eq!(world.plan_of_license(), "free");
}

#[test]
fn revoking_a_token_voids_the_requests_of_its_expired_children() {
    let mut world = World::new(&[Kind::Keys]);
    world.token(ANN, "leaked", AdminRole::Admin);
    let child = NewToken {
        holder: None,
        certificate: None,
        id: name("child"),
        name: name("t"),
        role: AdminRole::Admin,
        sha256: [8; 32],
        lifetime_ms: DAY_MS,
        caller_role: AdminRole::Admin,
    };
    world.send("token:t:leaked", AccessChange::CreateToken(child));
    let id = pending(world.send("token:t:child", new_key("k")));
    world.now += 2 * DAY_MS;
    assert_done(&world.revoke(ANN, "leaked"));
    assert_says(&world.approve("bob", id), "was revoked");
}

#[test]
fn an_invalid_change_is_refused_at_once_and_a_credit_is_added_when_it_is_approved() {
    let mut world = World::new(&[Kind::Credits]);
    let credit = |units| NewCredit {
        license: name("acme-1"),
        meter: name("requests"),
        units,
        expires: None,
        order: None,
    };
    assert_says(&world.send("ann", credit(0)), "Invalid");
    let [first, second] = [5, 6].map(|units| pending(world.send("ann", credit(units))));
    assert_eq!(pending(world.send("ann", credit(5))), first, "a retry");
    for id in [second, first] {
        assert_done(&world.approve_as("bob", AdminRole::Billing, id));
    }
    let audit = world.ledger.take_audit();
    let credits = audit.iter().filter(|it| it.resource.starts_with("credit/"));
    assert_eq!(credits.count(), 2);
}

#[test]
fn a_sink_is_created_and_deleted_only_with_approval() {
    let mut world = World::new(&[Kind::Delivery]);
    let id = DestinationId {
        kind: DestinationKind::Sink,
        name: name("billing"),
    };
    let change = |action| DestinationChange {
        id: id.clone(),
        action,
    };
    let create = DestinationAction::Create {
        format: Format::CloudEvents,
        settings: Settings {
            url: Some("https://billing.example/in".into()),
            ..Settings::default()
        },
        secret: None,
        from_oldest: false,
    };
    let created = pending(world.send("ann", change(create)));
    assert!(world.ledger.destination(&id).is_none());
    assert_done(&world.approve("bob", created));
    let retried = world.send("ann", change(DestinationAction::Retry(None)));
    assert_says(&retried, "Unchanged");
    let deleted = pending(world.send("ann", change(DestinationAction::Delete)));
    assert!(world.ledger.destination(&id).is_some());
    assert_done(&world.approve("bob", deleted));
    assert!(world.ledger.destination(&id).is_none());
}

#[test]
fn a_request_can_be_withdrawn_rejected_or_left_to_expire() {
    let mut world = World::new(&[Kind::Keys]);
    let [a, b, c] = ["a", "b", "c"].map(|id| pending(world.send("ann", new_key(id))));
    assert_says(&world.reject("bob", AdminRole::Viewer, a), "Forbidden");
    assert_done(&world.reject("ann", AdminRole::Operator, a));
    assert_done(&world.reject("bob", AdminRole::Operator, b));
    assert_says(&world.approve("bob", b), "is rejected");
    world.now += REQUEST_TTL_MS;
    assert_says(&world.approve("bob", c), "is expired");
    assert!(
        ["a", "b", "c"]
            .iter()
            .all(|id| world.ledger.catalog().key(id).is_none())
    );
}

#[test]
fn a_staged_file_is_approved_whole_or_refused_with_its_limit() {
    let mut world = World::new(&[Kind::Customers]);
    let mut upload = |count: u32| {
        let customers: Vec<_> = (0..count)
            .map(|n| json!({ "id": format!("c{n}") }))
            .collect();
        let items = items(json!({ "customer": customers }));
        let (hash, upload, mut part) = (items_hash(&items), name("file"), 0);
        for items in parts(items) {
            let upload = upload.clone();
            world.send(
                "ann",
                Change::Stage {
                    upload,
                    part,
                    items,
                },
            );
            part += 1;
        }
        assert!(part > 1);
        let parts = part;
        world.send(
            "ann",
            Change::Commit {
                upload,
                parts,
                hash,
            },
        )
    };
    assert_says(&upload(REQUEST_RECORDS_MAX + 1), "split the file");
    let id = pending(upload(3000));
    assert_eq!(world.ledger.pinned_diff(id).count(), 3000);
    // The request outlives the staging area, which keeps an upload for one hour.
    world.now += DAY_MS;
    world.restart();
    assert_says(&world.approve("bob", id), "changed: 3000");
    assert!(world.ledger.catalog().customer("c2999").is_some());
}

#[test]
fn requests_are_bounded_and_old_ones_make_room() {
    let mut world = World::new(&[Kind::Tokens]);
    let mut ids = 0..;
    let mut ask = |world: &mut World, person: &str| {
        let id = format!("t{}", ids.next().unwrap());
        world.token((person, AdminRole::Viewer), &id, AdminRole::Viewer)
    };
    for person in 0..REQUESTS_MAX / REQUESTS_PER_PERSON_MAX {
        let person = format!("p{person}");
        for _ in 0..REQUESTS_PER_PERSON_MAX {
            pending(ask(&mut world, &person));
        }
        assert_says(&ask(&mut world, &person), "one pending request too many");
    }
    // Rejecting one request makes room for another.
    let oldest = world.ledger.change_requests().next().unwrap().id;
    assert_done(&world.reject("ann", AdminRole::Admin, oldest));
    pending(world.send("ann", AccessChange::SetPolicy([].into())));
    assert_eq!(world.ledger.change_requests().count(), REQUESTS_MAX);
    assert_eq!(world.ledger.pinned_diff(oldest).count(), 0);
}
