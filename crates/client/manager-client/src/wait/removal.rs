//! Waits for the tasks of removed services or drained nodes to stop.

use std::cell::RefCell;
use std::collections::BTreeSet;

use wire::swarm::v1::{RemovalProgress, WaitingReplacement, WatchRemovalRequest};

use super::{Wait, WaitArgs};
use crate::client::{Client, call, map_transport_error};
use crate::error::{CliError, Result};
use crate::out::{self, human};

/// The status before the first response.
const UNCOUNTED: &str = "tasks may still run";
/// The final progress line.
const STOPPED: &str = "all tasks have stopped";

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

    let wait = Wait::for_work("the shutdown of the tasks").at_most(args.timeout);
    let prefix = tokio::select! {
        ended = until_gone(client, tasks, show, wait.clone().sparing_the_leader()) => return ended,
        () = wait.over() => {
            let timeout = args.timeout.map_or_else(String::new, human::go_duration);
            format!("{what}: after {timeout} ")
        }
        _ = tokio::signal::ctrl_c() => format!("interrupted: {what}: "),
    };

    let left = last_line.borrow();
    Err(CliError::NotConverged(format!("{prefix}{left}; it continues in the background")))
}

async fn until_gone(
    client: &Client,
    tasks: &Tasks,
    show: impl Fn(String),
    mut wait: Wait,
) -> Result<()> {
    loop {
        match follow(client, tasks, &show, &mut wait).await {
            Ok(Count::AllStopped) => return Ok(()),
            Ok(Count::SomeRemain) => wait.pause().await,
            Err(error) => {
                if error.is_transient() {
                    show(error.to_string());
                }
                wait.outlast(error).await?;
            }
        }
    }
}

/// The result of one attempt to count the remaining tasks.
enum Count {
    AllStopped,
    SomeRemain,
}

/// Shows the leader's progress stream until it ends or the tasks have stopped.
async fn follow(
    client: &Client,
    tasks: &Tasks,
    show: impl Fn(String),
    wait: &mut Wait,
) -> Result<Count> {
    const ATTEMPT: &str = "wait for the tasks";
    let (service_ids, node_ids) = tasks.ids();
    let request = WatchRemovalRequest { service_ids, node_ids };
    let mut updates = call(ATTEMPT, client.cluster().watch_removal(request)).await?;

    let stream_error = |status| CliError::call(ATTEMPT, &map_transport_error(status));
    while let Some(progress) = updates.message().await.map_err(stream_error)? {
        wait.note_answer();
        if Remaining::of(&progress).report(&show) {
            return Ok(Count::AllStopped);
        }
    }
    Ok(Count::SomeRemain)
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
