//! [`SubjectMemory`] counts the memory that a node spends on users, addresses and attribute values.
//!
//! The catalog bounds the number of customers and keys, but callers can invent any number of subjects.
//! Their memory therefore has a budget. One customer gets at most half of it, and the last tenth is kept
//! for customers that use less than a hundredth. A flood at one customer so leaves room for the others.
//! The plain rate limiter counts as one customer.

use std::collections::BTreeMap;

const MIB: u64 = 1 << 20;

/// The memory that a node may spend on subjects, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SubjectBudgets {
    /// For the rates and concurrency limits of the node's own slots.
    pub rates: u64,
    /// For quota accounts, which every node has of all slots.
    pub quotas: u64,
}

impl Default for SubjectBudgets {
    fn default() -> Self {
        Self {
            rates: 512 * MIB,
            quotas: 4096 * MIB,
        }
    }
}

/// The bytes that subjects take, in all and by customer.
#[derive(Clone, Debug, Default)]
pub struct SubjectMemory {
    total: u64,
    customers: BTreeMap<Box<str>, u64>,
}

/// How full a budget is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fullness {
    /// The bytes of all customers.
    pub bytes: u64,
    /// The used part of the budget, or of one customer's half of it if that is more, in percent.
    pub percent: u64,
    /// The customer that uses the most.
    pub largest: Option<Box<str>>,
}

impl SubjectMemory {
    pub(crate) fn add(&mut self, customer: &str, bytes: u64) {
        self.total = self.total.saturating_add(bytes);
        match self.customers.get_mut(customer) {
            Some(theirs) => *theirs = theirs.saturating_add(bytes),
            None if bytes > 0 => drop(self.customers.insert(customer.into(), bytes)),
            None => {}
        }
    }

    pub(crate) fn remove(&mut self, customer: &str, bytes: u64) {
        self.total = self.total.saturating_sub(bytes);
        if let Some(theirs) = self.customers.get_mut(customer) {
            *theirs = theirs.saturating_sub(bytes);
            if *theirs == 0 {
                self.customers.remove(customer);
            }
        }
    }

    /// True if a customer may have another subject.
    pub(crate) fn has_room(&self, customer: &str, budget: u64) -> bool {
        let theirs = self.customers.get(customer).copied().unwrap_or(0);
        let is_in_last_tenth = self.total >= budget.saturating_sub(budget / 10);
        let theirs_max = budget / if is_in_last_tenth { 100 } else { 2 };
        self.total < budget && theirs < theirs_max
    }

    /// How full a budget is. This looks at every customer that has subjects.
    #[must_use]
    pub fn fullness(&self, budget: u64) -> Fullness {
        let largest = self.customers.iter().max_by_key(|(_, bytes)| **bytes);
        let of_largest = largest.map_or(0, |(_, bytes)| bytes.saturating_mul(2));
        let used = self.total.max(of_largest).saturating_mul(100);
        Fullness {
            bytes: self.total,
            percent: used.checked_div(budget).unwrap_or(100),
            largest: largest.map(|(customer, _)| customer.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUDGET: u64 = 1000;

    fn flood(memory: &mut SubjectMemory, customer: &str) -> u64 {
        let before = memory.total;
        while memory.has_room(customer, BUDGET) {
            memory.add(customer, 1);
        }
        memory.total - before
    }

    #[test]
    fn floods_leave_room_for_other_customers() {
        let mut memory = SubjectMemory::default();
        let taken = ["a", "b", "c"].map(|customer| flood(&mut memory, customer));
        assert_eq!(taken, [500, 400, 10]);
        let small = (0..20).map(|number| flood(&mut memory, &number.to_string()));
        assert_eq!(small.sum::<u64>(), 90);
        memory.remove("a", 500);
        assert_eq!(flood(&mut memory, "c"), 400);
    }

    #[test]
    fn a_budget_is_as_full_as_the_half_of_its_largest_customer() {
        let mut memory = SubjectMemory::default();
        memory.add("a", 400);
        memory.add("b", 100);
        let fullness = memory.fullness(BUDGET);
        assert_eq!((fullness.bytes, fullness.percent), (500, 80));
        assert_eq!(fullness.largest.as_deref(), Some("a"));
        memory.add("c", 350);
        assert_eq!(memory.fullness(BUDGET).percent, 85);
    }
}
