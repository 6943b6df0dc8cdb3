//! Simulates an administrator who moves licenses to other plans while units of the old plan are
//! still leased.
//!
//! Each customer moves back and forth between three plans. [`super::parts`] predicts the effect on
//! the windows that are open.

use super::scenario::PLANS;
use super::world::{Event, World};
use tollgate_core::model::catalog::OnSwitch;
use tollgate_core::model::window::Window;

impl World {
    /// One license goes to another plan, and the next one's time.
    pub(super) fn next_switch(&mut self) {
        let (true, Some((low, high))) = (self.busy, self.scenario.switch_gap_ms) else {
            return;
        };
        let is_played = self.script.switches.begin(&mut self.random.switches);
        let rng = &mut self.random.switches;
        let gap = rng.between(low, high);
        let customer = rng.index(self.scenario.customers.len());
        let further = 1 + rng.index(PLANS - 1);
        let how = rng.pick(&[OnSwitch::Keep, OnSwitch::Prorate, OnSwitch::Reset]);
        let percent = rng.pick(&[50, 90, 100, 100, 200]);
        self.at(gap, Event::Switch);
        if !is_played {
            return;
        }
        let limits = &mut self.scenario.customers[customer];
        // No part of a balance has passed: the product refuses to prorate one.
        let has_balance = limits.iter().any(|limit| limit.window == Window::Open);
        let how = match how {
            OnSwitch::Prorate if has_balance => OnSwitch::Reset,
            how => how,
        };
        for limit in limits {
            limit.quota = (limit.quota.saturating_mul(percent) / 100).max(1);
        }
        let plan = &mut self.scenario.plans[customer];
        *plan = (*plan + further) % PLANS;
        self.story.tell(self.now, || {
            let (customer, plan) = (
                super::catalog::customer(customer),
                self.scenario.plans[customer],
            );
            format!("* {customer} is to go to plan {plan}: {how:?}")
        });
        self.switch_plan(customer, how);
    }
}
