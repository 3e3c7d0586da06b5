//! The problems on the overview page. Alerts and webhooks use the same list.

use manager_client::client::{Client, call};
use manager_client::error::Result;
use manager_client::worst_case::{self, WorstCase};
use wire::swarm::v1 as pb;

use crate::pages::Snapshot;
use crate::view::{Cell, Problem, path, tone};

/// Lists the problems, critical ones first.
pub(crate) async fn list(client: &Client, snapshot: &Snapshot) -> Result<Vec<Problem>> {
    let request = pb::ListProblemsRequest {};
    let listed = call("list the problems", client.alerts().list_problems(request)).await?;
    let problems = listed.problems.into_iter();
    Ok(problems.map(|problem| to_view(snapshot, problem)).collect())
}

/// Returns the worst effect of losing one node, unless no leader can predict it.
pub(crate) async fn worst_case(client: &Client, snapshot: &Snapshot) -> Option<WorstCase> {
    match snapshot.status.has_quorum {
        true => worst_case::of(client, "").await,
        false => None,
    }
}

fn to_view(snapshot: &Snapshot, problem: pb::Problem) -> Problem {
    let (kind, name) = (problem.object_kind.as_str(), problem.object_name.as_str());
    let href = match kind {
        "service" | "node" => path(kind, name),
        "volume" | "backup" => "/volumes".to_owned(),
        "route" => "/routes".to_owned(),
        _ => "/nodes".to_owned(),
    };
    let explains = |task: &&pb::TaskSummary| {
        kind == "service" && task.service == name && !task.error.is_empty()
    };
    let cause = snapshot.overview.tasks.iter().find(explains);
    let tone = match problem.critical {
        true => tone::BAD,
        false => tone::WARN,
    };
    Problem {
        tone,
        subject: Cell::text(&problem.message).to(href),
        hint: cause.map_or(problem.hint, |task| task.error.clone()),
    }
}
