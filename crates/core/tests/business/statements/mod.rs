//! Statements, usage records and the archive in the ledger.

mod calendars;
mod credit_bound;
mod items;

use crate::common::commit;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use tollgate_core::base::hex;
use tollgate_core::base::ids::{Boot, Incarnation, Nonce, SessionId};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::catalog::file::CatalogFile;
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::billing::archive::ArchiveEntry;
use tollgate_core::ledger::billing::sealing::{SEALED_AT_ONCE_MAX, UsageRecord};
use tollgate_core::ledger::billing::split::MeterUsage;
use tollgate_core::ledger::billing::statement::{CLOSED_PER_TICK_MAX, Line, Statement};
use tollgate_core::ledger::billing::stored::{BillingKey, BillingRecord};
use tollgate_core::ledger::records::{Record, RecordKey};
use tollgate_core::model::account::{AccountId, Name};
use tollgate_core::model::catalog::{PepperId, SecretMac};
use tollgate_core::protocol::access::{AccessChange, AccessReply, AdminRole, ResourceKind};
use tollgate_core::protocol::admin::{AdminCommand, AdminReply, Change};
use tollgate_core::protocol::billing::{BillingChange, Part};
use tollgate_core::protocol::command::{Command, OpenSession, Reply, Report, SpentLine, UsageLine};
use tollgate_core::protocol::credit::NewCredit;
use tollgate_core::protocol::report_date::ReportDate;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn time(text: &str) -> LedgerTime {
    let stamp: jiff::Timestamp = text.parse().unwrap();
    LedgerTime(stamp.as_millisecond().try_into().unwrap())
}

/// A quota on `requests`. `rest` has further lines of the catalog file.
fn quota(name: &str, per: &str, units: u64, window: &str, rest: &str) -> String {
    format!(
        "[[plan.limit]]\nname = '{name}'\nmeter = 'requests'\nper = '{per}'\nquota = {units}\n\
         window = '{window}'\n{rest}\n"
    )
}

fn monthly(units: u64) -> String {
    quota("month", "customer", units, "month", "overage = 'bill'")
}

/// A ledger with one edge, and a store that takes its records as a node's does. The customer `acme`
/// is in India, where months begin at 18:30 UTC. It has the licenses `a` and `b`.
struct Book {
    ledger: Ledger,
    now: LedgerTime,
    edge: (SessionId, Boot),
    store: BTreeMap<RecordKey, Record>,
}

impl Book {
    fn new(limits: &str) -> Self {
        Self::at_version(3, limits)
    }

    fn at_version(to: u32, limits: &str) -> Self {
        let ledger = Ledger::new(Incarnation(1));
        let mut book = Self {
            store: ledger.records().collect(),
            ledger,
            now: time("2027-01-10T10:00:00Z"),
            edge: (SessionId(1), Boot(1)),
        };
        if to > 1 {
            book.change(Change::RaiseClusterVersion { to });
        }
        book.apply(&format!(
            "[[plan]]\nid = 'p'\n{limits}\n[[customer]]\nid = 'acme'\ntime_zone = 'Asia/Kolkata'\n"
        ));
        book.add_licenses(&["a".to_owned(), "b".to_owned()]);
        book.tell(Command::OpenSession(OpenSession {
            session: None,
            nonce: Nonce(1),
            identity: name("edge"),
            incarnation: Incarnation(1),
        }));
        book
    }

    /// Adds licenses, each with a live key `ID-live` and a test key `ID-test`.
    fn add_licenses(&mut self, ids: &[String]) {
        use tollgate_core::model::account::Environment::{Live, Test};
        for (id, number) in ids.iter().zip(0_u16..) {
            self.apply(&format!(
                "[[license]]\nid = '{id}'\ncustomer = 'acme'\nplan = 'p'\n"
            ));
            let items = [Live, Test].map(|environment| {
                let mut hmac = [environment as u8; 32];
                hmac[..2].copy_from_slice(&number.to_le_bytes());
                let pepper = PepperId(1);
                tollgate_core::protocol::admin::Item::Key {
                    id: name(&format!("{id}-{environment}")),
                    license: name(id),
                    environment,
                    mac: Some(SecretMac { hmac, pepper }),
                }
            });
            let items = items.into();
            self.change(Change::Apply { items });
        }
    }

    fn tell(&mut self, command: Command) -> Reply {
        let reply = commit(&mut self.ledger, self.now, command);
        for key in self.ledger.take_dirty() {
            match self.ledger.record(&key) {
                Some(record) => self.store.insert(key, record),
                None => self.store.remove(&key),
            };
        }
        reply
    }

    fn admin(&mut self, change: impl Into<Change>) -> AdminReply {
        self.admin_as("ops", change)
    }

    fn admin_as(&mut self, principal: &str, change: impl Into<Change>) -> AdminReply {
        let command = AdminCommand {
            principal: name(principal),
            idempotency_key: None,
            base_revision: None,
            reason: "r".repeat(512).into(),
            change: change.into(),
        };
        match self.tell(Command::Admin(Box::new(command))) {
            Reply::Admin(reply) => *reply,
            other => panic!("{other:?}"),
        }
    }

    fn change(&mut self, change: impl Into<Change>) {
        let reply = self.admin(change);
        let is_done = matches!(
            reply,
            AdminReply::Done { .. } | AdminReply::CreditAdded { .. }
        );
        assert!(is_done, "{reply:?}");
    }

    fn apply(&mut self, file: &str) {
        let file: CatalogFile = toml::from_str(file).unwrap();
        let items = file.validate().unwrap().into_items(|_| unreachable!());
        self.change(Change::Apply { items });
    }

    /// The lines that an edge makes of usage at some moment. It counts in each quota of the plan
    /// whose name `counts` accepts.
    fn lines(
        &self,
        (key, units): (&str, u64),
        happened: LedgerTime,
        counts: impl Fn(&str) -> bool,
    ) -> (Vec<SpentLine>, Vec<UsageLine>) {
        let caller = self.ledger.catalog().principal(key, happened).unwrap();
        let spent = |account: &AccountId| SpentLine {
            account: account.clone(),
            leased: 0,
            unleased: units,
        };
        let limits = caller.limits.iter().filter(|it| counts(it.name.as_str()));
        let usage = UsageLine {
            environment: caller.environment,
            license: caller.license.clone(),
            key: name(key),
            meter: name("requests"),
            units,
        };
        (limits.map(|it| spent(&it.account)).collect(), vec![usage])
    }

    fn send(&mut self, lines: (Vec<SpentLine>, Vec<UsageLine>), happened: LedgerTime) {
        self.send_dated(lines, ReportDate::at(happened));
    }

    fn send_dated(&mut self, (spent, usage): (Vec<SpentLine>, Vec<UsageLine>), date: ReportDate) {
        let (session, boot) = self.edge;
        let seq = self.ledger.session(session).unwrap().last_seq.next();
        let report = Report {
            session,
            boot,
            seq,
            hash: Report::content_hash(session, seq, &spent, &usage),
            spent,
            usage,
        };
        self.tell(match self.ledger.cluster_version() {
            3.. => Command::DatedReport(report, Tagged(date)),
            _ => Command::Report(report),
        });
        assert_eq!(self.ledger.session(session).unwrap().last_seq, seq);
        assert_eq!(self.ledger.suspense_units(), 0);
    }

    fn used_at(&mut self, key: &str, units: u64, happened: LedgerTime) {
        self.send(self.lines((key, units), happened, |_| true), happened);
    }

    fn used(&mut self, key: &str, units: u64) {
        self.used_at(key, units, self.now);
    }

    /// Moves time on, and ticks until nothing is left to do. A restart must then change nothing.
    fn pass_to(&mut self, now: LedgerTime) {
        self.now = now;
        self.tell(Command::Tick);
        while self.ledger.retention_is_behind() {
            self.tell(Command::Tick);
        }
        let restored = Ledger::restore(self.store.clone()).unwrap();
        assert_eq!(restored.digest(), self.ledger.digest());
        self.ledger = restored;
    }

    fn archive(&self) -> impl Iterator<Item = &ArchiveEntry> {
        self.store.values().filter_map(|record| match record {
            Record::Billing(record) => match &record.0 {
                BillingRecord::Archive(entry) => Some(&**entry),
                _ => None,
            },
            _ => None,
        })
    }

    fn records(&self) -> Vec<UsageRecord> {
        let records = self.archive().filter_map(|entry| match entry {
            ArchiveEntry::Usage(record) => Some(record.clone()),
            _ => None,
        });
        records.collect()
    }

    fn closed(&self) -> Vec<Statement> {
        let mut statements: Vec<Statement> = Vec::new();
        for entry in self.archive().cloned() {
            match entry {
                ArchiveEntry::Statement { statement, .. } => statements.push(statement),
                ArchiveEntry::Lines(lines) => statements.last_mut().unwrap().lines.extend(lines),
                ArchiveEntry::Usage(_) | ArchiveEntry::Amendment(_) => {}
            }
        }
        statements
    }

    fn draft(&self, license: &str, period: &str) -> Statement {
        let period = self.ledger.unclosed_period(&name(license), &name(period));
        self.ledger.draft(&name(license), &period.unwrap()).unwrap()
    }
}

/// The lines of a statement. Usage is shown as included + credits + grace + overage.
fn shown(statement: &Statement) -> String {
    let split = |it: &MeterUsage| {
        assert_eq!(it.included + it.credits + it.grace + it.overage, it.units);
        format!("{}+{}+{}+{}", it.included, it.credits, it.grace, it.overage)
    };
    let lines = statement.lines.iter().map(|line| match line {
        Line::Usage(usage) => split(usage),
        Line::Late { period, usage } => format!("late {period} {}", split(usage)),
        Line::Correction(it) => format!("correction {} {}", it.period, it.units),
        Line::Segment(it) => format!(
            "{}@{} {:?} {}",
            it.plan, it.plan_version, it.status, it.seats
        ),
        Line::SegmentUsage(usage) => split(usage),
        Line::LatePart(it) => format!(
            "of which {}@{} {:?} {}",
            it.plan,
            it.plan_version,
            it.status,
            split(&it.usage)
        ),
    });
    lines.collect::<Vec<_>>().join(", ")
}

fn close(license: &str, period: &str) -> BillingChange {
    let (license, period) = (name(license), name(period));
    BillingChange::Close { license, period }
}

fn correct(period: &str, units: i64) -> BillingChange {
    BillingChange::Correct {
        license: name("a"),
        period: name(period),
        meter: name("requests"),
        part: Part::Overage,
        units,
    }
}

fn credit(units: u64) -> NewCredit {
    NewCredit {
        license: name("a"),
        meter: name("requests"),
        units,
        expires: None,
        order: None,
    }
}

#[test]
fn a_period_follows_the_time_zone_and_closes_after_its_grace_time() {
    let mut book = Book::new(&monthly(100));
    book.change(credit(20));
    book.used("a-live", 110);
    book.used("a-test", 500);
    book.pass_to(time("2027-01-31T19:00:00Z"));
    // Both are reported in February, and both lie in the same hour of UTC.
    book.used_at("a-live", 30, time("2027-01-31T18:15:00Z"));
    book.used_at("a-live", 7, time("2027-01-31T18:30:00Z"));

    book.pass_to(time("2027-02-01T18:29:59Z"));
    assert!(book.closed().is_empty());
    book.ledger.take_audit();
    book.now = time("2027-02-01T18:30:00Z");
    book.tell(Command::Tick);
    let [january] = book.closed().try_into().unwrap();
    assert_eq!(shown(&january), "100+20+0+20");
    assert_eq!(january.period.start, time("2026-12-31T18:30:00Z"));
    assert_eq!(january.incomplete_before, None);
    let [entry] = book.ledger.take_audit().try_into().unwrap();
    assert_eq!(&*entry.resource, "statement/a/2027-01");
    assert_eq!(entry.seq, january.closing.as_ref().unwrap().audit_entry);
    assert!(entry.after.unwrap().contains(&hex::encode(&january.hash())));

    book.used_at("a-live", 4, time("2027-01-30T00:00:00Z"));
    book.change(correct("2027-01", -3));
    assert_eq!(
        shown(&book.draft("a", "2027-02")),
        "7+0+0+0, late 2027-01 0+0+0+4, correction 2027-01 -3"
    );
    book.pass_to(time("2027-02-02T00:00:00Z"));
    assert_eq!(book.closed(), [january]);
    let records = book.records().into_iter();
    let records = records.map(|it| format!("{} {} {:?}", it.time, it.units, it.statement));
    expect_test::expect![[r#"
        2027-01-10T10:00:00Z 110 Some("2027-01")
        2027-01-10T10:00:00Z 500 None
        2027-01-31T18:00:00Z 30 Some("2027-01")
        2027-01-31T18:30:00Z 7 Some("2027-02")
        2027-01-30T00:00:00Z 4 Some("2027-02")"#]]
    .assert_eq(&records.collect::<Vec<_>>().join("\n"));
}

#[test]
fn licenses_that_share_a_quota_are_billed_for_their_own_overage() {
    let mut book = Book::new(&monthly(100));
    book.used("a-live", 90);
    book.used("b-live", 25);
    book.used("a-live", 5);
    assert_eq!(shown(&book.draft("a", "2027-01")), "90+0+0+5");
    assert_eq!(shown(&book.draft("b", "2027-01")), "10+0+0+15");
}

#[test]
fn no_unit_is_counted_twice_under_several_quotas() {
    let daily = |rest| quota("day", "license", 30, "day", rest);
    let grace = "overage = 'grace'\noverage_cap = 1000";
    for (limits, credits, expected) in [
        (daily("overage = 'bill'"), 0, "60+0+0+60"),
        (daily(grace), 0, "60+0+60+0"),
        (daily("overage = 'bill'") + &monthly(100), 0, "60+0+0+60"),
        (daily(grace) + &monthly(100), 0, "60+0+40+20"),
        (daily("overage = 'bill'") + &monthly(100), 15, "60+15+0+45"),
        (daily("shadow = true"), 0, "120+0+0+0"),
    ] {
        let mut book = Book::new(&limits);
        if credits > 0 {
            book.change(credit(credits));
        }
        book.used("a-live", 60);
        book.pass_to(book.now.plus_ms(DAY_MS));
        book.used("a-live", 60);
        assert_eq!(shown(&book.draft("a", "2027-01")), expected, "{limits}");
    }
}

#[test]
fn quotas_of_different_routes_add_up() {
    let of = |route: &str| {
        let rest = format!("overage = 'bill'\nroutes = ['{route}']");
        quota(route, "license", 10, "month", &rest)
    };
    let route = |id: &str| format!("[[route]]\nid = '{id}'\nmatch = 'GET /{id}'\n");
    let mut book = Book::new(&[of("x"), of("y"), route("x"), route("y")].concat());
    for (limit, units) in [("x", 15), ("y", 17)] {
        let lines = book.lines(("a-live", units), book.now, |it| it == limit);
        book.send(lines, book.now);
    }
    assert_eq!(shown(&book.draft("a", "2027-01")), "20+0+0+12");
}

#[test]
fn a_yearly_quota_bills_its_overage_in_the_month_in_which_it_happened() {
    let mut book = Book::new(&quota("year", "key", 100, "year", "overage = 'bill'"));
    book.used("a-live", 80);
    book.pass_to(time("2027-02-01T00:00:00Z"));
    book.used("a-live", 50);
    assert_eq!(shown(&book.draft("a", "2027-01")), "80+0+0+0");
    assert_eq!(shown(&book.draft("a", "2027-02")), "20+0+0+30");
}

#[test]
fn after_an_early_close_usage_becomes_an_adjustment() {
    let mut book = Book::new(&monthly(10));
    book.used("a-live", 12);
    book.change(close("a", "2027-01"));
    assert_eq!(book.records().len(), 1, "closing seals the period's usage");
    book.used("a-live", 3);
    let again = book.admin(close("a", "2027-01"));
    assert!(matches!(again, AdminReply::Unchanged { .. }), "{again:?}");
    book.change(close("a", "2027-02"));
    let closed: Vec<_> = book.closed().iter().map(shown).collect();
    assert_eq!(closed, ["10+0+0+2", "late 2027-01 0+0+0+3"]);
    let [first, second] = book.records().try_into().unwrap();
    assert_ne!(first.id, second.id);
}

#[test]
fn a_close_and_a_correction_can_need_approval() {
    let mut book = Book::new(&monthly(10));
    book.change(AccessChange::SetPolicy([ResourceKind::Billing].into()));
    for change in [correct("2027-01", -1), close("a", "2027-01")] {
        let AdminReply::Access(reply) = book.admin(change) else {
            panic!("the change did not wait for approval");
        };
        let AccessReply::Pending { request, .. } = reply.0 else {
            panic!("{reply:?}");
        };
        assert!(book.closed().is_empty());
        book.used("a-live", 6);
        let caller_role = AdminRole::Billing;
        book.admin_as(
            "bob",
            AccessChange::Approve {
                request,
                caller_role,
            },
        );
    }
    assert_eq!(shown(&book.closed()[0]), "10+0+0+2, correction 2027-01 -1");
}

#[test]
fn invalid_changes_are_rejected_and_change_nothing() {
    let mut book = Book::new(&monthly(10));
    book.used("a-live", 1);
    book.pass_to(time("2027-02-01T00:00:00Z"));
    let settings = |grace_ms, retention_days| BillingChange::Settings {
        grace_ms,
        retention_days,
    };
    let before = (book.ledger.archive_newest(), book.ledger.billing_settings());
    for (change, expected) in [
        (close("a", "2027-02"), "oldest open period"),
        (close("a", "2027-03"), "NotFound"),
        (close("nobody", "2027-01"), "NotFound"),
        (correct("2027-01", 0), "units"),
        (correct("soon", 1), "NotFound"),
        (settings(Some(0), Some(100)), "grace_ms"),
        (settings(Some(HOUR_MS), Some(u64::MAX)), "retention_days"),
    ] {
        let reply = format!("{:?}", book.admin(change));
        assert!(reply.contains(expected), "{reply}");
    }
    let after = (book.ledger.archive_newest(), book.ledger.billing_settings());
    assert_eq!(after, before);
    assert_eq!(shown(&book.draft("a", "2027-01")), "1+0+0+0");
}

#[test]
fn a_new_billing_day_leaves_no_gap_and_no_overlap() {
    let mut book = Book::new(&monthly(1000));
    book.used("a-live", 1);
    book.apply("[[customer]]\nid = 'acme'\ntime_zone = 'Asia/Kolkata'\nbilling_day = 15\n");
    for day in ["01-20", "02-10", "02-20"] {
        book.pass_to(time(&format!("2027-{day}T00:00:00Z")));
        book.used("a-live", 1);
    }
    book.pass_to(time("2027-04-01T00:00:00Z"));
    let closed = book.closed();
    let names: Vec<_> = closed.iter().map(|it| it.period.name.as_str()).collect();
    assert_eq!(names, ["2027-01", "2027-02-01", "2027-02"]);
    for pair in closed.windows(2) {
        assert_eq!(pair[0].period.end, pair[1].period.start);
    }
}

#[test]
fn a_statement_says_that_usage_from_before_the_upgrade_is_missing() {
    let mut book = Book::at_version(2, &monthly(100));
    book.used("a-live", 40);
    book.used("b-live", 1);
    assert!(matches!(
        book.admin(BillingChange::Seal),
        AdminReply::Invalid(_)
    ));
    let is_billing = |key: &RecordKey| matches!(key, RecordKey::Billing(_));
    assert!(!book.store.keys().any(is_billing));
    book.change(Change::RaiseClusterVersion { to: 3 });
    let upgraded_at = Some(book.now);
    book.used("a-live", 70);
    book.pass_to(time("2027-02-05T00:00:00Z"));
    let closed = book.closed();
    let closed = closed.iter().map(|it| (shown(it), it.incomplete_before));
    assert_eq!(
        closed.collect::<Vec<_>>(),
        [("59+0+0+11".into(), upgraded_at), ("".into(), upgraded_at)]
    );
    assert_eq!(book.draft("a", "2027-02").incomplete_before, None);
}

#[test]
fn a_tick_does_bounded_work_and_the_archive_leaves_memory() {
    let mut book = Book::new(&monthly(1_000_000));
    let ids: Vec<_> = (0..=CLOSED_PER_TICK_MAX).map(|n| format!("l{n}")).collect();
    book.add_licenses(&ids);
    for hours in 0..8 {
        for id in &ids {
            let happened = LedgerTime(book.now.0 - hours * HOUR_MS);
            book.used_at(&format!("{id}-live"), 1, happened);
        }
    }
    book.now = time("2027-02-05T00:00:00Z");
    book.tell(Command::Tick);
    let done = |book: &Book| (book.records().len(), book.closed().len());
    assert_eq!(done(&book), (SEALED_AT_ONCE_MAX, CLOSED_PER_TICK_MAX));
    book.tell(Command::Tick);
    assert_eq!(done(&book), (8 * ids.len(), ids.len()));
    book.tell(Command::Tick);
    let newest = book.ledger.archive_newest();
    assert!((1..=newest).all(|n| book.ledger.recent_archive_entry(n).is_none()));

    book.pass_to(time("2034-02-05T00:00:00Z"));
    assert_eq!(book.archive().count() as u64, newest, "seven years");
    book.pass_to(time("2034-02-07T00:00:00Z"));
    assert_eq!(book.archive().count(), 0);
    assert_eq!(book.ledger.archive_oldest(), newest + 1);
    let day = |key: &RecordKey| matches!(key, RecordKey::Billing(it) if matches!(**it, BillingKey::Day(_)));
    assert!(!book.store.keys().any(day));
}

#[test]
fn a_long_statement_is_stored_in_records_below_64_kib() {
    let mut book = Book::new(&monthly(10));
    for _ in 0..1000 {
        book.change(correct("2027-01", i64::MIN));
    }
    let refused = book.admin(correct("2027-01", 1));
    assert!(matches!(refused, AdminReply::Invalid(_)), "{refused:?}");
    book.change(close("a", "2027-01"));
    assert_eq!(book.closed()[0].lines.len(), 1000);
    // The other names in a line could be up to 150 bytes longer than here.
    let largest = book.archive().map(|it| Tagged(it).size_bytes()).max();
    assert!(largest.unwrap() + 48 * 150 < 60 * 1024, "{largest:?}");
}

#[test]
fn a_record_keeps_its_id_after_a_restore_from_a_backup() {
    let mut book = Book::new(&monthly(10));
    book.used("a-live", 5);
    let mut backup = book.store.clone();
    book.change(BillingChange::Seal);
    let [original] = book.records().try_into().unwrap();

    if let Some(Record::Meta(meta)) = backup.get_mut(&RecordKey::Meta) {
        meta.incarnation = Incarnation(2);
    }
    book.ledger = Ledger::restore(backup.clone()).unwrap();
    book.store = backup;
    book.used("a-live", 1);
    book.change(BillingChange::Seal);
    let (same, other): (Vec<_>, Vec<_>) =
        (book.records().into_iter()).partition(|record| record.id == original.id);
    assert_eq!((same, other.len()), (vec![original], 1));
}

#[test]
fn a_period_that_was_unused_until_its_grace_time_ended_gets_no_statement() {
    let mut book = Book::new(&monthly(10));
    let january = book.now;
    book.pass_to(time("2027-02-01T18:29:59Z"));
    book.used_at("b-live", 1, january);
    book.pass_to(time("2027-02-01T18:30:00Z"));
    // The account's line comes last, so the statement must find the bounds of January by itself.
    let (spent, usage) = book.lines(("a-live", 12), january, |_| true);
    book.send((vec![], usage), january);
    book.send((spent, vec![]), january);
    book.change(correct("2026-12", -1));
    let refused = book.admin(close("a", "2027-01"));
    assert!(matches!(refused, AdminReply::NotFound(_)), "{refused:?}");
    book.pass_to(time("2027-03-05T00:00:00Z"));
    let line = |it: &Statement| format!("{} {}: {}", it.license, it.period.name, shown(it));
    assert_eq!(
        book.closed().iter().map(line).collect::<Vec<_>>(),
        [
            "b 2027-01: 1+0+0+0",
            "a 2027-02: late 2027-01 9+0+0+3, correction 2026-12 -1"
        ]
    );
}

#[test]
fn an_automatic_close_seals_the_usage_of_the_present_hour() {
    let mut book = Book::new(&monthly(10));
    let january = book.now;
    book.pass_to(time("2027-02-01T18:10:00Z"));
    book.used_at("a-live", 5, january);
    book.pass_to(time("2027-02-01T18:30:00Z"));
    assert_eq!((book.closed().len(), book.records().len()), (1, 1));
}

#[test]
fn ticks_seal_what_a_close_leaves_and_the_ledger_says_so_meanwhile() {
    let mut book = Book::new(&monthly(1_000_000));
    book.used("a-live", 1);
    book.change(close("a", "2027-01"));
    let meters: Vec<_> = (0..11).map(|n| format!("m{n}")).collect();
    for meter in &meters {
        book.apply(&format!("[[meter]]\nid = '{meter}'\n"));
    }
    for hours in 0..200 {
        let happened = LedgerTime(book.now.0 - hours * HOUR_MS);
        let (_, usage) = book.lines(("a-live", 1), happened, |_| false);
        let of = |meter: &String| UsageLine {
            meter: name(meter),
            ..usage[0].clone()
        };
        book.send((vec![], meters.iter().map(of).collect()), happened);
    }
    book.change(close("a", "2027-02"));
    assert_eq!(book.records().len(), 1 + SEALED_AT_ONCE_MAX);
    assert!(
        book.ledger
            .is_sealing_statement(|_, period| period.as_str() == "2027-02")
    );
    assert!(
        !book
            .ledger
            .is_sealing_statement(|_, period| period.as_str() == "2027-01")
    );
    book.pass_to(book.now);
    assert_eq!(book.records().len(), 1 + 11 * 200);
    assert!(!book.ledger.is_sealing_statement(|_, _| true));
}

#[test]
fn quotas_that_are_in_no_version_of_the_plan_together_add_up() {
    let mut book = Book::new(&quota("daily", "license", 100, "day", "overage = 'bill'"));
    book.used("a-live", 5100);
    book.apply(&format!("[[plan]]\nid = 'p'\n{}", monthly(1000)));
    book.used("a-live", 4000);
    assert_eq!(shown(&book.draft("a", "2027-01")), "1100+0+0+8000");
}

#[test]
fn a_meter_that_only_a_plan_names_can_be_corrected() {
    // Only plans of cluster version 1 can name a meter that is not declared.
    let mut book = Book::at_version(1, &quota("month", "license", 10, "month", ""));
    let mut limits = book
        .ledger
        .catalog()
        .newest_plan("p")
        .unwrap()
        .limits
        .clone();
    (limits[0].name, limits[0].meter) = (name("tokens"), name("tokens"));
    let id = name("p");
    let items = vec![tollgate_core::protocol::admin::Item::Plan { id, limits }];
    book.change(Change::Apply { items });
    book.change(Change::RaiseClusterVersion { to: 3 });
    let of = |meter| BillingChange::Correct {
        license: name("a"),
        period: name("2027-01"),
        meter: name(meter),
        part: Part::Overage,
        units: -1,
    };
    assert!(!book.ledger.catalog().has_meter("tokens"));
    book.change(of("tokens"));
    let refused = book.admin(of("tokns"));
    assert!(matches!(refused, AdminReply::Invalid(_)), "{refused:?}");
}

#[test]
fn the_records_of_a_month_begin_after_older_ones_unless_it_was_opened_early() {
    let mut book = Book::new(&monthly(10));
    let first = |book: &Book, month| {
        let time = book.ledger.earliest_usage_of(&name(month));
        book.ledger.archive_number_at(time)
    };
    book.used("a-live", 1);
    // This tick seals January's record on a day of January.
    book.pass_to(time("2027-01-11T00:00:00Z"));
    let older = book.ledger.archive_newest();
    assert_eq!(older, 1);
    book.pass_to(time("2027-02-10T00:00:00Z"));
    book.used("a-live", 1);
    book.change(BillingChange::Seal);
    assert_eq!(
        (first(&book, "2027-01"), first(&book, "2027-02")),
        (1, older + 1)
    );
    for month in ["2027-02", "2027-03", "2027-04", "2027-05", "2027-06"] {
        book.change(close("a", month));
    }
    book.used("a-live", 1);
    book.change(BillingChange::Seal);
    assert_eq!(
        book.records().pop().unwrap().statement,
        Some(name("2027-07"))
    );
    assert_eq!(first(&book, "2027-07"), older + 1);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// A large report is cut, so an account's line can come before or after its usage line.
    #[test]
    fn every_unit_is_billed_once_in_whichever_order_its_lines_arrive(
        steps in prop::collection::vec((1..60_u64, 0..72_u64, 0..4_u8), 1..24),
    ) {
        let mut book = Book::new(&quota("day", "license", 25, "day", "overage = 'bill'"));
        let mut days = BTreeMap::new();
        for (units, hours, order) in steps {
            book.pass_to(book.now.plus_ms(hours * HOUR_MS));
            let (spent, usage) = book.lines(("a-live", units), book.now, |_| true);
            *days.entry(spent[0].account.clone()).or_insert(0) += units;
            let reports = match order {
                0 => [(spent, vec![]), (vec![], usage)],
                1 => [(vec![], usage), (spent, vec![])],
                _ => [(spent, usage), (vec![], vec![])],
            };
            for lines in reports {
                book.send(lines, book.now);
            }
            if order == 3 {
                book.change(BillingChange::Seal);
            }
        }
        book.pass_to(book.now.plus_ms(40 * DAY_MS));
        let (mut units, mut overage) = (0, 0);
        for line in book.closed().into_iter().flat_map(|it| it.lines) {
            let Line::Usage(usage) = line else { panic!("{line:?}") };
            prop_assert_eq!(usage.included + usage.overage, usage.units);
            (units, overage) = (units + usage.units, overage + usage.overage);
        }
        prop_assert_eq!(units, days.values().sum::<u64>());
        prop_assert_eq!(overage, days.values().map(|it: &u64| it.saturating_sub(25)).sum::<u64>());
        let records = book.records();
        prop_assert_eq!(units, records.iter().map(|it| it.units).sum::<u64>());
        prop_assert_eq!(records.iter().map(|it| &it.id).collect::<BTreeSet<_>>().len(), records.len());
    }
}
