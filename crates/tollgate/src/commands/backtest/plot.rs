//! Draws a backtest report as a self-contained SVG image, or as an HTML page that adds the tables.
//!
//! There are three charts: all requests over time, refusals over time, and the subjects with the
//! most refusals. Refusals get their own scale because they are usually few. The output uses no
//! scripts. [`canvas`] provides the drawing primitives.

mod canvas;

use super::report::{BacktestReport, SubjectRow};
use super::text::{self, minute, share, short};
use crate::cli::output::{Failure, number};
use canvas::{CHARACTER, Canvas, MARGIN, WIDTH, escaped};
use std::path::Path;
use tollgate_core::backtest::Second;
use tollgate_core::backtest::over_time::{OverTime, TimeStep};

/// Subjects drawn.
const SUBJECTS_SHOWN: usize = 15;

/// Longest name of a subject or plan, in characters.
const NAME_WIDTH: usize = 32;

/// The space for axis labels, and for the label after a subject's bar, in pixels.
const NUMBERS: f64 = 52.0;
const TOLD: f64 = 170.0;

/// Height of a subject's row.
const ROW: f64 = 22.0;

/// The chart has room for at least this many bars, so that a short log does not get wide ones.
const STEPS_MIN: usize = 48;

const MINUTE: u32 = 60;
const HOUR: u32 = 60 * MINUTE;
const DAY: u32 = 24 * HOUR;

/// The possible tick intervals of the time axis, in seconds. The first that gives at most
/// `TIME_MARKS_MAX` ticks is used.
const TIME_MARKS_S: [u32; 17] = [
    15,
    MINUTE,
    5 * MINUTE,
    15 * MINUTE,
    HOUR,
    3 * HOUR,
    6 * HOUR,
    12 * HOUR,
    DAY,
    2 * DAY,
    7 * DAY,
    14 * DAY,
    28 * DAY,
    91 * DAY,
    364 * DAY,
    5 * 364 * DAY,
    30 * 364 * DAY,
];
const TIME_MARKS_MAX: f64 = 8.0;

/// What kind of file is drawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Drawing {
    Svg,
    Html,
}

impl Drawing {
    /// Chooses the format from the file's extension.
    pub(super) fn of(file: &Path) -> Result<Self, Failure> {
        match file.extension().and_then(|end| end.to_str()) {
            Some("svg") => Ok(Self::Svg),
            Some("html") => Ok(Self::Html),
            _ => Err(Failure::usage(format!(
                "--plot {}: expected a name that ends in .html or .svg",
                file.display()
            ))),
        }
    }

    /// Returns the contents of the file.
    pub(super) fn draw(self, report: &BacktestReport<'_>) -> String {
        let svg = svg(report);
        match self {
            Self::Svg => svg,
            Self::Html => format!(
                "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
                 <meta name=\"viewport\" content=\"width=device-width\">\n<title>{title}</title>\n\
                 <style>body{{margin:0;background:var(--paper);color:var(--ink)}}\
                 svg{{display:block;max-width:100%;height:auto}}\
                 pre{{margin:0 {MARGIN}px {MARGIN}px;font-size:13px;overflow-x:auto}}</style>\n{svg}<pre>{tables}</pre>\n\
                 </html>\n",
                title = escaped(&title(report)),
                tables = escaped(&text::text(report)),
            ),
        }
    }
}

fn title(report: &BacktestReport<'_>) -> String {
    let plan = &report.outcome.plan;
    match &report.against {
        None => format!("What plan {plan} would have refused"),
        Some(against) => format!(
            "What plan {plan} would have refused, against {}",
            against.plan
        ),
    }
}

fn svg(report: &BacktestReport<'_>) -> String {
    let mut subtitle = text::heading(report);
    if let Some(notice) = report.unreadable.notice() {
        subtitle = format!("{notice} {subtitle}");
    }
    let mut canvas = Canvas::new(&title(report), &subtitle);
    if report.requests > 0 {
        requests(&mut canvas, report);
        refusals(&mut canvas, report);
        subjects(&mut canvas, report);
    }
    canvas.finish()
}

fn requests(canvas: &mut Canvas, report: &BacktestReport<'_>) {
    let steps = report.outcome.over_time;
    let heading = format!("Requests per {}", length(steps.step_s()));
    canvas.part(
        &heading,
        &[("refused", "refused"), ("admitted", "admitted")],
    );
    let layers: [Layer; 2] = [
        ("refused", |step| step.refused),
        ("admitted", |step| step.admitted),
    ];
    let most = steps
        .steps()
        .iter()
        .map(|step| step.admitted + step.refused);
    over_time(canvas, steps, 150.0, most.max(), &layers);
}

/// Draws the refusals under the plan, and below them those under the second plan on the same scale.
fn refusals(canvas: &mut Canvas, report: &BacktestReport<'_>) {
    let plans = std::iter::once(&report.outcome).chain(&report.against);
    let steps = plans.clone().flat_map(|plan| plan.over_time.steps());
    let most = steps.map(|step| step.refused).max();
    for (class, plan) in ["refused", "against"].into_iter().zip(plans) {
        let length = length(plan.over_time.step_s());
        let name = short(plan.plan.as_str(), NAME_WIDTH);
        let refused = share(plan.refused, report.requests);
        let heading = format!("Refused by {name} per {length}");
        canvas.part(&heading, &[(class, &format!("{refused} in total"))]);
        over_time(
            canvas,
            plan.over_time,
            90.0,
            most,
            &[(class, |step| step.refused)],
        );
    }
}

/// How long a step is, in words.
fn length(step_s: u32) -> String {
    let units = [(DAY, "day"), (HOUR, "hour"), (MINUTE, "minute")];
    let unit = units
        .into_iter()
        .find(|(unit_s, _)| step_s.is_multiple_of(*unit_s));
    let (unit_s, unit) = unit.unwrap_or((1, "second"));
    match step_s / unit_s {
        1 => unit.to_owned(),
        count => format!("{count} {unit}s"),
    }
}

/// A CSS class, and the function that returns the count drawn in its color.
type Layer = (&'static str, fn(&TimeStep) -> u64);

/// Draws a stacked bar for each step, on a scale that reaches at least `most`.
fn over_time(
    canvas: &mut Canvas,
    over_time: &OverTime,
    height: f64,
    most: Option<u64>,
    layers: &[Layer],
) {
    let top = round_above(most.unwrap_or(0));
    let (ceiling, floor) = (canvas.y, canvas.y + height);
    let (left, right) = (MARGIN + NUMBERS, WIDTH - MARGIN);
    for (mark, y) in [(0, floor), (top / 2, floor - height / 2.0), (top, ceiling)] {
        canvas.line((left, y), (right, y));
        canvas.text(left - 8.0, y + 4.0, "faint end", &number(mark));
    }
    let (steps, step_s) = (over_time.steps(), over_time.step_s());
    let width = (right - left) / steps.len().max(STEPS_MIN) as f64;
    let start = over_time.start().0;
    for (place, step) in (0..).zip(steps) {
        let x = left + f64::from(place) * width;
        let begins = minute(Second(start.saturating_add(step_s.saturating_mul(place))));
        let (admitted, refused) = (number(step.admitted), number(step.refused));
        let told = format!("{begins}: {admitted} admitted, {refused} refused");
        canvas.telling(&told, |canvas| {
            // A transparent bar of full height makes the tooltip of a short bar easy to reach.
            canvas.bar(x, ceiling, (width, height), "touch");
            let mut y = floor;
            for (class, count) in layers {
                let bar = count(step) as f64 / top as f64 * height;
                y -= bar;
                canvas.bar(x, y, (width * 0.85, bar), class);
            }
        });
    }
    canvas.y = floor + 18.0;
    let place_of = |second: u32| left + f64::from(second - start) / f64::from(step_s) * width;
    time_marks(
        canvas,
        start,
        (right - left) / width * f64::from(step_s),
        place_of,
    );
}

/// Draws the ticks and labels of a time axis that is `length_s` seconds long.
fn time_marks(canvas: &mut Canvas, start: u32, length_s: f64, place_of: impl Fn(u32) -> f64) {
    let few = |distance_s: &u32| length_s / f64::from(*distance_s) <= TIME_MARKS_MAX;
    let distance_s = TIME_MARKS_S.into_iter().find(few).unwrap_or(u32::MAX);
    let marks = (start.div_ceil(distance_s)..).map_while(|mark| mark.checked_mul(distance_s));
    for mark in marks {
        let (x, y) = (place_of(mark), canvas.y);
        // No room for its text.
        if x > WIDTH - MARGIN - 30.0 {
            break;
        }
        canvas.line((x, y - 18.0), (x, y - 13.0));
        // Cut the label from a time such as 2015-05-17T10:05:03Z. For ticks less than a day apart,
        // the year is left to the heading.
        let text = Second(mark).to_string().replace('T', " ");
        let told = match distance_s {
            ..MINUTE => 11..19,
            MINUTE..DAY => 5..16,
            DAY.. => 0..10,
        };
        let text = text.get(told);
        canvas.text(x, y, "faint middle", text.unwrap_or_default());
    }
}

/// Rounds up to 2, 4, 6, 8 or 10 times a power of ten, so that half the scale is a whole number.
fn round_above(most: u64) -> u64 {
    let mut unit = 1_u64;
    loop {
        let found = [2, 4, 6, 8, 10].map(|digit| unit.saturating_mul(digit));
        if let Some(found) = found.into_iter().find(|found| *found >= most) {
            return found;
        }
        unit = unit.saturating_mul(10);
    }
}

/// Draws the subjects with the most refusals, with their total and refused requests under each
/// plan.
fn subjects(canvas: &mut Canvas, report: &BacktestReport<'_>) {
    let rows = report.by_subject.rows.iter();
    let rows = rows.filter(|row| row.refused() > 0).take(SUBJECTS_SHOWN);
    let rows: Vec<(String, &SubjectRow<'_>)> = rows
        .map(|row| (short(row.subject, NAME_WIDTH), row))
        .collect();
    let Some(most) = rows.iter().map(|(_, row)| row.requests).max() else {
        return;
    };
    let against = report.against.as_ref();
    let plan = short(report.outcome.plan.as_str(), NAME_WIDTH);
    let second = against.map(|against| short(against.plan.as_str(), NAME_WIDTH));
    let mut legend = vec![("refused", format!("refused by {plan}"))];
    legend.extend(second.map(|plan| ("against", format!("by {plan}"))));
    legend.push(("admitted", "all requests".to_owned()));
    let legend: Vec<(&str, &str)> = legend
        .iter()
        .map(|(class, text)| (*class, text.as_str()))
        .collect();
    canvas.part("Refused most", &legend);

    let longest = rows.iter().map(|(name, _)| name.chars().count()).max();
    let left = MARGIN + longest.unwrap_or(0) as f64 * CHARACTER + 10.0;
    let width = |count: u64| (WIDTH - MARGIN - TOLD - left) * count as f64 / most as f64;
    for (name, row) in rows {
        let (y, mut height) = (canvas.y + 2.0, ROW - 6.0);
        canvas.text(left - 10.0, y + 12.0, "end", &name);
        canvas.bar(left, y, (width(row.requests), height), "admitted");
        let mut told = format!("{} of {}", number(row.refused()), number(row.requests));
        if against.is_some() {
            height /= 2.0;
            let refused = row.refused_against();
            told.push_str(&format!(", against {}", number(refused)));
            canvas.bar(left, y + height, (width(refused), height), "against");
        }
        canvas.bar(left, y, (width(row.refused()), height), "refused");
        canvas.text(left + width(row.requests) + 8.0, y + 12.0, "faint", &told);
        canvas.y += ROW;
    }
}
