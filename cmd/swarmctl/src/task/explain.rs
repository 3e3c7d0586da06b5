//! `task explain`: why a task is where it is, or what it waits for.

use clap::Args;
use serde_json::{Value, json};
use types::Timestamp;
use wire::api::update_status::UpdateState;
use wire::api::{Service, Task, TaskState};
use wire::swarm::v1::{
    ExplainRequest, ExplainResponse, FilterVerdict, NodeRefusal, NodeScore, PastTask, Stage,
    TaskReason,
};

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::out::escape::line;
use crate::out::table::align;
use crate::out::{self, human};
use crate::resolve::{self, Named, ServiceOrTask};
use crate::show::rows::short;
use crate::{list, show};

/// Flags of `task explain`.
#[derive(Debug, Args)]
pub(crate) struct ExplainArgs {
    /// Number of example nodes to show for each reason
    #[arg(long, value_name = "N", default_value_t = 3)]
    examples: u32,
    /// "json" or a Go template
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Task ID or SERVICE.SLOT; a service name means its first task that is not running
    #[arg(value_name = "TASK|SERVICE")]
    task: String,
}

/// Explains a task.
pub(super) async fn run(client: &Client, args: &ExplainArgs) -> Result<()> {
    let task = match resolve::service_or_task(client, &args.task).await? {
        ServiceOrTask::Task(task) => *task,
        ServiceOrTask::Service(service) => {
            if let Some(warning) = paused_update(&service) {
                out::note(&warning);
            }
            most_relevant_task(client, &service).await?
        }
    };
    let request = ExplainRequest { task_id: task.id, examples_max: args.examples };
    let attempt = format!("explain task {}", args.task);
    let explained = call(&attempt, client.cluster().explain(request)).await?;
    let text = |explained: &ExplainResponse| text(explained, human::now());
    out::print_formatted(&explained, args.format.as_deref(), text, value)
}

/// Returns a warning if the service's update is paused. After a failed start-first update, every
/// slot still runs its old task, so explaining that task would not reveal the failure.
fn paused_update(service: &Service) -> Option<String> {
    let status = service.update_status.as_ref()?;
    let is_paused = [UpdateState::Paused, UpdateState::RollbackPaused].contains(&status.state());
    is_paused.then(|| format!("warning: service {}: {}", service.name(), status.message))
}

/// Picks the task to explain: a waiting one, else a running one, else the last that ended.
async fn most_relevant_task(client: &Client, service: &Service) -> Result<Task> {
    let rank = |task: &Task| {
        let state = task.status.as_ref()?.state();
        let is_over = task.desired_state() > TaskState::Complete || state > TaskState::Running;
        let created = human::to_timestamp(task.meta.as_ref()?.created_at.as_ref());
        Some((is_over, state == TaskState::Running, task.slot, std::cmp::Reverse(created)))
    };
    let first = list::first_task(client, &service.id, rank).await?;
    first.ok_or_else(|| CliError::Failed(format!("service {} has no tasks", service.name())))
}

fn text(explanation: &ExplainResponse, now: Timestamp) -> String {
    let mut text = format!(
        "Task:      {} of service {}\nState:     {} (wanted: {})\n",
        short(&explanation.task_id),
        explanation.service_name,
        show::task::state(explanation.state()),
        show::task::state(explanation.desired_state()),
    );
    if !explanation.node_id.is_empty() {
        let node =
            format!("{} ({})", line(&explanation.node_hostname), short(&explanation.node_id));
        text.push_str(&format!("Node:      {node}\n"));
    }

    text.push_str(&format!(
        "Waits for: {}\nReason:    {}\n",
        stage(explanation.waiting_for()),
        line(&explanation.summary)
    ));
    let not_before = Timestamp(u64::try_from(explanation.not_before_ns).unwrap_or(0));
    if not_before > now {
        let left = human::duration(not_before.since(now)).to_lowercase();
        text.push_str(&format!("Next try:  in {left}\n"));
    }
    if !explanation.requirements.is_empty() {
        text.push_str(&format!("Needs:     {}\n", line(&explanation.requirements.join(", "))));
    }

    text.push_str(&placement(explanation));
    section(&mut text, "Earlier tasks", explanation.history.iter().map(|t| past(t, now)).collect());
    section(
        &mut text,
        "What you can do",
        explanation.hints.iter().map(|hint| vec![hint.clone()]).collect(),
    );
    text
}

fn placement(explanation: &ExplainResponse) -> String {
    let mut text = String::new();
    if explanation.nodes_total > 0 {
        text.push_str(&format!(
            "Nodes:     {} of {} fit\n",
            explanation.nodes_fit, explanation.nodes_total
        ));
    }
    if !explanation.strategy.is_empty() {
        let priority = match explanation.priority {
            0 => String::new(),
            priority => format!(", priority {priority}"),
        };
        text.push_str(&format!("Ranked by: {}{priority}\n", explanation.strategy));
    }
    if let Some(node) = explanation.nearest.as_ref().and_then(|near| near.node.as_ref()) {
        text.push_str(&format!("Nearest:   {}: {}\n", line(&node.hostname), line(&node.reason)));
    }

    let refused = |verdict: &&FilterVerdict| verdict.nodes_refused > 0;
    let refusals = explanation.filters.iter().filter(refused).map(|filter| {
        let example = |r: &NodeRefusal| format!("{}: {}", r.hostname, r.reason);
        let examples: Vec<_> = filter.examples.iter().map(example).collect();
        let count = match filter.nodes_refused {
            1 => "1 node".to_owned(),
            count => format!("{count} nodes"),
        };
        vec![filter.filter.clone(), count, examples.join("; ")]
    });
    section(&mut text, "Refused by", refusals.collect());

    let score = |node: &NodeScore| {
        let reported = match node.self_reported.as_slice() {
            [] => String::new(),
            facts => format!(" (reported by the node itself: {})", facts.join(", ")),
        };
        let counts = format!(
            "{} of the service, {} in all, {} recent failures",
            node.service_tasks, node.total_tasks, node.recent_failures
        );
        vec![node.hostname.clone(), counts, format!("{}{reported}", node.reason)]
    };
    section(
        &mut text,
        "Nodes that fit, best first",
        explanation.candidates.iter().map(score).collect(),
    );
    text
}

fn section(text: &mut String, title: &str, rows: Vec<Vec<String>>) {
    if rows.is_empty() {
        return;
    }
    text.push_str(&format!("\n{title}:\n"));
    for line in align(&rows).lines() {
        text.push_str(&format!("  {line}\n"));
    }
}

fn past(task: &PastTask, now: Timestamp) -> Vec<String> {
    let at = Timestamp(u64::try_from(task.at_ns).unwrap_or(0));
    let why = if task.err.is_empty() { &task.message } else { &task.err };
    let state = show::task::state(task.state());
    let ended = format!("{state} {}", human::ago(at, now).to_lowercase());
    vec![short(&task.task_id), ended.trim_end().to_owned(), why.clone()]
}

fn stage(stage: Stage) -> &'static str {
    match stage {
        Stage::Unspecified => "unknown",
        Stage::Allocator => "the allocator (addresses and ports)",
        Stage::Scheduler => "the scheduler (a node that fits)",
        Stage::Dispatcher => "its node, which has not taken it yet",
        Stage::Agent => "its node",
        Stage::Orchestrator => "the orchestrator (a delay, the task before it, or another service)",
        Stage::Done => "nothing",
    }
}

/// Returns the machine-readable reason, if the manager gave one.
fn reason(reason: TaskReason) -> Option<String> {
    let name = reason.as_str_name().trim_start_matches("TASK_REASON_");
    (reason != TaskReason::Unspecified).then(|| show::dashed(name))
}

fn value(explanation: &ExplainResponse) -> Value {
    let refusal =
        |r: &NodeRefusal| json!({"NodeID": r.node_id, "Hostname": r.hostname, "Reason": r.reason});
    let filter = |verdict: &FilterVerdict| {
        let examples = show::each(&verdict.examples, refusal);
        json!({
            "Filter": verdict.filter, "NodesRefused": verdict.nodes_refused, "Examples": examples,
        })
    };
    let score = |node: &NodeScore| {
        json!({
            "NodeID": node.node_id, "Hostname": node.hostname, "ServiceTasks": node.service_tasks,
            "TotalTasks": node.total_tasks, "RecentFailures": node.recent_failures,
            "Reason": node.reason, "SelfReported": node.self_reported, "Missed": node.missed,
            "Weight": node.weight,
        })
    };
    let past = |t: &PastTask| {
        let at = Timestamp(u64::try_from(t.at_ns).unwrap_or(0));
        json!({
            "TaskID": t.task_id, "State": show::task::state(t.state()), "NodeID": t.node_id,
            "Message": t.message, "Err": t.err, "ExitCode": t.exit_code, "At": at.to_string(),
            "Reason": reason(t.reason()),
        })
    };

    let nearest = explanation.nearest.as_ref().map(|near| {
        let node = near.node.as_ref().map(refusal);
        json!({"Filter": near.filter, "Node": node})
    });
    let stage = explanation.waiting_for().as_str_name().trim_start_matches("STAGE_").to_lowercase();

    json!({
        "TaskID": explanation.task_id,
        "ServiceID": explanation.service_id,
        "ServiceName": explanation.service_name,
        "State": show::task::state(explanation.state()),
        "DesiredState": show::task::state(explanation.desired_state()),
        "Summary": explanation.summary,
        "Reason": reason(explanation.reason()),
        "WaitingFor": stage,
        "NodesTotal": explanation.nodes_total,
        "NodesFit": explanation.nodes_fit,
        "Filters": show::each(&explanation.filters, filter),
        "Candidates": show::each(&explanation.candidates, score),
        "NodeID": explanation.node_id,
        "NodeHostname": explanation.node_hostname,
        "Requirements": explanation.requirements,
        "History": show::each(&explanation.history, past),
        "NotBeforeNanos": explanation.not_before_ns,
        "Hints": explanation.hints,
        "Strategy": explanation.strategy,
        "Priority": explanation.priority,
        "Nearest": nearest,
        "Version": {"Index": explanation.version.map_or(0, |v| v.index)},
    })
}

#[cfg(test)]
mod tests {
    use wire::api::TaskState;

    use super::*;

    #[test]
    fn only_a_paused_update_is_mentioned_with_its_cause() {
        let warning = |state: UpdateState| {
            let status = wire::api::UpdateStatus {
                state: state.into(),
                message: "task t1 failed".into(),
                ..<_>::default()
            };
            paused_update(&Service { update_status: Some(status), ..<_>::default() })
        };
        assert!(warning(UpdateState::Paused).unwrap().ends_with("task t1 failed"));
        assert_eq!(warning(UpdateState::Completed), None);
    }

    #[test]
    fn a_pending_task_shows_which_filter_refused_which_nodes() {
        let explained = ExplainResponse {
            task_id: "0123456789abcdef".into(),
            service_name: "web".into(),
            state: TaskState::Pending.into(),
            desired_state: TaskState::Running.into(),
            summary: "no node fits".into(),
            waiting_for: Stage::Scheduler.into(),
            nodes_total: 3,
            filters: vec![
                FilterVerdict { filter: "ready".into(), ..<_>::default() },
                FilterVerdict {
                    filter: "resources".into(),
                    nodes_refused: 3,
                    examples: vec![NodeRefusal {
                        hostname: "a".into(),
                        reason: "3 cores asked, 1.5 free".into(),
                        ..<_>::default()
                    }],
                },
            ],
            requirements: vec!["3 cores".into()],
            hints: vec!["add a node with 3 cores".into()],
            strategy: "binpack".into(),
            priority: 5,
            nearest: Some(wire::swarm::v1::NearestNode {
                filter: "resources".into(),
                node: Some(NodeRefusal {
                    hostname: "a".into(),
                    reason: "3 cores asked, 1.5 free".into(),
                    ..<_>::default()
                }),
            }),
            ..<_>::default()
        };
        let expected = "\
Task:      0123456789ab of service web
State:     pending (wanted: running)
Waits for: the scheduler (a node that fits)
Reason:    no node fits
Needs:     3 cores
Nodes:     0 of 3 fit
Ranked by: binpack, priority 5
Nearest:   a: 3 cores asked, 1.5 free

Refused by:
  resources   3 nodes   a: 3 cores asked, 1.5 free

What you can do:
  add a node with 3 cores
";
        assert_eq!(text(&explained, Timestamp::ZERO), expected);
    }
}
