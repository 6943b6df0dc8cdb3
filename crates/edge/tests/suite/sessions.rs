//! Tests of sessions, usage reports, the journal, lost connections and graceful shutdown.

use crate::world::{DEADLINE, World, allow, limit, open_session, ready, until};
use std::time::Duration;
use tollgate_core::base::ids::NodeId;
use tollgate_core::model::account::Per;
use tollgate_edge::{
    CheckRequest, Edge, EdgeConfig, EdgeError, JournalError, Reason, SessionState,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn use_is_settled_once_though_answers_are_lost_and_connections_cut() {
    let world = World::with_nodes(2);
    let key = world
        .state()
        .add_customer("acme", &[limit("daily", Per::Customer, 100_000)]);
    let edge = world.edge("e").await;
    world.state().lose_report_answers = true;
    allow(&edge, &key, 10).await;
    world
        .until("reported", |state| state.asked.reports > 0)
        .await;
    world.state().cut();
    until("connected again", || {
        edge.status().nodes.iter().all(|node| node.connected)
    })
    .await;
    allow(&edge, &key, 10).await;
    world
        .until("reported again", |state| state.asked.reports > 2)
        .await;
    world.state().lose_report_answers = false;
    let left = edge.close(DEADLINE).await;
    assert!(left.is_nothing(), "{left:?}");
    assert_eq!(world.state().settled_and_with_edges(), (20, 0));
    assert_eq!(world.state().used(), 20);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn held_units_are_spent_while_all_links_are_cut() {
    let world = World::with_nodes(1);
    let key = world
        .state()
        .add_customer("acme", &[limit("daily", Per::Customer, 100_000)]);
    let edge = world.edge("e").await;
    allow(&edge, &key, 40).await;
    let held = leased_ahead(&world, &edge, 40, 1).await;
    world.state().mute(NodeId(1));
    world.state().cut();
    until("cut", || {
        edge.status().nodes.iter().all(|node| !node.connected)
    })
    .await;
    for _ in 0..held {
        assert_eq!(edge.check(&CheckRequest::new(&key)).reason(), Reason::Ok);
    }
}

/// Waits until the edge has reported `used` units and holds `least` more, and returns how many. Its
/// status alone may be from before the last check, so it has to agree with the ledger.
async fn leased_ahead(world: &World, edge: &Edge, used: u64, least: u64) -> u64 {
    let mut held = 0;
    until("asked ahead", || {
        held = edge.status().held;
        held >= least && world.state().settled_and_with_edges() == (used, held)
    })
    .await;
    held
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_with_a_journal_goes_on_with_the_session_and_bills_what_it_had_written() {
    let world = World::with_nodes(1);
    let key = world
        .state()
        .add_customer("acme", &[limit("daily", Per::Customer, 100_000)]);
    let config = world.config_with_journal("e");
    let first = ready(config.clone()).await;
    let (session, boot) = open_session(&first);
    world.state().lose_report_answers = true;
    allow(&first, &key, 7).await;
    world.until("reported", |state| state.used() == 7).await;
    // As after a crash: nothing is closed, the unacknowledged report is in the journal only.
    drop(first);
    world.state().lose_report_answers = false;
    let lock = std::fs::File::open(world.home.path().join("journal.lock")).unwrap();
    until("the journal is unlocked", || lock.try_lock().is_ok()).await;
    drop(lock);
    let second = Edge::connect(config.clone()).await.unwrap();
    assert!(second.ready(DEADLINE).await, "{:?}", second.status());
    let (again, later) = open_session(&second);
    assert_eq!(session, again);
    assert!(later > boot);
    allow(&second, &key, 3).await;
    let left = second.close(DEADLINE).await;
    assert!(left.is_nothing(), "{left:?}");
    assert_eq!(world.state().used(), 10);
    let (settled, _, excess) = world.state().sums();
    assert_eq!((settled, excess), (10, 0));
    let third = ready(config).await;
    let (new, _) = open_session(&third);
    assert!(new > session, "a closed session is not gone on with");
}

/// Checks until one is refused; answers how many were allowed.
async fn use_up(edge: &Edge, credential: &str) -> u64 {
    let mut allowed = 0;
    while edge
        .check_or_wait(&CheckRequest::new(credential))
        .await
        .is_allowed()
    {
        allowed += 1;
    }
    allowed
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_whose_journal_is_lost_is_another_boot_and_spends_nothing_twice() {
    let world = World::with_nodes(1);
    let key = world
        .state()
        .add_customer("acme", &[limit("daily", Per::Customer, 500)]);
    let mut config = world.config_with_journal("e");
    let first = ready(config.clone()).await;
    let (_, boot) = open_session(&first);
    allow(&first, &key, 300).await;
    world.until("reported", |state| state.used() == 300).await;
    // Killed, and the volume with the journal is gone.
    drop(first);
    config.journal = Some(world.home.path().join("another volume"));
    let second = ready(config).await;
    let (_, later) = open_session(&second);
    assert!(later > boot, "boot {boot} came back as {later}");
    let allowed = use_up(&second, &key).await;
    assert!(300 + allowed <= 500, "{allowed} after 300 of 500");
    assert!(second.close(DEADLINE).await.is_nothing());
    assert_eq!(world.state().used(), 300 + allowed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_edges_of_one_identity_with_new_journals_are_two_sessions() {
    let world = World::with_nodes(1);
    let key = world
        .state()
        .add_customer("acme", &[limit("daily", Per::Customer, 500)]);
    let mut config = world.config("e");
    config.journal = Some(world.home.path().join("one"));
    let one = ready(config.clone()).await;
    config.journal = Some(world.home.path().join("other"));
    let other = ready(config).await;
    assert_ne!(open_session(&one).0, open_session(&other).0);
    let allowed = use_up(&one, &key).await + use_up(&other, &key).await;
    assert!(allowed <= 500, "{allowed} of 500");
    assert!(one.close(DEADLINE).await.is_nothing());
    assert!(other.close(DEADLINE).await.is_nothing());
    assert_eq!(world.state().used(), allowed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_whose_number_was_damaged_in_the_journal_is_not_numbered_alike() {
    let world = World::with_nodes(1);
    let mut config = world.config_with_journal("e");
    let first = ready(config.clone()).await;
    // As the first moments of a crashed start leave it, but for the last record: it is damaged, so
    // it is cut off.
    let (copy, journal) = (
        world.home.path().join("damaged"),
        std::fs::read(world.journal()).unwrap(),
    );
    let mut reader = tollgate_wire::record::RecordReader::new(&journal[..]);
    // Its head and the number of its start.
    for _ in 0..2 {
        reader.next_record().unwrap().unwrap();
    }
    let mut cut = journal[..usize::try_from(reader.offset()).unwrap()].to_vec();
    *cut.last_mut().unwrap() ^= 1;
    std::fs::write(&copy, cut).unwrap();
    config.journal = Some(copy);
    let second = ready(config).await;
    assert_ne!(open_session(&first).1, open_session(&second).1);
}

/// Units that a crash at this moment would find in the last checkpoint, in a copy of the journal.
fn checkpointed(world: &World, copy: &std::path::Path) -> u64 {
    std::fs::copy(world.journal(), copy).unwrap();
    let journal = tollgate_edge::internals::Journal::open(
        copy,
        &crate::world::name("c"),
        &crate::world::name("e"),
    );
    let checkpoint = journal.unwrap().kept().checkpoint.clone();
    let spent = checkpoint.map(|kept| kept.spent).unwrap_or_default();
    spent.iter().map(|line| line.leased).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn use_is_written_down_while_a_session_is_being_opened_again() {
    let world = World::with_nodes(1);
    let key = world
        .state()
        .add_customer("acme", &[limit("daily", Per::Customer, 100_000)]);
    let config = world.config_with_journal("e");
    let edge = ready(config.clone()).await;
    allow(&edge, &key, 40).await;
    leased_ahead(&world, &edge, 40, 12).await;
    let (session, _) = open_session(&edge);
    world.state().refuse_sessions = true;
    world.state().fence(session);
    // Use that is reported tells it.
    for _ in 0..2 {
        assert!(edge.check(&CheckRequest::new(&key)).is_allowed());
        until("opening", || edge.status().session == SessionState::Opening).await;
    }
    let before = edge.status().held;
    assert!(before >= 10, "{before}");
    for _ in 0..10 {
        assert!(edge.check(&CheckRequest::new(&key)).is_allowed());
    }
    let crashed = world.home.path().join("crashed");
    until("written", || checkpointed(&world, &crashed) >= 10).await;
    world.state().refuse_sessions = false;
    let left = edge.close(DEADLINE).await;
    assert!(left.is_nothing(), "{left:?}");
    assert_eq!(world.state().used(), 52);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn use_written_after_a_session_was_lost_is_reported_in_the_next_one() {
    use tollgate_core::base::ids::{Nonce, Seq};
    use tollgate_core::protocol::command::SpentLine;
    use tollgate_edge::internals::{Journal, JournalEntry};
    let world = World::with_nodes(1);
    world
        .state()
        .add_customer("acme", &[limit("daily", Per::Customer, 100)]);
    let account = "live/acme/-/customer/daily/open";
    let line = SpentLine {
        account: tollgate_core::model::account::AccountId::parse(account).unwrap(),
        leased: 0,
        unleased: 9,
    };
    // As a crash leaves it that comes before the new session is open.
    let name = crate::world::name;
    let mut journal = Journal::open(&world.journal(), &name("c"), &name("e")).unwrap();
    let checkpoint = JournalEntry::Checkpoint {
        seq: Seq(7),
        part: 0,
        parts: 1,
        spent: vec![line],
        usage: Vec::new(),
    };
    journal
        .append(&[JournalEntry::Start(Nonce(3)), checkpoint])
        .unwrap();
    drop(journal);
    let config = world.config_with_journal("e");
    let edge = ready(config).await;
    world.until("settled", |state| state.sums().0 == 9).await;
    let left = edge.close(DEADLINE).await;
    assert!(left.is_nothing(), "{left:?}");
}

/// An edge that reports nothing while a test lasts, so that only its journal has the use; its
/// configuration; and a key.
async fn only_journalling(world: &World) -> (Edge, EdgeConfig, String) {
    let daily = limit("daily", Per::Customer, 100_000);
    let key = world.state().add_customer("acme", &[daily]);
    let mut config = world.config_with_journal("e");
    config.report_spacing = Duration::from_secs(30);
    (ready(config.clone()).await, config, key)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_checkpoint_of_a_crashed_edge_becomes_its_next_report() {
    let world = World::with_nodes(1);
    let (first, mut config, key) = only_journalling(&world).await;
    allow(&first, &key, 6).await;
    let crashed = world.home.path().join("crashed");
    until("checkpoint", || checkpointed(&world, &crashed) == 6).await;
    assert_eq!(world.state().asked.reports, 0);
    // The process is gone with all it had in memory; its disk is what was copied.
    drop(first);
    config.journal = Some(crashed);
    config.report_spacing = Duration::from_millis(100);
    let second = ready(config).await;
    world.until("settled", |state| state.used() == 6).await;
    assert!(second.close(DEADLINE).await.reports == 0);
    assert_eq!(world.state().sums().0, 6);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_with_a_journal_has_none_of_the_units_of_the_boot_before() {
    let world = World::with_nodes(2);
    world.state().spread(&[NodeId(1)]);
    let (first, mut config, key) = only_journalling(&world).await;
    let (session, _) = open_session(&first);
    allow(&first, &key, 40).await;
    until("asked ahead", || first.status().held >= 20).await;
    allow(&first, &key, 1).await;
    let crashed = world.home.path().join("crashed");
    until("checkpoint", || checkpointed(&world, &crashed) == 41).await;
    // Spent after the last thing that its disk knows of.
    allow(&first, &key, 10).await;
    drop(first);
    // Nothing can be had from here on: the quota is what was used, and the next issuer has no pool.
    let used_up = [limit("daily", Per::Customer, 51)];
    world.state().set_limits("acme", &used_up);
    world.state().spread(&[NodeId(2)]);
    config.journal = Some(crashed);
    let second = ready(config).await;
    assert_eq!(open_session(&second).0, session);
    assert_eq!(use_up(&second, &key).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fenced_edge_without_a_journal_stops_and_says_why() {
    let world = World::with_nodes(1);
    let key = world
        .state()
        .add_customer("acme", &[limit("daily", Per::Customer, 1000)]);
    let edge = world.edge("e").await;
    allow(&edge, &key, 1).await;
    let (session, _) = open_session(&edge);
    world.state().fence(session);
    let why = tokio::time::timeout(DEADLINE, edge.failed()).await.unwrap();
    assert_eq!(edge.status().session, SessionState::Failed(why.clone()));
    assert!(
        why.starts_with("fenced: another process opened session"),
        "{why}"
    );
    assert_eq!(
        edge.check(&CheckRequest::new(&key)).reason(),
        Reason::Unavailable
    );
    assert!(!edge.status().ready);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fenced_edge_with_its_journal_opens_again_and_keeps_its_cells() {
    let world = World::with_nodes(1);
    let key = world
        .state()
        .add_customer("acme", &[limit("daily", Per::Customer, 1000)]);
    let config = world.config_with_journal("e");
    let edge = ready(config).await;
    allow(&edge, &key, 5).await;
    let (session, boot) = open_session(&edge);
    world.state().fence(session);
    allow(&edge, &key, 5).await;
    until(
        "opened again",
        || matches!(edge.status().session, SessionState::Open { boot: later, .. } if later > boot),
    )
    .await;
    allow(&edge, &key, 5).await;
    let left = edge.close(DEADLINE).await;
    assert!(left.is_nothing(), "{left:?}");
    // What was on its way to the fenced boot stays out, with nobody.
    let (settled, _, excess) = world.state().sums();
    assert_eq!((settled, excess), (15, 0));
    assert_eq!(world.state().used(), 15);
}

#[tokio::test]
async fn an_edge_does_not_start_with_a_journal_that_it_cannot_write() {
    use tollgate_edge::internals::{Journal, JournalEntry};
    let (world, name) = (World::with_nodes(1), crate::world::name);
    // The journal is so long that every write compacts it, and a directory is in the way of that.
    std::fs::create_dir(world.home.path().join("journal.new")).unwrap();
    let mut journal = Journal::open(&world.journal(), &name("c"), &name("e")).unwrap();
    let long = JournalEntry::Head {
        cluster: name(&"c".repeat(64)),
        identity: name(&"e".repeat(64)),
    };
    journal.append(&vec![long; 10_000]).unwrap_err();
    drop(journal);
    let error = Edge::connect(world.config_with_journal("e")).await.err();
    assert!(
        matches!(error, Some(EdgeError::Journal(JournalError::Io { .. }))),
        "{error:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_of_another_cluster_and_a_wrong_node_are_told_so() {
    let world = World::with_nodes(2);
    let mut config = world.config("e");
    config.cluster = crate::world::name("other");
    let error = Edge::connect(config).await.err().unwrap().to_string();
    assert!(
        error.contains("`cluster` is `other`, but the certificate is for"),
        "{error}"
    );
    let mut config = world.config("e");
    config.nodes[0].address = config.nodes[1].address.clone();
    let edge = Edge::connect(config).await.unwrap();
    until("told", || edge.status().nodes[0].last_error.is_some()).await;
    let error = edge.status().nodes[0].last_error.clone().unwrap();
    assert!(error.contains("node-1.c.tollgate"), "{error}");
}
