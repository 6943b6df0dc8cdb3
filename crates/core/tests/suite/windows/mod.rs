//! Tests accounts with a window, from the first unit that can be leased to the last late report.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod calendars;
mod lengths;
mod switch;
mod zones;

use crate::common::{administer, commit};
use tollgate_core::base::ids::{Boot, Epoch, Incarnation, NodeId, Nonce, Seq, SessionId, Units};
use tollgate_core::base::time::LedgerTime;
use tollgate_core::catalog::file::CatalogFile;
use tollgate_core::ledger::accounts::cardinality::USER_ACCOUNTS_MAX;
use tollgate_core::ledger::accounts::windows::{EARLY_MS, LATE_MS};
use tollgate_core::ledger::{Alarm, Ledger};
use tollgate_core::model::account::{AccountId, Name};
use tollgate_core::model::calendar::GRACE_MS;
use tollgate_core::model::catalog::{PepperId, SecretMac};
use tollgate_core::protocol::admin::{AdminReply, Change, Item};
use tollgate_core::protocol::command::{
    Assign, AssignReply, Command, Entry, LineOutcome, OpenNode, OpenNodeReply, OpenSession,
    OpenSessionReply, Position, PositionLine, PositionOutcome, Reply, Report, ReportReply,
    SpentLine,
};

const FILE: &str = r#"
[[plan]]
id = "free"
  [[plan.limit]]
  name = "daily"
  meter = "requests"
  per = "customer"
  quota = 100
  window = "day"
[[customer]]
id = "acme"
time_zone = "Europe/Berlin"
[[license]]
id = "acme-free"
customer = "acme"
plan = "free"
"#;

const MAC: SecretMac = SecretMac {
    hmac: [0; 32],
    pepper: PepperId(1),
};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// 2026-12-17T23:00:00Z: midnight in Berlin.
const MIDNIGHT: u64 = 1_797_548_400_000;
const DAY: &str = "live/acme/-/customer/daily/day-2026-12-17T23:00:00Z";

/// A ledger with one issuer and one edge.
struct Book {
    ledger: Ledger,
    time: u64,
    epoch: Epoch,
    edge: (SessionId, Boot),
    seq: Seq,
}

impl Book {
    fn new(time: u64) -> Self {
        let mut book = Self {
            ledger: Ledger::new(Incarnation(1)),
            time,
            epoch: Epoch(0),
            edge: (SessionId(0), Boot(0)),
            seq: Seq(0),
        };
        let reply = book.apply_file(FILE);
        assert!(
            matches!(reply, AdminReply::Done { changed: 3, .. }),
            "{reply:?}"
        );
        let (node, nonce) = (NodeId(1), Nonce(1));
        let opened = book.apply(Command::OpenNode(OpenNode { node, nonce }));
        let Reply::OpenNode(OpenNodeReply::Boot(boot)) = opened else {
            panic!("{opened:?}");
        };
        book.assign(node, boot);
        let opened = book.apply(Command::OpenSession(OpenSession {
            session: None,
            nonce: Nonce(7),
            identity: Name::new("edge").unwrap(),
            incarnation: Incarnation(1),
        }));
        let Reply::OpenSession(OpenSessionReply::Opened { session, boot, .. }) = opened else {
            panic!("{opened:?}");
        };
        book.edge = (session, boot);
        book
    }

    fn apply_file(&mut self, text: &str) -> AdminReply {
        let items = items(text);
        self.change(Change::Apply { items })
    }

    fn change(&mut self, change: Change) -> AdminReply {
        administer(("ann", None), change, |it| self.apply(it))
    }

    /// The slot begins another epoch.
    fn assign(&mut self, node: NodeId, boot: Boot) {
        let slots = vec![(account(DAY).slot(), self.epoch)];
        let assigned = self.apply(Command::Assign(Assign { slots, node, boot }));
        let Reply::Assign(AssignReply::Assigned(slots)) = assigned else {
            panic!("{assigned:?}");
        };
        self.epoch = slots[0].1;
    }

    fn apply(&mut self, command: Command) -> Reply {
        commit(&mut self.ledger, LedgerTime(self.time), command)
    }

    /// Acquires up to a total; answers what stands, `None` where there is no limit now.
    fn acquire(&mut self, name: &str, acquired_total: Units) -> Option<Units> {
        match self.position(name, acquired_total) {
            LineOutcome::Stands { acquired_total, .. } => Some(acquired_total),
            _ => None,
        }
    }

    fn position(&mut self, name: &str, acquired_total: Units) -> LineOutcome {
        let account = account(name);
        let position = Position {
            slot: account.slot(),
            epoch: self.epoch,
            lines: vec![PositionLine {
                account,
                acquired_total,
                returned_total: 0,
            }],
        };
        let Reply::Position(reply) = self.apply(Command::Position(position)) else {
            panic!("an answer of another kind");
        };
        match reply.outcome {
            PositionOutcome::Lines(lines) => lines[0].1.clone(),
            other => panic!("{other:?}"),
        }
    }

    fn report(&mut self, name: &str, leased: Units) {
        self.seq = self.seq.next();
        let (session, boot) = self.edge;
        let account = account(name);
        let spent = vec![SpentLine {
            account,
            leased,
            unleased: 0,
        }];
        let report = Report {
            session,
            boot,
            seq: self.seq,
            hash: Report::content_hash(session, self.seq, &spent, &[]),
            spent,
            usage: vec![],
        };
        let reply = self.apply(Command::Report(report));
        assert_eq!(
            reply,
            Reply::Report(ReportReply::Settled { last_seq: self.seq })
        );
    }

    /// Settled, out and late units of an account; `None` without a row.
    fn row(&self, name: &str) -> Option<[Units; 3]> {
        let row = self.ledger.account(&account(name))?;
        Some([row.settled, row.out, row.late])
    }
}

/// The records of a file.
fn items(text: &str) -> Vec<Item> {
    let file: CatalogFile = toml::from_str(text).unwrap();
    file.validate().unwrap().into_items(|_| MAC)
}

fn account(name: &str) -> AccountId {
    AccountId::parse(name).unwrap()
}

#[test]
fn units_of_a_day_can_be_had_from_a_minute_before_it_until_a_little_after() {
    let mut book = Book::new(MIDNIGHT - EARLY_MS - 1);
    assert_eq!(book.acquire(DAY, 10), None, "too early");
    book.time += 1;
    assert_eq!(book.acquire(DAY, 60), Some(60));
    book.time = MIDNIGHT + DAY_MS + LATE_MS - 1;
    assert_eq!(book.acquire(DAY, 200), Some(100), "up to the quota");
    book.time += 1;
    assert_eq!(book.acquire(DAY, 300), None, "over");
    let next = "live/acme/-/customer/daily/day-2026-12-18T23:00:00Z";
    assert_eq!(
        book.acquire(next, 100),
        Some(100),
        "the next day begins anew"
    );
    assert_eq!(book.row(DAY), Some([0, 100, 0]));
}

#[test]
fn an_issuer_is_not_told_what_the_one_before_had_of_a_day_that_is_over() {
    let mut book = Book::new(MIDNIGHT);
    assert_eq!(book.acquire(DAY, 60), Some(60));
    let node = NodeId(1);
    let boot = book.ledger.node_boot(node).unwrap();
    book.assign(node, boot);
    book.time = MIDNIGHT + DAY_MS + LATE_MS;
    let nothing = LineOutcome::NoLimit {
        acquired_total: 0,
        returned_total: 0,
    };
    // Told of 60, it would lease them a second time.
    assert_eq!(book.position(DAY, 0), nothing);
    assert_eq!(book.row(DAY), Some([0, 60, 0]));
}

#[test]
fn only_days_of_the_customers_calendar_have_units() {
    let mut book = Book::new(MIDNIGHT + HOUR_MS);
    for other in [
        "live/acme/-/customer/daily/day-2026-12-18T00:00:00Z",
        "live/acme/-/customer/daily/hour-2026-12-17T23:00:00Z",
        "live/acme/-/customer/daily/open",
    ] {
        assert_eq!(book.acquire(other, 1), None, "{other}");
        book.report(other, 1);
        assert_eq!(book.row(other), None, "{other}");
    }
    assert_eq!(book.ledger.suspense_units(), 3);
    assert!(AccountId::parse("live/acme/-/customer/daily/day-2026-12-18T00:00:00+01:00").is_err());
}

#[test]
fn reports_count_until_the_grace_is_over_then_as_late_ones_until_the_row_goes() {
    let mut book = Book::new(MIDNIGHT);
    let over = MIDNIGHT + DAY_MS;
    assert_eq!(book.acquire(DAY, 50), Some(50));
    book.time = over + GRACE_MS - 1;
    assert_eq!(
        book.apply(Command::Tick),
        Reply::Tick(LedgerTime(book.time))
    );
    book.report(DAY, 20);
    assert_eq!(book.row(DAY), Some([20, 30, 0]));
    book.time += 1;
    assert!(
        !book.ledger.retention_is_behind(),
        "by the time of the last entry"
    );
    book.apply(Command::Tick);
    assert_eq!(book.row(DAY), Some([20, 0, 0]), "what is out lapses");
    assert_eq!(book.ledger.take_alarms(), []);
    book.report(DAY, 5);
    assert_eq!(book.row(DAY), Some([20, 0, 5]));
    let late = Alarm::Late {
        account: account(DAY),
        units: 5,
    };
    assert_eq!(book.ledger.take_alarms(), [late]);
    book.time = over + GRACE_MS + 35 * DAY_MS - 1;
    book.apply(Command::Tick);
    assert_eq!(book.row(DAY), Some([20, 0, 5]), "as long as usage records");
    book.time += 1;
    book.apply(Command::Tick);
    assert_eq!(book.row(DAY), None);
    book.report(DAY, 2);
    assert_eq!(
        book.row(DAY),
        Some([0, 0, 2]),
        "kept by name, whenever it comes"
    );
    book.apply(Command::Tick);
    assert_eq!(book.row(DAY), None);
}

#[test]
fn a_ledger_restored_at_any_moment_closes_the_same_windows() {
    let mut book = Book::new(MIDNIGHT);
    assert_eq!(book.acquire(DAY, 50), Some(50));
    for step in 0..60 {
        book.time = MIDNIGHT + step * HOUR_MS;
        let mut restored = Ledger::restore(book.ledger.records()).unwrap();
        book.apply(Command::Tick);
        let entry = Entry {
            time: LedgerTime(book.time),
            commands: vec![Command::Tick],
        };
        restored.apply(book.ledger.index(), &entry);
        assert_eq!(
            restored.digest(),
            book.ledger.digest(),
            "after {step} hours"
        );
        assert_eq!(
            restored.account(&account(DAY)),
            book.ledger.account(&account(DAY))
        );
    }
    assert_eq!(book.row(DAY), None);
}

const PER_USER: &str = r#"
[[plan]]
id = "users"
  [[plan.limit]]
  name = "each"
  meter = "requests"
  per = "user"
  quota = 10
  window = "day"
[[license]]
id = "one"
customer = "acme"
plan = "users"
[[license]]
id = "other"
customer = "acme"
plan = "users"
"#;

#[test]
fn a_license_has_accounts_for_so_many_users_and_its_neighbour_has_no_less() {
    let mut book = Book::new(MIDNIGHT);
    book.apply_file(PER_USER);
    let of = |license, user: &str, day| {
        format!("live/acme/{license}/user={user}/each/day-2026-12-{day}T23:00:00Z")
    };
    for number in 0..USER_ACCOUNTS_MAX {
        assert_eq!(book.ledger.take_alarms(), []);
        let user = of("one", &format!("u{number}"), 17);
        assert_eq!(book.acquire(&user, 1), Some(1));
    }
    let license = Name::new("one").unwrap();
    assert_eq!(book.ledger.take_alarms(), [Alarm::Crowded { license }]);
    let restored = Ledger::restore(book.ledger.records()).unwrap();
    let late = of("one", "late", 17);
    assert_eq!(restored.limit(&account(&late)), None);
    assert_eq!(book.acquire(&late, 1), None);
    book.report(&late, 1);
    assert_eq!((book.row(&late), book.ledger.suspense_units()), (None, 1));
    assert_eq!(book.acquire(&of("one", "u0", 17), 2), Some(2), "is known");
    assert_eq!(book.acquire(&of("one", "-", 17), 1), Some(1));
    assert_eq!(book.acquire(&of("other", "late", 17), 1), Some(1));

    // The rows of today are kept through all of tomorrow, and take none of its room.
    book.time = MIDNIGHT + DAY_MS - EARLY_MS;
    for user in ["u0", "late"] {
        assert_eq!(book.acquire(&of("one", user, 18), 1), Some(1), "{user}");
    }
}
