//! [`Setup`]: the choices that hold for a whole history.

use crate::sim::bills::model::{Calendar, DAY, HOUR, MINUTE, NEW_YEAR, Quota, Window, Zone};
use crate::sim::cluster::items_of;
use crate::sim::rng::Rng;
use tollgate_core::model::catalog::{Limit, Overage};
use tollgate_core::protocol::item::ItemView;

/// The catalogs that `tollgate init` writes.
const TEMPLATES: [&str; 2] = [
    include_str!("../../../../../crates/tollgate/templates/tollgate.toml"),
    include_str!("../../../../../crates/tollgate/templates/llm.toml"),
];

const NAMES: [&str; 4] = ["a", "b", "c", "d"];

/// Each kind of window, and its spelling.
pub(super) const WINDOWS: [(Window, &str); 10] = [
    (Window::Minute, "minute"),
    (Window::Hour, "hour"),
    (Window::Day, "day"),
    (Window::Week, "week"),
    (Window::Month, "month"),
    (Window::Period, "billing_period"),
    (Window::Year, "year"),
    (Window::Open, "open"),
    (Window::Fixed(45), "45min"),
    (Window::Fixed(3 * 24 * 60), "3d"),
];

const fn zone(name: &'static str, offset: i64, summer: Option<[(u64, u64, u64); 2]>) -> Zone {
    Zone {
        name,
        offset,
        summer,
    }
}

const ZONES: [Zone; 6] = [
    zone("UTC", 0, None),
    zone("Asia/Kolkata", 330, None),
    zone("Asia/Tokyo", 540, None),
    zone("Pacific/Honolulu", -600, None),
    zone("Europe/Berlin", 60, Some([(3, 25, 1), (10, 25, 1)])),
    zone("America/New_York", -300, Some([(3, 8, 7), (11, 1, 6)])),
];

#[derive(Debug)]
pub(crate) struct Setup {
    /// The grace time of statements.
    pub grace: u64,
    pub past_due_grace: u64,
    /// The quotas that plans choose from. Each version has its own sizes.
    pub quotas: Vec<Quota>,
    /// The quotas of each plan, if the plans are those of `tollgate init`.
    pub template: Option<Vec<Vec<Quota>>>,
    /// The kinds of overage that other plans choose from.
    pub overages: &'static [&'static str],
    pub fails_open: bool,
    pub has_seats: bool,
    /// The most times that an edge crashes while one customer makes requests.
    pub crashes: usize,
}

impl Setup {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let template = rng.chance(100).then(|| plans_of(rng.pick(&TEMPLATES)));
        let draw_quota = |name| {
            let any = rng.pick(&WINDOWS).0;
            Quota {
                name,
                meter: rng.pick(&["requests", "requests", "requests", "tokens"]),
                per: rng.pick(&["customer", "customer", "license", "license", "key", "user"]),
                window: rng.pick(&[any, Window::Period]),
                route: rng.chance(200).then_some("export"),
                size: 0,
                overage: "reject",
                cap: None,
                is_shadow: rng.chance(50),
            }
        };
        let mut quotas = NAMES.map(draw_quota).to_vec();
        quotas.truncate(rng.pick(&[1, 1, 2, 3, 4]));
        let mixed = &[
            "bill", "bill", "bill", "bill", "grace", "throttle", "reject", "reject",
        ];
        Self {
            grace: rng.pick(&[5 * MINUTE, DAY, 3 * DAY]),
            past_due_grace: rng.pick(&[HOUR, 7 * DAY, 60 * DAY]),
            quotas: template.as_ref().map_or(quotas, |plans| plans.concat()),
            template,
            overages: if rng.chance(250) { &["bill"] } else { mixed },
            fails_open: rng.chance(700),
            has_seats: rng.chance(250),
            crashes: rng.pick(&[0, 2]),
        }
    }

    pub(super) fn has(&self, window: Window) -> bool {
        self.quotas.iter().any(|it| it.window == window)
    }

    /// True if the manual says that the counts of such windows are kept for late reports.
    pub(super) fn keeps_counts(&self, window: Window) -> bool {
        self.template.is_none() && self.overages == ["bill"] && window.length() >= DAY
    }
}

/// The quotas of a catalog's plans. Their sizes are drawn later, so that a history can use them up.
fn plans_of(catalog: &str) -> Vec<Vec<Quota>> {
    let mut names = NAMES.into_iter();
    let mut quota_of = |limit: &Limit| {
        let quota = limit.allowance.quota()?;
        let window = WINDOWS.iter().find(|it| it.1 == quota.window.to_string());
        let per = ["customer", "license", "key", "user"]
            .into_iter()
            .find(|it| serde_json::json!(limit.per) == *it);
        Some(Quota {
            name: names.next().expect("a template has few quotas"),
            meter: if limit.meter.as_str() == "requests" {
                "requests"
            } else {
                "tokens"
            },
            per: per.expect("the model knows this subject"),
            window: window.expect("the model knows this window").0,
            route: None,
            size: 0,
            overage: if quota.overage == Overage::Bill {
                "bill"
            } else {
                "reject"
            },
            cap: None,
            is_shadow: false,
        })
    };
    let items = items_of(catalog);
    let plans = items.iter().filter_map(|item| match item.view() {
        ItemView::Plan(plan) => Some(plan.limits.iter().filter_map(&mut quota_of).collect()),
        _ => None,
    });
    plans.collect()
}

pub(super) fn draw_calendar(rng: &mut Rng) -> Calendar {
    Calendar {
        zone: rng.pick(&ZONES),
        billing_day: rng.pick(&[1, 1, 2, 15, 30, 31]),
        anchor: rng
            .chance(250)
            .then(|| NEW_YEAR + rng.below(730 * DAY / 1000) * 1000),
    }
}
