//! Seats at two edges, with the catalog that the guide shows.

use super::setup::Setup;
use crate::process::{Exit, post, run, until};
use crate::repeats::when_available;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::sync::Barrier;

const GUIDE: &str = include_str!("../../../../docs/guides/seats.md");

/// True if the edge admits the user, and false if it refuses the user a seat.
fn is_seated(edge: SocketAddr, credential: &str, user: &str) -> bool {
    let body = json!({ "credential": credential, "user": user }).to_string();
    let answer: Value = when_available("a decision about a seat", || {
        serde_json::from_str(&post(&edge, "/v1/check", &body).unwrap().1).unwrap()
    });
    match answer["reason"].as_str() {
        Some("ok") => true,
        Some("seat_limit") => false,
        _ => panic!("{answer}"),
    }
}

#[test]
fn two_edges_race_for_the_last_seats_and_follow_every_change() {
    let setup = Setup::start();
    let edges = [setup.http, setup.second_http];
    let tollgate = |line: &str| run(setup.dir(), &line.split(' ').collect::<Vec<_>>(), &[]);
    let admin = |line: &str| setup.admin(&line.split(' ').collect::<Vec<_>>());
    let apply = |catalog: &str| {
        fs::write(setup.dir().join("seats.toml"), catalog).unwrap();
        admin("apply -f seats.toml --reason seats");
    };
    let listed = |license: &str| -> BTreeSet<String> {
        let seats = admin(&format!("seat list --license {license}"));
        let seats = seats.as_array().unwrap().iter();
        seats
            .map(|seat| seat["user"].as_str().unwrap().to_owned())
            .collect()
    };
    let catalog = GUIDE.split("```toml\n").nth(1).unwrap();
    let catalog = catalog.split("```").next().unwrap();
    apply(catalog);
    let (_, key) = setup.key("acme-team");
    let everywhere = |user: &str, expected: bool| {
        for edge in edges {
            until("the edge to follow", || {
                (is_seated(edge, &key, user) == expected).then_some(())
            });
        }
    };

    // Two of the five seats are taken before twenty users ask for the other three.
    admin("seat assign boss --license acme-team --reason owner");
    everywhere("auth0|anna", true);
    let before = listed("acme-team");
    let start = Barrier::new(20);
    let winners: BTreeSet<String> = std::thread::scope(|scope| {
        let (start, key) = (&start, &key);
        let race = |number: usize| {
            scope.spawn(move || {
                let user = format!("user{number}");
                start.wait();
                is_seated(edges[number % 2], key, &user).then_some(user)
            })
        };
        let racers: Vec<_> = (0..20).map(race).collect();
        racers
            .into_iter()
            .filter_map(|racer| racer.join().unwrap())
            .collect()
    });
    assert_eq!(winners.len(), 3, "{winners:?}");
    assert_eq!(listed("acme-team"), &before | &winners);
    winners.iter().for_each(|user| everywhere(user, true));
    assert!(tollgate("seat list").out().contains("5 of 5"));

    tollgate("seat assign late --license acme-team --reason x").fails(Exit::Usage, &["all 5"]);
    tollgate("seat assign late --license large --reason x").fails(Exit::Usage, &["`seats`"]);
    tollgate("seat release late --license acme-team --reason x").fails(Exit::NotFound, &["late"]);
    let hashed = before
        .iter()
        .find(|user| user.starts_with("sha256:"))
        .unwrap();
    admin(&format!(
        "seat release {hashed} --license acme-team --reason left"
    ));
    everywhere("late", true);
    everywhere("auth0|anna", false);
    assert!(
        tollgate("audit list")
            .out()
            .contains("seat/acme-team/live/boss")
    );

    let lowered = catalog.replace("seats = 5", "seats = 1");
    apply(&lowered);
    everywhere("late", false);
    everywhere("boss", true);

    // The floating license has two seats, and frees them by itself.
    let (_, floating) = setup.key("globex-desk");
    let seated = ["a", "b", "c"].map(|user| is_seated(edges[0], &floating, user));
    assert_eq!(seated, [true, true, false]);
    apply(&lowered.replace("\"30m\"", "\"3s\""));
    until("idle seats to be freed", || {
        listed("globex-desk").is_empty().then_some(())
    });
    until("the freed seat", || {
        is_seated(edges[1], &floating, "c").then_some(())
    });
}
