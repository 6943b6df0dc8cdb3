//! Tests an edge that learns of a slot move while it still waits for an answer from the previous
//! issuer.

use crate::shares::cell::PlainCell;
use crate::shares::clock::SECOND;
use crate::shares::figures::world;
use crate::shares::world::{RATE, World, slot};
use tollgate_core::base::ids::{ContactNo, Epoch};
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::AccountId;
use tollgate_core::model::share::CONTACT_TTL_MS;
use tollgate_core::protocol::message::{Route, Standing};
use tollgate_core::shares::sharer::{AskEnd, SharerOutput};

/// The only edge holds a share, has asked for more, and hears that the slot is the second node's.
/// Answers its time.
fn moving() -> (World, Mono) {
    let mut world = world(0, (100, 100), &[10]);
    world.run(world.now + SECOND / 2);
    let route = Route {
        epoch: Epoch(world.ledger.route(slot()).epoch.0 + 1),
        owner: Some((world.nodes[1].id, world.nodes[1].boot)),
        slot: slot(),
    };
    let (rate, edge) = (AccountId::parse(RATE).unwrap(), &mut world.edges[0]);
    let now = edge.clock.read(world.now);
    edge.sharer.handle_want(now, &rate, 99);
    while edge.sharer.poll(now).is_some() {}
    let index = world.ledger.routes_index() + 1;
    edge.sharer.handle_routes(now, index, &[route]);
    (world, now)
}

#[test]
fn a_keepalive_that_knows_of_the_move_extends_nothing_meanwhile() {
    let extends = [0, 1].map(|moves_known| {
        let (mut world, now) = moving();
        let (node, edge) = (&world.nodes[0], &mut world.edges[0]);
        let standing = Standing {
            boot: edge.boot,
            sent_mark: now.0,
            contact: ContactNo(1),
            received_mark: node.clock.read(world.now).0,
            confirmed: true,
            routes_index: world.ledger.routes_index() + moves_known,
        };
        edge.sharer
            .handle_standing(now, (node.id, node.boot), &standing);
        !edge.rate.valid(now.plus_ms(CONTACT_TTL_MS - 1)).is_none()
    });
    assert_eq!(extends, [true, false]);
}

#[test]
fn checks_that_come_meanwhile_say_nothing_to_the_former_issuer_and_ask_the_next() {
    let (mut world, now) = moving();
    let (rate, sharer) = (AccountId::parse(RATE).unwrap(), &mut world.edges[0].sharer);
    sharer.handle_want(now, &rate, 99);
    let other = AccountId::parse("live/acme/l/license/rate/open").unwrap();
    sharer.open(now, &other, PlainCell::new(now, true));
    sharer.handle_lack(now, &other, 1);
    assert_eq!(sharer.poll(now.plus_ms(49)), None);
    let (mut ends, mut told) = (Vec::new(), false);
    while let Some(output) = sharer.poll(now.plus_ms(50)) {
        match output {
            SharerOutput::Asked { end, .. } => ends.push(end),
            SharerOutput::Demand { to, demand } => {
                assert_eq!(to, world.nodes[1].id);
                told |= demand.slots[0]
                    .lines
                    .iter()
                    .any(|line| line.account == other);
            }
            SharerOutput::Fenced => panic!("nobody else starts this edge"),
        }
    }
    assert_eq!(
        (ends, told),
        (vec![AskEnd::Unanswered, AskEnd::LookAgain], true)
    );
}
