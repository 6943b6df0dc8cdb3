//! Refunds that come before the invoice has the units that they take off.

use super::{MONTHS_IN_UTC, NEXT_YEAR, StripeSeller};
use crate::process::until;

impl StripeSeller {
    /// Retries what is set aside, and returns what is set aside afterwards.
    fn retry(&self) -> Vec<String> {
        self.change("sink retry stripe --all");
        until("the retry", || {
            let rejected = self.company.read("sink rejected stripe");
            let summary = |it: &serde_json::Value| {
                (it["retrying"] == false).then(|| it["summary"].as_str().unwrap().to_owned())
            };
            rejected.as_array()?.iter().map(summary).collect()
        })
    }
}

#[test]
fn a_refund_that_was_set_aside_is_sent_once_the_open_invoice_has_enough() {
    let mut seller = StripeSeller::start(MONTHS_IN_UTC[0]);
    seller.connect(
        "stripe --send overage --invoice-grace 72h",
        &MONTHS_IN_UTC,
        72,
    );
    let key = seller.subscribe("acme", "small");
    seller.spend(&key, 900);
    let await_close = |seller: &StripeSeller, month: &str| {
        let show = format!("statement --license acme --period {}-{month}", *NEXT_YEAR);
        until("the close", || {
            (seller.company.read(&show)["status"] == "closed").then_some(())
        });
        seller.await_sinks();
    };
    seller.pass_to("04-03T12:00");
    await_close(&seller, "03");
    seller.correct("acme", "03", -200);
    seller.correct("acme", "03", -500);
    seller.await_sinks();
    assert_eq!(seller.retry().len(), 2);

    // 600 units of overage are enough for the first refund, but not for both.
    seller.spend(&key, 700);
    seller.change("usage seal");
    seller.await_sinks();
    let left = seller.retry();
    assert!(
        matches!(&left[..], [only] if only.starts_with("-500 requests")),
        "{left:?}"
    );
    assert_eq!(seller.stripes[0].quantity("acme", 1, "requests"), 400);

    // Stripe's invoice is still open a day after the statement has closed.
    seller.spend(&key, 150);
    seller.pass_to("05-03T00:10");
    await_close(&seller, "04");
    assert!(seller.retry().is_empty());
    let invoiced = [0, 1].map(|it| seller.stripes[0].quantity("acme", it, "requests"));
    assert_eq!(invoiced, [800, 50]);
}
