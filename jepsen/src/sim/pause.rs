//! Pauses single processes, as SIGSTOP, a suspended machine or a long stall would.
//!
//! During a pause the monotonic clock keeps running, incoming messages are buffered and timers
//! become overdue. A process can stop between making a decision and sending it, so that a stale
//! message leaves after the pause. An edge can also stop inside a check ([`super::check`]), after
//! it has read the clock and before it takes the units.

use super::check::Check;
use super::connections::IDLE_MS;
use super::network::Actor;
use super::situations::Situation;
use super::wire::Wire;
use super::world::{Event, World};
use std::collections::BTreeMap;
use tollgate_core::base::ids::Slot;

/// From a hitch to longer than any contact, confirmation or session of Raft lives.
const LASTS_MS: [u64; 6] = [100, 300, 900, 2500, 6000, 12_000];
/// Requests that wait at a paused edge; the clients of more give up.
const ASKS_MAX: usize = 20;

/// Where in its work a process stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Moment {
    /// Between two things that it does.
    Idle,
    /// When it is about to send something next.
    Speaking,
    /// In its next check, once it has read the clock.
    Checking,
}

/// A message that its sender did not come to send.
struct Unsent {
    to: Actor,
    to_start: u32,
    wire: Wire,
}

/// A process that stands still.
struct Pause {
    /// Which of the run's.
    number: u64,
    since: u64,
    /// What is due, in its order.
    held: Vec<Event>,
    asks: usize,
    unsent: Vec<Unsent>,
    check: Option<Check>,
    led: bool,
    /// The slots that it owned.
    owned: Vec<Slot>,
}

/// The processes that are paused, and those that will pause at their next send or check.
#[derive(Default)]
pub(super) struct Pauses {
    begun: u64,
    standing: BTreeMap<Actor, Pause>,
    /// Pauses that begin in the middle of something, and how long they last.
    planned: BTreeMap<Actor, (Moment, u64)>,
}

impl Pauses {
    /// A process is gone, and what it was about to do. Answers since when it stood still, if it did.
    pub(super) fn forget(&mut self, actor: Actor) -> Option<u64> {
        self.planned.remove(&actor);
        Some(self.standing.remove(&actor)?.since)
    }

    /// Everything sleeps: that time is no part of a pause.
    pub(super) fn slept(&mut self, ms: u64) {
        for pause in self.standing.values_mut() {
            pause.since += ms;
        }
    }

    fn take_planned(&mut self, actor: Actor, moment: Moment) -> Option<u64> {
        let (planned, lasts_ms) = *self.planned.get(&actor)?;
        (planned == moment).then(|| self.planned.remove(&actor))?;
        Some(lasts_ms)
    }
}

impl World {
    /// Whether a process is up and does not stand still.
    pub(super) fn runs(&self, actor: Actor) -> bool {
        self.start_of(actor).is_some() && !self.pauses.standing.contains_key(&actor)
    }

    /// One pause, and the next one's time.
    pub(super) fn next_pause(&mut self) {
        let (true, Some((low, high))) = (self.busy, self.scenario.pause_gap_ms) else {
            return;
        };
        let is_played = self.script.pauses.begin(&mut self.random.pauses);
        let rng = &mut self.random.pauses;
        let gap = rng.between(low, high);
        let (node, edge) = (rng.index(self.nodes.len()), rng.index(self.edges.len()));
        let actor = match rng.below(4) {
            0 => Actor::Node(self.raft.leader.unwrap_or(node)),
            1 => Actor::Node(node),
            _ => Actor::Edge(edge),
        };
        let moment = match rng.below(4) {
            0 => Moment::Idle,
            1 if matches!(actor, Actor::Edge(_)) => Moment::Checking,
            _ => Moment::Speaking,
        };
        let lasts_ms = rng.pick(&LASTS_MS);
        self.at(gap, Event::Pause);
        if !is_played || !self.runs(actor) {
            return;
        }
        match moment {
            Moment::Idle => self.pause(actor, lasts_ms),
            _ => drop(self.pauses.planned.insert(actor, (moment, lasts_ms))),
        }
    }

    pub(super) fn pause(&mut self, actor: Actor, lasts_ms: u64) {
        self.story.tell(self.now, || {
            format!("* {actor} stands still for {lasts_ms} ms")
        });
        self.pauses.begun += 1;
        let number = self.pauses.begun;
        let pause = Pause {
            number,
            since: self.now,
            held: Vec::new(),
            asks: 0,
            unsent: Vec::new(),
            check: None,
            led: matches!(actor, Actor::Node(node) if self.raft.leader == Some(node)),
            owned: self.owned_by(actor),
        };
        self.pauses.standing.insert(actor, pause);
        self.at(lasts_ms, Event::Wake { actor, number });
    }

    /// The slots of a node by the log.
    fn owned_by(&self, actor: Actor) -> Vec<Slot> {
        let Actor::Node(number) = actor else {
            return Vec::new();
        };
        let id = self.nodes[number].id();
        let slots = self.truth.naive.slots.iter();
        let owned = slots.filter(|(_, (_, owner))| owner.is_some_and(|(node, _)| node == id));
        owned.map(|(slot, _)| *slot).collect()
    }

    /// Something is due at a process: `None` where that stands still, and will come to it when it wakes.
    pub(super) fn hold(&mut self, event: Event) -> Option<Event> {
        if self.pauses.standing.is_empty() {
            return Some(event);
        }
        let process = event.process();
        let Some(pause) = process.and_then(|actor| self.pauses.standing.get_mut(&actor)) else {
            return Some(event);
        };
        if matches!(event, Event::Ask { .. }) {
            pause.asks += 1;
            if pause.asks > ASKS_MAX {
                return None;
            }
        }
        pause.held.push(event);
        None
    }

    /// A process sends something: `None` where it stands still, or stops now.
    pub(super) fn hold_back(
        &mut self,
        from: Actor,
        (to, to_start): (Actor, u32),
        wire: Wire,
    ) -> Option<Wire> {
        if from != to
            && let Some(lasts_ms) = self.pauses.take_planned(from, Moment::Speaking)
        {
            self.pause(from, lasts_ms);
        }
        let Some(pause) = self.pauses.standing.get_mut(&from) else {
            return Some(wire);
        };
        pause.unsent.push(Unsent { to, to_start, wire });
        None
    }

    /// Whether an edge is to stop in its next check.
    pub(super) fn stops_in_check(&self, edge: usize) -> bool {
        let planned = self.pauses.planned.get(&Actor::Edge(edge));
        planned.is_some_and(|(moment, _)| *moment == Moment::Checking)
    }

    /// An edge stops in a check.
    pub(super) fn stop_in_check(&mut self, edge: usize, check: Check) {
        let edge = Actor::Edge(edge);
        if let Some(lasts_ms) = self.pauses.take_planned(edge, Moment::Checking) {
            self.pause(edge, lasts_ms);
        }
        if let Some(pause) = self.pauses.standing.get_mut(&edge) {
            pause.check = Some(check);
        }
    }

    /// A pause ends, if it still lasts.
    pub(super) fn wake(&mut self, actor: Actor, number: u64) {
        let pause = self.pauses.standing.get(&actor);
        if pause.is_some_and(|pause| pause.number == number) {
            self.go_on(actor);
        }
    }

    /// An edge's process is gone; what it had in its journal grew no older while it stood still.
    pub(super) fn end_pause_by_crash(&mut self, edge: usize) {
        let edge = Actor::Edge(edge);
        if let Some(since) = self.pauses.forget(edge) {
            self.truth.paused(edge, self.now - since);
        }
    }

    /// No process stands still any more, nor is to.
    pub(super) fn wake_all(&mut self) {
        self.pauses.planned.clear();
        let standing: Vec<Actor> = self.pauses.standing.keys().copied().collect();
        for actor in standing {
            self.go_on(actor);
        }
    }

    fn go_on(&mut self, actor: Actor) {
        let Some(pause) = self.pauses.standing.remove(&actor) else {
            return;
        };
        let lasted_ms = self.now - pause.since;
        self.story.tell(self.now, || format!("* {actor} goes on"));
        self.truth.paused(actor, lasted_ms);
        self.note_pause(actor, &pause, lasted_ms);
        for Unsent { to, to_start, wire } in pause.unsent {
            // It was meant for the process that ran then.
            if self.start_of(to) == Some(to_start) {
                self.send(actor, to, wire);
            }
        }
        if let (Actor::Edge(edge), Some(check)) = (actor, pause.check) {
            self.reach(Situation::CheckAcrossPause);
            self.begin_check(edge, check, pause.since);
            self.run_edge(edge);
        }
        // Timers and buffers are looked at in any order, each in its own.
        let timers_first = self.random.pauses.chance(500);
        let is_timer = |event: &Event| {
            !matches!(
                event,
                Event::TakeIn(_) | Event::Flow { .. } | Event::Ask { .. }
            )
        };
        let (first, then): (Vec<_>, Vec<_>) =
            (pause.held.into_iter()).partition(|event| is_timer(event) == timers_first);
        for event in first.into_iter().chain(then) {
            self.at(0, event);
        }
    }

    /// What came about while a process stood still.
    fn note_pause(&mut self, actor: Actor, pause: &Pause, lasted_ms: u64) {
        let owned = self.owned_by(actor);
        let leads = matches!(actor, Actor::Node(node) if self.raft.leader == Some(node));
        let is_edge = matches!(actor, Actor::Edge(_));
        let has_lost = pause.owned.iter().any(|slot| !owned.contains(slot));
        let outlived = is_edge && lasted_ms > IDLE_MS;
        let met = [
            (pause.led && !leads, Situation::LeaderDeposedInPause),
            (has_lost, Situation::IssuerDeposedInPause),
            (outlived, Situation::PausedBeyondContact),
            (!pause.unsent.is_empty(), Situation::SaidAfterPause),
        ];
        for (_, situation) in met.into_iter().filter(|(is_met, _)| *is_met) {
            self.reach(situation);
        }
    }
}
