//! Reports that have an idempotency key or a time, or whose caller is no longer accepted.
//!
//! The edge sends these to the ledger and waits for it. See
//! [`direct_report`](tollgate_core::protocol::direct_report). This serves the HTTP API in
//! `tollgate-gateway`, and is no part of the supported API.

use super::{Call, Decision};
use crate::api::{Reason, Request};
use crate::cache::Operation;
use crate::driver::DriverRequest;
use crate::principal::credential;
use tollgate_core::base::digest::hash64;
use tollgate_core::base::ids::Units;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::account::Environment;
use tollgate_core::model::tariff::Stage;
use tollgate_core::model::terms::REQUESTS;
use tollgate_core::protocol::direct_report::{
    DIRECT_REPORT_BYTES_MAX, DirectRefusal, DirectReport, Receipt,
};
use tollgate_core::protocol::rules::Rule;

/// Usage that is older than this is not counted against rates, which protect the present.
const RECENT_MS: u64 = 60_000;

/// Why a report has no decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReportError {
    /// The cluster has refused it, and nothing was counted.
    Refused(DirectRefusal),
    /// It has a time, which needs cluster version 4. Nothing was counted.
    Unsupported,
    /// The cluster has not answered in time, and may have counted it.
    Unconfirmed,
}

/// True if a caller that is refused for this reason has been accepted before.
fn has_ended(reason: Reason) -> bool {
    use Reason::{CredentialExpired, CredentialRevoked, LicenseExpired, LicenseSuspended};
    matches!(
        reason,
        CredentialExpired | CredentialRevoked | LicenseExpired | LicenseSuspended
    )
}

/// A request's costs in the order of their meters, however the application has spelled them.
fn sorted_costs(request: &Request<'_>) -> Vec<(String, Units)> {
    let on_requests = request.cost.map(|cost| (REQUESTS, cost.units()));
    let costs = on_requests.into_iter().chain(request.costs.iter().copied());
    let mut costs: Vec<_> = costs
        .map(|(meter, units)| (meter.to_owned(), units))
        .collect();
    costs.sort_by(|one, other| one.0.cmp(&other.0));
    costs
}

impl Call<'_> {
    /// Works like [`Call::record`], but counts a report with an `idempotency_key` only once, books it at
    /// `time`, and accepts a caller that has ended within the grace time of statements.
    ///
    /// There is a receipt if the ledger has the usage. Below cluster version 4 there is none, and the
    /// key is ignored.
    ///
    /// # Errors
    /// Returns a [`ReportError`].
    #[doc(hidden)]
    pub async fn report(
        self,
        idempotency_key: Option<&str>,
        time: Option<LedgerTime>,
    ) -> Result<(Decision, Option<Receipt>), ReportError> {
        let edge = self.edge;
        let is_supported = || !edge.is_complete && !edge.cache.lacks(Rule::DirectReports);
        let is_direct = (idempotency_key.is_some() || time.is_some()) && is_supported();
        if time.is_some() && !is_direct {
            return Err(ReportError::Unsupported);
        }
        let decision = match is_direct {
            true => self.identify_for_report().await,
            false => self.record().await,
        };
        let is_known = decision.principal.is_some() && !decision.is_refused_test_key();
        // An edge that has only just connected may have found an older cluster meanwhile.
        let is_for_ledger = (is_direct && is_known) || has_ended(decision.reason());
        let report =
            (is_for_ledger && is_supported()).then(|| self.direct_report(idempotency_key, time));
        let Some(report) = report.flatten() else {
            // The decision of a lookup has counted nothing, so it must not allow. `unavailable` would
            // promise that no earlier call with this key was counted.
            let may_repeat = idempotency_key.is_some() && decision.reason() == Reason::Unavailable;
            if is_direct && (is_known || may_repeat) {
                return Err(ReportError::Unconfirmed);
            }
            return Ok((decision, None));
        };
        if report.size_bytes() > DIRECT_REPORT_BYTES_MAX {
            let refusal = DirectRefusal::InvalidCosts("the report is too long".to_owned());
            return Err(ReportError::Refused(refusal));
        }
        let answer = edge.call_cluster(DriverRequest::DirectReport, report.0, edge.patience());
        let reason = match answer.await.ok_or(ReportError::Unconfirmed)? {
            Ok(receipt) => {
                return Ok((self.counted(decision, &receipt, time).await, Some(receipt)));
            }
            Err(DirectRefusal::KeyEnded | DirectRefusal::LicenseEnded) if !is_known => {
                decision.reason()
            }
            // The edge has not heard of the change yet.
            Err(DirectRefusal::KeyEnded) => Reason::CredentialRevoked,
            Err(DirectRefusal::LicenseEnded) => Reason::LicenseSuspended,
            Err(refusal) => return Err(ReportError::Refused(refusal)),
        };
        let mut refused = Decision {
            principal: None,
            denied: None,
            ..decision
        };
        refused.outcome.reason = reason;
        Ok((refused, None))
    }

    /// Looks the caller up like any check, so that guessed credentials are throttled as usual.
    async fn identify_for_report(self) -> Decision {
        let request = Request {
            cost: None,
            scopes: &[],
            feature: None,
            ..*self.request
        };
        self.edge.wait(&request, Operation::Identify).await.0
    }

    /// The message for the ledger, or `None` if the credential must not be sent to a node.
    fn direct_report(
        self,
        idempotency_key: Option<&str>,
        time: Option<LedgerTime>,
    ) -> Option<Tagged<DirectReport>> {
        let (cache, request) = (&self.edge.cache, self.request);
        let presented = credential::parse(request, &cache.accepted.load())?;
        if request.refuses_test_keys && presented.environment == Some(Environment::Test) {
            return None;
        }
        let attributes = request.attributes.iter();
        let mut attributes: Vec<_> = attributes
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        attributes.sort();
        let (costs, address) = (
            sorted_costs(request),
            request.source.map(|it| it.to_string()),
        );
        let subject = (request.user, address, &attributes);
        let fingerprint = hash64(&(
            request.method,
            request.path,
            &costs,
            subject,
            time.map(|it| it.0),
        ));
        Some(Tagged(DirectReport {
            call: cache.reservations.draw(),
            key: presented.key,
            secret_sha256: presented.secret_sha256,
            idempotency_key: idempotency_key.map(str::to_owned),
            fingerprint,
            time,
            route: cache.route_of_report(request).map(|route| route.id.clone()),
            costs,
            user: request.user.map(str::to_owned),
            address: request.source,
            attributes,
        }))
    }

    /// Turns the decision that has identified a caller into that of its counted report.
    async fn counted(
        self,
        mut decision: Decision,
        receipt: &Receipt,
        time: Option<LedgerTime>,
    ) -> Decision {
        let Self { edge, request } = self;
        (decision.route, decision.denied) = (edge.cache.route_of_report(request), None);
        decision.outcome = edge.outcome(match receipt.overage {
            Some(_) => Reason::Overage,
            None => Reason::Ok,
        });
        decision.outcome.retry_after_ms = None;
        edge.cache.count(decision.reason());
        if let Some(principal) = &decision.principal {
            let tariff = &principal.limits.plan().tariff;
            let charge = tariff.price(decision.route.as_deref(), &request.needs(), Stage::Report);
            decision.charge = charge.unwrap_or_default();
            let is_recent = time.is_none_or(|time| decision.time.since_ms(time) < RECENT_MS);
            if is_recent && !receipt.is_repeat {
                edge.cache.add_to_rates(principal, &decision.charge);
            }
            edge.refresh_estimates_of(principal).await;
        }
        decision
    }
}
