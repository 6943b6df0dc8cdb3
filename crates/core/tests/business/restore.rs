//! Tests the state with which a restored cluster begins, and what it tells edges about their
//! earlier sessions.

use std::collections::{BTreeMap, BTreeSet};
use tollgate_core::base::ids::{Boot, Incarnation, NodeId, Nonce, Seq, SessionId};
use tollgate_core::base::time::LedgerTime;
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::tables::sessions::SESSION_RETENTION_MS;
use tollgate_core::model::account::Name;
use tollgate_core::protocol::command::{
    Command, Entry, OpenSession, OpenSessionReply, Reply, Report,
};

const BACKUP_TIME: LedgerTime = LedgerTime(1_800_000_000_000);

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn tell(ledger: &mut Ledger, time: LedgerTime, command: Command) -> Reply {
    let commands = vec![command];
    (ledger.apply(ledger.index() + 1, &Entry { time, commands })).remove(0)
}

/// Opens a session for the edge `a`, and applies some reports of it.
fn session_with(ledger: &mut Ledger, reports: u64) -> SessionId {
    let open = Command::OpenSession(OpenSession {
        session: None,
        nonce: Nonce(ledger.index() + 1),
        identity: name("a"),
        incarnation: ledger.incarnation(),
    });
    let reply = tell(ledger, BACKUP_TIME, open);
    let Reply::OpenSession(OpenSessionReply::Opened { session, boot, .. }) = reply else {
        panic!("{reply:?}");
    };
    for seq in (1..=reports).map(Seq) {
        let report = Report {
            session,
            boot,
            seq,
            hash: Report::content_hash(session, seq, &[], &[]),
            spent: Vec::new(),
            usage: Vec::new(),
        };
        tell(ledger, BACKUP_TIME, Command::Report(report));
    }
    session
}

fn restored(backup: &Ledger, members: &[u64]) -> Ledger {
    let mut ledger = Ledger::restore(backup.records()).unwrap();
    ledger.begin_incarnation(&members.iter().copied().map(NodeId).collect::<BTreeSet<_>>());
    ledger
}

/// The last report of a session that an edge is told not to repeat, or `None` if it may repeat none.
fn applied(ledger: &Ledger, session: SessionId, edge: &str) -> Option<u64> {
    match ledger.earlier_session(session, &name(edge)).unwrap() {
        OpenSessionReply::Opened {
            boot: Boot(0),
            last_seq,
            ..
        } => Some(last_seq.0),
        OpenSessionReply::Expired => None,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_restored_state_depends_only_on_the_backup_and_the_members() {
    let mut backup = Ledger::new(Incarnation(1));
    session_with(&mut backup, 2);
    let mut ledger = restored(&backup, &[1, 2, 3]);
    assert_eq!(ledger.digest(), restored(&backup, &[3, 2, 1]).digest());
    assert_ne!(ledger.digest(), restored(&backup, &[1, 2]).digest());
    assert_eq!(ledger.catalog().revision().incarnation, Incarnation(2));
    assert_eq!(ledger.sizes().sessions_open, 0);
    assert!(ledger.needs_cluster_id(), "also from cluster version 1");

    let mut stored: BTreeMap<_, _> = backup.records().collect();
    for key in ledger.take_dirty() {
        match ledger.record(&key) {
            Some(record) => stored.insert(key, record),
            None => stored.remove(&key),
        };
    }
    assert_eq!(Ledger::restore(stored).unwrap().digest(), ledger.digest());
}

#[test]
fn an_edge_learns_which_of_its_reports_the_backup_has() {
    let mut lost = Ledger::new(Incarnation(1));
    let before = session_with(&mut lost, 3);
    let mut ledger = restored(&lost, &[1]);
    let after = [session_with(&mut lost, 5), session_with(&mut lost, 5)];

    let new = session_with(&mut ledger, 1);
    assert_eq!(ledger.earlier_session(new, &name("a")), None);
    assert_eq!(applied(&ledger, before, "a"), Some(3));
    assert_eq!(applied(&ledger, before, "b"), None);
    assert_eq!(after.map(|it| applied(&ledger, it, "a")), [Some(0); 2]);

    // An edge may miss an incarnation altogether.
    let mut ledger = restored(&ledger, &[1]);
    let answers = [before, after[1], new].map(|it| applied(&ledger, it, "a"));
    assert_eq!(answers, [Some(3), Some(0), Some(1)]);
    assert!(ledger.restored_backups().eq([BACKUP_TIME; 2]));

    // A session that has expired must not pass for one that the backup never had.
    let later = BACKUP_TIME.plus_ms(SESSION_RETENTION_MS + 1);
    tell(&mut ledger, later, Command::Tick);
    assert_eq!(
        [before, after[1], new].map(|it| applied(&ledger, it, "a")),
        [None; 3]
    );
    assert_eq!(ledger.restored_backups().count(), 0);
}
