//! What the soak prints before and after a run.

use super::areas::Area;
use super::plan::Status;
use super::record::Record;

/// Describes an area, with its status.
pub(super) fn area_line(area: &Area, status: Status) -> String {
    format!("{:<18}{:<10}{:<12}{}", area.name, area.turn().name(), status.name(), area.about)
}

/// Returns the recorded results of these areas, with the targets that their tests have missed.
pub(super) fn results(areas: &[&Area], record: &Record) -> String {
    let mut text = String::new();
    for area in areas {
        let Some(run) = record.run(area.name) else { continue };
        text += &format!("{:<18}{}\n", area.name, run.totals());

        for target in run.jobs.values().flat_map(|entry| &entry.missed_targets) {
            text += &format!("  missed target: {target}\n");
        }
    }
    text
}
