//! Checks a closed statement against the JSON that was hashed, without trusting the node's hash or
//! its presentation of the figures.

use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use tollgate_api::statements::{Adjustment, AdjustmentKind, Closing, Statement};
use tollgate_core::base::hex;
use tollgate_core::ledger::billing::statement::{self as stored, HASH_PREFIX, Line};
use tollgate_core::protocol::billing::Part;

/// Fails with the difference if the statement is not the one that its hash stands for.
pub(super) fn check(shown: &Statement, closing: &Closing) -> Result<(), &'static str> {
    let text = closing.hashed_json.as_deref();
    let text = text.ok_or("the node did not send the hashed JSON")?;
    let hash = digest(&SHA256, &[HASH_PREFIX, text.as_bytes()].concat());
    if hex::encode(hash.as_ref()) != closing.hash {
        return Err("the hashed JSON does not have the statement's hash");
    }
    let hashed = serde_json::from_str(text).map_err(|_| "the hashed JSON is not a statement")?;
    if hashed_facts(&hashed) != shown_facts(shown, closing) {
        return Err("the statement differs from its hashed JSON");
    }
    Ok(())
}

/// The heading, the closing, the meters with the segments, and the adjustments of a statement.
type Facts = (Value, Option<Value>, Vec<Value>, Vec<Value>);

fn shown_facts(it: &Statement, closing: &Closing) -> Facts {
    let period = json!([it.period, it.start_ms, it.end_ms, it.time_zone]);
    let heading = json!([
        it.customer,
        it.license,
        it.plan,
        period,
        it.incomplete_before_ms
    ]);
    let closing = json!([
        closing.time_ms,
        closing.by,
        closing.reason,
        closing.audit_entry
    ]);
    let adjustment = |it: &Adjustment| {
        let is_correction = it.kind == AdjustmentKind::Correction;
        let origin = is_correction.then(|| json!([it.reason, it.by, it.time_ms]));
        let parts = [it.included, it.credits, it.grace, it.overage];
        let terms = (it.plan.as_ref()).map(|plan| json!([plan, it.plan_version, it.status]));
        json!([it.period, it.meter, it.units, parts, origin, terms])
    };
    let mut meters: Vec<_> = it.meters.iter().map(|it| json!(it)).collect();
    for it in &it.segments {
        meters.push(json!([
            it.from_ms,
            it.to_ms,
            it.plan,
            it.plan_version,
            it.status,
            it.seats,
            it.seats_bought
        ]));
        meters.extend(it.meters.iter().map(|it| json!(it)));
    }
    let adjustments = it.adjustments.iter().map(adjustment).collect();
    (heading, Some(closing), meters, adjustments)
}

fn hashed_facts(it: &stored::Statement) -> Facts {
    let own = &it.period;
    let period = json!([own.name, own.start, own.end, own.time_zone]);
    let heading = json!([
        it.customer,
        it.license,
        it.plan,
        period,
        it.incomplete_before
    ]);
    let closing =
        (it.closing.as_ref()).map(|it| json!([it.time, it.by, it.reason, it.audit_entry]));
    let (mut meters, mut adjustments) = (Vec::new(), Vec::new());
    for line in it.itemized_lines() {
        match line {
            Line::Usage(it) | Line::SegmentUsage(it) => meters.push(json!(it)),
            Line::Segment(it) => meters.push(json!([
                it.from,
                it.to,
                it.plan,
                it.plan_version,
                it.status,
                it.seats,
                it.seats_bought
            ])),
            Line::Late { period, usage: it } => {
                let parts = [it.included, it.credits, it.grace, it.overage];
                adjustments.push(json!([period, it.meter, it.units, parts, null, null]));
            }
            Line::LatePart(late) => {
                let (it, terms) = (
                    &late.usage,
                    json!([late.plan, late.plan_version, late.status]),
                );
                let parts = [it.included, it.credits, it.grace, it.overage];
                adjustments.push(json!([late.period, it.meter, it.units, parts, null, terms]));
            }
            Line::Correction(it) => {
                let parts = [Part::Included, Part::Credits, Part::Grace, Part::Overage];
                let parts = parts.map(|part| if part == it.part { it.units } else { 0 });
                let origin = json!([it.reason, it.by, it.time]);
                adjustments.push(json!([it.period, it.meter, it.units, parts, origin, null]));
            }
        }
    }
    (heading, closing, meters, adjustments)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_figure_is_found_whether_or_not_the_json_is_changed_too() {
        let usage = json!({
            "meter": "m", "units": 9, "included": 4, "credits": 0, "grace": 0, "overage": 5,
        });
        let hashed = json!({
            "customer": "c", "license": "l", "plan": "p", "previous": 0,
            "period": { "name": "2027-01", "start": 1, "end": 2, "time_zone": "UTC" },
            "lines": [{ "usage": usage }],
            "closing": { "time": 3, "by": "ops", "reason": "why", "audit_entry": 7 },
        })
        .to_string();
        let hash = digest(
            &SHA256,
            format!("tollgate-statement-1\0{hashed}").as_bytes(),
        );
        let mut shown: Statement = serde_json::from_value(json!({
            "customer": "c", "license": "l", "plan": "p", "status": "closed",
            "period": "2027-01", "start_ms": 1, "end_ms": 2, "time_zone": "UTC",
            "meters": [usage], "adjustments": [],
            "closed": {
                "time_ms": 3, "by": "ops", "reason": "why", "audit_entry": 7, "number": 1,
                "hash": hex::encode(hash.as_ref()), "hashed_json": hashed,
            },
        }))
        .unwrap();
        let mut closing = shown.closed.clone().unwrap();
        assert_eq!(check(&shown, &closing), Ok(()));
        shown.meters[0].overage = 6;
        assert!(check(&shown, &closing).unwrap_err().contains("differs"));
        closing.hashed_json = Some(hashed.replace("\"overage\":5", "\"overage\":6"));
        assert!(
            check(&shown, &closing)
                .unwrap_err()
                .contains("does not have")
        );
    }
}
