//! The messages that simulated processes exchange: those of the core, and those that the drivers
//! add.

use std::sync::Arc;
use tollgate_core::base::ids::{Boot, LeaseNo, Revision, Seq, SessionId, Units};
use tollgate_core::base::time::{LedgerTime, Mono};
use tollgate_core::model::principal::Principal;
use tollgate_core::model::terms::CallerTerms;
use tollgate_core::protocol::command::{OpenSession, OpenSessionReply, Report};
use tollgate_core::protocol::message::{
    Demand, Held, Lease, LeaseAnswer, Recall, Route, SessionAnswer, Shares, SlotAnswer, Standing,
};

/// The slot table, as far as a run needs it.
#[derive(Clone, Debug)]
pub(super) struct Routes {
    /// Log index of its newest change.
    pub(super) index: u64,
    pub(super) slots: Vec<Route>,
}

/// The answer to a resolve.
#[derive(Clone, Debug)]
pub(super) struct Resolved {
    pub(super) customer: usize,
    pub(super) lease_no: LeaseNo,
    /// `None` from a node that does not know the key yet, or cannot prove that its view is current.
    pub(super) who: Option<Arc<Principal>>,
    /// The terms that go with `who`.
    pub(super) terms: Arc<CallerTerms>,
    /// It is nobody's any more.
    pub(super) is_revoked: bool,
    pub(super) revision: Revision,
    pub(super) lease: Option<SlotAnswer>,
}

/// The streams of a connection, each of which keeps its order; they overtake each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stream {
    Control,
    Lease,
    Report,
}

impl Stream {
    pub(super) const COUNT: usize = 3;
}

impl Wire {
    pub(super) fn stream(&self) -> Stream {
        match self {
            Self::Resolve { .. }
            | Self::Lease(_)
            | Self::Held(_)
            | Self::Demand(_)
            | Self::Shares { .. }
            | Self::Resolved(_)
            | Self::Answer(_) => Stream::Lease,
            Self::Report(..) | Self::Close { .. } | Self::Reported(_) | Self::Closed(_) => {
                Stream::Report
            }
            _ => Stream::Control,
        }
    }
}

/// A message between two simulated processes.
#[derive(Clone, Debug)]
pub(super) enum Wire {
    // edge → node
    Hello {
        boot: Boot,
    },
    Open(OpenSession),
    Keepalive {
        boot: Boot,
        sent: Mono,
    },
    Resolve {
        boot: Boot,
        customer: usize,
        lease_no: LeaseNo,
        need: Units,
    },
    Lease(Lease),
    Held(Held),
    Demand(Demand),
    /// A report, and when its usage happened if the edge says so.
    Report(Report, Option<LedgerTime>),
    Close {
        session: SessionId,
        boot: Boot,
        last_seq: Seq,
    },
    Changes,
    // node → edge
    Welcome {
        boot: Boot,
        routes: Routes,
        revision: Revision,
    },
    Opened(OpenSessionReply),
    Alive {
        /// The keepalive's, back.
        sent: Mono,
        /// When the node had it, by its own clock.
        received: Mono,
        confirmed_age_ms: Option<u64>,
        time: LedgerTime,
        revision: Revision,
    },
    Resolved(Resolved),
    Answer(LeaseAnswer),
    Recall(Recall),
    /// For shares, beside `Alive`; `from` is the boot that said it.
    Standing {
        from: Boot,
        standing: Standing,
    },
    Shares {
        from: Boot,
        shares: Shares,
    },
    Reported(SessionAnswer),
    Closed(SessionAnswer),
    Push {
        revision: Revision,
    },
    Changed {
        revision: Revision,
    },
    Routes(Routes),
}
