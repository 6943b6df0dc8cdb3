//! Measures the extra messages at midnight, when the daily windows of all customers end together.
//!
//! Like a real edge, the simulated one leases the next day's units during the last minute, at a
//! different moment for each caller, and reviews them again shortly before midnight.

use super::Figure;
use super::cell::SimCell;
use super::edge::{Caller, Edge};
use super::traffic::Traffic;
use super::world::{Commit, Setup, World};
use std::rc::Rc;
use std::sync::Arc;
use tollgate_core::base::ids::Units;
use tollgate_core::base::time::{LedgerTime, Mono};
use tollgate_core::ledger::accounts::windows::EARLY_MS;
use tollgate_core::model::principal::Principal;
use tollgate_core::quota::lessee::Fate;

/// Callers are prepared for within so much of the minute.
const SPREAD_MS: u64 = EARLY_MS * 3 / 4;
/// The last look before the end.
const LAST_LOOK_MS: u64 = 1500;

impl Caller {
    /// Notes when its day is to be looked after.
    pub(super) fn know(&mut self, number: usize, who: Arc<Principal>) {
        let ends_at = who.ends_at();
        // A place of its own in the minute, as a hash gives it.
        let lead_ms = EARLY_MS - number as u64 * 7919 % SPREAD_MS;
        self.due = (ends_at != LedgerTime::NEVER).then(|| LedgerTime(ends_at.0 - lead_ms));
        self.who = Some(who);
    }
}

impl Edge {
    /// Looks after callers whose day ends now or soon.
    pub(super) fn roll_due(&mut self, now: u64) {
        let time = self.begins.plus_ms(now);
        let is_due = |caller: &Caller| caller.due.is_some_and(|due| due <= time);
        let due: Vec<usize> = (0..self.callers.len())
            .filter(|number| is_due(&self.callers[*number]))
            .collect();
        let mut is_over = false;
        for number in due {
            let caller = &mut self.callers[number];
            let (Some(who), Some((before, _))) = (caller.who.clone(), &caller.open) else {
                unreachable!("who is due is known");
            };
            let ends_at = who.ends_at();
            if time < ends_at {
                let last_look = LedgerTime(ends_at.0 - LAST_LOOK_MS);
                caller.due = Some(if time < last_look { last_look } else { ends_at });
                let limits = who.at(ends_at).limits;
                let next = caller.next.get_or_insert_with(|| {
                    let cell = SimCell::new(Rc::default(), limits[0].ends_at());
                    (limits[0].account.clone(), cell)
                });
                let start = Mono(now).plus_ms(ends_at.since_ms(time));
                let (account, cell) = next;
                self.lessee.open_next(before, account, cell.clone(), start);
                self.by_account.insert(account.clone(), number);
                continue;
            }
            is_over = true;
            self.by_account.remove(before);
            (caller.open, caller.reported) = (caller.next.take(), 0);
            caller.know(number, Arc::new(who.at(time)));
        }
        if is_over {
            let by_account = &self.by_account;
            self.lessee.let_go(|account, cell| {
                if by_account.contains_key(account) {
                    return Fate::Kept;
                }
                cell.bury();
                Fate::Lapsed
            });
        }
    }
}

const EDGES: usize = 20;
const CALLERS: usize = 10_000;
/// Each caller is used by so many edges.
const EDGES_OF_CALLER: usize = 2;
/// All checks: each caller is used once a second.
const PER_SECOND: u64 = 10_000;
/// Nobody comes near its end.
const QUOTA: Units = 1_000_000_000;

/// Until demand is known.
const SETTLE_S: u64 = 60;
/// Then an ordinary load is measured …
const ORDINARY_S: u64 = 30;
/// … and each second from a minute before midnight until so long after.
const AFTER_S: u64 = 15;

/// The busiest second may have so many times the messages of an ordinary one.
const PEAK_MAX: u64 = 2;

fn second(world: &mut World) -> Traffic {
    let before = world.traffic;
    for _ in 0..1000 {
        for _ in 0..PER_SECOND / 1000 {
            let caller = world.rng.index(CALLERS);
            let edge = (caller + world.rng.index(EDGES_OF_CALLER)) % EDGES;
            world.check(edge, caller);
        }
        world.run_until(world.now + 1);
    }
    world.traffic - before
}

/// The busiest second around midnight, against an ordinary one.
pub(super) fn peak() -> Figure {
    let left_s = SETTLE_S + ORDINARY_S + EARLY_MS / 1000;
    let setup = Setup {
        edges: EDGES,
        callers: CALLERS,
        quota: QUOTA,
        commit: Commit::Near,
        day_left_ms: Some(left_s * 1000),
    };
    let mut world = World::new(1, setup);
    for _ in 0..SETTLE_S {
        second(&mut world);
    }
    let begun = world.traffic;
    for _ in 0..ORDINARY_S {
        second(&mut world);
    }
    let ordinary = world.traffic - begun;
    let around: Vec<Traffic> = (0..EARLY_MS / 1000 + AFTER_S)
        .map(|_| second(&mut world))
        .collect();
    let tally = world.tally();
    type Count = fn(&Traffic) -> u64;
    let peak = |count: Count| around.iter().map(count).max().unwrap_or(0);
    let counts: [(&str, Count); 4] = [
        ("messages", Traffic::messages),
        ("lines in them", |traffic| traffic.lines),
        ("log entries", |traffic| traffic.entries),
        ("commands", |traffic| traffic.commands),
    ];
    let texts = counts.map(|(name, count)| {
        format!(
            "{name} {} against {}",
            peak(count),
            count(&ordinary) / ORDINARY_S
        )
    });
    Figure {
        text: format!(
            "a day of {CALLERS} accounts ends, used at {EDGES} edges {PER_SECOND} times a second: the busiest second against an \
             ordinary one has {} (messages at most × {PEAK_MAX}); longest wait of a check {} ms, refused {}",
            texts.join(", "),
            tally.waited_ms,
            tally.refused + tally.given_up,
        ),
        is_met: peak(Traffic::messages) * ORDINARY_S <= ordinary.messages() * PEAK_MAX
            && tally.refused + tally.given_up == 0,
    }
}
