//! The page of a task, and its shell.

use wire::swarm::v1 as pb;

use super::{Snapshot, task_badge};
use crate::view::{Cell, Freshness, Page, Part, Table, path, tone};

pub(crate) fn shell(task: &pb::TaskSummary) -> Page {
    let parts = vec![Part::Shell(path("task/shell", &task.id))];
    Page {
        subtitle: format!("on {} · swarmctl exec -it {:.12} sh", task.node, task.id),
        buttons: vec![Cell::styled("button", "Close").to(path("task", &task.id))],
        freshness: Freshness::Static,
        ..Page::new("services", format!("Shell in {}", task.name), parts)
    }
}

pub(crate) fn one(
    snapshot: &Snapshot,
    task: &pb::TaskSummary,
    explained: Option<pb::ExplainResponse>,
) -> Page {
    let facts = vec![
        ("Service", Cell::link(&task.service, "service", &task.service)),
        ("Node", Cell::link(&task.node, "node", &task.node_id)),
        ("Image", Cell::styled("mono", &task.image)),
        ("Desired state", Cell::text(&task.desired_state)),
        ("Since", snapshot.ago(task.since_ns)),
        ("Restarts", Cell::text(task.restarts)),
    ];

    let mut parts = explained.map(explanation).unwrap_or_default();
    parts.push(Part::Facts("Details", facts));
    if !task.node_id.is_empty() {
        parts.push(snapshot.charts(None));
        parts.extend(snapshot.logs(&task.service, "logs/task", &task.id));
    }
    parts.push(snapshot.event_table("Events"));

    Page {
        subtitle: task.id.clone(),
        badge: Some(task_badge(task)),
        buttons: Vec::from_iter(snapshot.shell_button(task)),
        ..Page::new("services", &task.name, parts)
    }
}

fn explanation(explained: pb::ExplainResponse) -> Vec<Part> {
    let wide = |label, text: &String| (label, Cell::styled("wide", text));
    let mut facts = vec![wide("Status", &explained.summary)];
    facts.extend(explained.requirements.iter().map(|text| wide("Needs", text)));
    facts.extend(explained.hints.iter().map(|text| wide("Hint", text)));
    let mut parts = vec![Part::Facts("Why it is in this state", facts)];

    let refusals = explained.filters.iter().flat_map(|verdict| {
        verdict.examples.iter().map(|refusal| {
            vec![
                Cell::link(&refusal.hostname, "node", &refusal.node_id),
                Cell::badge(tone::WARN, &verdict.filter),
                Cell::text(&refusal.reason),
            ]
        })
    });
    let head = ("Nodes that cannot run it", "Node,Filter,Reason");
    let table = Table::new(head, refusals, ("", ""));
    if explained.node_id.is_empty() && !table.rows.is_empty() {
        parts.push(Part::Table(table));
    }
    parts
}
