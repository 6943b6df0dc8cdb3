//! Answers the questions that nodes ask on behalf of the admin API.

use super::Edge;
use crate::api::{Identity, Request};
use crate::cache::{InquiryHandler, PrincipalCache};
use crate::driver::DriverRequest;
use crate::shell::{Mailbox, Runtime};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tollgate_core::protocol::inquiry::{Finding, Inquiry, NODE, NamedCaller, TrialRequest};
use tollgate_core::protocol::relay::{RELAYED_BYTES_MAX, RelayBody, Relayed};

/// Lets a task answer each inquiry. The handler does not keep the edge alive.
pub(super) fn answer_from_now_on(
    cache: &Arc<PrincipalCache>,
    driver: &Mailbox,
    cold_deadline: Duration,
) {
    let (weak, driver) = (Arc::downgrade(cache), driver.downgrade());
    let handler: InquiryHandler = Box::new(move |node, call, inquiry| {
        let (Some(cache), Some(driver)) = (weak.upgrade(), driver()) else {
            return;
        };
        let edge = Edge::new(cache, driver, cold_deadline);
        Runtime::current().spawn(async move {
            let (peer, body) = (NODE, RelayBody::Finding(edge.find(inquiry).await));
            edge.driver
                .send(DriverRequest::Finding(
                    node,
                    Box::new(Relayed { peer, call, body }),
                ))
                .await;
        });
    });
    cache.inquiry_handler.store(Some(Arc::new(handler)));
}

fn identity_of(caller: NamedCaller) -> Identity {
    match caller {
        NamedCaller::License(id) => Identity::license(id.as_str()),
        NamedCaller::Key(id) => Identity::key_id(id),
    }
}

impl Edge {
    /// Tells the edge that its adapters refuse test keys, so that its explanations say so too.
    #[doc(hidden)]
    pub fn explain_test_keys_as_refused(&self) {
        self.cache.refuses_test_keys.store(true, Ordering::Relaxed);
    }

    async fn find(&self, inquiry: Inquiry) -> Finding {
        match inquiry {
            Inquiry::Refusals(license) => {
                Finding::Refusals(self.cache.recent_refusals.of(&license))
            }
            Inquiry::Remaining(caller) => {
                let identity = identity_of(caller);
                let decision = self
                    .on(&Request::new("").authenticated(&identity))
                    .entitlements()
                    .await;
                Finding::Remaining(
                    decision
                        .limits()
                        .map(|it| (it.name.clone(), it.remaining))
                        .collect(),
                )
            }
            Inquiry::Explain(caller, trial) => self.try_out(&identity_of(caller), &trial).await,
            Inquiry::Namespaces => Finding::Namespaces(self.find_namespaces()),
            Inquiry::Namespace(namespace) => Finding::Namespace(self.find_namespace(&namespace)),
            Inquiry::Identifier(inquiry) => {
                Finding::Identifier(self.find_identifier(&inquiry).await)
            }
        }
    }

    async fn try_out(&self, identity: &Identity, trial: &TrialRequest) -> Finding {
        let attributes = Vec::from_iter(
            trial
                .attributes
                .iter()
                .map(|(name, value)| (&**name, &**value)),
        );
        let costs = Vec::from_iter(trial.costs.iter().map(|(meter, units)| (&**meter, *units)));
        let scopes = Vec::from_iter(trial.scopes.iter().map(String::as_str));
        let request = Request {
            source: trial.address,
            user: trial.user.as_deref(),
            attributes: &attributes,
            costs: &costs,
            scopes: &scopes,
            feature: trial.feature.as_deref(),
            refuses_test_keys: self.cache.refuses_test_keys.load(Ordering::Relaxed),
            ..Request::new("")
                .authenticated(identity)
                .to(&trial.method, &trial.path)
        };
        let decision = self.on(&request).peek().await;
        let mut steps = decision.explain();
        // A plan with very many scopes or limits must not make the answer too long to be sent.
        let room = RELAYED_BYTES_MAX * 3 / 4 / steps.len();
        for step in steps.iter_mut().filter(|step| step.len() > room) {
            let kept = step.char_indices().take_while(|(at, _)| *at < room);
            *step = kept.map(|(_, letter)| letter).chain(['…']).collect();
        }
        Finding::Explain {
            allowed: decision.is_allowed(),
            reason: decision.reason().to_string(),
            refused_by: decision.refused_by().cloned(),
            route: decision.route().map(|route| route.id.clone()),
            steps,
        }
    }
}
