//! Graphs of the last hour, as SVG paths.

use manager_client::out::human;
use wire::swarm::v1::UsagePoint;

const WIDTH: f64 = 600.0;
const HEIGHT: f64 = 100.0;

pub(crate) struct Chart {
    pub(crate) title: &'static str,
    pub(crate) latest: String,
    /// The value at the upper edge.
    pub(crate) top: String,
    pub(crate) minutes: u32,
    pub(crate) line: String,
    pub(crate) area: String,
}

pub(crate) fn cores(nano_cpus: u64) -> String {
    match nano_cpus as f64 / 1e9 {
        few if few < 0.1 => format!("{few:.3} cores"),
        many => format!("{many:.2} cores"),
    }
}

/// The graphs of CPU and memory.
pub(crate) fn both(points: &[UsagePoint]) -> Vec<Chart> {
    let cpu: Vec<_> = points.iter().map(|p| (p.age, p.nano_cpus)).collect();
    let memory: Vec<_> = points.iter().map(|p| (p.age, p.memory_bytes)).collect();
    vec![
        chart("CPU", &cpu, 10_000_000, cores),
        chart("Memory", &memory, 1 << 20, human::bytes),
    ]
}

/// Builds one chart. Each point is an age in half minutes and a value, oldest first. A missing
/// point leaves a gap. `least` is the minimum value of the upper edge.
fn chart(title: &'static str, points: &[(u32, u64)], least: u64, show: fn(u64) -> String) -> Chart {
    let oldest = points.first().map_or(0, |(age, _)| *age);
    let minutes = [5, 15, 30].into_iter().find(|span| oldest <= span * 2);
    let minutes = minutes.unwrap_or(60);
    let peak = points.iter().map(|(_, value)| *value).max().unwrap_or(0);
    let top = peak.saturating_add(peak / 4).max(least);
    let x = |age: f64| (WIDTH * (1.0 - age / f64::from(minutes * 2))).clamp(0.0, WIDTH);
    let (mut line, mut area) = (String::new(), String::new());
    for run in points.chunk_by(|older, newer| older.0.saturating_sub(newer.0) == 1) {
        let (first, last) = (run[0], run[run.len() - 1]);
        let y = |value: u64| HEIGHT * (1.0 - value as f64 / top as f64);
        let (start, end) = (x(first.0.into()), x(f64::from(last.0) - 1.0));
        let middle = |(age, value): &(u32, u64)| {
            format!("L{:.1} {:.1}", x(f64::from(*age) - 0.5), y(*value))
        };
        let middle: String = run.iter().map(middle).collect();
        let (left, right) = (y(first.1), y(last.1));
        let stroke = format!("M{start:.1} {left:.1}{middle}L{end:.1} {right:.1}");
        area += &format!("{stroke}V{HEIGHT}H{start:.1}Z");
        line += &stroke;
    }
    Chart {
        title,
        latest: points.last().map(|p| show(p.1)).unwrap_or_default(),
        top: show(top),
        minutes,
        line,
        area,
    }
}
