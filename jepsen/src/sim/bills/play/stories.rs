//! Steps that string others together, as they follow each other in a subscription's life. Single random
//! steps would rarely meet in this order.

use super::Player;
use crate::sim::bills::model::{License, OnSwitch};

impl Player {
    fn use_much(&mut self) {
        for _ in 0..3 {
            self.check_repeatedly();
        }
    }

    fn give_caller(&mut self, status: &'static str) {
        self.avoid_boundaries();
        let number = self.customer.caller.license;
        let license = self.terms().licenses[&number];
        self.state(number, License { status, ..license }, OnSwitch::Keep, "");
    }

    /// The customer makes full use of a trial, and goes on as a paying one.
    pub(super) fn convert(&mut self) {
        for status in ["trialing", "active"] {
            self.give_caller(status);
            self.use_much();
        }
    }

    /// The customer changes plans within a window, reports some usage late, and buys credits.
    pub(super) fn switch_and_top_up(&mut self) {
        self.check_repeatedly();
        self.check_repeatedly();
        self.switch_plan();
        self.check_repeatedly();
        self.report();
        self.add_credit();
        self.use_much();
    }

    /// A license gets an override, and then moves to another plan.
    pub(super) fn override_and_switch(&mut self) {
        self.set_override();
        self.switch_plan();
    }
}
