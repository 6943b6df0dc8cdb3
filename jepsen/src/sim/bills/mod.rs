//! Compares the product's statements with those of an independent model, over random histories.
//!
//! `play` acts out a history on a cluster with real edges, `model` computes its statements from the
//! rules in the manual, and `issued` reads those of the product. They must be equal. Before that,
//! `rules` checks what a customer can expect of any bill, without the model.

mod issued;
mod model;
mod play;
mod rules;

use super::campaign::caught;
use super::situations::Reached;
use super::{Broken, Run};
use model::{Model, Statements, Time};
use play::{Customer, Player};
use std::collections::BTreeSet;
use std::fmt::Debug;
use tollgate_core::base::time::LedgerTime;

/// Plays the history of a seed, and compares its statements.
#[must_use]
pub fn judge(seed: u64) -> Run {
    compare(seed, &mut Player::new(seed))
}

/// Like [`judge`], but also returns the history and the model's statements as lines of text.
#[must_use]
pub fn tell(seed: u64) -> (Run, Vec<String>) {
    let mut player = Player::new(seed);
    let run = caught(seed, || compare(seed, &mut player));
    let mut events = player.remarks.clone();
    let mut lines = vec![format!("{:?}", player.setup)];
    for customer in player.customers() {
        let line =
            |time: &Time, what: &dyn Debug| (*time, format!("c{} {what:?}", customer.number));
        lines.push(format!(
            "c{} {:?}",
            customer.number, customer.first_calendar
        ));
        events.extend(customer.history.iter().map(|(time, it)| line(time, it)));
        events.extend(
            customer
                .observations
                .iter()
                .map(|(time, it)| line(time, it)),
        );
    }
    events.sort_by_key(|(time, _)| *time);
    lines.extend(events.iter().map(|(time, text)| format!("{time} {text}")));
    lines.extend(
        player
            .customers()
            .flat_map(|it| rows(&expected(&player, it, &[]))),
    );
    (
        run,
        lines.iter().map(|line| with_timestamps(line)).collect(),
    )
}

fn compare(seed: u64, player: &mut Player) -> Run {
    player.play();
    let licenses = player.customers().flat_map(Customer::license_numbers);
    let all = issued::statements(&player.cluster, licenses);
    let broken = player.customers().find_map(|customer| {
        let numbers = customer.license_numbers();
        let own = all
            .iter()
            .filter(|((license, _), _)| numbers.contains(license));
        let own = own
            .map(|((license, period), it)| ((license - numbers.start, period.clone()), it.clone()));
        let own: Statements = own.collect();
        let is_template = player.setup.template.is_some();
        rules::broken(&customer.history, &customer.observations, &own, is_template)
            .or_else(|| Some(("bill", differences(player, customer, &rows(&own))?)))
            .map(|(check, text)| Broken {
                check,
                text: with_timestamps(&format!("c{}: {text}", customer.number)),
                story: Vec::new(),
            })
    });
    let world = &player.cluster.world;
    Run {
        seed,
        trace: world.story.hash.value(),
        broken,
        virtual_ms: world.now - world.slept_ms,
        checks: world.checks,
        entries: world.raft.index(),
        reached: Reached::default(),
        scenario: String::new(),
    }
}

/// Describes how a customer's statements differ from the closest that the model allows, if they do.
fn differences(player: &Player, customer: &Customer, issued: &BTreeSet<String>) -> Option<String> {
    let side = |row: &String| {
        if issued.contains(row) {
            "product"
        } else {
            "model  "
        }
    };
    let differences = possible_losses(&customer.at_risk).into_iter().map(|lost| {
        let expected = rows(&expected(player, customer, &lost));
        let rows = expected.symmetric_difference(issued);
        rows.map(|row| format!("\n  {} {row}", side(row)))
            .collect::<String>()
    });
    let closest = differences
        .min_by_key(String::len)
        .filter(|it| !it.is_empty());
    closest.map(|rows| format!("the statements differ{rows}"))
}

/// Each crash loses the usage at risk from some request on, or none of it. Without a crash, the only
/// possibility is that nothing is lost.
fn possible_losses(at_risk: &[Vec<usize>]) -> Vec<Vec<usize>> {
    at_risk.iter().fold(vec![Vec::new()], |losses, places| {
        let tails = (0..=places.len()).map(|kept| &places[kept..]);
        tails
            .flat_map(|tail| losses.iter().map(move |lost| [lost, tail].concat()))
            .collect()
    })
}

/// The model's statements for a history without the events at some places.
fn expected(player: &Player, customer: &Customer, lost: &[usize]) -> Statements {
    let mut model = Model::new(customer.first_calendar, player.setup.grace);
    for (place, (time, event)) in customer.history.iter().enumerate() {
        if !lost.contains(&place) {
            model.apply(*time, event.clone());
        }
    }
    model.statements(player.now())
}

/// Every field of the statements, in rows that are short enough to show a difference.
fn rows(statements: &Statements) -> BTreeSet<String> {
    let mut rows = BTreeSet::new();
    for ((license, period), statement) in statements {
        let model::Statement {
            bounds,
            plan,
            meters,
            segments,
            late,
            corrections,
        } = statement;
        let mut lines = vec![format!(
            "{bounds:?} plan {plan}, corrections {corrections:?}"
        )];
        lines.extend(meters.iter().map(|it| format!("usage {it:?}")));
        lines.extend(late.iter().map(|it| format!("late {it:?}")));
        lines.extend(
            segments
                .iter()
                .enumerate()
                .map(|(number, it)| format!("{number}: {it:?}")),
        );
        rows.extend(
            lines
                .iter()
                .map(|line| format!("license {license} {period} {line}")),
        );
    }
    rows
}

fn timestamp(time: Time) -> String {
    LedgerTime(time).to_string()
}

/// Makes the times in a line readable.
fn with_timestamps(line: &str) -> String {
    let numbers = line
        .split(|it: char| !it.is_ascii_digit())
        .flat_map(str::parse);
    let times = numbers.filter(|number| *number > model::NEW_YEAR);
    times.fold(line.to_owned(), |line, time: Time| {
        line.replace(&time.to_string(), &timestamp(time))
    })
}
