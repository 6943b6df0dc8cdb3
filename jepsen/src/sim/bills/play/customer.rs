//! [`Customer`]: what the player keeps for each customer of a history.

use crate::sim::bills::model::{Calendar, Caller, Event, Model, Time};
use crate::sim::bills::rules::Observation;

/// The numbers in the ids of two customers' licenses are this far apart.
const LICENSE_NUMBERS: usize = 10;

pub(crate) struct Customer {
    pub(crate) number: usize,
    pub(crate) first_calendar: Calendar,
    pub(crate) history: Vec<(Time, Event)>,
    /// For each crash of an edge, the places in the history of the usage that it may have lost.
    pub(crate) at_risk: Vec<Vec<usize>>,
    pub(crate) observations: Vec<(Time, Observation)>,
    /// The history so far, from which the player reads which steps are possible.
    pub(super) model: Model,
    pub(super) calendar: Calendar,
    /// The billing day that the licenses state themselves, if they do.
    pub(super) own_billing_day: Option<u64>,
    /// The credentials and the number of taken seats of each license.
    pub(super) keys: Vec<Vec<String>>,
    pub(super) seats: Vec<u32>,
    pub(super) credit_ids: Vec<u64>,
    /// Who makes the next requests.
    pub(super) caller: Caller,
    pub(super) has_usage_arrived: bool,
}

impl Customer {
    pub(super) fn new(number: usize, calendar: Calendar, grace: u64) -> Self {
        Self {
            number,
            first_calendar: calendar,
            history: Vec::new(),
            at_risk: Vec::new(),
            observations: Vec::new(),
            model: Model::new(calendar, grace),
            calendar,
            own_billing_day: None,
            keys: Vec::new(),
            seats: Vec::new(),
            credit_ids: Vec::new(),
            caller: Caller::default(),
            has_usage_arrived: false,
        }
    }

    pub(super) fn id(&self) -> String {
        format!("c{}", self.number)
    }

    /// The numbers in the ids of its licenses.
    pub(crate) fn license_numbers(&self) -> std::ops::Range<usize> {
        let first = self.number * LICENSE_NUMBERS;
        first..first + self.keys.len()
    }

    pub(super) fn record(&mut self, time: Time, event: Event) {
        self.model.apply(time, event.clone());
        self.history.push((time, event));
    }
}
