//! Bills the usage that an edge has set aside, unless the ledger has counted it before.

use super::BillingLayer;
use crate::base::ids::{Revision, SessionId};
use crate::model::account::{AccountId, Name};
use crate::model::key_details::license_key_id;
use crate::model::limiter::LIMITER;
use crate::model::problem::Problem;
use crate::protocol::command::{SpentLine, UsageLine};
use crate::protocol::report_date::UsageItem;
use crate::protocol::rules::Rule;
use crate::protocol::set_aside::{SetAsideLine, SetAsidePart, UsageImport};

impl BillingLayer {
    /// Returns the entries that an import would post. There are none if the part has been counted.
    ///
    /// # Errors
    /// Fails if the part could be billed twice or not completely, and the import does not allow that.
    pub fn plan_import(&self, import: &UsageImport) -> Result<Vec<SetAsideLine>, Problem> {
        let part = &import.part;
        if self.billing.imported.contains(&part.id) || self.has_report(part) {
            return Ok(Vec::new());
        }
        if !self.is_surely_unbilled(part) && !import.unverified {
            return Err(Problem::new(
                "session",
                part.session,
                "a session of which the cluster knows what it has billed",
                "some of this usage may be billed already: pass --unverified to bill it anyway",
            ));
        }
        let usage = part.lines.iter().filter_map(SetAsideLine::usage);
        let mut usage = usage.filter(|it| it.key.as_str() != LIMITER);
        if let Some(unknown) =
            usage.find(|it| !import.skip_unknown && self.known_usage(it).is_none())
        {
            return Err(Problem::new(
                "license",
                &unknown.license,
                format!(
                    "a license of the catalog that has the meter {}",
                    unknown.meter
                ),
                "create it again, or pass --skip-unknown to leave such usage out",
            ));
        }
        if self.follows(Rule::CheckedImports)
            && let Some((account, license)) =
                part.lines.iter().find_map(|it| self.foreign_account(it))
        {
            return Err(Problem::new(
                "account",
                account,
                format!("a quota of the license {license}, whose usage it comes with"),
                "no edge writes such an entry, so import the file as the edge left it",
            ));
        }
        Ok(part
            .lines
            .iter()
            .filter_map(|it| self.known_entry(it))
            .collect())
    }

    /// A quota in which an entry counts its usage although that is somebody else's, and the usage's license.
    fn foreign_account<'e>(&self, entry: &'e SetAsideLine) -> Option<(&'e AccountId, &'e Name)> {
        let usage = entry.usage()?;
        let customer = &self.catalog.license(usage.license.as_str())?.customer;
        let is_own = |account: &AccountId| {
            let parts = account.parts();
            (parts.environment, parts.customer) == (usage.environment, customer.as_str())
                && parts.license.is_none_or(|it| it == usage.license.as_str())
        };
        let foreign = entry.spent().iter().find(|line| !is_own(&line.account));
        foreign.map(|line| (&line.account, &usage.license))
    }

    /// True if the part is a report that this ledger has applied.
    fn has_report(&self, part: &SetAsidePart) -> bool {
        let own = self.cluster_id().map(|it| (it.incarnation, it.id));
        let last = match part.cluster {
            Some(cluster) if Some(cluster) == own => self
                .session(part.session)
                .filter(|it| it.identity == part.edge)
                .map(|it| it.last_seq),
            Some(cluster) if !self.is_unrelated_to(cluster) => {
                self.reports_before_restore(part.session, &part.edge)
            }
            _ => None,
        };
        last.is_some_and(|last| part.seq <= last.min(part.newest))
    }

    /// True if the part's usage cannot be in any other report that this ledger has or may still get.
    fn is_surely_unbilled(&self, part: &SetAsidePart) -> bool {
        // A report that the file lacks may hold any of its usage.
        let last = self.reports_before_restore(part.session, &part.edge);
        part.cluster.is_some_and(|it| {
            self.is_unrelated_to(it) || last.is_some_and(|last| last <= part.newest)
        })
    }

    /// Fits an entry to this ledger, whose catalog and leases are not those that admitted it.
    fn known_entry(&self, entry: &SetAsideLine) -> Option<SetAsideLine> {
        let spent = |line: &SpentLine| {
            let is_known =
                self.account(&line.account).is_some() || self.catalog.knows(&line.account);
            is_known.then(|| SpentLine {
                account: line.account.clone(),
                // The units that are outstanding now belong to other sessions.
                leased: 0,
                unleased: line.leased.saturating_add(line.unleased),
            })
        };
        Some(match entry {
            SetAsideLine::Spent(line) => SetAsideLine::Spent(spent(line)?),
            SetAsideLine::Usage(line, date) => SetAsideLine::Usage(self.known_usage(line)?, *date),
            SetAsideLine::Item(item) => {
                let whole = |line| SpentLine {
                    unleased: item.usage.units,
                    ..line
                };
                SetAsideLine::Item(UsageItem {
                    usage: self.known_usage(&item.usage)?,
                    spent: item.spent.iter().filter_map(spent).map(whole).collect(),
                    admitted: item
                        .admitted
                        .max(self.catalog.created_at(&item.usage.license)),
                    revision: Revision::default(),
                })
            }
        })
    }

    /// The usage of a key that this cluster never had is billed to its license.
    fn known_usage(&self, line: &UsageLine) -> Option<UsageLine> {
        let keys = [line.key.clone(), license_key_id(&line.license)].into_iter();
        let mut lines = keys.map(|key| UsageLine {
            key,
            ..line.clone()
        });
        lines.find(|line| self.catalog.knows_use(line))
    }

    /// Posts the entries that [`Self::plan_import`] has returned for the part with this id.
    pub(in crate::ledger) fn import_usage(&mut self, id: &Name, entries: Vec<SetAsideLine>) {
        let (session, now) = (SessionId(0), self.time());
        self.billing.imported.put(id.clone(), now);
        for entry in entries {
            match &entry {
                SetAsideLine::Item(item) => self.post_item(session, item, item.admitted),
                SetAsideLine::Spent(_) => self.post_lines(session, entry.spent(), &[], now),
                SetAsideLine::Usage(line, date) => {
                    let happened = self.booking_time(*date);
                    self.post_lines(session, &[], std::slice::from_ref(line), happened);
                }
            }
            for line in entry.spent() {
                self.charge_to_limit(&line.account, line.unleased);
            }
        }
    }
}
