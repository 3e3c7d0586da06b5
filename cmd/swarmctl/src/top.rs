//! `top`: a live table of the resource usage of nodes and tasks.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::Duration;

use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use wire::swarm::v1::{
    ClusterOverview, GetOverviewRequest, GetUsageRequest, NodeSummary, TaskSummary, UsageReading,
};

use crate::client::{Client, call};
use crate::error::Result;
use crate::out::{self, human, table};
use crate::resolve;
use crate::wait::Wait;

const REFRESH_PERIOD: Duration = Duration::from_secs(2);
const TASKS_MAX: u32 = 10_000;

/// Flags of `top`.
#[derive(Debug, Args)]
pub(crate) struct TopArgs {
    /// Show only the tasks of this service
    #[arg(value_name = "SERVICE")]
    service: Option<String>,
    /// Show only the tasks on this node
    #[arg(long, value_name = "NODE", conflicts_with = "service")]
    node: Option<String>,
    /// Order of the tasks
    #[arg(long, value_enum, default_value = "cpu")]
    sort: Order,
    /// Print once and exit, as when the output is not a terminal
    #[arg(long)]
    no_stream: bool,
    /// Print once, as json or with a Go template
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Order {
    Cpu,
    Memory,
    Restarts,
    Name,
}

struct Figures {
    overview: ClusterOverview,
    /// The resource usage of nodes and tasks, by ID.
    usage: BTreeMap<String, UsageReading>,
}

/// Shows nodes and tasks with their resource usage.
pub(crate) async fn run(client: &Client, args: &TopArgs) -> Result<()> {
    let mut scope = GetUsageRequest { tasks_max: TASKS_MAX, ..<_>::default() };
    if let Some(name) = &args.service {
        scope.service_id = resolve::service(client, name).await?.id;
    }
    if let Some(name) = &args.node {
        scope.node_id = resolve::node(client, name).await?.id;
    }

    let mut shown = fetch_figures(client, &scope, args.sort).await?;
    if args.no_stream || args.format.is_some() || !std::io::stdout().is_terminal() {
        return out::print_formatted(&shown, args.format.as_deref(), text, object);
    }

    let mut wait = Wait::begin().every(REFRESH_PERIOD);
    let mut notice = String::new();
    loop {
        draw(&(notice + &text(&shown)))?;
        wait.pause().await;
        notice = String::new();
        match fetch_figures(client, &scope, args.sort).await {
            Ok(figures) => shown = figures,
            Err(error) if error.is_transient() => {
                notice = out::escape::line(&format!("out of date: {error}")) + "\n\n";
            }
            Err(error) => return Err(error),
        }
    }
}

/// Overwrites the screen with as much as fits.
fn draw(text: &str) -> Result<()> {
    let (rows, columns) = console::Term::stdout().size();
    let lines = text.lines().take(usize::from(rows).saturating_sub(2));
    let mut screen = "\x1b[H".to_owned();
    for line in lines {
        screen.extend(line.chars().take(usize::from(columns).saturating_sub(1)));
        screen.push_str("\x1b[K\n");
    }
    out::print_rendered(&(screen + "\x1b[J"))
}

async fn fetch_figures(client: &Client, scope: &GetUsageRequest, order: Order) -> Result<Figures> {
    let request = GetOverviewRequest {
        service: scope.service_id.clone(),
        node_id: scope.node_id.clone(),
        tasks_max: TASKS_MAX,
        ..<_>::default()
    };
    let mut overview = call("list the tasks", client.overview().get(request)).await?;
    let used = call("read the usage", client.usage().get(scope.clone())).await?;

    let readings = used.nodes.into_iter().chain(used.tasks);
    let usage: BTreeMap<_, _> = readings.map(|reading| (reading.id.clone(), reading)).collect();
    overview.tasks.sort_by_cached_key(|task| {
        Reverse(match order {
            Order::Cpu => usage.get(&task.id).map(|used| used.nano_cpus),
            Order::Memory => usage.get(&task.id).map(|used| used.memory_bytes),
            Order::Restarts => Some(task.restarts.into()),
            Order::Name => None,
        })
    });
    Ok(Figures { overview, usage })
}

fn text(Figures { overview, usage }: &Figures) -> String {
    let percent = |part: u64, all: u64| format!("{:.1}%", 100.0 * part as f64 / all.max(1) as f64);
    let figures = |id: &String, nano_cpus| match usage.get(id) {
        Some(used) => [percent(used.nano_cpus, nano_cpus), human::bytes(used.memory_bytes)],
        None => ["-".to_owned(), "-".to_owned()],
    };
    let node = |node: &NodeSummary| {
        let [cpu, memory] = figures(&node.id, node.nano_cpus);
        let memory = format!("{memory} / {}", human::bytes(node.memory_bytes));
        let name = node.name.clone();
        let tasks = node.tasks.to_string();
        vec![name, node.state.clone(), cpu, memory, tasks]
    };
    let task = |task: &TaskSummary| {
        // A task's percentage refers to one core, and a node's to all of its cores.
        let [cpu, memory] = figures(&task.id, 1_000_000_000);
        let state = if task.lost { "lost" } else { &task.state };
        let name = task.name.clone();
        let restarts = task.restarts.to_string();
        vec![name, task.node.clone(), state.into(), cpu, memory, restarts]
    };
    let header = |text: &str| vec![text.split(' ').map(str::to_owned).collect()];
    let mut nodes = header("NODE STATUS CPU MEMORY TASKS");
    nodes.extend(overview.nodes.iter().map(node));
    let mut tasks = header("TASK NODE STATE CPU MEMORY RESTARTS");
    tasks.extend(overview.tasks.iter().map(task));
    let nodes = table::align(&nodes);
    let tasks = table::align(&tasks);
    let more = match overview.tasks_omitted {
        0 => String::new(),
        count => format!("\n{count} more tasks; name a service or a node to see them"),
    };
    format!("{}\n\n{}{more}", nodes.trim_end(), tasks.trim_end())
}

fn object(Figures { overview, usage }: &Figures) -> Value {
    let cpu = |id: &String| usage.get(id).map(|used| used.nano_cpus);
    let memory = |id: &String| usage.get(id).map(|used| used.memory_bytes);
    let nodes = overview.nodes.iter().map(|node| {
        json!({
            "ID": node.id, "Name": node.name, "Status": node.state, "Tasks": node.tasks,
            "NanoCPUs": cpu(&node.id), "MemoryBytes": memory(&node.id),
            "TotalNanoCPUs": node.nano_cpus, "TotalMemoryBytes": node.memory_bytes,
        })
    });
    let tasks = overview.tasks.iter().map(|task| {
        json!({
            "ID": task.id, "Name": task.name, "Node": task.node, "State": task.state,
            "NanoCPUs": cpu(&task.id), "MemoryBytes": memory(&task.id), "Restarts": task.restarts,
        })
    });
    json!({"Nodes": Value::from_iter(nodes), "Tasks": Value::from_iter(tasks)})
}
