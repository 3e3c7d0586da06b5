//! Bar charts of a day or a fortnight, with releases and outages marked.

use types::Timestamp;
use wire::swarm::v1 as pb;

use crate::pages::utc;

const SECOND: u64 = 1_000_000_000;

/// How far apart the labels of releases must be, in percent of the width.
const LABEL_DISTANCE: f64 = 6.0;

/// The same for labels that also name the stack.
const NAMED_LABEL_DISTANCE: f64 = 20.0;

/// The width at which a short outage is still visible, in percent.
const OUTAGE_WIDTH_MIN: f64 = 0.4;

/// The period of a chart, which ends with the current interval.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Range {
    pub(crate) start_ns: u64,
    pub(crate) step_secs: u64,
    steps: u64,
    /// The distance between the labels of the time axis.
    tick_secs: u64,
}

impl Range {
    /// The name of each range in a URL, and its title.
    pub(crate) const CHOICES: [[&str; 2]; 3] =
        [["hour", "Hour"], ["day", "Day"], ["fortnight", "14 days"]];

    pub(crate) fn named(name: &str, now: Timestamp) -> Self {
        let [step_secs, steps, tick_secs] = match name {
            "hour" => [60, 60, 900],
            "fortnight" => [7_200, 168, 3 * 86_400],
            _ => [600, 144, 4 * 3_600],
        };
        let start = (now.secs() / step_secs + 1).saturating_sub(steps) * step_secs;
        Self { start_ns: start * SECOND, step_secs, steps, tick_secs }
    }

    fn start_of(self, step: u64) -> u64 {
        self.start_ns + step * self.step_secs * SECOND
    }

    /// Returns the position of a time, in percent of the width.
    fn x(self, at_ns: u64) -> f64 {
        let length = self.start_of(self.steps) - self.start_ns;
        100.0 * at_ns.saturating_sub(self.start_ns).min(length) as f64 / length as f64
    }

    fn ticks(self) -> Vec<Shape> {
        let starts = (0..self.steps).map(|step| self.start_of(step));
        let tick = |at_ns: u64| {
            let text = utc(at_ns);
            let label = if self.tick_secs >= 86_400 { &text[5..10] } else { &text[11..16] };
            let label = label.to_owned();
            Shape { x: self.x(at_ns), label, title: text, ..Shape::default() }
        };
        starts.filter(|at_ns| at_ns.is_multiple_of(self.tick_secs * SECOND)).map(tick).collect()
    }
}

/// A bar, a band or a line. Its measures are in percent of the chart.
#[derive(Default)]
pub(crate) struct Shape {
    pub(crate) x: f64,
    pub(crate) width: f64,
    pub(crate) height: f64,
    pub(crate) label: String,
    /// The tooltip.
    pub(crate) title: String,
    pub(crate) href: String,
}

impl Shape {
    /// Returns the distance of a bar from the upper edge.
    pub(crate) fn top(&self) -> f64 {
        100.0 - self.height
    }
}

pub(crate) struct Series {
    pub(crate) title: &'static str,
    pub(crate) class: &'static str,
    pub(crate) summary: String,
    /// The values at the upper edge, in the middle and at the lower edge.
    pub(crate) scale: [String; 3],
    pub(crate) bars: Vec<Shape>,
}

/// Charts that share their time axis and their marks.
pub(crate) struct Timeline {
    pub(crate) series: Vec<Series>,
    pub(crate) ticks: Vec<Shape>,
    pub(crate) releases: Vec<Shape>,
    pub(crate) outages: Vec<Shape>,
}

impl Timeline {
    /// Draws the sum of all routes. `logs_between` returns the address of the logs of a period.
    pub(crate) fn new(
        range: Range,
        traffic: &pb::PastTraffic,
        problems: &[pb::PastProblem],
        logs_between: &dyn Fn(u64, u64) -> String,
    ) -> Self {
        let empty = |step| pb::RouteInterval {
            start_ns: range.start_of(step),
            ..pb::RouteInterval::default()
        };
        let mut sums: Vec<_> = (0..range.steps).map(empty).collect();
        let mut total = pb::RouteInterval::default();
        for interval in &traffic.intervals {
            if let Ok(step) = sums.binary_search_by_key(&interval.start_ns, |sum| sum.start_ns) {
                sums[step].add_counts(interval);
                total.add_counts(interval);
            }
        }

        let series = |title, class, summary, value: &dyn Fn(&pb::RouteInterval) -> f64| {
            let top = round_up(sums.iter().map(value).fold(0.0, f64::max));
            let bar = |sum: &pb::RouteInterval| Shape {
                x: range.x(sum.start_ns),
                width: 85.0 / range.steps as f64,
                height: (100.0 * value(sum) / top).max(1.5),
                label: String::new(),
                title: format!(
                    "{}: {} requests, {} errors, {:.0} ms",
                    utc(sum.start_ns),
                    sum.requests,
                    sum.errors,
                    sum.mean_millis()
                ),
                href: logs_between(sum.start_ns, sum.start_ns + range.step_secs * SECOND),
            };
            let bars = sums.iter().filter(|sum| value(sum) > 0.0).map(bar).collect();
            Series { title, class, summary, scale: [top, top / 2.0, 0.0].map(short_number), bars }
        };

        let minutes = range.step_secs as f64 / 60.0;
        let error_percent =
            |sum: &pb::RouteInterval| 100.0 * sum.errors as f64 / sum.requests.max(1) as f64;
        Self {
            series: vec![
                series(
                    "Requests a minute",
                    "requests",
                    format!("{} in all", total.requests),
                    &|sum| sum.requests as f64 / minutes,
                ),
                series(
                    "Errors, in percent",
                    "errors",
                    format!("{} in all", total.errors),
                    &error_percent,
                ),
                series(
                    "Response time, in ms",
                    "latency",
                    format!("mean {:.0} ms", total.mean_millis()),
                    &pb::RouteInterval::mean_millis,
                ),
            ],
            ticks: range.ticks(),
            releases: release_marks(range, &traffic.releases),
            outages: problems.iter().filter_map(|past| outage(range, past)).collect(),
        }
    }
}

/// Returns a round number that is at least `peak`, and whose half is round too.
fn round_up(peak: f64) -> f64 {
    let mut steps =
        (0..15).flat_map(|power| [1.0, 2.0, 4.0, 6.0].map(|digit| digit * 10_f64.powi(power)));
    steps.find(|step| *step >= peak).unwrap_or(peak)
}

fn short_number(value: f64) -> String {
    if value >= 1e4 { format!("{}k", value / 1e3) } else { value.to_string() }
}

/// Marks each release, and labels the newest of those that are close together.
fn release_marks(range: Range, releases: &[pb::PastRelease]) -> Vec<Shape> {
    // A number alone does not say whose release it is.
    let has_several_stacks = releases.iter().any(|release| release.stack != releases[0].stack);
    let distance = if has_several_stacks { NAMED_LABEL_DISTANCE } else { LABEL_DISTANCE };

    let mut labelled_x = f64::MAX;
    let mark = |release: &pb::PastRelease| {
        let x = range.x(release.started_ns);
        let mut label = String::new();
        if labelled_x - x >= distance {
            labelled_x = x;
            let stack = if has_several_stacks { release.stack.as_str() } else { "" };
            label = format!("{stack:.10} #{}", release.number).trim_start().to_owned();
        }
        let title =
            format!("{}: release {} of {}", utc(release.started_ns), release.number, release.stack);
        Shape { x, label, title, ..Shape::default() }
    };
    releases.iter().rev().map(mark).collect()
}

/// An outage is a critical problem.
fn outage(range: Range, past: &pb::PastProblem) -> Option<Shape> {
    let problem = past.problem.as_ref().filter(|problem| problem.critical)?;
    let x = range.x(past.started_ns);
    Some(Shape {
        x,
        width: (range.x(past.seen_ns) - x).max(OUTAGE_WIDTH_MIN),
        title: format!("{}: {}", utc(past.started_ns), problem.message),
        ..Shape::default()
    })
}
