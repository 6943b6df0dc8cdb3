//! The table of behaviour that depends on the cluster version.
//!
//! Every build must compute the same state from the same log, so new behaviour begins only when an
//! operator raises the version. Code asks for a rule by its name, and compares no versions.
//! [`super::needs`] says which version the encoding of a command needs.

macro_rules! rules {
    ($($(#[$doc:meta])* $name:ident: $version:literal,)*) => {
        /// A behaviour that a cluster has from some version on.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Rule {
            $($(#[$doc])* $name,)*
        }

        impl Rule {
            /// True if a cluster of this version follows the rule.
            #[must_use]
            pub const fn applies_at(self, cluster_version: u32) -> bool {
                match self {
                    $(Self::$name => cluster_version >= $version,)*
                }
            }
        }
    };
}

rules! {
    /// Plans have meters and further terms, and a license can call without a key.
    Licensing: 2,
    /// Issuers count the units that crashes have lost, and refund them where a limit says so.
    Losses: 2,
    /// A time zone has its complete rule, and a new rule moves no window that is open.
    ZoneHistory: 2,
    /// The cluster has a random id.
    ClusterId: 2,
    /// The ledger records the last use of a key, and its use from many networks.
    KeyActivity: 2,
    /// An account divides its usage into quota, credits and overage.
    Tallies: 2,
    /// The ledger keeps billing periods and closes statements.
    Statements: 3,
    /// Usage is booked at the time that its edge states.
    DatedUsage: 3,
    /// Licenses and keys have events before they expire.
    ExpiryNotices: 3,
    /// The ledger records when each administrator last used the admin API.
    ApiUse: 3,
    /// The catalog keeps former terms, and a statement has a segment for each of them.
    CatalogHistory: 4,
    /// Reports have items, which are billed under the terms that admitted them.
    UsageItems: 4,
    /// A credit pays for usage although other accounts hold it for their leases.
    SharedCredits: 4,
    /// Plan changes and expired credits have events, and thresholds have new ones after a raise.
    LaterEvents: 4,
    /// A new calendar lets the open windows end, unless nothing has been used yet.
    CalendarChanges: 4,
    /// A change needs approval for all that it affects, and not only for its diff.
    ApprovalByEffect: 4,
    /// Idempotency keys are kept for each person, and tell two equal amounts apart.
    PersonalIdempotency: 4,
    /// A large file is applied under a guard over the records that it names.
    FileGuards: 4,
    /// A restored cluster records the clusters that it comes from.
    Lineage: 4,
    /// Sinks know the deadlines of invoices, and usage is sealed in time for them.
    InvoiceDeadlines: 4,
    /// Corrections reach sinks as amendments.
    Amendments: 4,
    /// The ledger takes the reports of applications directly.
    DirectReports: 4,
    /// An edge can look up a key by its id, in order to answer a node.
    Inquiries: 4,
    /// A token records the certificate that created it.
    TokenSerials: 4,
    /// Taking a backup leaves an audit entry.
    BackupAudit: 4,
    /// The buckets of quiet subjects are handed over by their hashes.
    HashedSubjects: 5,
    /// A license can have millions of subjects in one window of a quota.
    ManySubjects: 5,
    /// The portal counts what a customer does in a day, and a new key keeps the quota of the one that it replaces.
    PortalBounds: 5,
    /// A portal session ends with the token or the certificate that created it.
    PortalCreators: 5,
    /// Imported usage must belong to its license, and its audit entry names the licenses.
    CheckedImports: 5,
    /// A statement has the seats that were bought, and the plan and status of late usage.
    StatementTerms: 5,
    /// The accounts of the plain rate limiter have the limits that their ids spell.
    Limiter: 5,
    /// A segment ends with its license, and usage from after that end belongs to the license's last period.
    LicenseEnds: 5,
    /// Neither usage under an earlier, larger quota nor free usage takes away credits or billed overage.
    UsableCredits: 5,
    /// Late usage is free if it is within its quota, but later usage has taken its place.
    FreeDisplacement: 5,
    /// The counts of a window with billed overage are kept for as long as a report can be dated into it.
    KeptCounts: 5,
    /// Proration leaves out the time before a license existed.
    ProrationFromCreation: 5,
    /// An override that raised a limit ends when its license moves to a plan that gives more.
    OutgrownOverrides: 5,
    /// A license can have a billing anchor, and can begin a period at once.
    Anchors: 5,
}
