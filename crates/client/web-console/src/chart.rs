//! Graphs of the last hour, as SVG paths.

use manager_client::out::human;
use wire::swarm::v1::UsagePoint;

const WIDTH: f64 = 600.0;
const HEIGHT: f64 = 100.0;

/// The age, in half minutes, up to which a point counts as the present value.
const CURRENT_AGE_MAX: u32 = 2;

pub(crate) struct Chart {
    pub(crate) title: &'static str,
    /// Empty if the last figure is out of date.
    pub(crate) latest: String,
    /// The values at the upper edge, in the middle and at the lower edge.
    pub(crate) scale: [String; 3],
    pub(crate) minutes: u32,
    pub(crate) line: String,
    pub(crate) area: String,
}

pub(crate) fn cores(nano_cpus: u64) -> String {
    let count = match nano_cpus as f64 / 1e9 {
        few if few < 0.1 => format!("{few:.3}"),
        many => format!("{many:.2}"),
    };
    match count.trim_end_matches('0').trim_end_matches('.') {
        "1" => "1 core".into(),
        count => format!("{count} cores"),
    }
}

/// The graphs of CPU and memory. A scale ends at a round number, or at a capacity that is not 0.
pub(crate) fn both(points: &[UsagePoint], [cpus, bytes]: [u64; 2]) -> Vec<Chart> {
    let cpu: Vec<_> = points.iter().map(|p| (p.age, p.nano_cpus)).collect();
    let memory: Vec<_> = points.iter().map(|p| (p.age, p.memory_bytes)).collect();
    let decimal = (7..15).flat_map(|power| [1, 2, 4, 8].map(|digit| digit * 10_u64.pow(power)));
    let binary = (20..64).map(|power| 1_u64 << power);
    vec![
        chart("CPU", &cpu, top(&cpu, decimal, cpus), cores),
        chart("Memory", &memory, top(&memory, binary, bytes), human::bytes),
    ]
}

/// Returns the first of `steps` that is above all points, but at most a capacity that is not 0.
fn top(points: &[(u32, u64)], mut steps: impl Iterator<Item = u64>, capacity: u64) -> u64 {
    let peak = points.iter().map(|(_, value)| *value).max().unwrap_or(0);
    let top = steps.find(|step| *step > peak).unwrap_or(peak);
    match capacity {
        0 => top,
        capacity => top.min(capacity),
    }
}

/// Builds one chart. Each point is an age in half minutes and a value, oldest first. A missing
/// point leaves a gap. `top` is the value of the upper edge.
fn chart(title: &'static str, points: &[(u32, u64)], top: u64, show: fn(u64) -> String) -> Chart {
    let oldest = points.first().map_or(0, |(age, _)| *age);
    let minutes = [4, 10, 30].into_iter().find(|span| oldest <= span * 2).unwrap_or(60);
    let x = |age: f64| (WIDTH * (1.0 - age / f64::from(minutes * 2))).clamp(0.0, WIDTH);
    let y = |value: u64| HEIGHT * (1.0 - value.min(top) as f64 / top as f64);

    // Each run of consecutive points becomes one SVG path.
    let mut line = String::new();
    let mut area = String::new();
    for run in points.chunk_by(|(older, _), (newer, _)| older.saturating_sub(*newer) == 1) {
        let (first_age, first_value) = run[0];
        let (last_age, last_value) = run[run.len() - 1];
        let start = x(first_age.into());
        let end = x(f64::from(last_age) - 1.0);

        // A point is drawn in the middle of its interval, and the path extends to both edges.
        let mut stroke = format!("M{start:.1} {:.1}", y(first_value));
        for (age, value) in run {
            stroke += &format!("L{:.1} {:.1}", x(f64::from(*age) - 0.5), y(*value));
        }
        stroke += &format!("L{end:.1} {:.1}", y(last_value));

        area += &format!("{stroke}V{HEIGHT}H{start:.1}Z");
        line += &stroke;
    }

    let latest = points.last().filter(|(age, _)| *age <= CURRENT_AGE_MAX);
    Chart {
        title,
        latest: latest.map(|(_, value)| show(*value)).unwrap_or_default(),
        scale: [show(top), show(top / 2), "0".into()],
        minutes,
        line,
        area,
    }
}
