//! Coverage tracking. Each [`Situation`] is an event that a campaign must reach, because passing
//! seeds say nothing about a case that never occurred.
//!
//! A situation is recorded where it occurs, at most once per run. Recording does not affect the
//! run.

use super::catalog;
use super::world::World;
use tollgate_core::base::ids::Slot;
use tollgate_core::protocol::admin::Change;
use tollgate_core::protocol::command::{Command, Entry};

macro_rules! situations {
    ($($(#[$doc:meta])* $name:ident: $words:literal),* $(,)?) => {
        /// An event that at least one run of a campaign must reach.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Situation {
            $(#[doc = $words] $name),*
        }

        /// All there are.
        pub const SITUATIONS: &[Situation] = &[$(Situation::$name),*];

        impl Situation {
            /// What happens, in words.
            #[must_use]
            pub fn words(self) -> &'static str {
                match self {
                    $(Self::$name => $words),*
                }
            }
        }
    };
}

situations! {
    TakeoverWithUnits: "a slot gets another issuer while units of it are out",
    TakeoverWithShares: "a slot gets another issuer while edges use their shares",
    ShareAdopted: "an issuer adopts a share of the one before",
    RejoinAfterLateRoute: "an edge hears of a takeover from the issuer that was deposed",
    ContactLost: "an issuer gives to others what an edge held that it lost touch with",
    BucketsHandedOver: "an issuer that was deposed tells the next one what its buckets had",
    SubjectBusy: "a user turns busy, and gets a share of its rate",
    SubjectQuiet: "a user turns quiet, and gives its share back",
    SubjectsHandedOver: "an issuer that was deposed tells the next one the buckets of quiet users",
    EdgeGone: "an edge has been absent for so long that no epoch waits for it",
    EdgeBack: "an edge that was absent is heard again",
    RequestOutlivesContact: "a request goes on after what allowed it has ended",
    IssuerAsked: "a check passes by its issuer's own bucket",
    RateUsedUp: "a rate is used up, so that edges refuse without asking",
    SharesRecalled: "an issuer takes all shares of a rate back for a check that lacks units",
    WindowEndsWhileCut: "a window ends while processes are cut off from each other",
    LapsedWithUnits: "a window's count is final while units are out",
    ReportedLate: "use is reported after the count of its window is final",
    SurrenderUnanswered: "units are handed in, the answer is lost, and their slot moves",
    LimitBelowUse: "a limit is lowered below what is used and out",
    SwitchedWithUnits: "a license goes to another plan while units are out",
    ProratedWithUnits: "its new plan is prorated over a window of which units are out",
    AnewWithUnits: "its new plan begins a window anew of which units are out",
    BackToPlan: "it comes back to a plan, and counts where that was left",
    OverageStarted: "an account is used beyond its quota and its credits, as overage",
    CreditAcrossAccounts: "two windows, or two parts of one, spend the same credit",
    CreditFreed: "credits that were held for leased units become free again",
    LostUnitsRefunded: "units that were lost in a crash are refunded",
    RefusedWithNothingLeft: "a check is refused because nothing is left",
    FailedOpen: "a check is admitted without its issuer",
    CountedPerUser: "a check counts against the limit of its user",
    NoSeatLeft: "a user is refused because all seats are taken",
    SeatFreed: "a floating seat is freed",
    ShadowWouldRefuse: "a check passes a shadow limit that would have refused it",
    OverageThrottled: "a check is refused by the rate of throttled overage",
    NodeStalled: "a leader notices that a node runs and stores nothing",
    RaisedWithUnits: "the cluster version is raised while units are out",
    ServedInOutage: "a customer within its plan is served while a fault lasts",
    EntriesLost: "a leader goes with entries that only some nodes have",
    AssignedToDead: "a slot is to go to a boot that is dead, and does not",
    NodeRestored: "a node restarts from a checkpoint and reads the log on",
    EdgeFenced: "an edge finds that a later start of its session exists",
    JournalResumed: "an edge goes on with the reports of its journal",
    JournalCutShort: "an edge crashes while a report is being written to its journal",
    JournalLost: "an edge's journal is lost with its disk",
    NodeLeft: "a node leaves in order, once others issue its slots",
    ReleasedInVain: "slots are released that nobody takes, and leased from again",
    ReservationAcrossTakeover: "a request holds units while their slot gets another issuer",
    ReservationAcrossWindow: "a request holds units until after their window has ended",
    ReservationExpired: "nobody says what a request came to, and it counts in full",
    ReservationLost: "an edge crashes while requests hold units",
    RevokedKeyPasses: "an edge lets a key pass that was revoked, and has not heard of it",
    EdgeLeft: "an edge hands everything in and closes its session",
    Slept: "everything sleeps, and wakes shortly before windows end",
    IssuerDeposedInPause: "an issuer goes on after a pause in which its slots went to others",
    LeaderDeposedInPause: "a leader goes on after a pause in which another was elected",
    PausedBeyondContact: "an edge goes on after a pause that was longer than its contacts lived",
    SaidAfterPause: "a process stands still between a decision and the words of it",
    CheckAcrossPause: "a check goes on after a pause with a clock that was read before it",
    LedgerTimeHeld: "a leader's wall clock is set wrong, and ledger time is that of the others",
    NoMajorityOfClocks: "a leader's wall clock is set wrong, no majority agrees, and ledger time goes on by itself",
    IssuersClockLeaps: "the monotonic clock of an issuer leaps ahead while units are out",
    EdgesClockLeaps: "that of an edge does while it holds units",
    LeapOfClocksRefused: "most wall clocks are set to another day, and ledger time stays where it is",
}

/// The situations of one run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reached(u128);

const _: () = assert!(SITUATIONS.len() <= u128::BITS as usize);

impl Reached {
    /// Whether it came about.
    #[must_use]
    pub fn has(self, situation: Situation) -> bool {
        self.0 & (1 << situation as u32) != 0
    }
}

impl World {
    /// Notes that something came about.
    pub(super) fn reach(&mut self, situation: Situation) {
        self.reached.0 |= 1 << situation as u32;
    }

    /// Slots whose issuer is another since an entry was committed.
    pub(super) fn note_takeovers(&mut self) {
        for customer in 0..self.scenario.customers.len() {
            let name = catalog::customer(customer);
            let owned = self.truth.naive.slots.get(&Slot::of(&name));
            let epoch = owned.map_or(0, |(epoch, _)| *epoch);
            if std::mem::replace(&mut self.epochs[customer], epoch) == epoch {
                continue;
            }
            (self.watch).takeover(self.now, customer, self.scenario.refunds());
            if self.truth.naive.has_out(&name) {
                self.reach(Situation::TakeoverWithUnits);
            }
            if self.has_shares(customer) {
                self.reach(Situation::TakeoverWithShares);
            }
        }
    }

    pub(super) fn note_raise(&mut self, entry: &Entry) {
        let raises = |command: &Command| matches!(command, Command::Admin(it) if matches!(it.change, Change::RaiseClusterVersion { .. }));
        if entry.commands.iter().any(raises)
            && self.truth.naive.rows.values().any(|row| row.out > 0)
        {
            self.reach(Situation::RaisedWithUnits);
        }
    }

    /// Processes are cut off from each other for so long from now on.
    pub(super) fn note_windows_that_end_in(&mut self, ms: u64) {
        let until = self.scenario.clocks.begin + self.now + ms;
        let customers = self.scenario.customers.iter().enumerate();
        let mut limits = customers
            .flat_map(|(customer, limits)| (0..limits.len()).map(move |limit| (customer, limit)));
        if limits.any(|limit| self.truth.ends(limit, self.now) <= until) {
            self.reach(Situation::WindowEndsWhileCut);
        }
    }

    /// What the observer's ledger has met, at the end of a run.
    pub(super) fn note_ledger(&mut self) {
        let naive = &self.truth.naive;
        let met = [
            (naive.lapsed, Situation::LapsedWithUnits),
            (!naive.late.is_empty(), Situation::ReportedLate),
            (self.truth.has_freed_a_seat, Situation::SeatFreed),
            (naive.frozen, Situation::LimitBelowUse),
            (naive.parts.met.with_units, Situation::SwitchedWithUnits),
            (naive.parts.met.prorated, Situation::ProratedWithUnits),
            (naive.parts.met.anew, Situation::AnewWithUnits),
            (naive.parts.met.back, Situation::BackToPlan),
            (naive.books.has_started_overage(), Situation::OverageStarted),
            (
                naive.books.has_shared_a_credit(),
                Situation::CreditAcrossAccounts,
            ),
            (naive.books.has_freed, Situation::CreditFreed),
        ];
        for (_, situation) in met.into_iter().filter(|(is_met, _)| *is_met) {
            self.reach(situation);
        }
    }
}
