//! `service plan` and `--dry-run`: what a change would do, without doing it.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use serde_json::{Value, json};
use wire::api;
use wire::swarm::v1::{PlanServiceRequest, PlanServiceResponse, PlannedNode};

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::out::object::printed;
use crate::out::table::align;
use crate::{consent, out, show};

/// The maximum number of changed fields to print.
const FIELDS_MAX: usize = 200;

/// Flags of every command that supports a dry run.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Dry run")]
pub(crate) struct PlanArgs {
    /// Preview the changes and the placement of tasks, without applying them
    #[arg(long)]
    pub dry_run: bool,
    /// Format of the preview: "json" or a Go template
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Fail unless the service is still at this version, which a dry run prints
    #[arg(long, value_name = "VERSION")]
    pub check_version: Option<u64>,
}

impl PlanArgs {
    /// Rejects `--format` without `--dry-run`.
    pub(crate) fn check(&self) -> Result<()> {
        match &self.format {
            Some(format) if !self.dry_run => {
                let why = "it is the format of what --dry-run shows, give that too";
                Err(CliError::flag("format", format, why))
            }
            _ => Ok(()),
        }
    }
}

/// Requests a dry run from the leader, and prints the result. Like the change itself, it fails
/// for harm unless the user `accepts` that.
pub(super) async fn show(
    client: &Client,
    attempt: &str,
    request: PlanServiceRequest,
    format: Option<&str>,
    accepts: bool,
) -> Result<()> {
    let plan = call(attempt, client.cluster().plan_service(request)).await?;
    out::print_formatted(&plan, format, text, value)?;

    if accepts || plan.harms.is_empty() {
        return Ok(());
    }
    Err(consent::refusal(&format!("change service {}", plan.service_name), &plan.harms))
}

/// Fails if the service's version differs from `--check-version`.
pub(super) fn check_version(
    service: Option<&api::Service>,
    name: &str,
    args: &PlanArgs,
) -> Result<()> {
    let Some(wanted) = args.check_version else {
        return Ok(());
    };
    let version = |s: &api::Service| s.meta.as_ref()?.version.map(|v| v.index);
    match service.map(|s| version(s).unwrap_or_default()) {
        Some(present) if present != wanted => Err(CliError::Failed(format!(
            "cannot update service {name}: it changed since version {wanted} and is at version \
             {present} now; look at `swarmctl service plan` again"
        ))),
        None if wanted != 0 => {
            let why = "a service that does not exist yet is at version 0";
            Err(CliError::flag("check-version", &wanted.to_string(), why))
        }
        _ => Ok(()),
    }
}

fn version(plan: &PlanServiceResponse) -> u64 {
    plan.version.map_or(0, |v| v.index)
}

// === as text ===

fn text(plan: &PlanServiceResponse) -> String {
    let name = &plan.service_name;
    let mut text = match plan.version {
        Some(version) => format!(
            "service {name} at version {v} would be updated \
             (--check-version {v} makes sure it is this one)\n",
            v = version.index
        ),
        None => format!("service {name} would be created\n"),
    };

    if plan.version.is_some() {
        let changed = changes(plan);
        let more = changed.len().saturating_sub(FIELDS_MAX);
        let to_row = |change: &FieldChange| {
            let old = format_value(&change.old);
            let new = format_value(&change.new);
            vec![change.field.clone(), format!("{old} -> {new}")]
        };

        let mut rows: Vec<_> = changed.iter().take(FIELDS_MAX).map(to_row).collect();
        if rows.is_empty() {
            rows.push(vec!["nothing".to_owned()]);
        } else if more > 0 {
            rows.push(vec![format!("and {more} more")]);
        }
        section(&mut text, "Changes", rows);
    }

    let tasks = tasks(plan);
    text.push_str(&format!("\nTasks: {tasks}\n"));
    section(&mut text, "Placement", placement(plan));
    let waits =
        plan.waiting.iter().map(|group| vec![count(group.tasks, "task"), group.reason.clone()]);
    section(&mut text, "Would wait", waits.collect());
    section(&mut text, "Would be displaced", displaced(plan));

    let lines = |items: &[String]| items.iter().map(|i| vec![i.clone()]).collect();
    section(&mut text, "Impossible", lines(&plan.impossible));
    section(&mut text, "Warnings", lines(&plan.warnings));
    text
}

fn tasks(plan: &PlanServiceResponse) -> String {
    let parts = [
        (plan.tasks_created, "new"),
        (plan.tasks_replaced, "replaced"),
        (plan.tasks_stopped, "stopped"),
        (plan.tasks_kept, "kept"),
    ];
    let parts = parts.into_iter().filter(|(n, _)| *n > 0);
    let words: Vec<_> = parts.map(|(n, what)| format!("{n} {what}")).collect();
    if words.is_empty() { "none".to_owned() } else { words.join(", ") }
}

fn placement(plan: &PlanServiceResponse) -> Vec<Vec<String>> {
    let row = |n: &PlannedNode| {
        let mut words = vec![format!("{} new", n.tasks_new)];
        if n.tasks_now > 0 {
            words.push(format!("{} now", n.tasks_now));
        }
        if n.tasks_replaced > 0 {
            words.push(format!("{} of them replaced", n.tasks_replaced));
        }
        vec![n.hostname.clone(), words.join(", ")]
    };
    let mut rows: Vec<_> = plan.nodes.iter().map(row).collect();
    if plan.nodes_left_off > 0 {
        rows.push(vec![format!("and {} more nodes", plan.nodes_left_off)]);
    }
    rows
}

fn displaced(plan: &PlanServiceResponse) -> Vec<Vec<String>> {
    let rows = plan.displaced.iter().map(|d| {
        let task = format!("{}.{}", d.service_name, d.slot);
        vec![task, format!("on {}", d.node_hostname)]
    });
    let mut rows: Vec<_> = rows.collect();
    if plan.displaced_left_off > 0 {
        rows.push(vec![format!("and {} more", plan.displaced_left_off)]);
    }
    rows
}

fn count(n: u64, what: &str) -> String {
    let plural = if n == 1 { "" } else { "s" };
    format!("{n} {what}{plural}")
}

fn section(text: &mut String, title: &str, rows: Vec<Vec<String>>) {
    if rows.is_empty() {
        return;
    }
    text.push_str(&format!("\n{title}:\n"));
    for line in align(&rows).lines() {
        text.push_str(&format!("  {}\n", line.trim_end()));
    }
}

fn format_value(value: &Value) -> String {
    match value {
        Value::Null => "(none)".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

// === what differs ===

/// A field that differs.
struct FieldChange {
    field: String,
    old: Value,
    new: Value,
}

fn changes(plan: &PlanServiceResponse) -> Vec<FieldChange> {
    let fields_of = |spec: Option<&api::ServiceSpec>| {
        let mut fields = BTreeMap::new();
        if let Some(spec) = spec {
            flatten("", &printed(&show::service::spec(spec)), &mut fields);
        }
        fields
    };
    let old = fields_of(plan.old_spec.as_ref());
    let new = fields_of(plan.new_spec.as_ref());

    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let get = |fields: &BTreeMap<String, Value>, name: &String| {
        fields.get(name).cloned().unwrap_or(Value::Null)
    };
    names
        .into_iter()
        .map(|name| FieldChange { field: name.clone(), old: get(&old, name), new: get(&new, name) })
        .filter(|change| change.old != change.new)
        .collect()
}

/// Flattens a JSON value into `out`, keyed by field path. A list without objects stays one field.
fn flatten(path: &str, value: &Value, out: &mut BTreeMap<String, Value>) {
    let join = |name: &str| match path {
        "" => name.to_owned(),
        _ => format!("{path}.{name}"),
    };

    match value {
        Value::Object(fields) if fields.is_empty() && !path.is_empty() => {
            // Keep empty objects, which can select a variant such as `Mode.Global`.
            out.insert(path.to_owned(), json!({}));
        }
        Value::Object(fields) => {
            fields.iter().for_each(|(name, v)| flatten(&join(name), v, out));
        }
        Value::Array(items) if items.iter().any(Value::is_object) => {
            for (index, item) in items.iter().enumerate() {
                flatten(&format!("{path}[{index}]"), item, out);
            }
        }
        plain => {
            out.insert(path.to_owned(), plain.clone());
        }
    }
}

// === as JSON ===

fn value(plan: &PlanServiceResponse) -> Value {
    let change = |c: &FieldChange| json!({"Field": c.field, "Old": c.old, "New": c.new});
    let node = |node: &PlannedNode| {
        json!({
            "NodeID": node.node_id, "Hostname": node.hostname, "TasksNow": node.tasks_now,
            "TasksReplaced": node.tasks_replaced, "TasksNew": node.tasks_new,
        })
    };
    let waits: Vec<_> = plan
        .waiting
        .iter()
        .map(|group| json!({"Reason": group.reason, "Tasks": group.tasks}))
        .collect();
    let displaced = plan.displaced.iter().map(|task| {
        json!({
            "TaskID": task.task_id, "ServiceName": task.service_name, "Slot": task.slot,
            "NodeHostname": task.node_hostname,
        })
    });

    json!({
        "ServiceID": plan.service_id,
        "ServiceName": plan.service_name,
        "Version": {"Index": version(plan)},
        "Changes": show::each(&changes(plan), change),
        "TasksCreated": plan.tasks_created,
        "TasksReplaced": plan.tasks_replaced,
        "TasksKept": plan.tasks_kept,
        "TasksStopped": plan.tasks_stopped,
        "Nodes": show::each(&plan.nodes, node),
        "NodesLeftOff": plan.nodes_left_off,
        "Waiting": waits,
        "Displaced": displaced.collect::<Vec<_>>(),
        "DisplacedLeftOff": plan.displaced_left_off,
        "Impossible": plan.impossible,
        "Warnings": plan.warnings,
    })
}

#[cfg(test)]
mod tests {
    use wire::api::{ContainerSpec, ServiceSpec, TaskSpec, Version};
    use wire::swarm::v1::{PlannedDisplacement, PlannedWait};

    use super::*;

    fn spec(image: &str, labels: &[(&str, &str)]) -> Option<ServiceSpec> {
        let container = ContainerSpec { image: image.into(), ..<_>::default() };
        let labels = labels.iter().map(|(k, v)| ((*k).into(), (*v).into()));
        Some(ServiceSpec {
            annotations: Some(api::Annotations {
                name: "web".into(),
                labels: labels.collect(),
                ..<_>::default()
            }),
            task: Some(TaskSpec {
                runtime: Some(api::task_spec::Runtime::Container(container)),
                ..<_>::default()
            }),
            ..<_>::default()
        })
    }

    fn plan() -> PlanServiceResponse {
        PlanServiceResponse {
            service_id: "x".into(),
            service_name: "web".into(),
            version: Some(Version { index: 42 }),
            old_spec: spec("nginx:1", &[]),
            new_spec: spec("nginx:2", &[("swarm.priority", "5")]),
            tasks_replaced: 2,
            tasks_created: 1,
            nodes: vec![PlannedNode {
                hostname: "a".into(),
                tasks_now: 2,
                tasks_replaced: 2,
                tasks_new: 2,
                ..<_>::default()
            }],
            waiting: vec![PlannedWait {
                reason: "no suitable node (insufficient resources on 1 node)".into(),
                tasks: 1,
            }],
            displaced: vec![PlannedDisplacement {
                service_name: "batch".into(),
                slot: 3,
                node_hostname: "a".into(),
                ..<_>::default()
            }],
            warnings: vec!["one replica".into()],
            ..<_>::default()
        }
    }

    #[test]
    fn a_plan_shows_fields_placement_waits_and_the_version_to_check() {
        let expected = "\
service web at version 42 would be updated (--check-version 42 makes sure it is this one)

Changes:
  Options.Priority                   (none) -> 5
  TaskTemplate.ContainerSpec.Image   nginx:1 -> nginx:2

Tasks: 1 new, 2 replaced

Placement:
  a   2 new, 2 now, 2 of them replaced

Would wait:
  1 task   no suitable node (insufficient resources on 1 node)

Would be displaced:
  batch.3   on a

Warnings:
  one replica
";
        assert_eq!(text(&plan()), expected);
    }

    #[test]
    fn json_has_the_same_data() {
        let value = value(&plan());
        assert_eq!(value["Version"]["Index"], 42);
        assert_eq!(value["Changes"][1]["New"], "nginx:2");
        assert_eq!(value["Nodes"][0]["TasksNew"], 2);
        assert_eq!(value["Waiting"][0]["Tasks"], 1);
        assert_eq!(value["Displaced"][0]["ServiceName"], "batch");
    }

    #[test]
    fn check_version_rejects_a_changed_service() {
        let meta = Some(api::Meta { version: Some(Version { index: 43 }), ..<_>::default() });
        let service = api::Service { meta, ..<_>::default() };
        let at = |check_version| PlanArgs { check_version, ..PlanArgs::default() };
        assert!(check_version(Some(&service), "web", &at(Some(43))).is_ok());
        assert!(check_version(Some(&service), "web", &at(None)).is_ok());
        let error = check_version(Some(&service), "web", &at(Some(42))).unwrap_err();
        let text = error.to_string();
        assert!(text.contains("changed since version 42") && text.contains("43 now"), "{text}");
        assert!(check_version(None, "", &at(Some(0))).is_ok());
        assert_eq!(check_version(None, "", &at(Some(1))).unwrap_err().exit_code(), 2);
    }
}
