//! Decides whether each service is created, updated or kept.

use docker_cli::spec::{mode, options};
use wire::api::{Service, ServiceSpec};
use wire::swarm::v1::ServiceProgress;
use wire::swarm::v1::service_progress::Phase;

use crate::image_volumes::spec::has_label;
use crate::planner::Draft;
use crate::preserve::{is_up_to_date, refreshes_login};
use crate::spec::is_scheduled;
use crate::{Action, Cluster, Options, Result, Step, sequence, specs};

/// What a deployed service needs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    Nothing,
    Update,
    /// New tasks, even if the spec is the same.
    NewTasks,
}

/// Returns the step of each service, in the order of the stack.
pub(crate) fn steps(draft: &Draft<'_>, cluster: &dyn Cluster) -> Result<Vec<Step>> {
    let Draft { stack, existing, .. } = draft;

    let mut steps = Vec::new();
    for (service, mut spec) in stack.services.iter().zip(specs::complete_all(draft)?) {
        let name = &service.name;
        let before = existing.services.get(name);
        let need = before.map(|before| need_of(before, &spec, draft.request.options, cluster));

        // Raising this counter replaces the tasks even if nothing else differs.
        if need == Some(Need::NewTasks) {
            spec.task.get_or_insert_default().force_update += 1;
        }

        let declared = options::read(&spec).0.depends_on.into_iter().filter_map(|wanted| {
            let position = stack.services.iter().position(|other| other.name == wanted.service)?;
            Some((position, wanted.condition))
        });
        let dependencies =
            declared.chain(sequence::predecessors(stack, existing, service)).collect();

        // Without the label, the tasks stay. Their nodes pass the data on when they are replaced.
        let unnamed = if has_label(&spec) { draft.unnamed.get(name).cloned() } else { None };
        steps.push(Step {
            name: name.clone(),
            action: match need {
                None => Action::Create,
                Some(Need::Nothing) => Action::Keep,
                Some(Need::Update | Need::NewTasks) => Action::Update,
            },
            spec,
            before: before.cloned(),
            replaced: existing.replaced.get(name).cloned(),
            dependencies,
            unnamed: unnamed.unwrap_or_default(),
        });
    }
    Ok(steps)
}

fn need_of(before: &Service, spec: &ServiceSpec, options: Options, cluster: &dyn Cluster) -> Need {
    let is_scheduled = is_scheduled(spec);
    if options.force {
        // Forcing a scheduled job would run it out of turn.
        return if is_scheduled { Need::Update } else { Need::NewTasks };
    }
    if !is_up_to_date(before, spec) {
        return Need::Update;
    }
    if is_scheduled {
        return if options.is_compose() { Need::Nothing } else { Need::Update };
    }

    if mode::is_job(spec.mode.as_ref()) {
        // An update runs a job again, and would cut off a run that is under way. A run without a
        // running task may be waiting for the new login.
        let is_running = cluster.progress(before).is_some_and(|current| {
            current.phase() == Phase::Converging
                && (current.tasks_running > 0 || !refreshes_login(before, spec))
        });
        return if is_running { Need::Nothing } else { Need::Update };
    }

    if options.is_compose() && cluster.progress(before).is_some_and(has_stopped) {
        return Need::NewTasks;
    }
    Need::Nothing
}

/// Returns whether tasks have ended that the restart policy does not replace. Compose restarts
/// them.
fn has_stopped(progress: ServiceProgress) -> bool {
    matches!(progress.phase(), Phase::Converged | Phase::Failed)
        && progress.tasks_running < progress.tasks_desired
}
