//! What the soak prints before and after a run.

use super::areas::Area;
use super::plan::Status;
use super::record::Record;

/// Describes an area, with its status.
pub(super) fn area_line(area: &Area, status: Status) -> String {
    let run = if area.is_emulated() { " (--emulated)" } else { "" };
    format!("{:<18}{:<9}{}{run}", area.name, status.name(), area.about)
}

/// Returns the recorded results of these areas, with the targets that their tests have missed.
pub(super) fn results(areas: &[&Area], record: &Record) -> String {
    let mut text = String::new();
    for area in areas {
        let Some(totals) = record.totals(area.name) else { continue };
        text += &format!("{:<18}{totals}\n", area.name);

        let entries = record.jobs(area.name).filter_map(|job| record.result(area.name, job));
        for target in entries.flat_map(|entry| &entry.missed_targets) {
            text += &format!("  missed target: {target}\n");
        }
    }
    text
}
