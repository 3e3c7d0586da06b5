//! Checks that the cluster converges after the faults and keeps every acknowledged write.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster_state::State;
use integration::TaskProcess;
use invariants::{check_converged, history_is_bounded};
use tokio::time::timeout;
use types::TaskState;

use crate::testbed::Testbed;
use crate::workload::Workload;

/// The time after the last fault for all nodes to be ready and agree on a leader.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(90);
/// The time for all services to converge, including the grace periods for tasks of lost nodes.
const CONVERGED_TIME_MAX: Duration = Duration::from_secs(180);
/// The timeout for fetching the cluster state.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until all nodes are ready and all managers name the same leader.
pub(crate) fn wait_rejoined(testbed: &Testbed) -> anyhow::Result<()> {
    let managers = testbed.capabilities.managers;
    let all = managers + testbed.capabilities.workers;
    testbed.cluster.wait("all nodes to be together", REJOIN_TIMEOUT, |cluster| {
        let leaders: BTreeSet<_> = (0..managers).map(|m| testbed.leader_by(m)).collect();
        ensure!(leaders.len() == 1 && !leaders.contains(&None), "leaders: {leaders:?}");
        for manager in 0..managers {
            let nodes = cluster.list_nodes(manager)?;
            let ready = nodes.iter().filter(|n| n.status == "Ready").count();
            ensure!(ready == all, "ready: {ready} of {all}");
        }
        Ok(Some(()))
    })
}

/// Waits until every service has converged, both in the cluster state and in its processes.
pub(crate) fn wait_converged(testbed: &Testbed, workload: &Workload) -> anyhow::Result<State> {
    testbed.cluster.wait("everything to be as desired", CONVERGED_TIME_MAX, |cluster| {
        let state = state(testbed, workload, 0)?;
        check_converged(&state)?;
        history_is_bounded(&state)?;
        check_processes(&state, &cluster.task_processes(&testbed.mark()))?;
        Ok(Some(state))
    })
}

/// Fetches the cluster state from a manager.
fn state(testbed: &Testbed, workload: &Workload, via: usize) -> anyhow::Result<State> {
    let asked = async {
        let api_client = workload.endpoints.open(via).await;
        api_client.context("nobody answers")?.cluster_state().await
    };
    let asked = testbed.runtime().block_on(async { timeout(REQUEST_TIMEOUT, asked).await });
    asked.context("no answer in time")?
}

/// Checks that running tasks and processes correspond one to one.
fn check_processes(state: &State, processes: &[TaskProcess]) -> anyhow::Result<()> {
    let running = state.tasks().iter().filter(|t| t.status.state == TaskState::Running);
    let listed: BTreeSet<String> = running.map(|t| t.id.to_string()).collect();
    let found: Vec<String> = processes.iter().filter_map(|p| p.variable("TASK")).collect();
    let seen: BTreeSet<String> = found.iter().cloned().collect();
    ensure!(seen.len() == found.len(), "a task has two processes: {processes:?}");
    ensure!(
        seen == listed,
        "processes without running tasks {:?}, running tasks without processes {:?}",
        seen.difference(&listed).collect::<Vec<_>>(),
        listed.difference(&seen).collect::<Vec<_>>()
    );
    Ok(())
}

/// Returns a message for each task with more than one process, which must never happen.
pub(crate) fn duplicate_processes(processes: &[TaskProcess]) -> Vec<String> {
    let mut by_task: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for process in processes {
        if let Some(task) = process.variable("TASK") {
            by_task.entry(task).or_default().push(process.pid);
        }
    }
    let twice = by_task.into_iter().filter(|(_, pids)| pids.len() > 1);
    twice.map(|(task, pids)| format!("task {task} has processes {pids:?}")).collect()
}

/// Reads everything through every manager.
pub(crate) fn read_all(testbed: &Testbed, workload: &Workload) -> anyhow::Result<()> {
    (0..testbed.capabilities.managers).try_for_each(|via| {
        let read = workload.read_all(via);
        testbed
            .runtime()
            .block_on(async { timeout(CONVERGED_TIME_MAX, read).await })
            .context("no answer in time")?
    })
}
