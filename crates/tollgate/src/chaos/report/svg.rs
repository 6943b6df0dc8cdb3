//! Draws the shapes and axes that the charts share. Colors come from the CSS classes in `page.css`.

use super::text::{escape, moment};
use std::fmt::Write;

/// Maps the values from 0 to `max` onto the coordinates from `from` to `to`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scale {
    pub(super) from: f64,
    pub(super) to: f64,
    pub(super) max: u64,
}

impl Scale {
    /// The coordinate of a value. Values above `max` are drawn at `max`.
    pub(super) fn at(self, value: u64) -> f64 {
        self.at_fraction(value as f64 / self.max.max(1) as f64)
    }

    /// The coordinate that lies `fraction` of the way along the scale.
    pub(super) fn at_fraction(self, fraction: f64) -> f64 {
        self.from + (self.to - self.from) * fraction.clamp(0.0, 1.0)
    }

    /// The coordinate of a value on a logarithmic scale that begins at `min`.
    pub(super) fn at_log(self, min: u64, value: u64) -> f64 {
        let above_min = |value: u64| (value.max(min) as f64 / min as f64).ln();
        self.at_fraction(above_min(value) / above_min(self.max))
    }
}

/// The lowest of 1, 2, 5, 10, 20, 50 and so on that is at least `value`.
pub(super) fn round_up(value: u64) -> u64 {
    let power = 10_u64.pow(value.max(1).ilog10());
    let mut candidates = [1, 2, 5, 10].into_iter().map(|n| power.saturating_mul(n));
    candidates.find(|round| *round >= value).unwrap_or(value)
}

/// The powers of ten from `min` to `max`.
pub(super) fn decades(min: u64, max: u64) -> impl Iterator<Item = u64> {
    std::iter::successors(Some(min), |power| power.checked_mul(10))
        .take_while(move |power| *power <= max)
}

/// The lowest power of ten that is at least `value`.
pub(super) fn decade_above(value: u64) -> u64 {
    let mut powers = decades(1, u64::MAX);
    powers.find(|power| *power >= value).unwrap_or(value)
}

/// An SVG image under construction. It escapes all text itself.
#[derive(Debug, Default)]
pub(super) struct Svg(String);

impl Svg {
    fn add(&mut self, markup: std::fmt::Arguments<'_>) {
        // Writing to a string cannot fail.
        let _ = self.0.write_fmt(markup);
    }

    /// Draws a rectangle between two x and two y coordinates, with a tooltip unless that is empty.
    pub(super) fn rect(&mut self, class: &str, x: [f64; 2], y: [f64; 2], tooltip: &str) {
        let (left, top) = (x[0].min(x[1]), y[0].min(y[1]));
        // Even the shortest fault of a long run must stay visible.
        let (width, height) = ((x[1] - x[0]).abs().max(1.5), (y[1] - y[0]).abs());
        self.add(format_args!(
            r#"<rect class="{class}" x="{left:.1}" y="{top:.1}" width="{width:.1}" height="{height:.1}">{}</rect>"#,
            title(tooltip)
        ));
    }

    pub(super) fn dot(&mut self, class: &str, x: f64, y: f64, tooltip: &str) {
        self.add(format_args!(
            r#"<circle class="{class}" cx="{x:.1}" cy="{y:.1}" r="4">{}</circle>"#,
            title(tooltip)
        ));
    }

    pub(super) fn text(&mut self, class: &str, x: f64, y: f64, text: &str) {
        let text = escape(text);
        self.add(format_args!(
            r#"<text class="{class}" x="{x:.1}" y="{y:.1}">{text}</text>"#
        ));
    }

    /// Draws a line through the points. A class that has a fill turns it into an area.
    pub(super) fn line(&mut self, class: &str, points: impl IntoIterator<Item = (f64, f64)>) {
        self.add(format_args!(r#"<polyline class="{class}" points=""#));
        for (x, y) in points {
            self.add(format_args!("{x:.1},{y:.1} "));
        }
        self.0.push_str(r#""/>"#);
    }

    /// Draws a group, whose opacity applies once even where its shapes overlap.
    pub(super) fn group(&mut self, class: &str, draw: impl FnOnce(&mut Self)) {
        self.add(format_args!(r#"<g class="{class}">"#));
        draw(self);
        self.0.push_str("</g>");
    }

    /// Draws a horizontal grid line across `x`, with its label to the left.
    pub(super) fn level(&mut self, x: Scale, y: f64, label: &str) {
        self.line("grid", [(x.from, y), (x.to, y)]);
        self.text("end", x.from - 8.0, y + 4.0, label);
    }

    /// Labels the time axis `x` below `y`, with at most `labels_max` intervals.
    pub(super) fn time_axis(&mut self, x: Scale, y: f64, labels_max: u64) {
        const STEPS_S: [u64; 13] = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600];
        let least_ms = x.max.div_ceil(labels_max);
        let mut steps_ms = STEPS_S.into_iter().map(|seconds| seconds * 1000);
        let step_ms = steps_ms.find(|step| *step >= least_ms);
        let step_ms = step_ms.unwrap_or_else(|| round_up(least_ms.div_ceil(3_600_000)) * 3_600_000);
        for ms in (0..=x.max / step_ms).map(|step| step * step_ms) {
            self.line("tick", [(x.at(ms), y), (x.at(ms), y + 4.0)]);
            self.text("middle", x.at(ms), y + 17.0, &moment(ms));
        }
    }

    /// Returns the markup. `description` is what a screen reader says instead.
    pub(super) fn finish(self, width: f64, height: f64, description: &str) -> String {
        format!(
            r#"<svg viewBox="0 0 {width} {height}" role="img" aria-label="{}">{}</svg>"#,
            escape(description),
            self.0
        )
    }
}

fn title(tooltip: &str) -> String {
    match tooltip {
        "" => String::new(),
        _ => format!("<title>{}</title>", escape(tooltip)),
    }
}
