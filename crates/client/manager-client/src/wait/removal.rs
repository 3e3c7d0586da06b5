//! Waits for the tasks of removed services or drained nodes to stop.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use wire::api::node_status::State as NodeState;
use wire::api::{self, TaskState};
use wire::swarm::v1::{RemovalProgress, WaitingReplacement, WatchRemovalRequest};

use super::WaitArgs;
use super::watch::OUTAGE_TIMEOUT;
use crate::client::{Client, call, map_transport_error};
use crate::error::{CliError, Result};
use crate::list;
use crate::out::{self, human};
use crate::resolve::Named;

/// The polling interval for leaders that cannot count the tasks themselves.
const POLL: Duration = Duration::from_millis(300);

/// After a slow poll, the delay is this multiple of its duration, which limits the leader's load.
const PAUSE_FACTOR: u32 = 3;
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The status before the first response.
const UNCOUNTED: &str = "tasks may still run";
/// The final progress line.
const STOPPED: &str = "all tasks have stopped";

/// Slots by the id of their service.
type Slots = BTreeMap<String, BTreeSet<u64>>;

/// The tasks to wait for.
#[derive(Debug)]
pub enum Tasks {
    /// The tasks of the services with these IDs.
    OfServices(Vec<String>),
    /// The tasks on the nodes with these IDs.
    OnNodes(Vec<String>),
}

impl Tasks {
    /// Returns the service IDs and the node IDs.
    fn ids(&self) -> (Vec<String>, Vec<String>) {
        match self {
            Self::OfServices(ids) => (ids.clone(), Vec::new()),
            Self::OnNodes(ids) => (Vec::new(), ids.clone()),
        }
    }
}

/// Describes the tasks that have not stopped yet.
#[derive(Debug, Default, PartialEq, Eq)]
struct Remaining {
    /// The tasks that are still running, or `None` if the wait is over.
    waits: Option<String>,
    /// The tasks on unreachable nodes, whose state is unknown.
    unknown: Option<String>,
}

impl Remaining {
    fn of(progress: &RemovalProgress) -> Self {
        let count = match progress.tasks_running {
            0 => None,
            1 => Some("1 task still runs".to_owned()),
            n => Some(format!("{n} tasks still run")),
        };
        let with_cause = |count| match &progress.replacement {
            Some(WaitingReplacement { service_name, slot, reason }) => {
                format!("{count}, its replacement {service_name}.{slot} waits: {reason}")
            }
            None => count,
        };
        Self { waits: count.map(with_cause), unknown: unknown(progress) }
    }

    /// Shows the status, and returns whether the wait is over.
    fn report(self, show: impl Fn(String)) -> bool {
        let is_over = self.waits.is_none();
        let texts: Vec<_> = [self.waits, self.unknown].into_iter().flatten().collect();
        show(if texts.is_empty() { STOPPED.to_owned() } else { texts.join("; ") });
        is_over
    }
}

/// Waits until all tasks on reachable nodes have stopped. `what` prefixes the progress lines.
///
/// # Errors
/// Fails if the timeout expires, the user interrupts, or no manager responds.
pub async fn wait_until_stopped(
    client: &Client,
    tasks: &Tasks,
    what: &str,
    args: &WaitArgs,
) -> Result<()> {
    if args.detach {
        return Ok(());
    }

    let last_line = RefCell::new(UNCOUNTED.to_owned());
    let show = |line: String| {
        let never_waited = line == STOPPED && *last_line.borrow() == UNCOUNTED;
        if line != *last_line.borrow() && !never_waited && !args.quiet {
            out::note(&format!("{what}: {line}"));
        }
        last_line.replace(line);
    };

    let timed_out = async {
        match args.timeout {
            Some(timeout) => sleep(timeout).await,
            None => pending().await,
        }
    };
    let prefix = tokio::select! {
        ended = until_gone(client, tasks, show) => return ended,
        () = timed_out => {
            let timeout = args.timeout.map_or_else(String::new, human::go_duration);
            format!("{what}: after {timeout} ")
        }
        _ = tokio::signal::ctrl_c() => format!("interrupted: {what}: "),
    };

    let left = last_line.borrow();
    Err(CliError::NotConverged(format!("{prefix}{left}; it continues in the background")))
}

async fn until_gone(client: &Client, tasks: &Tasks, show: impl Fn(String)) -> Result<()> {
    let mut last_contact = Instant::now();
    // The leader streams the counts, unless it runs 0.1.0.
    let mut leader_counts = true;
    loop {
        let mut pause = POLL;
        let count = if leader_counts {
            follow(client, tasks, &show, &mut last_contact).await
        } else {
            let polled_at = Instant::now();
            count_remaining(client, tasks).await.map(|left| {
                last_contact = Instant::now();
                pause = POLL.max(polled_at.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX);
                if left.report(&show) { Count::AllStopped } else { Count::SomeRemain }
            })
        };

        match count {
            Ok(Count::AllStopped) => return Ok(()),
            Ok(Count::SomeRemain) => {}
            Ok(Count::Unsupported) => {
                leader_counts = false;
                continue;
            }
            // Requests fail briefly during a leader change.
            Err(error) if error.is_transient() && last_contact.elapsed() < OUTAGE_TIMEOUT => {
                show(error.to_string());
            }
            Err(error) => return Err(error),
        }
        sleep(pause).await;
    }
}

/// The result of one attempt to count the remaining tasks.
enum Count {
    AllStopped,
    SomeRemain,
    /// The leader is too old to count these tasks.
    Unsupported,
}

/// Shows the leader's progress stream until it ends or the tasks have stopped.
async fn follow(
    client: &Client,
    tasks: &Tasks,
    show: impl Fn(String),
    contact: &mut Instant,
) -> Result<Count> {
    const ATTEMPT: &str = "wait for the tasks";
    let (service_ids, node_ids) = tasks.ids();
    let request = WatchRemovalRequest { service_ids, node_ids };
    let mut updates = match call(ATTEMPT, client.cluster().watch_removal(request)).await {
        Err(error) if error.is_unimplemented() => return Ok(Count::Unsupported),
        updates => updates?,
    };

    let stream_error = |status| CliError::call(ATTEMPT, &map_transport_error(status));
    while let Some(progress) = updates.message().await.map_err(stream_error)? {
        *contact = Instant::now();
        if matches!(tasks, Tasks::OnNodes(_)) && !progress.counts_nodes {
            return Ok(Count::Unsupported);
        }
        if Remaining::of(&progress).report(&show) {
            return Ok(Count::AllStopped);
        }
    }
    Ok(Count::SomeRemain)
}

/// Counts the remaining tasks on the client, for older leaders.
async fn count_remaining(client: &Client, tasks: &Tasks) -> Result<Remaining> {
    let (service_ids, node_ids) = tasks.ids();
    let filters = &api::list_tasks_request::Filters { service_ids, node_ids, ..<_>::default() };
    let mut on_nodes: BTreeMap<String, u64> = BTreeMap::new();
    // The slots of tasks that keep running until their replacements have started.
    let mut kept: Slots = BTreeMap::new();
    let count = |task: api::Task| {
        if may_run(&task) {
            if task.desired_state() <= TaskState::Complete {
                kept.entry(task.service_id).or_default().insert(task.slot);
            }
            *on_nodes.entry(task.node_id).or_default() += 1;
        }
    };
    list::each_task(client, filters, true, count).await?;
    if on_nodes.is_empty() {
        return Ok(Remaining::default());
    }

    let mut down = down_nodes(client, list::by_ids(on_nodes.keys())).await?;
    down.retain(|id, _| on_nodes.contains_key(id));
    // Tasks are replaced when their node is drained, not when their service is removed.
    let replacement = match tasks {
        Tasks::OnNodes(_) if !kept.is_empty() => blocked_replacement(client, &kept).await?,
        _ => None,
    };

    Ok(Remaining::of(&RemovalProgress {
        tasks_unknown: down.keys().filter_map(|id| on_nodes.remove(id)).sum(),
        tasks_running: on_nodes.values().sum(),
        down_hostnames: down.into_values().collect(),
        replacement,
        ..<_>::default()
    }))
}

/// Returns the host names of unreachable nodes by ID. They cannot report their tasks' states.
async fn down_nodes(client: &Client, ids: Vec<String>) -> Result<BTreeMap<String, String>> {
    let mut nodes = list::nodes(client, ids).await?;
    nodes.retain(|n| {
        n.status
            .as_ref()
            .is_some_and(|s| matches!(s.state(), NodeState::Down | NodeState::Disconnected))
    });
    let named = |n: api::Node| (n.id.clone(), n.name().to_owned());
    Ok(nodes.into_iter().map(named).collect())
}

fn unknown(progress: &RemovalProgress) -> Option<String> {
    let names: BTreeSet<_> = progress.down_hostnames.iter().collect();
    let names: Vec<_> = names.into_iter().map(String::as_str).collect();
    let tasks = match progress.tasks_unknown {
        0 => return None,
        1 => "1 task".to_owned(),
        n => format!("{n} tasks"),
    };
    let verb = if names.len() == 1 { "is" } else { "are" };
    Some(format!(
        "{tasks} may still run on {}, which {verb} down or disconnected",
        names.join(", ")
    ))
}

/// Returns a blocked replacement task in one of these slots, with the reason.
async fn blocked_replacement(client: &Client, slots: &Slots) -> Result<Option<WaitingReplacement>> {
    let all_of_them = api::list_tasks_request::Filters {
        service_ids: slots.keys().cloned().collect(),
        ..<_>::default()
    };
    let mut found = None;
    let look = |task: api::Task| found = found.take().or_else(|| replacement(&task, slots));
    list::each_task(client, &all_of_them, true, look).await?;
    Ok(found)
}

fn replacement(task: &api::Task, slots: &Slots) -> Option<WaitingReplacement> {
    let slot = slots.get(&task.service_id)?.get(&task.slot)?;
    let service = &task.service_annotations.as_ref()?.name;
    let why = &task.status.as_ref()?.err;
    let waits = task.desired_state() <= TaskState::Complete && !may_run(task) && !why.is_empty();
    waits.then(|| WaitingReplacement {
        service_name: service.clone(),
        slot: *slot,
        reason: why.clone(),
    })
}

/// Returns whether the task is assigned to a node and has not ended.
fn may_run(task: &api::Task) -> bool {
    let state = task.status.as_ref().map_or(TaskState::New, api::TaskStatus::state);
    (TaskState::Assigned..=TaskState::Running).contains(&state)
}
