//! The stored variables of a stack. No page shows their values.

use wire::swarm::v1 as pb;

use super::Snapshot;
use crate::view::{Cell, Part, Table, path};

/// Returns the table, unless it would have neither rows nor a button. `kept` is newest first.
pub(super) fn table(snapshot: &Snapshot, stack: &str, kept: &[pb::Release]) -> Option<Part> {
    let account = &snapshot.account;
    let may_change = account.may_use("/stack/variable")
        && account.owns_stack(stack)
        && snapshot.status.has_quorum;
    if snapshot.variables.is_empty() && !may_change {
        return None;
    }

    let form = path("stack/variable", stack);
    let current = kept.iter().find(|release| release.is_current);
    let row = |variable: &pb::StoredVariable| {
        let earlier = current.filter(|release| release.started_at_ns < variable.changed_at_ns);
        let note = earlier.map(|release| format!("after release {}", release.number));

        // A name has only letters, digits and underscores.
        let href = format!("{form}&variable={}", variable.name);
        vec![
            Cell::styled("mono", &variable.name),
            snapshot.ago(variable.changed_at_ns).note(note.unwrap_or_default()),
            Cell::text(&variable.changed_by),
            if may_change { Cell::styled("button", "Change").to(href) } else { Cell::default() },
        ]
    };

    let head = ("Variables", "Name,Changed,By,");
    let empty = ("No stored variables. With them, a deploy needs no .env file.", "");
    let mut table = Table::new(head, snapshot.variables.iter().map(row), empty);
    if may_change {
        table.footer.push(Cell::styled("button", "Add a variable").to(&form));
    }
    Some(Part::Table(table))
}
