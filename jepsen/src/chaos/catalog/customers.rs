//! Chooses the customers of campaigns and of scenarios.

use super::super::random::Random;
use super::OnUnavailable::{Allow, Deny, Emergency};
use super::{AMPLE, Catalog, Customer, OnUnavailable, Per, Quota, ROUTES, Rate, Window};
use std::ops::Range;

/// A customer under sustained load, whose units the edges always hold.
pub const HOT: &str = "hot";
/// A customer with a rate of 200 units a second.
pub const CONTESTED: &str = "contested";
/// A customer whose users each have a rate so slow that an empty bucket would refuse for minutes.
pub const SLOW: &str = "slow";
/// A customer with a quota per day, which lasts a little longer than edges may lag behind midnight.
pub const DAILY: &str = "daily";
/// A customer that may spend what the edges hold while no node answers.
pub const HELD: &str = "held";
/// A customer that fails open, and has a rate for each user.
pub const NEW_USERS: &str = "users";
/// A customer that fails open, and has a rate for each address.
pub const NEW_ADDRESSES: &str = "addresses";
/// Stands for callers who present no key. An edge refuses them without asking a node.
pub const KEYLESS: &str = "keyless";
/// Stands for callers who each present a key that does not exist.
pub const UNKNOWN: &str = "unknown";

/// The costs that the checks of one customer choose from, in a scenario.
const COSTS: [&[u16]; 5] = [&[1], &[1], &[2], &[1, 2, 3], &[1, 10]];

/// An open quota of requests for the whole customer.
fn quota(units: u64) -> Quota {
    Quota {
        per: Per::Customer,
        meter: 0,
        window: Window::Open,
        units,
        cap: 0,
        is_grace: false,
        step: 0,
    }
}

fn part(per: Per, units: u64) -> Quota {
    Quota {
        per,
        ..quota(units)
    }
}

fn rate(per: Per, per_hour: u64, burst: u64) -> Option<Rate> {
    Some(Rate {
        per,
        per_hour,
        burst,
    })
}

fn customer(id: &str, quotas: &[Quota], rate: Option<Rate>, outage: OnUnavailable) -> Customer {
    Customer {
        id: id.to_owned(),
        plan: id.to_owned(),
        quotas: quotas.to_vec(),
        rate,
        on_unavailable: outage,
        costs: vec![[1, 0, 0]],
    }
}

impl Catalog {
    /// The customers of a campaign. Most quotas start small, and the administrator raises them more
    /// slowly than they are used, so that they are nearly used up whenever a fault strikes.
    #[must_use]
    pub fn of_campaign(seed: u64) -> Self {
        let growing = |meter, units, cap, step| Quota {
            meter,
            cap,
            step,
            ..quota(units)
        };
        let [mut grace, mut minute] = [growing(0, 50, 100, 80), quota(200)];
        let mut month = part(Per::Key, AMPLE);
        (grace.is_grace, minute.window, month.window) = (true, Window::Minute, Window::Month);
        let plain = |id, quotas: &[Quota]| customer(id, quotas, None, Deny);
        let mut catalog = Self {
            seed,
            has_routes: true,
            ..Self::default()
        };
        for (count, mut customer) in [
            (2, plain("ample", &[quota(AMPLE)])),
            (4, plain("strict", &[growing(0, 100, 0, 80)])),
            (3, plain("pages", &[growing(1, 100, 0, 60), month])),
            (4, plain("billed", &[growing(2, 1_000, 2_000, 1_000)])),
            (2, plain("grace", &[grace])),
            (3, plain("prepaid", &[growing(1, 0, 0, 60)])),
            (2, plain("minute", &[minute])),
            (
                2,
                customer("paced", &[], rate(Per::Customer, 4 * 3_600, 8), Deny),
            ),
            (2, customer("failopen", &[quota(AMPLE)], None, Allow)),
        ] {
            customer.costs = ROUTES.map(|(.., cost)| cost).to_vec();
            for _ in 0..count {
                customer.id = format!("{}-{}", customer.plan, catalog.customers.len());
                let key = catalog.add(customer.clone());
                catalog.mix.push(key);
            }
        }
        catalog
    }

    /// The customers of a scenario. Their quotas range from tiny to ample. Some have a second quota,
    /// a second key or a second license, so that checks span accounts and keys share them.
    #[must_use]
    pub fn of_scenario(seed: u64, refunds: bool) -> Self {
        let mut catalog = Self {
            seed,
            refunds,
            ..Self::default()
        };
        let (ample, mut daily) = ([quota(AMPLE), part(Per::Key, AMPLE)], quota(2_000));
        daily.window = Window::Day;
        let first = catalog.add(customer("revoked", &ample, None, Deny));
        catalog.mix.push(first);
        let mut random = Random::new(seed, 2);
        for (name, count, units, step, weight) in [
            ("tiny", 40, 3, 0, 1),
            ("small", 20, 50, 0, 3),
            ("medium", 20, 500, 0, 8),
            ("ample", 20, 200_000, 0, 10),
            ("raised", 10, 20, 100, 3),
        ] {
            for number in 0..count {
                let (id, mut main) = (format!("{name}-{number}"), quota(units));
                main.step = step;
                let keys = catalog.add_varied(&id, main, &mut random);
                catalog.mix.extend(keys.flat_map(|key| vec![key; weight]));
            }
        }
        let mut hot = customer(HOT, &ample, None, Deny);
        hot.costs = vec![[1, 0, 0], [2, 0, 0], [3, 0, 0]];
        let (ample, fast) = (&ample[..1], |per| rate(per, 200 * 3_600, 100));
        for customer in [
            hot,
            customer(CONTESTED, ample, fast(Per::Customer), Deny),
            customer(SLOW, ample, rate(Per::User, 10, 3), Deny),
            customer(DAILY, &[daily], None, Deny),
            customer(HELD, ample, None, Emergency),
            customer(NEW_USERS, ample, fast(Per::User), Allow),
            customer(NEW_ADDRESSES, ample, fast(Per::Ip), Allow),
            customer(KEYLESS, ample, None, Deny),
            customer(UNKNOWN, ample, None, Deny),
        ] {
            catalog.add(customer);
        }
        catalog
    }

    /// Adds customers that nobody has seen, whose slots are spread over the nodes. Returns their
    /// keys.
    pub fn add_newcomers(&mut self, count: usize) -> Range<usize> {
        let (first, quotas) = (self.keys.len(), [quota(AMPLE), part(Per::Key, AMPLE)]);
        for number in first..first + count {
            let quotas = &quotas[..=number % 2];
            let mut new = customer(&format!("new-{number}"), quotas, None, Deny);
            new.plan = format!("new-with-{}", quotas.len());
            self.add(new);
        }
        first..self.keys.len()
    }

    /// Adds a customer with random further terms, and returns its keys.
    fn add_varied(&mut self, id: &str, main: Quota, random: &mut Random) -> Range<usize> {
        let mut customer = customer(id, &[main], None, Deny);
        // A second quota must not stand in the way of what a raise gives.
        let units = match main.step {
            0 => (main.units * random.between(1, 3)).div_ceil(3),
            _ => AMPLE,
        };
        let per = random.pick(&[Some(Per::Key), Some(Per::License), None, None]);
        customer.quotas.extend(per.map(|per| part(per, units)));
        let fits = |cost: &u16| customer.quotas.iter().all(|q| u64::from(*cost) <= q.units);
        let fitting: Vec<_> = COSTS.into_iter().filter(|c| c.iter().all(fits)).collect();
        let costs = random.pick(&fitting).iter();
        customer.costs = costs.map(|cost| [*cost, 0, 0]).collect();
        let first = self.add(customer);
        if let Some(suffix) = random.pick(&[Some(""), Some("-other"), None, None]) {
            self.add_key(self.customers.len() - 1, format!("{id}{suffix}"));
        }
        first..self.keys.len()
    }

    /// Adds a customer with one license, and returns its key.
    fn add(&mut self, customer: Customer) -> usize {
        let license = customer.id.clone();
        self.customers.push(customer);
        self.add_key(self.customers.len() - 1, license)
    }
}
