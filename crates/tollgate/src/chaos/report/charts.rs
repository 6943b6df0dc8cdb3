//! Draws the small charts: a latency distribution, the use of a quota, and recovery times.

use super::model::{Fault, LimitUse, Recovery, Report};
use super::series::Histogram;
use super::svg::{Scale, Svg, decades};
use super::text::{latency, span};
use super::timeline::{LATENCY_FLOOR_US, describe, shade_faults};
use crate::cli::output::number;

/// The width of a chart that stands in a table cell.
const CELL_WIDTH: f64 = 340.0;

/// With more faults than this, their shading would fill the small chart of a quota.
const SHADED_FAULTS_MAX: usize = 40;

fn cell_scale(max: u64) -> Scale {
    Scale {
        from: 22.0,
        to: CELL_WIDTH - 22.0,
        max,
    }
}

/// Draws the labels of a cell's axis, for the head of the column.
fn cell_axis(labels: impl Iterator<Item = (f64, String)>) -> String {
    let mut svg = Svg::default();
    labels.for_each(|(x, label)| svg.text("middle", x, 12.0, &label));
    svg.finish(CELL_WIDTH, 15.0, "Axis")
}

/// Draws the axis for [`distribution`].
pub(super) fn distribution_axis(max_us: u64) -> String {
    let x = cell_scale(max_us);
    let label = |us| (x.at_log(LATENCY_FLOOR_US, us), latency(us));
    cell_axis(decades(LATENCY_FLOOR_US, max_us).map(label))
}

/// Draws a histogram on a logarithmic axis that ends at `max_us`.
pub(super) fn distribution(histogram: &Histogram, class: &str, max_us: u64) -> String {
    let (mut svg, x) = (Svg::default(), cell_scale(max_us));
    let at = |us| x.at_log(LATENCY_FLOOR_US, us);
    for us in decades(LATENCY_FLOOR_US, max_us) {
        svg.line("grid", [(at(us), 0.0), (at(us), 30.0)]);
    }
    let y = Scale {
        // The lowest bar still has a height, because the rare slow requests matter most.
        from: 28.0,
        to: 0.0,
        max: histogram.bins.values().copied().max().unwrap_or(0),
    };
    for (us, count) in &histogram.bins {
        svg.rect(class, [at(us - us / 10), at(*us)], [30.0, y.at(*count)], "");
    }
    svg.finish(CELL_WIDTH, 30.0, "Distribution of the latency")
}

/// Draws the admitted units of a quota over time, against its limit.
pub(super) fn quota(report: &Report, quota: &LimitUse) -> String {
    let (limit, admitted) = (quota.final_limit(), quota.admitted.total());
    let limits = quota.changes.iter().map(|change| change.limit);
    let highest = limits.fold(quota.limit.max(admitted), u64::max);
    let x = Scale {
        from: 58.0,
        to: 284.0,
        max: report.duration_ms,
    };
    let y = Scale {
        from: 110.0,
        to: 6.0,
        max: highest.saturating_add(highest / 8),
    };
    let mut svg = Svg::default();
    if report.faults.len() <= SHADED_FAULTS_MAX {
        shade_faults(&mut svg, report, x, y);
    }
    svg.level(x, y.from, "0");
    svg.text("end", x.from - 8.0, y.at(limit) + 4.0, &number(limit));

    let (mut points, mut sum) = (vec![(x.from, y.from)], 0);
    for (step, units) in (1..).zip(&quota.admitted.steps) {
        sum += units;
        points.push((x.at(step * quota.admitted.step_ms), y.at(sum)));
    }
    points.push((x.to, y.at(sum)));
    let class = if admitted > limit {
        "violation"
    } else {
        "admitted"
    };
    let area = points.iter().copied().chain([(x.to, y.from)]);
    svg.line(&format!("faint {class}"), area);
    svg.line(&format!("curve {class}"), points);

    let (mut points, mut level) = (vec![(x.from, y.at(quota.limit))], y.at(quota.limit));
    for change in &quota.changes {
        let (at, next) = (x.at(change.at_ms), y.at(change.limit));
        points.extend([(at, level), (at, next)]);
        level = next;
    }
    points.push((x.to, level));
    svg.line("limit", points);
    svg.time_axis(x, y.from, 4);
    let description = format!("{admitted} units admitted against a limit of {limit}");
    svg.finish(306.0, 132.0, &description)
}

/// Draws the axis for [`recoveries`].
pub(super) fn recovery_axis(max_ms: u64) -> String {
    let x = cell_scale(max_ms);
    cell_axis(
        [0, max_ms / 2, max_ms]
            .into_iter()
            .map(|ms| (x.at(ms), span(ms))),
    )
}

/// Draws one dot for each recovery, and the target if it lies on the axis.
pub(super) fn recoveries(faults: &[&Fault], max_ms: u64, target_ms: Option<u64>) -> String {
    let (mut svg, x) = (Svg::default(), cell_scale(max_ms));
    svg.line("grid", [(x.from, 9.0), (x.to, 9.0)]);
    if let Some(target) = target_ms.filter(|target| *target <= max_ms) {
        svg.line("limit", [(x.at(target), 0.0), (x.at(target), 18.0)]);
    }
    for fault in faults {
        let (class, ms) = match fault.recovery {
            Recovery::NotMeasured => continue,
            Recovery::Never => ("violation", max_ms),
            Recovery::AfterMs(ms) if target_ms.is_some_and(|it| ms > it) => ("violation", ms),
            Recovery::AfterMs(ms) => ("admitted half", ms),
        };
        svg.dot(class, x.at(ms), 9.0, &describe(fault));
    }
    svg.finish(CELL_WIDTH, 18.0, "Recovery times")
}
