//! The overview with its map, nodes, and events.

use std::collections::BTreeMap;

use manager_client::out::human;
use manager_client::worst_case::WorstCase;
use wire::swarm::v1::{self as pb, member::Reachability};

use super::{Snapshot, applications, is_job, operations, services, task_state};
use crate::chart::cores;
use crate::view::{Cell, Column, List, Map, Page, Part, Problem, Stat, Table, Tile, tone};

/// The maximum number of nodes on the map.
const COLUMNS_MAX: usize = 60;

/// If any node has more tasks than this, the map shows all tasks as squares without names.
const NAMED_TILES_MAX: usize = 14;

pub(crate) fn overview(
    snapshot: &Snapshot,
    problems: Vec<Problem>,
    worst_case: Option<WorstCase>,
) -> Page {
    let mut parts = vec![Part::Problems(problems)];
    let applications = applications::table(snapshot, &snapshot.ingress, "Applications");
    if !applications.rows.is_empty() {
        parts.push(Part::Table(applications));
    }
    parts.extend(worst_case.map(worst_case_part));
    parts.extend([stats(snapshot), map(snapshot)]);
    if snapshot.overview.services.is_empty() {
        parts.push(services::table(snapshot, "", std::iter::empty()));
    }
    parts.extend([snapshot.charts(None), snapshot.event_table("Recent events")]);
    let status = &snapshot.status;
    Page {
        subtitle: format!("Cluster {:.12} · swarmd {}", status.cluster_id, status.version),
        ..Page::new("overview", "Overview", parts)
    }
}

fn worst_case_part(worst: WorstCase) -> Part {
    if worst.effects.is_empty() || worst.remedy.is_empty() {
        return Part::Remark(worst.line);
    }
    Part::List(List {
        title: format!("Worst case: if {} fails", worst.hostname),
        items: worst.effects,
        advice: format!("Remedy: {}.", worst.remedy),
    })
}

fn stats(snapshot: &Snapshot) -> Part {
    let nodes = &snapshot.overview.nodes;
    let services = &snapshot.overview.services;
    let stat = |label, part: u64, total: u64| Stat {
        label,
        value: Cell::meter(format!("{part} / {total}"), part, total),
    };
    let count = |label, part: usize, total: usize| stat(label, part as u64, total as u64);

    let ready = nodes.iter().filter(|node| node.state == "ready").count();
    let is_healthy = |service: &&pb::ServiceSummary| {
        ![tone::BAD, tone::WARN].contains(&snapshot.service_state(service).0)
    };
    let healthy = services.iter().filter(is_healthy).count();
    let long_running = || services.iter().filter(|service| !is_job(service));
    let running = long_running().map(|service| service.running).sum();

    let members = &snapshot.status.members;
    let is_reached = |member: &&pb::Member| match member.reachability() {
        Reachability::Reachable => true,
        Reachability::Unreachable => false,
        // A follower does not know whether other followers are reachable, so use the node's state.
        Reachability::Unspecified => {
            let node = snapshot.node(&member.node_id);
            snapshot.status.has_quorum && node.is_some_and(|node| node.state == "ready")
        }
    };
    let reached = members.iter().filter(is_reached).count();

    Part::Stats(vec![
        count("Nodes ready", ready, nodes.len()),
        count("Managers reachable", reached, members.len()),
        count("Services healthy", healthy, services.len()),
        stat("Tasks running", running, long_running().map(|service| service.desired).sum()),
    ])
}

pub(super) fn map(snapshot: &Snapshot) -> Part {
    let mut tiles = BTreeMap::<&str, Vec<Tile>>::new();
    for task in &snapshot.overview.tasks {
        let (tone, state) = task_state(task);
        let node_suffix = format!(".{}", task.node);
        tiles.entry(&task.node_id).or_default().push(Tile {
            id: task.id.clone(),
            name: task.name.trim_end_matches(&node_suffix).to_owned(),
            tone,
            title: format!("{}: {state}", task.name),
        });
    }
    let is_dense = tiles.values().any(|tasks| tasks.len() > NAMED_TILES_MAX);

    let waiting = tiles.remove("").map(|tasks| Column {
        head: Cell::text("Waiting").note("no node yet"),
        tone: "waiting",
        meters: Vec::new(),
        tasks,
    });

    let nodes = &snapshot.overview.nodes;
    let column = |node: &pb::NodeSummary| {
        let (tone, state) = node_state(node);
        let [cpu, memory] = meters(snapshot, node);
        let disk = disk(snapshot, node).note("");
        let meters = [
            Stat { label: "CPU", value: cpu },
            Stat { label: "Mem", value: memory },
            Stat { label: "Disk", value: disk },
        ];
        let about = format!("{} · {state}", role(snapshot, node));
        Column {
            head: Cell::link(&node.name, "node", &node.id).note(about),
            tone,
            meters: meters.into(),
            tasks: tiles.remove(&*node.id).unwrap_or_default(),
        }
    };
    let columns = nodes.iter().take(COLUMNS_MAX).map(column);

    let omitted = nodes.len().saturating_sub(COLUMNS_MAX);
    Part::Map(Map {
        columns: columns.chain(waiting).collect(),
        is_dense,
        omitted: match (omitted, snapshot.overview.tasks_omitted) {
            (0, 0) => String::new(),
            _ => "The map shows part of the cluster. Open a node or a service for more.".into(),
        },
    })
}

fn role<'a>(snapshot: &Snapshot, node: &'a pb::NodeSummary) -> &'a str {
    if snapshot.status.leader_node_id == node.id {
        "leader"
    } else if is_witness(node) {
        "witness"
    } else {
        &node.role
    }
}

fn is_witness(node: &pb::NodeSummary) -> bool {
    types::witness::is_marked(&node.id, node.labels.get(types::witness::LABEL))
}

fn node_state(node: &pb::NodeSummary) -> (&'static str, &str) {
    match (&*node.state, &*node.availability) {
        ("ready", "active") => (tone::GOOD, "ready"),
        ("ready", other) => (tone::IDLE, other),
        ("down", _) => (tone::BAD, "down"),
        (other, _) => (tone::WARN, other),
    }
}

fn share(part: u64, all: u64) -> Cell {
    let percent = 100.0 * part as f64 / all.max(1) as f64;
    Cell::meter(format!("{percent:.0}%"), part, all)
}

fn meters(snapshot: &Snapshot, node: &pb::NodeSummary) -> [Cell; 2] {
    match snapshot.usage.get(&node.id) {
        Some(used) => {
            [share(used.nano_cpus, node.nano_cpus), share(used.memory_bytes, node.memory_bytes)]
        }
        None => [Cell::text(""), Cell::text("")],
    }
}

/// The used share of the disk that holds a node's images and volumes.
fn disk(snapshot: &Snapshot, node: &pb::NodeSummary) -> Cell {
    let Some(disk) = snapshot.disks.iter().find(|disk| disk.node_id == node.id) else {
        return Cell::text("");
    };
    let free = disk.free_bytes;
    let total = disk.total_bytes;
    let note = format!("{} free of {}", human::bytes(free), human::bytes(total));
    share(total.saturating_sub(free), total).note(note)
}

fn node_badge(node: &pb::NodeSummary) -> Cell {
    let (tone, state) = node_state(node);
    Cell::badge(tone, state)
}

pub(crate) fn nodes(snapshot: &Snapshot) -> Page {
    let row = |node: &pb::NodeSummary| {
        let [cpu, memory] = meters(snapshot, node);
        vec![
            Cell::link(&node.name, "node", &node.id).note(&node.address),
            node_badge(node),
            Cell::text(role(snapshot, node)),
            Cell::text(node.tasks),
            cpu,
            share(node.reserved_nano_cpus, node.nano_cpus),
            memory,
            share(node.reserved_memory_bytes, node.memory_bytes),
            disk(snapshot, node),
        ]
    };
    let head = "Node,Status,Role,Tasks,CPU used,CPU reserved,Memory used,Memory reserved,Disk used";
    let rows = snapshot.overview.nodes.iter().map(row);
    let table = Table::new(("", head), rows, ("No nodes.", ""));
    Page::new("nodes", "Nodes", vec![Part::Table(table), snapshot.charts(None)])
}

/// Returns the page of a node. For one that is lost, `plan` says how its volumes can be recovered.
pub(crate) fn node(
    snapshot: &Snapshot,
    node: &pb::NodeSummary,
    plan: Option<&pb::RecoveryPlan>,
    recent: &[pb::OperationStatus],
) -> Page {
    let labels: Vec<_> = node.labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
    let reserved = |show: fn(u64) -> String, part: u64, total: u64| {
        let text = if part == 0 { "none".into() } else { show(part) };
        Cell::meter(format!("{text} of {}", show(total)), part, total)
    };
    let cpu = reserved(cores, node.reserved_nano_cpus, node.nano_cpus);
    let memory = reserved(human::bytes, node.reserved_memory_bytes, node.memory_bytes);
    let facts = vec![
        ("Address", Cell::styled("mono", &node.address)),
        ("Platform", Cell::text(&node.platform)),
        ("Engine", Cell::text(&node.engine)),
        ("Reserved CPU", cpu),
        ("Reserved memory", memory),
        ("Disk used", disk(snapshot, node)),
        ("Labels", Cell::styled("mono", labels.join(" "))),
    ];

    let mut parts = Vec::new();
    let object = (node.name.as_str(), node.id.as_str());
    let mut buttons = Vec::from_iter(match &*node.availability {
        "active" => snapshot.button("Drain", "node/drain", object),
        _ if is_witness(node) => None,
        _ => snapshot.button("Activate", "node/activate", object),
    });

    if node.state != "ready" {
        let why = match node.message.as_str() {
            "heartbeat failure" | "" => "it has stopped answering the managers",
            message => message,
        };
        let text = format!("Node {} is {}: {why}.", node.name, node.state);
        parts.push(Part::Banner(node_state(node).0, text));
    }
    if let Some(plan) = plan {
        parts.extend(recovery(snapshot, plan, recent));
        if !plan.groups.is_empty() {
            buttons.extend(snapshot.button("Recover volumes", "node/recover", object));
        }
    }
    parts.extend([Part::Facts("Details", facts), snapshot.charts(Some(node))]);
    parts.extend([snapshot.task_table(), snapshot.event_table("Events")]);

    Page {
        subtitle: format!("{} · {}", role(snapshot, node), node.id),
        badge: Some(node_badge(node)),
        buttons,
        ..Page::new("nodes", &node.name, parts)
    }
}

/// Shows what is left of a lost node's recovery, with the restores of those volumes.
fn recovery(
    snapshot: &Snapshot,
    plan: &pb::RecoveryPlan,
    recent: &[pb::OperationStatus],
) -> Vec<Part> {
    if plan.groups.is_empty() {
        let text = "This node holds no volume that needs a recovery. If it is gone for good, run";
        return vec![Part::Remark(format!("{text} {}.", plan.next_step))];
    }
    let names = plan.groups.iter().flat_map(manager_client::recovery::names);
    let names: Vec<_> = names.collect();
    let is_own = |one: &&pb::OperationStatus| one.kind == "restore" && names.contains(&one.volume);
    let mut parts = vec![operations::recovery_plan(snapshot, plan)];
    if recent.iter().any(|one| is_own(&one)) {
        parts.push(operations::table(snapshot, recent.iter().filter(is_own)));
    }
    parts
}

pub(crate) fn events(snapshot: &Snapshot, chosen: &str) -> Page {
    let choice = |key: &str| {
        let class = if key == chosen { "button on" } else { "button" };
        let text = if key.is_empty() { "all" } else { key };
        Cell::styled(class, text).to(crate::view::path("events", key))
    };
    let keys = ",warnings,task,service,node,volume,backup,certificate,dns".split(',');
    Page {
        buttons: keys.map(choice).collect(),
        ..Page::new("events", "Events", vec![snapshot.event_table("")])
    }
}
