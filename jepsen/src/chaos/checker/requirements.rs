//! Judges the promises that only scenarios test, most of which concern times.

use super::super::catalog::{CONTESTED, HOT, KEYLESS, SLOW, UNKNOWN};
use super::super::evidence::{Evidence, OTHER, Outcome, Request, Requirement, Sample, Timed};
use super::super::schedule::EDGES;
use super::accounts::Run;
use super::{changes, usable};
use tollgate::chaos::report::Property;

/// What is timed, its promise, and the longest median and the longest single time in milliseconds.
const TIMES: [(Timed, &str, u64, u64); 6] = [
    (Timed::Service, "Service returns within 5 s", 5_000, 5_000),
    (
        Timed::LeaderTakeover,
        "Leases resume 1 s after the leader's death in the median, and 2 s at worst",
        1_000,
        2_000,
    ),
    (
        Timed::IssuerTakeover,
        "Leases resume 1 s after an issuer's death in the median, and 2 s at worst",
        1_000,
        2_000,
    ),
    (
        Timed::Election,
        "A majority elects a leader within 5 s",
        5_000,
        5_000,
    ),
    (
        Timed::CatchUp,
        "A node that returns catches up within 5 s",
        5_000,
        5_000,
    ),
    (
        Timed::Shutdown,
        "A process exits within 20 s of SIGTERM",
        20_000,
        20_000,
    ),
];

/// A check that is pending while one client gets this many answers in a row has waited for the
/// network. They take 300 ms, or longer on a busy machine, and an edge waits up to 2 s for a node.
const OVERTAKEN_MIN: usize = 100;

/// An edge rewrites its journal only when it is longer than this.
const JOURNAL_KIB: u64 = 1_024;

pub(super) fn judge(run: &Run<'_>, requirement: &Requirement) -> Vec<Property> {
    let (from_us, _) = faulty(run.evidence);
    let since_faults = |request: &&Request| request.answered_us >= from_us;
    let is_admitted = |outcome| outcome == Outcome::Ok;
    let of = |customer: &str| run.requests_of(customer).iter().copied();
    vec![match requirement {
        Requirement::Promptness => {
            let times = TIMES
                .into_iter()
                .filter_map(|bounds| is_quick(run.evidence, bounds));
            let answers = [
                changes::revocations_are_pushed(run),
                usable::refused_is_used_up(run),
            ];
            return times.chain(answers).collect();
        }
        Requirement::HeldUnitsServe(customer) => all_get(
            run,
            "No check of held units is refused or left without an answer",
            of(customer),
            is_admitted,
        ),
        Requirement::NothingFails => {
            let (requests, words) = match run.evidence.faults.is_empty() {
                true => (run.requests.iter().collect(), "No request fails"),
                false => (
                    Vec::from_iter(run.requests.iter().filter(since_faults)),
                    "No request fails during the procedure or after it",
                ),
            };
            all_get(run, words, requests.into_iter(), |outcome| match outcome {
                Outcome::Refused(reason) => reason != "unavailable" && reason != OTHER,
                other => other == Outcome::Ok,
            })
        }
        Requirement::NewUsersPass => all_get(
            run,
            "No new user of a slow rate is refused",
            of(SLOW).filter(since_faults),
            is_admitted,
        ),
        Requirement::UnknownKeysFail => {
            all_get(run, "No unknown key is admitted", of(UNKNOWN), |outcome| {
                outcome != Outcome::Ok
            })
        }
        Requirement::QuotasAreUsable => usable::used_before_refused(run),
        Requirement::CrossesMidnight => crosses_midnight(run),
        Requirement::CutsGoUnnoticed => cuts_go_unnoticed(run),
        Requirement::LeaderStays => leader_stays(run.evidence),
        Requirement::RateIsUsed => rate_is_used(run),
        Requirement::MemoryIsBounded => memory_is_bounded(&run.evidence.samples),
    }]
}

/// The beginning of the first fault and the end of the last.
fn faulty(evidence: &Evidence) -> (u64, u64) {
    let from_us = evidence.faults.iter().map(|fault| fault.from_us).min();
    let to_us = evidence.faults.iter().map(|fault| fault.to_us).max();
    (from_us.unwrap_or(u64::MAX), to_us.unwrap_or(0))
}

fn is_quick(evidence: &Evidence, bounds: (Timed, &str, u64, u64)) -> Option<Property> {
    let (what, name, median_ms_max, worst_ms_max) = bounds;
    let times = evidence.timings.iter().filter(|timing| timing.0 == what);
    let mut times: Vec<u64> = times.map(|timing| timing.1.div_ceil(1_000)).collect();
    times.sort_unstable();
    let (median, worst, count) = (*times.get(times.len() / 2)?, *times.last()?, times.len());
    let words = format!("Of {count} times, the median was {median} ms and the worst {worst} ms.");
    let mut it = Property::new(name, &words);
    if median > median_ms_max || worst > worst_ms_max {
        it.violate(None, words);
    }
    Some(it)
}

/// Requires that there are such requests, and that each has an expected outcome.
fn all_get<'a>(
    run: &Run<'_>,
    name: &str,
    requests: impl Iterator<Item = &'a Request>,
    is_expected: fn(Outcome) -> bool,
) -> Property {
    let (mut it, mut count, mut longest_ms) = (Property::new(name, ""), 0, 0);
    for request in requests {
        let took_ms = request.answered_us.saturating_sub(request.sent_us) / 1_000;
        (count, longest_ms) = (count + 1, took_ms.max(longest_ms));
        if !is_expected(request.outcome) {
            let (customer, edge) = (&run.evidence.catalog.owner(request.key).id, request.edge);
            let words = format!(
                "{customer} got {:?} from edge-{edge} after {took_ms} ms",
                request.outcome
            );
            it.violate(Some(request.sent_us / 1_000), words);
        }
    }
    let wrong = it.violation_count;
    it.measured =
        format!("{wrong} of {count} requests went wrong. The longest took {longest_ms} ms.");
    if count == 0 {
        it.untested("there was no such request");
    }
    it
}

/// The checks of quotas and of billing judge both days. This one shows that they had something to
/// judge.
fn crosses_midnight(run: &Run<'_>) -> Property {
    let days = run.accounts.iter().filter(|it| it.day.is_some());
    let units: Vec<u64> = days.map(|account| account.total.admitted).collect();
    let words = format!("The two days certainly admitted {units:?} units.");
    let mut it = Property::new("A daily quota is used before and after midnight", &words);
    if units.is_empty() || units.contains(&0) {
        it.untested(words);
    }
    it
}

/// A threshold for latency would fail on a busy machine. Instead, one client at each edge keeps
/// sending requests without a key, which need no node, and none may overtake a check for long.
fn cuts_go_unnoticed(run: &Run<'_>) -> Property {
    let mut it = Property::new(
        "Checks of held units do not wait while all links are cut",
        "",
    );
    let (mut checks, mut most_overtaken) = (0, 0);
    let mut blind = run.evidence.faults.is_empty();
    for edge in 1..=EDGES {
        let at_edge = |customer| {
            run.requests_of(customer)
                .iter()
                .filter(move |it| it.edge == edge)
        };
        let is_answered = |it: &&&Request| matches!(it.outcome, Outcome::Refused(_));
        let keyless: Vec<_> = at_edge(KEYLESS).filter(is_answered).collect();
        // One client sent them one after the other, so both their times are in order.
        let answered = |from_us: u64, to_us: u64| {
            let past = keyless.partition_point(|it| it.answered_us <= to_us);
            past.saturating_sub(keyless.partition_point(|it| it.sent_us < from_us))
        };
        let name = format!("edge-{edge}");
        for cut in run
            .evidence
            .faults
            .iter()
            .filter(|fault| fault.victims.contains(&name))
        {
            let before = checks;
            for check in at_edge(HOT).filter(|it| (cut.from_us..=cut.to_us).contains(&it.sent_us)) {
                let overtaken = answered(check.sent_us, check.answered_us);
                (checks, most_overtaken) = (checks + 1, overtaken.max(most_overtaken));
                if overtaken >= OVERTAKEN_MIN {
                    let words =
                        format!("{name} answered {overtaken} other requests while a check waited");
                    it.violate(Some(check.sent_us / 1_000), words);
                }
            }
            blind |= checks == before || answered(cut.from_us, cut.to_us) < OVERTAKEN_MIN;
        }
    }
    it.measured =
        format!("None of {checks} checks was overtaken by more than {most_overtaken} requests.");
    if blind {
        it.untested("an edge answered too few requests during a cut: all of them wait, or the machine is too slow");
    }
    it
}

/// A new leader needs a new term, so it is enough that no node reports one.
fn leader_stays(evidence: &Evidence) -> Property {
    let words = format!("A follower returned {} times.", evidence.faults.len());
    let mut it = Property::new("An isolated follower that returns deposes nobody", words);
    for (term, seen_us) in evidence
        .terms
        .iter()
        .filter(|it| *it.1 > faulty(evidence).0)
    {
        it.violate(Some(seen_us / 1_000), format!("term {term} began"));
    }
    it
}

fn rate_is_used(run: &Run<'_>) -> Property {
    let (from_us, to_us) = faulty(run.evidence);
    let catalog = &run.evidence.catalog;
    let rate = catalog
        .key_of(CONTESTED)
        .and_then(|key| catalog.owner(key).rate);
    let allowed =
        rate.map_or(0, |it| it.per_hour / 3_600) * to_us.saturating_sub(from_us) / 1_000_000;
    let during = run
        .requests_of(CONTESTED)
        .iter()
        .filter(|it| it.sent_us >= from_us && it.answered_us <= to_us);
    let admitted: u64 = during
        .filter(|it| it.outcome == Outcome::Ok)
        .map(|it| it.units(0))
        .sum();
    let used = admitted * 1_000 / allowed.max(1);
    let words = format!(
        "{admitted} of {allowed} units were admitted, which is {}.{}%.",
        used / 10,
        used % 10
    );
    let mut it = Property::new("92% of a contested rate is used", &words);
    if used < 920 {
        it.violate(None, words);
    }
    it
}

/// Sizes depend on the machine, so the peak of the second half is compared with that of the first.
/// It may be 5% higher, because allocators do not give memory back at once.
fn memory_is_bounded(samples: &[Sample]) -> Property {
    let mut it = Property::new("An edge without a cluster stops growing", "");
    let mut measured = Vec::new();
    for edge in 1..=EDGES {
        let own: Vec<&Sample> = samples
            .iter()
            .filter(|sample| sample.edge == edge)
            .collect();
        let (first, second) = own.split_at(own.len() / 2);
        let peaks = |size: fn(&Sample) -> u64| {
            [first, second].map(|half| half.iter().map(|it| size(it)).max())
        };
        for (what, least, peaks) in [
            ("memory", 0, peaks(|it| it.memory_kib)),
            ("journal", JOURNAL_KIB, peaks(|it| it.journal_kib)),
        ] {
            let [Some(before), Some(after)] = peaks else {
                it.untested(format!("edge-{edge} was not measured in both halves"));
                return it;
            };
            let words = format!(
                "The {what} of edge-{edge} took up to {before} KiB, and later {after} KiB."
            );
            if after * 100 > before.max(least) * 105 {
                it.violate(None, &words);
            }
            measured.push(words);
        }
    }
    it.measured = measured.join(" ");
    it
}
