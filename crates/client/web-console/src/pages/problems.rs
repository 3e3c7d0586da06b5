//! The problems on the overview page, each with its consequences. Alerts use the same list.

use std::time::Duration;

use manager_client::out::human;
use wire::swarm::v1 as pb;

use super::{Snapshot, suspects};
use crate::view::{Cell, Problem, path, tone};

pub(super) fn key(problem: &pb::Problem) -> String {
    let kind = &problem.object_kind;
    let name = &problem.object_name;
    format!("{} {kind} {name}", problem.kind)
}

/// Returns the problems that have no cause in the list, critical ones first. One whose consequence
/// is critical is critical itself.
pub(crate) fn grouped(snapshot: &Snapshot, problems: &[pb::Problem]) -> Vec<Problem> {
    // A list that was cut may lack the cause.
    let keys: Vec<_> = problems.iter().map(key).collect();
    let roots = problems.iter().filter(|problem| !keys.contains(&problem.cause));

    let group = |root: &pb::Problem| {
        let root_key = key(root);
        let consequences: Vec<_> =
            problems.iter().filter(|problem| problem.cause == root_key).collect();
        let mut shown = to_view(snapshot, root);
        if consequences.iter().any(|problem| problem.critical) {
            shown.tone = tone::BAD;
        }

        let has_waiting_volume =
            consequences.iter().any(|problem| problem.kind == "volume-waiting");
        if root.kind == "node-down" && has_waiting_volume && snapshot.status.has_quorum {
            let name = root.object_name.as_str();
            shown.buttons.extend(snapshot.button("Recover volumes", "node/recover", (name, name)));
        }

        // The remedy is that of the cause.
        let consequence = |problem: &pb::Problem| Problem {
            hint: String::new(),
            buttons: Vec::new(),
            ..to_view(snapshot, problem)
        };
        shown.consequences = consequences.into_iter().map(consequence).collect();
        shown
    };

    let is_muted = |root: &pb::Problem| snapshot.muted_secs.contains_key(&key(root));
    let mut groups: Vec<_> = roots.map(|root| (is_muted(root), group(root))).collect();
    groups.sort_by_key(|(is_muted, group)| (group.tone != tone::BAD, *is_muted));
    groups.into_iter().map(|(_, group)| group).collect()
}

/// The problems whose hint is a command that prints what the pages of tasks and services show.
const EXPLAINED_BY_TASKS: [&str; 5] =
    ["replicas-missing", "crash-loop", "job-failed", "update-paused", "update-stuck"];

/// Returns the service that a problem is about, if it fails.
fn failing_service<'a>(
    snapshot: &'a Snapshot,
    problem: &pb::Problem,
) -> Option<&'a pb::ServiceSummary> {
    let failing =
        |name: &str| snapshot.service(name).filter(|service| snapshot.is_failing(service));
    if problem.object_kind == "service" {
        return failing(&problem.object_name);
    }

    let is_meant =
        |route: &&pb::RouteStatus| problem.kind == "route-failing" && is_about(problem, route);
    snapshot.ingress.routes.iter().filter(is_meant).find_map(|route| failing(&route.service))
}

/// Whether the problem of a route means this one. It may hide a part of the route's rule.
pub(super) fn is_about(problem: &pb::Problem, route: &pb::RouteStatus) -> bool {
    let address =
        |name: &str| name.trim_start_matches("http://").split(' ').next().map(str::to_owned);
    address(&route.route) == address(&problem.object_name)
}

fn to_view(snapshot: &Snapshot, problem: &pb::Problem) -> Problem {
    let kind = problem.object_kind.as_str();
    let name = problem.object_name.as_str();
    let href = match kind {
        "service" | "node" | "volume" | "stack" => path(kind, name),
        "backup" => "/volumes".to_owned(),
        "route" | "address" | "dns" => "/routes".to_owned(),
        "cluster" => "/nodes".to_owned(),
        _ => String::new(),
    };

    let mut hint = problem.hint.clone();
    let mut buttons = Vec::new();
    if EXPLAINED_BY_TASKS.contains(&problem.kind.as_str()) {
        let explains = |task: &&pb::TaskSummary| task.service == name && !task.error.is_empty();
        let task = snapshot.overview.tasks.iter().find(explains);
        hint = task.map(|task| task.error.clone()).unwrap_or_default();
        let page = task.map_or(href.clone(), |task| path("task", &task.id));
        buttons.push(Cell::styled("button", "See why").to(page));
    }

    // The stack's page has the cause, and the buttons that sync it and set a variable.
    if kind == "stack" && problem.kind.starts_with("git-") {
        hint.clear();
        buttons.push(Cell::styled("button", "See why").to(&href));
    }

    if let Some(suspect) =
        failing_service(snapshot, problem).and_then(|service| suspects::of(snapshot, service))
    {
        hint = if kind == "route" { suspect.text } else { format!("{} {hint}", suspect.text) };
        buttons.extend(suspect.button);
    }

    let muted = snapshot.muted_secs.get(&key(problem)).map(|secs| {
        let left = human::duration(Duration::from_secs(*secs)).to_lowercase();
        format!("Muted: no alerts are sent for {left}")
    });
    let tone = if problem.critical { tone::BAD } else { tone::WARN };
    Problem {
        tone,
        subject: Cell::styled("strong", &problem.message).to(href).note(muted.unwrap_or_default()),
        hint,
        buttons,
        consequences: Vec::new(),
    }
}
