//! Deliberate faults, which prove that the simulator's checkers catch real mistakes.
//!
//! Each fault has a name and a function that says whether it is switched on. Without the `planted`
//! feature these functions always return `false`, and the compiler removes the faulty code. With
//! the feature, `choose` switches on one fault at a time for the current thread.
//! `docs/internals/testing.md` says what must catch each fault.

/// Runs a block only while the named fault is switched on.
///
/// This is the only way to plant a fault in this crate. The block returns early or takes one wrong
/// step, such as overwriting a value. The code around it is correct and unconditional, so a reader
/// can skip every `planted!`.
macro_rules! planted {
    ($name:ident, $wrong:block) => {
        if $crate::planted::$name() $wrong
    };
}
pub(crate) use planted;

macro_rules! faults {
    ($(#[$names_doc:meta])* $names:ident: $($(#[$doc:meta])* $name:ident),* $(,)?) => {
        $(#[$names_doc])*
        pub const $names: &[&str] = &[$(stringify!($name)),*];

        $(
            $(#[$doc])*
            #[inline]
            #[must_use]
            pub fn $name() -> bool {
                chosen(stringify!($name))
            }
        )*
    };
}

faults! {
    /// Names of all faults, as the simulator's command line spells them.
    NAMES:
    /// A restarted node keeps the epochs of its previous boot.
    epoch_kept_across_a_restart,
    /// The ledger treats `returned_total` as an increment.
    returned_as_a_delta,
    /// The ledger treats `acquired_total` as an increment.
    acquired_as_a_delta,
    /// The room under a limit wraps around when more is outstanding than a lowered limit allows.
    room_below_a_lowered_limit_wraps,
    /// An edge leaves its unreported usage out of a count, so that those units are refunded.
    unreported_usage_counted_as_lost,
    /// A repeated report is rejected as out of order.
    repeated_report_refused,
    /// An edge that resumes its journal puts the units of its unreported usage back into its cells.
    journal_resume_with_the_old_lease_book,
    /// An edge reopens a forgotten idle account under its old lease number, with its totals at
    /// zero.
    idle_account_reopened_at_zero,
    /// Dropping a row puts its units back into the pool.
    dropped_row_frees_its_units,
    /// An unanswered surrender is sent again to the next issuer.
    surrender_resent_to_the_next_issuer,
    /// The units that a fenced edge did not surrender go back into the pool.
    rest_of_a_lost_edge_freed,
    /// The units of an edge that was silent for too long go back into the pool.
    refund_on_timeout,
    /// Any report with a higher number is applied, and the skipped numbers count as seen.
    last_seq_instead_of_in_order,
    /// A report is sent before it is in the journal.
    report_sent_before_its_fsync,
    /// An issuer opens rows under numbers it has already dropped.
    no_watermark,
    /// An edge keeps `surrendered_total` when it starts a lease number for a new epoch.
    surrendered_total_kept_into_the_next_epoch,
    /// An edge accepts units from answers to its old lease numbers.
    answers_to_an_old_lease_no_accepted,
    /// `Assign` changes slots whatever their epoch is.
    assign_without_compare_and_set,
    /// `Assign` accepts a boot that is not the node's latest.
    slot_given_to_a_dead_boot,
    /// Recalls go only to edges with a row in the book.
    recall_only_to_rows_in_the_book,
    /// An edge's answer to a recall counts as final although a grant had not reached it yet.
    held_taken_as_final,
    /// A waiting edge is refused although the recall skipped another edge.
    spared_edge_never_asked,
    /// A refusal is applied to a waiting check whatever amount it was computed for.
    refusal_answers_any_need,
    /// `none_for_good` is remembered although the catalog changed.
    none_for_good_remembered_across_a_raise,
    /// A node answers a command before it is committed.
    acknowledge_before_commit,
    /// Usage without a lease is settled against units that other edges hold.
    debt_taken_from_others,
    /// An edge numbers its starts consecutively, and starts again from one if its journal is lost.
    start_numbers_counted_from_one,
    /// A new plan version counts in an account of its own.
    plan_change_opens_a_new_account,
    /// A license that returns to a plan within a window starts from zero, if its switch resets.
    returning_plan_counts_anew,
    /// An edge goes from one window to the next by a clock of its own, which is 10 s ahead.
    window_rolled_by_the_edges_own_clock,
    /// An edge keeps a caller in the windows that its node named, until the caller is resolved
    /// again.
    windows_as_they_were_resolved,
    /// An edge assumes that its own clock runs exactly as fast as ledger time.
    ledger_clock_without_drift,
    /// Units of a window can be leased any time before it begins.
    next_window_without_the_early_bound,
    /// An edge carries the unused units of a window into the next.
    rest_carried_into_the_next_window,
    /// Units of a window stay outstanding after its count is final.
    out_of_a_closed_window_kept,
    /// A report that comes after the count of its window is final still changes it.
    late_report_settled_into_a_closed_window,
    /// An edge forgets the account of a finished window before its usage is in a report.
    window_forgotten_before_its_use_is_reported,
    /// An edge opens the accounts of its next window and asks for no units.
    next_window_opened_without_units,
    /// An issuer that opens a subject's forgotten book again takes all that it had acquired for new units.
    forgotten_book_resumed_at_zero,
    /// An issuer keeps its books of windows that are over.
    books_of_windows_that_are_over_kept,
    /// An issuer resumes a released slot with the pools that it had already returned.
    returned_pool_resumed,
    /// An issuer's return for a slot that it lost is counted again each time it is repeated.
    late_return_forgotten,
    /// An edge accepts a late grant again each time it is repeated.
    late_grant_taken_twice,
    /// An expired reservation is refunded, as if its request had used nothing.
    expired_reservation_given_back,
    /// An edge trusts its cached callers however old they are.
    stale_view_trusted,
    /// An edge that hears of a change counts as up to date before it has asked what changed.
    revision_taken_for_acted_on,
    /// A leader stamps entries with its own wall clock and ignores those of the other nodes.
    ledger_time_by_the_leaders_own_clock,
    /// An account admits twice as much overage as its cap.
    overage_cap_ignored,
    /// An account leases units against credits without holding those credits.
    credit_not_held_for_leased_units,
    /// A credit becomes free again when the usage that it paid for is settled.
    spent_credit_freed,
    /// A credit can still be used after it has expired.
    expired_credit_spent,
    /// An account whose quota was raised has no further threshold events.
    no_thresholds_after_a_raise,
    /// Usage on a meter other than `requests` is recorded twice.
    further_meters_billed_twice,
}

faults! {
    /// Names of the faults of rates and permits, which the simulator's scenarios of rates must
    /// catch.
    SHARE_NAMES:
    /// An edge counts the life of its shares from the receipt of an answer, not from the sending of
    /// its keepalive.
    ttl_counted_from_receipt,
    /// The capacity of a shrinking share is reassigned before its edge has acknowledged the change.
    shrink_not_awaited,
    /// A cap that grows arrives full, whatever the issuer's bucket holds.
    cap_moved_full,
    /// A cap that shrinks comes back full, whatever its edge had left.
    cap_comes_back_full,
    /// The units surrendered by a shrinking share are counted again each time the line is repeated.
    surrender_of_a_share_taken_twice,
    /// A new epoch grants shares immediately.
    no_barrier,
    /// A new epoch waits for the lifetime of a share, but not for that of the previous issuer's
    /// last confirmation.
    barrier_without_the_confirmation,
    /// A new epoch waits for earlier shares to expire without allowing for clock drift.
    barrier_without_drift,
    /// No wait of an issuer allows for clock drift.
    waits_without_drift,
    /// A new epoch waits only for the edges that are connected to its node.
    rejoin_counts_only_connected_edges,
    /// A new issuer inherits the buckets of any earlier epoch, not only of the previous one.
    buckets_of_any_epoch_inherited,
    /// A new issuer treats all handed-over buckets as full.
    buckets_inherited_full,
    /// Buckets that arrive after the epoch has opened are added without deducting the refill since.
    late_buckets_inherited_whole,
    /// An edge counts as gone as soon as a node reports it absent.
    absent_edge_gone_at_once,
    /// Nodes keep extending the contact of an absent edge.
    absent_edge_stays_in_contact,
    /// Issuers keep serving the checks of an absent edge from their central buckets.
    absent_edge_served_when_it_asks,
    /// The shares of an expired contact are reassigned under a confirmation older than the expiry.
    freed_without_a_new_confirmation,
    /// The shares of an expired contact are reassigned although its edge may still use them under
    /// an earlier epoch.
    adopted_share_freed_at_once,
    /// An edge treats its shares as adopted as soon as it declares them.
    rejoin_bound_at_send,
    /// An expired contact resumes with the next keepalive, and so do its shares.
    a_contact_resumes,
    /// An edge keeps the shares of a slot that its node has lost, as long as the node answers
    /// keepalives.
    keepalive_extends_a_lost_slot,
    /// The answer to an ask lets every check pass that it reaches.
    ask_answer_used_twice,
    /// The units of a check that did not pass are refunded in full, however much time has passed.
    unused_units_come_back_whole,
    /// Those units are refunded again each time the message is repeated.
    unused_units_come_back_twice,
    /// An edge acknowledges a smaller share of permits while more are still in use.
    permits_acknowledged_in_use,
    /// A subject that turns quiet is forgotten together with its shares, so that its bucket is full again.
    quiet_subject_forgotten,
    /// The buckets of quiet subjects are left out of a handover.
    quiet_subjects_not_handed_over,
    /// A node reads its clock before it waits for a frame, and counts from there.
    clock_read_before_the_frame,
    /// A leader that lost its quorum keeps confirming.
    confirmation_from_a_cached_quorum,
    /// A confirmation counts before its read index is applied.
    confirmation_before_its_index_is_applied,
}

faults! {
    /// Names of the faults of the plain rate limiter, which its scenarios must catch.
    LIMITER_NAMES:
    /// The call that has waited least gets the next turn.
    last_waiter_served_first,
    /// A reset fills only the central bucket, and leaves the edges' shares empty.
    reset_without_the_shares,
    /// No edge is told of a reset, so it keeps refusing from memory.
    refusals_outlive_a_reset,
}

faults! {
    /// Names of the faults of billing, which the simulator's model of the bill must catch.
    BILL_NAMES:
    /// Usage is billed under the terms that are in force when it arrives.
    usage_billed_under_the_newest_terms,
    /// Usage is booked in the period in which it arrives.
    usage_booked_when_it_arrives,
    /// The terms that a cut-off edge last knew still apply in later periods.
    missed_change_outlasts_its_period,
    /// Overage counts against a quota that is raised later.
    overage_uses_up_a_larger_quota,
    /// A credit pays for nothing while leases hold some of it.
    held_credit_does_not_pay,
    /// A credit does not pay for the overage of a second quota on its meter.
    credit_pays_only_its_own_quota,
    /// A credit does not pay for usage that was admitted before its expiry and arrives after it.
    credit_expiry_judged_on_arrival,
    /// A statement names the plan that its license has when it is closed.
    statement_names_the_plan_at_its_close,
    /// A change of a license's status begins no new segment.
    status_change_begins_no_segment,
    /// A quota per customer keeps its count when its license begins a new period.
    new_period_keeps_the_count,
    /// Usage under an earlier, larger quota is taken off the credits.
    earlier_usage_takes_credits,
    /// A segment goes on after its license has expired.
    segment_outlasts_its_license,
    /// The grace of a trial counts against the cap on billed overage.
    grace_uses_up_the_cap,
    /// Late usage is billed for the included units of later usage that it displaces.
    displaced_units_billed,
    /// An override stays when its license moves to a plan that gives more.
    outgrown_override_stays,
}

faults! {
    /// Names of the faults that break no promise but are too costly. A measurement in the simulator
    /// must reveal them.
    COST_NAMES:
    /// Edges that ran out while there was no issuer all ask the next one as soon as they hear of
    /// it.
    new_issuer_asked_by_all_at_once,
}

#[cfg(not(feature = "planted"))]
#[inline]
const fn chosen(_: &str) -> bool {
    false
}

#[cfg(feature = "planted")]
thread_local! {
    static CHOSEN: std::cell::Cell<Option<&'static str>> = const { std::cell::Cell::new(None) };
}

#[cfg(feature = "planted")]
fn chosen(name: &str) -> bool {
    CHOSEN.with(|c| c.get() == Some(name))
}

/// Switches one fault on for this thread, or all off for `None`. Returns `false` for an unknown
/// name.
#[cfg(feature = "planted")]
pub fn choose(name: Option<&str>) -> bool {
    let mut known = NAMES
        .iter()
        .chain(SHARE_NAMES)
        .chain(LIMITER_NAMES)
        .chain(BILL_NAMES)
        .chain(COST_NAMES);
    let found = name.and_then(|name| known.find(|known| **known == name).copied());
    CHOSEN.with(|c| c.set(found));
    name.is_none() || found.is_some()
}
