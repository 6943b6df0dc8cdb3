//! The cursors of webhooks, and the events about expiry.

use crate::common::{administer, commit, restored};
use std::collections::BTreeMap;
use tollgate_core::base::ids::Incarnation;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::catalog::file::CatalogFile;
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::tables::delivery::Progress;
use tollgate_core::ledger::tables::expiry::NOTICES_PER_TICK_MAX;
use tollgate_core::model::account::Name;
use tollgate_core::model::catalog::{PepperId, SecretMac};
use tollgate_core::model::key_details::SealedSecret;
use tollgate_core::protocol::admin::{AdminReply, Change};
use tollgate_core::protocol::command::{Command, Reply};
use tollgate_core::protocol::delivery::{
    DeliveryReport, DestinationAction, DestinationChange, DestinationId, DestinationKind, Format,
    NewSecret, Rejected, Settings,
};

const HOUR_MS: u64 = 3_600_000;
/// The hour at which 2027 starts, which is day 0 of every test.
const START_HOUR: u64 = 499_656;

fn day(number: u64) -> LedgerTime {
    LedgerTime((START_HOUR + 24 * number) * HOUR_MS)
}

fn app() -> DestinationId {
    DestinationId {
        kind: DestinationKind::Webhook,
        name: Name::new("app").unwrap(),
    }
}

struct Book(Ledger);

impl Book {
    fn at_version(to: u32) -> Self {
        let mut book = Self(Ledger::new(Incarnation(1)));
        book.admin(Change::RaiseClusterVersion { to });
        book
    }

    fn tell(&mut self, time: LedgerTime, command: Command) -> Reply {
        commit(&mut self.0, time, command)
    }

    fn admin(&mut self, change: Change) -> AdminReply {
        administer(("ann", None), change, |it| self.tell(day(0), it))
    }

    /// Creates or changes some licenses, which expire at the start of a day.
    fn licenses(&mut self, count: usize, expires: u64) {
        let license = |number| {
            serde_json::json!({
                "id": format!("l{number}"), "customer": format!("c{number}"), "plan": "p",
                "expires": day(expires).to_string(),
            })
        };
        let customer = |number| serde_json::json!({ "id": format!("c{number}") });
        let file = serde_json::json!({
            "plan": [{ "id": "p", "limit": [{ "name": "calls", "quota": 1, "window": "open" }] }],
            "customer": Vec::from_iter((0..count).map(customer)),
            "license": Vec::from_iter((0..count).map(license)),
        });
        let file: CatalogFile = serde_json::from_value(file).unwrap();
        let items = file.validate().unwrap().into_items(|hmac| SecretMac {
            hmac: *hmac,
            pepper: PepperId(1),
        });
        let reply = self.admin(Change::Apply { items });
        assert!(matches!(reply, AdminReply::Done { .. }), "{reply:?}");
    }

    /// Ticks, and returns the types of the new events. A restored ledger must do the same.
    fn tick(&mut self, on: u64) -> Vec<String> {
        let mut restored = Self(restored(&self.0));
        let before = self.0.newest_event();
        self.tell(day(on), Command::Tick);
        restored.tell(day(on), Command::Tick);
        assert_eq!(restored.0.digest(), self.0.digest());
        let events = self.0.events_after(before);
        let types = events.map(|(_, event)| serde_json::json!(event.kind)["type"].take());
        types.map(|it| it.as_str().unwrap().to_owned()).collect()
    }

    fn change(&mut self, action: DestinationAction) -> AdminReply {
        self.admin(DestinationChange { id: app(), action }.into())
    }

    fn create_webhook(&mut self) -> AdminReply {
        self.change(DestinationAction::Create {
            format: Format::StandardWebhooks,
            settings: Settings::default(),
            secret: Some(NewSecret {
                sealed: SealedSecret(vec![1]),
                generated: true,
            }),
            from_oldest: false,
        })
    }

    fn progress(&self) -> Progress {
        self.0.destination(&app()).unwrap().1.clone()
    }

    fn oldest_event(&self) -> u64 {
        self.0.events_after(0).next().unwrap().0
    }
}

#[test]
fn an_expiry_is_announced_a_week_and_a_day_before_and_again_when_it_is_moved() {
    let mut book = Book::at_version(3);
    book.licenses(1, 10);
    assert_eq!(book.0.next_expiry_notice(), Some(day(3)));
    let days = [2, 3, 4, 9, 9, 10, 11].map(|day| book.tick(day).concat());
    let (expiring, expired) = ("license_expiring", "license_expired");
    assert_eq!(days, ["", expiring, "", expiring, "", expired, ""]);
    assert_eq!(book.0.next_expiry_notice(), None);
    book.licenses(1, 30);
    assert_eq!(
        book.tick(31),
        [expired],
        "notices that are overdue count as one"
    );
}

#[test]
fn one_tick_gives_a_bounded_number_of_notices() {
    let mut book = Book::at_version(3);
    book.licenses(NOTICES_PER_TICK_MAX + 1, 10);
    let counts = [3, 3, 3].map(|day| book.tick(day).len());
    assert_eq!(counts, [NOTICES_PER_TICK_MAX, 1, 0]);
}

#[test]
fn version_2_has_no_webhooks_and_an_upgrade_does_not_report_old_expiries() {
    let mut book = Book::at_version(2);
    assert!(matches!(book.create_webhook(), AdminReply::Invalid(_)));
    book.licenses(1, 10);
    assert_eq!(
        (book.tick(18).len(), book.0.next_expiry_notice()),
        (0, None)
    );
    book.admin(Change::RaiseClusterVersion { to: 3 });
    assert_eq!(
        (book.tick(18).len(), book.0.next_expiry_notice()),
        (0, None)
    );
}

#[test]
fn events_are_kept_until_they_are_delivered_or_discarded_and_a_report_counts_once() {
    let mut book = Book::at_version(3);
    book.create_webhook();
    book.licenses(4, 10);
    assert_eq!(book.tick(10).len(), 4);
    book.tick(100);
    assert_eq!(book.oldest_event(), 1);
    assert_eq!(book.progress().behind_since, Some(day(10)));

    let rejected = Rejected {
        id: "evt_2".into(),
        summary: "license_expired of c1".into(),
        error: "the receiver answered 400".into(),
        in_doubt: true,
    };
    let report = Command::Delivery(Box::new(Tagged(DeliveryReport {
        id: app(),
        version: book.progress().version,
        cursor: 3,
        delivered: vec![1, 3],
        skipped: Vec::new(),
        rejected: BTreeMap::from([(2, rejected)]),
        unconfirmed: BTreeMap::new(),
        error: None,
        late: Vec::new(),
        gone: None,
    })));
    book.tell(day(100), report.clone());
    book.tell(day(100), report);
    let progress = book.progress();
    assert_eq!(
        (progress.cursor, progress.delivered, progress.rejected),
        (3, 2, 1)
    );
    book.tick(100);
    assert_eq!(book.oldest_event(), 2);

    // The item may have arrived, so it is sent again only if it is named.
    let all = book.change(DestinationAction::Retry(None));
    assert!(matches!(all, AdminReply::Unchanged { .. }), "{all:?}");
    let named = book.change(DestinationAction::Retry(Some([2].into())));
    assert!(matches!(named, AdminReply::Done { .. }), "{named:?}");

    let wrong = book.change(DestinationAction::Discard(Some([2, 3].into())));
    assert!(matches!(wrong, AdminReply::Invalid(_)), "{wrong:?}");
    assert_eq!(book.progress().rejected, 1);
    book.change(DestinationAction::Discard(None));
    book.tick(100);
    assert_eq!((book.oldest_event(), book.progress().discarded), (4, 1));
}
