//! Puts the tasks of previews and drills last when a node is short of memory or processors, and
//! limits their processes.
//!
//! Only the assignment changes. So the rule replaces no task, and no file of a branch can undo it.

use std::sync::Arc;

use cluster_state::State;
use types::settings::RUN_OPTIONS_PREFIX;
use types::{Capability, ContainerSpec, Task};

/// The kernel kills a process with this adjustment before any other, however small it is.
const OOM_SCORE_ADJUSTMENT: i64 = 1000;

/// A sixteenth of the engine's default. It limits nothing while a processor is idle.
const CPU_SHARES_MAX: u64 = 64;

/// The most processes and threads of a task. All tasks of a node share the kernel's supply.
const PROCESSES_MAX: i64 = 4_096;

/// Lowers the claims of a task on its node, if it belongs to a copy.
pub(crate) fn rank_below_production(view: &State, assignment: &mut Arc<Task>) {
    if !types::copies::is_copy(&assignment.service_spec) {
        return;
    }
    let node = assignment.node_id.and_then(|id| view.nodes().get(id));
    let takes_run_options = node.is_some_and(|node| node.has(Capability::RunOptions));

    let spec = Arc::make_mut(&mut Arc::make_mut(assignment).service_spec);
    if let Some(container) = spec.task.container_mut() {
        lower(container, takes_run_options);
    }
}

fn lower(container: &mut ContainerSpec, takes_run_options: bool) {
    container.oom_score_adj = OOM_SCORE_ADJUSTMENT;

    // Only nodes with an engine take run options, and the others would refuse either setting.
    if takes_run_options {
        if !(1..PROCESSES_MAX).contains(&container.pids_limit) {
            container.pids_limit = PROCESSES_MAX;
        }

        let label = format!("{RUN_OPTIONS_PREFIX}cpu-shares");
        let declared = container.labels.get(&label).and_then(|text| text.parse::<u64>().ok());
        let shares = declared.filter(|shares| (2..CPU_SHARES_MAX).contains(shares));
        container.labels.insert(label, shares.unwrap_or(CPU_SHARES_MAX).to_string());
    }
}

#[cfg(test)]
mod tests {
    use types::copies::PARENT_LABEL;
    use types::{ServiceSpec, TaskId};

    use super::*;

    #[test]
    fn only_the_task_of_a_copy_becomes_the_first_choice_of_the_kernel() {
        for (label, expected) in [(PARENT_LABEL, 1000), ("other", 5)] {
            let mut spec = ServiceSpec::default();
            let container = spec.task.container_mut().unwrap();
            container.labels.insert(label.to_owned(), "shop".to_owned());
            container.oom_score_adj = 5;

            let mut task = Arc::new(Task::new(TaskId::MIN, spec));
            rank_below_production(&State::default(), &mut task);
            assert_eq!(task.spec().container().unwrap().oom_score_adj, expected);
        }
    }

    #[test]
    fn a_file_can_lower_the_cpu_weight_but_not_raise_it() {
        let label = "swarmd.run.cpu-shares";
        for (declared, expected) in [(None, "64"), (Some("1024"), "64"), (Some("8"), "8")] {
            let labels = declared.map(|shares| (label.to_owned(), shares.to_owned()));
            let mut container =
                ContainerSpec { labels: labels.into_iter().collect(), ..ContainerSpec::default() };

            lower(&mut container, true);
            assert_eq!(container.labels[label], expected);
        }
    }

    #[test]
    fn a_file_can_lower_the_limit_on_processes_but_not_lift_it() {
        for (declared, has_engine, expected) in [
            (0, true, 4_096),
            (-1, true, 4_096),
            (9_000, true, 4_096),
            (50, true, 50),
            (0, false, 0),
        ] {
            let mut container = ContainerSpec { pids_limit: declared, ..ContainerSpec::default() };
            lower(&mut container, has_engine);
            assert_eq!(container.pids_limit, expected);
        }
    }
}
