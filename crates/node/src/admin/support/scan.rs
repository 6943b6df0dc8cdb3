//! Reads a whole table of the ledger without holding up leases.
//!
//! A scan gives up the ledger's lock and its worker after every short slice, and it ends when its client goes
//! away. The scans of a node take turns, so together they use at most one core.

use crate::admin::AdminState;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};
use tollgate_core::catalog::Catalog;
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::Name;
use tollgate_core::model::catalog::{Customer, Key, License};

/// How long one slice takes, beside the few records that it reads between two looks at the clock.
const SLICE: Duration = Duration::from_micros(200);
const RECORDS_PER_LOOK: usize = 8;

/// A kind of record that can be scanned.
pub(super) trait Scanned: 'static {
    /// The records after an id, with their ids.
    fn after<'a>(
        catalog: &'a Catalog,
        id: Option<&'a Name>,
    ) -> impl Iterator<Item = (&'a Name, &'a Self)>;
}

macro_rules! scanned {
    ($($record:ty: $after:ident),*) => {$(
        impl Scanned for $record {
            fn after<'a>(
                catalog: &'a Catalog,
                id: Option<&'a Name>,
            ) -> impl Iterator<Item = (&'a Name, &'a Self)> {
                catalog.$after(id).map(|record| (&record.id, record))
            }
        }
    )*};
}

scanned!(Customer: customers_after, License: licenses_after, Key: keys_after);

/// Shows each record to `visit` in the order of their ids, until that breaks off.
pub(super) async fn scan<T: Scanned>(
    state: &AdminState,
    mut visit: impl FnMut(&Ledger, &T) -> ControlFlow<()>,
) {
    let mut last = None;
    loop {
        // The lock is fair, so a short scan takes turns with a long one.
        let _turn = state.scanning.lock().await;
        last = slice(&state.ledger.read(), last.as_ref(), &mut visit);
        if last.is_none() {
            return;
        }
        tokio::task::yield_now().await;
    }
}

/// Returns the last id of the slice, or `None` at the end of the scan.
fn slice<T: Scanned>(
    ledger: &Ledger,
    after: Option<&Name>,
    visit: &mut impl FnMut(&Ledger, &T) -> ControlFlow<()>,
) -> Option<Name> {
    let began = Instant::now();
    for (count, (id, record)) in T::after(ledger.catalog(), after).enumerate() {
        visit(ledger, record).continue_value()?;
        if count % RECORDS_PER_LOOK == 0 && began.elapsed() >= SLICE {
            return Some(id.clone());
        }
    }
    None
}
