//! Draws the timeline: faults, throughput, errors and latency on one time axis.

use super::model::{Fault, Report};
use super::series::{Bucket, Outcome};
use super::svg::{Scale, Svg, decade_above, decades, round_up};
use super::text::{latency, moment, outcome_style, span};
use crate::cli::output::number;
use std::collections::BTreeMap;

const WIDTH: f64 = 960.0;
const LEFT: f64 = 160.0;
const RIGHT: f64 = 936.0;
const LANE_HEIGHT: f64 = 17.0;

/// The space above each panel, for its heading and legend.
const HEADING_HEIGHT: f64 = 40.0;

/// The most intervals that are drawn. In a longer run, each one covers several buckets.
const COLUMNS_MAX: usize = 360;

/// The most characters of a lane's label.
const LABEL_CHARS_MAX: usize = 24;

/// The lowest latency on a logarithmic axis, in microseconds.
pub(super) const LATENCY_FLOOR_US: u64 = 100;

/// The requests of one drawn interval.
struct Column {
    from_ms: u64,
    to_ms: u64,
    requests: Bucket,
}

impl Column {
    /// The requests per second that had one of these outcomes.
    fn rate(&self, outcomes: &[Outcome]) -> f64 {
        self.count(outcomes) as f64 * 1000.0 / (self.to_ms - self.from_ms) as f64
    }

    fn rate_rounded_up(&self, outcomes: &[Outcome]) -> u64 {
        (self.count(outcomes) * 1000).div_ceil(self.to_ms - self.from_ms)
    }

    fn count(&self, outcomes: &[Outcome]) -> u64 {
        let counts = &self.requests.counts;
        outcomes.iter().filter_map(|it| counts.get(it)).sum()
    }
}

fn columns(report: &Report) -> Vec<Column> {
    let buckets = &report.traffic.buckets;
    let merged = buckets.len().div_ceil(COLUMNS_MAX).max(1);
    let mut from_ms = 0;
    let column = |buckets: &[Bucket]| {
        let mut requests = Bucket::default();
        buckets.iter().for_each(|bucket| requests.merge(bucket));
        let to_ms = from_ms + buckets.len() as u64 * report.traffic.bucket_ms.max(1);
        Column {
            from_ms: std::mem::replace(&mut from_ms, to_ms),
            to_ms,
            requests,
        }
    };
    buckets.chunks(merged).map(column).collect()
}

/// Groups the faults by their kind.
pub(super) fn faults_by_kind(report: &Report) -> BTreeMap<&str, Vec<&Fault>> {
    let mut kinds: BTreeMap<&str, Vec<&Fault>> = BTreeMap::new();
    for fault in &report.faults {
        kinds.entry(&fault.kind).or_default().push(fault);
    }
    kinds
}

/// Describes a fault in one line.
pub(super) fn describe(fault: &Fault) -> String {
    let length = span(fault.end_ms.saturating_sub(fault.start_ms));
    let name = format!("{} {}", fault.kind, fault.detail);
    format!("{} at {} for {length}", name.trim(), moment(fault.start_ms))
}

/// Shades the times at which a fault was active.
pub(super) fn shade_faults(svg: &mut Svg, report: &Report, x: Scale, y: Scale) {
    svg.group("shade", |svg| {
        for fault in &report.faults {
            let during = [x.at(fault.start_ms), x.at(fault.end_ms)];
            svg.rect("", during, [y.from, y.to], "");
        }
    });
}

/// The image, and the y coordinate up to which it has been drawn.
struct Timeline<'a> {
    report: &'a Report,
    columns: Vec<Column>,
    svg: Svg,
    x: Scale,
    bottom: f64,
}

pub(super) fn draw(report: &Report) -> String {
    let mut timeline = Timeline {
        report,
        columns: columns(report),
        svg: Svg::default(),
        x: Scale {
            from: LEFT,
            to: RIGHT,
            max: report.duration_ms,
        },
        bottom: 0.0,
    };
    timeline.lanes();
    timeline.rates("Requests per second", &Outcome::ALL, 130.0);
    let undecided = [Outcome::Unavailable, Outcome::Unknown, Outcome::Unsent];
    timeline.rates("Without a decision, per second", &undecided, 70.0);
    timeline.latency();
    timeline.svg.time_axis(timeline.x, timeline.bottom, 12);
    let description = "Faults, requests by outcome and latency over the run";
    let height = timeline.bottom + 26.0;
    timeline.svg.finish(WIDTH, height, description)
}

impl Timeline<'_> {
    /// Draws one lane for each kind of fault, and one for violations if there are any with a time.
    fn lanes(&mut self) {
        let (report, x) = (self.report, self.x);
        for (kind, faults) in faults_by_kind(report) {
            let middle = self.lane("end", kind);
            for fault in faults {
                let during = [x.at(fault.start_ms), x.at(fault.end_ms)];
                let y = [middle - 5.0, middle + 5.0];
                self.svg.rect("fault", during, y, &describe(fault));
            }
        }
        let violations = report.properties.iter().flat_map(|it| &it.violations);
        let timed: Vec<_> = violations
            .filter_map(|it| Some((it.at_ms?, &it.evidence)))
            .collect();
        if !timed.is_empty() {
            let middle = self.lane("end alarm", "Violations");
            for (at_ms, evidence) in timed {
                self.svg.dot("violation", x.at(at_ms), middle, evidence);
            }
        }
    }

    /// Adds an empty lane, and returns the y coordinate of its middle.
    fn lane(&mut self, class: &str, name: &str) -> f64 {
        let middle = self.bottom + LANE_HEIGHT / 2.0;
        self.bottom += LANE_HEIGHT;
        let mut label: String = name.chars().take(LABEL_CHARS_MAX).collect();
        if label.len() < name.len() {
            label.push('…');
        }
        self.svg.line("grid", [(LEFT, middle), (RIGHT, middle)]);
        self.svg.text(class, LEFT - 8.0, middle + 4.0, &label);
        middle
    }

    /// Adds an empty panel with a legend of labels and classes, and returns its y scale.
    fn panel(&mut self, heading: &str, legend: &[(&str, &str)], height: f64, max: u64) -> Scale {
        let top = self.bottom + HEADING_HEIGHT;
        self.bottom = top + height;
        self.svg.text("heading", LEFT, top - 10.0, heading);
        let mut right = RIGHT;
        for (label, class) in legend.iter().rev() {
            // The width of a text is not known without a browser, so this is an estimate.
            let left = right - 6.2 * label.len() as f64;
            self.svg.text("", left, top - 10.0, label);
            let (x, y) = ([left - 14.0, left - 5.0], [top - 18.5, top - 9.5]);
            self.svg.rect(class, x, y, "");
            right = left - 24.0;
        }
        let y = Scale {
            from: self.bottom,
            to: top,
            max,
        };
        shade_faults(&mut self.svg, self.report, self.x, y);
        y
    }

    /// Draws the rates of these outcomes, stacked from the bottom up.
    fn rates(&mut self, heading: &str, outcomes: &[Outcome], height: f64) {
        let peaks = self.columns.iter().map(|it| it.rate_rounded_up(outcomes));
        let peak = peaks.max().unwrap_or(0).max(1);
        // The room above the peak keeps the shading of the faults visible.
        let peak = peak + peak / 10;
        let step = round_up(peak.div_ceil(4));
        let steps = peak.div_ceil(step);
        let legend: Vec<_> = outcomes.iter().copied().map(outcome_style).collect();
        let (x, y) = (self.x, self.panel(heading, &legend, height, steps * step));
        for level in (0..=steps).map(|n| n * step) {
            self.svg.level(x, y.at(level), &number(level));
        }
        // Each area reaches down to the axis, and the next one covers its lower part.
        for (index, (_, class)) in legend.iter().enumerate().rev() {
            let mut points = vec![(x.from, y.from)];
            for column in &self.columns {
                let level = y.at_fraction(column.rate(&outcomes[..=index]) / y.max as f64);
                points.extend([(x.at(column.from_ms), level), (x.at(column.to_ms), level)]);
            }
            points.extend(points.last().map(|(end, _)| (*end, y.from)));
            self.svg.line(class, points);
        }
    }

    fn latency(&mut self) {
        let quantiles = [("Median", "median", 500), ("99th percentile", "tail", 990)];
        let tails = self.columns.iter();
        let tails = tails.filter_map(|it| it.requests.latency.quantile_us(990));
        let max = decade_above(tails.max().unwrap_or(0).max(100 * LATENCY_FLOOR_US));
        let legend = quantiles.map(|(label, class, _)| (label, class));
        let (x, y) = (self.x, self.panel("Latency", &legend, 120.0, max));
        for level in decades(LATENCY_FLOOR_US, max) {
            let at = y.at_log(LATENCY_FLOOR_US, level);
            self.svg.level(x, at, &latency(level));
        }
        for (_, class, per_mille) in quantiles.into_iter().rev() {
            let points = self.columns.iter().filter_map(|column| {
                let us = column.requests.latency.quantile_us(per_mille)?;
                let middle = x.at(column.from_ms.midpoint(column.to_ms));
                Some((middle, y.at_log(LATENCY_FLOOR_US, us)))
            });
            self.svg.line(&format!("curve {class}"), points);
        }
    }
}
