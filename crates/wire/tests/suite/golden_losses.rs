//! The values about lost units whose encoding the golden files freeze.

use tollgate_core::base::ids::Epoch;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::ledger::accounts::losses::Lost;
use tollgate_core::ledger::records::{Record, RecordKey};
use tollgate_core::model::account::AccountId;
use tollgate_core::protocol::admin::Census;
use tollgate_core::protocol::command::Command;
use tollgate_core::protocol::losses::{LossLine, Losses};

#[allow(clippy::unwrap_used, reason = "a test fails by panicking")]
fn account() -> AccountId {
    AccountId::parse("live/acme/-/customer/calls/open").unwrap()
}

pub(crate) fn command() -> Command {
    let lines = vec![LossLine {
        account: account(),
        census: Census {
            epoch: Epoch(3),
            acquired_total: 1000,
            held: 480,
        },
        refund: true,
    }];
    Command::Losses(Tagged(Losses { lines }))
}

pub(crate) fn record() -> (RecordKey, Record) {
    let lost = Tagged(Lost { units: 48 });
    (RecordKey::Lost(account()), Record::Lost(lost))
}
