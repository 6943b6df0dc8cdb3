//! The schedules that are drawn from a seed, and the command that prints one.

use clap::ValueEnum;
use std::process::Command;
use std::time::Duration;
use tollgate_jepsen::chaos::schedule::{Episode, Fault, Kind, Target};
use tollgate_jepsen::chaos::{campaign, scenarios};

const HOUR: Duration = Duration::from_secs(3_600);

fn generate(seed: u64, nodes: u64, duration: Duration, kinds: &[Kind]) -> Vec<Episode> {
    campaign::generate(seed, nodes, duration, kinds).episodes
}

fn hour(seed: u64) -> Vec<Episode> {
    generate(seed, 3, HOUR, Kind::value_variants())
}

#[test]
fn a_seed_fixes_the_schedule_in_whatever_order_the_faults_are_named() {
    assert_eq!(hour(7), hour(7));
    assert_ne!(hour(7), hour(8));
    assert_eq!(
        generate(7, 5, HOUR, &[Kind::Pause, Kind::Kill, Kind::Pause]),
        generate(7, 5, HOUR, &[Kind::Kill, Kind::Pause])
    );
}

#[test]
fn even_a_short_campaign_has_every_fault_and_begins_with_the_upgrade() {
    for seed in 0..100 {
        let episodes = generate(seed, 5, Duration::ZERO, Kind::value_variants());
        let mut main: Vec<Kind> = episodes.iter().map(|e| e.steps[0].fault.kind()).collect();
        assert_eq!(main[0], Kind::Upgrade);
        main.sort_unstable();
        assert_eq!(main, Kind::value_variants());
    }
}

#[test]
fn only_the_named_faults_happen() {
    assert_eq!(generate(1, 3, HOUR, &[]), []);
    let named = [Kind::Clock, Kind::Restore];
    let episodes = generate(1, 3, HOUR, &named);
    let mut steps = episodes.iter().flat_map(|episode| &episode.steps);
    assert!(steps.all(|step| named.contains(&step.fault.kind())));
}

#[test]
fn faults_overlap_within_the_assumptions_and_fill_the_hour() {
    for seed in 0..100 {
        let episodes = hour(seed);
        assert!(episodes.iter().filter(|e| e.steps.len() > 1).count() > 20);
        assert!((3_400..3_600).contains(&episodes.last().unwrap().at_s));
        for Episode { steps, .. } in &episodes {
            let count = |is: fn(Kind) -> bool| steps.iter().filter(|s| is(s.fault.kind())).count();
            assert!(count(Kind::is_procedure) + count(|kind| kind == Kind::Clock) <= 1);
            assert!(steps.iter().all(|step| step.after_ms < steps[0].lasts_ms));
        }
    }
}

#[test]
fn a_run_has_its_kills_and_one_deck_has_every_kind_of_round() {
    let rounds = |seed, kills| scenarios::kills_and_cuts(seed, kills).episodes;
    assert_ne!(rounds(7, 50), rounds(8, 50));
    assert!(rounds(7, 100).starts_with(&rounds(7, 50)));
    let kills = |round: &Episode| round.steps.iter().map(|it| it.fault.kills()).sum::<u64>();
    assert!((50..53).contains(&rounds(7, 50).iter().map(kills).sum::<u64>()));
    let deck = rounds(3, 20);
    assert!(deck.iter().any(|round| kills(round) == 3));
    let has = |is: &dyn Fn(Fault) -> bool| deck.iter().any(|round| is(round.steps[0].fault));
    for target in [Target::Leader, Target::Follower(0), Target::Issuer] {
        assert!(has(&|fault| fault == Fault::Kill(target)));
    }
    assert!(has(&|fault| matches!(fault, Fault::KillLeaderTwice { .. })));
    assert!(has(&|fault| matches!(fault, Fault::OneLink { .. })));
    assert!(has(&|fault| fault.kind() == Kind::Partition));
}

#[test]
fn the_command_prints_the_schedule_and_names_a_wrong_option() {
    let run = |args: &str| {
        let mut chaos = Command::new(env!("CARGO_BIN_EXE_chaos"));
        chaos
            .args(["campaign", "--dry-run"])
            .args(args.split(' '))
            .output()
            .unwrap()
    };
    let printed = run("--seed 7 --nodes 3 --duration 1h --faults all").stdout;
    let expected: String = hour(7).iter().map(Episode::to_string).collect();
    assert_eq!(String::from_utf8(printed).unwrap(), expected);
    for (args, words) in [
        ("--faults kill,flood", "`flood` is not a fault"),
        ("--nodes 4", "expected 3 or 5"),
        ("--duration 13h", "expected at most 12h"),
    ] {
        let output = run(args);
        assert_eq!(output.status.code(), Some(2));
        assert!(String::from_utf8(output.stderr).unwrap().contains(words));
    }
}
