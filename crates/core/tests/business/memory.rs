//! Tests the ledger's tables at sizes where their indexes have several levels, and measures the heap
//! memory that the ledger keeps for each customer.

use std::collections::BTreeMap;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::ops::{Range, RangeBounds};
use tollgate_core::base::ids::Incarnation;
use tollgate_core::base::table::Table;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::records::{Record, RecordKey};
use tollgate_core::model::account::{Environment, Name, Per};
use tollgate_core::model::calendar::StatedCalendar;
use tollgate_core::model::catalog::{Allowance, Limit, OnUnavailable, PepperId, SecretMac};
use tollgate_core::protocol::admin::{AdminCommand, AdminReply, Change, Item};
use tollgate_core::protocol::command::{Command, Entry, Reply};

/// The most heap memory for a customer with a license and a key. `docs/operations/sizing.md` relies
/// on it.
const CUSTOMER_BYTES_MAX: usize = 1050;
/// The most that a restore needs for a moment, for each customer, in addition.
const RESTORE_BYTES_MAX: usize = 100;
const CUSTOMERS: usize = 20_000;

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn apply(ledger: &mut Ledger, items: Vec<Item>) {
    let command = AdminCommand {
        principal: name("ops"),
        idempotency_key: None,
        base_revision: None,
        reason: "a test".into(),
        change: Change::Apply { items },
    };
    let entry = Entry {
        time: LedgerTime(1),
        commands: vec![Command::Admin(Box::new(command))],
    };
    let reply = ledger.apply(ledger.index() + 1, &entry).remove(0);
    let is_done = matches!(&reply, Reply::Admin(it) if matches!(**it, AdminReply::Done { .. }));
    assert!(is_done, "{reply:?}");
    ledger.take_audit();
    ledger.take_dirty();
}

fn customers(numbers: Range<usize>) -> Vec<Item> {
    let items = |number: usize| {
        let customer = format!("customer-{number:07}");
        let license = format!("{customer}-pro");
        let mut hmac = [0; 32];
        hmac[..8].copy_from_slice(&(number as u64).to_le_bytes());
        [
            Item::Customer {
                id: name(&customer),
                calendar: StatedCalendar::default(),
            },
            Item::License {
                id: name(&license),
                customer: name(&customer),
                plan: name("pro"),
                version: None,
                status: None,
                calendar: StatedCalendar::default(),
                on_switch: None,
            },
            Item::Key {
                id: name(&format!("{:012}", number * 7919 % CUSTOMERS)),
                license: name(&license),
                environment: Environment::Live,
                mac: Some(SecretMac {
                    hmac,
                    pepper: PepperId(1),
                }),
            },
        ]
    };
    numbers.flat_map(items).collect()
}

#[test]
fn a_customer_with_a_license_and_a_key_takes_little_memory() {
    let mut ledger = Ledger::new(Incarnation(1));
    let plan = Item::Plan {
        id: name("pro"),
        limits: vec![Limit {
            name: name("calls"),
            meter: name("requests"),
            per: Per::Customer,
            allowance: Allowance::balance(1000),
            on_unavailable: OnUnavailable::Deny,
        }],
    };
    apply(&mut ledger, vec![plan]);
    for first in (0..CUSTOMERS).step_by(200) {
        apply(&mut ledger, customers(first..first + 200));
    }
    // Decoding gives each record its own names, as when a node reads them from disk.
    let mut stored: Vec<_> = ledger.records().collect();
    stored.sort_by(|(one, _), (other, _)| one.cmp(other));
    let encode = |record| serde_json::to_vec(record).unwrap();
    let stored: Vec<Vec<u8>> = stored.iter().map(encode).collect();
    let decode = |bytes: &Vec<u8>| serde_json::from_slice::<(RecordKey, Record)>(bytes).unwrap();

    let mut restored = None;
    let heap = allocation_counter::measure(|| {
        restored = Some(Ledger::restore(stored.iter().map(decode)).unwrap());
    });
    assert_eq!(restored.unwrap().digest(), ledger.digest());
    let kept = usize::try_from(heap.bytes_current).unwrap() / CUSTOMERS;
    let peak = usize::try_from(heap.bytes_max).unwrap() / CUSTOMERS;
    println!("a customer takes {kept} B in the ledger, and {peak} B during a restore");
    assert!(kept <= CUSTOMER_BYTES_MAX, "{kept} B");
    assert!(peak <= kept + RESTORE_BYTES_MAX, "{peak} B");
}

fn assert_same(table: &Table<u64, u64>, model: &BTreeMap<u64, u64>, around: u64) {
    assert_eq!(table.len(), model.len());
    assert!(table.iter().eq(model.iter()));
    let bounds = |key: u64| [Included(key), Excluded(key), Unbounded];
    for width in [0, 1, 2, 3, 700] {
        for start in bounds(around) {
            for end in bounds(around + width) {
                let range: (Bound<u64>, Bound<u64>) = (start, end);
                let expected = || model.iter().filter(|(key, _)| range.contains(*key));
                assert!(table.range(range).eq(expected()), "{range:?}");
                assert!(table.range(range).rev().eq(expected().rev()), "{range:?}");
            }
        }
    }
}

#[test]
fn a_large_table_lists_its_records_like_an_ordered_map() {
    const KEYS: u64 = 3001;
    let orders: [fn(u64) -> u64; 3] = [|n| n, |n| KEYS - 1 - n, |n| n * 1237 % KEYS];
    for added in orders {
        for removed in orders {
            let (mut table, mut model) = (Table::new(1), BTreeMap::new());
            for step in 0..KEYS {
                table.put(added(step), step);
                model.insert(added(step), step);
                if step % 511 == 0 {
                    assert_same(&table, &model, step);
                }
            }
            for key in 0..KEYS {
                assert!(table.range(key..key + 2).eq(model.range(key..key + 2)));
            }
            for step in 0..KEYS {
                let key = removed(step);
                assert_eq!(table.remove(&key), model.remove(&key));
                assert_eq!(table.get(&key), None);
                if step % 511 == 0 {
                    assert_same(&table, &model, step);
                }
            }
            assert_same(&table, &model, 0);
            assert_eq!(table.digest(), 0);
        }
    }
}
