//! What the overview lists as wrong.

use manager_client::client::Client;
use wire::swarm::v1 as pb;

use crate::app::{all, optional};
use crate::pages::Snapshot;
use crate::pages::resources::backup_name;
use crate::view::{Cell, Problem, tone};

/// Most problems on the overview.
const PROBLEMS_MAX: usize = 50;

fn problem(tone: &'static str, subject: Cell, message: &str, hint: &str) -> Problem {
    Problem {
        tone,
        subject,
        message: message.into(),
        hint: hint.into(),
    }
}

/// The worst first.
pub(crate) async fn list(client: &Client, seen: &Snapshot) -> Vec<Problem> {
    let mut problems = of_snapshot(seen);
    let volumes = async {
        let request = pb::ListLocalVolumesRequest {
            problems_only: true,
            ..<_>::default()
        };
        all(client.volumes().list(request)).await
    };
    let backups = async { all(client.backups().list_health(pb::ListBackupHealthRequest {})).await };
    let routes = async { all(client.ingress().list_routes(pb::ListRoutesRequest {})).await };
    let (volumes, backups, routes) = tokio::join!(
        optional(seen, volumes),
        optional(seen, backups),
        optional(seen, routes)
    );
    for volume in volumes.iter().flatten() {
        let one = |found: &pb::VolumeProblem| {
            let subject = Cell::text(&volume.name).to("/volumes");
            problem(tone::WARN, subject, &found.message, &found.hint)
        };
        problems.extend(volume.problems.iter().map(one));
    }
    for backup in backups.iter().flatten().filter(|b| !b.problem.is_empty()) {
        let subject = Cell::text(backup_name(&backup.volume)).to("/volumes");
        problems.push(problem(tone::WARN, subject, &backup.message, ""));
    }
    for route in routes.iter().flatten().filter(|r| !r.problem.is_empty()) {
        let subject = Cell::text(&route.route).to("/routes");
        problems.push(problem(tone::WARN, subject, &route.problem, ""));
    }
    problems.sort_by_key(|problem| problem.tone != tone::BAD);
    problems.truncate(PROBLEMS_MAX);
    problems
}

pub(crate) fn of_snapshot(seen: &Snapshot) -> Vec<Problem> {
    let (mut found, status) = (Vec::new(), "swarmctl cluster status");
    let node = |name: &str| Cell::link(name, "node", name);
    if !seen.status.has_quorum {
        let text = "has no quorum; start the managers that are down";
        found.push(problem(tone::BAD, Cell::text("The cluster"), text, status));
    }
    for member in &seen.status.members {
        let texts = member.problems.iter().map(|one| one.message.as_str());
        let is_away = member.reachability() == pb::member::Reachability::Unreachable;
        let texts = texts.chain(is_away.then_some("is an unreachable manager"));
        found.extend(texts.map(|text| problem(tone::WARN, node(&member.hostname), text, status)));
    }
    for name in &seen.status.nodes_with_full_disk {
        found.push(problem(
            tone::WARN,
            node(name),
            "is almost out of disk space",
            "",
        ));
    }
    for down in seen.overview.nodes.iter().filter(|n| n.state == "down") {
        let text = format!("is down: {}", down.message);
        found.push(problem(tone::BAD, node(&down.name), &text, ""));
    }
    let services = seen.overview.services.iter();
    found.extend(services.filter_map(|service| of_service(seen, service)));
    found
}

fn of_service(seen: &Snapshot, service: &pb::ServiceSummary) -> Option<Problem> {
    let (name, running, desired) = (&service.name, service.running, service.desired);
    let is_short = running < desired && !service.mode.ends_with("job");
    let mut text = match &*service.update {
        paused if paused.ends_with("paused") => format!("needs a decision: {paused}"),
        _ if is_short && running == 0 => format!("runs 0 of {desired} tasks"),
        "" if is_short => format!("runs {running} of {desired} tasks"),
        _ => return None,
    };
    let own = || seen.overview.tasks.iter().filter(|t| t.service == *name);
    if let Some(task) = own().find(|task| !task.error.is_empty()) {
        text += &format!(": {}", task.error);
    } else if own().any(|task| task.restarts > 0) {
        text += ": its tasks have been failing";
    }
    let tone = if running == 0 { tone::BAD } else { tone::WARN };
    let (subject, hint) = (
        Cell::link(name, "service", &service.id),
        "swarmctl task explain",
    );
    Some(problem(tone, subject, &text, &format!("{hint} {name}")))
}
