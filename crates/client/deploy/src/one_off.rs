//! Derives the job of a one-off command from the plan for its service.

use docker_cli::spec::options;
use manager_client::client::Client;
use manager_client::error::{CliError, Result};
use manager_client::resolve::Named;
use manager_client::wait::WaitArgs;
use manager_client::{list, service};
use types::backup::label as backup;
use types::claim::{COPIES_LABEL, Copies, EXCLUSIVE_LABEL, PIN_LABEL};
use types::container::{Healthcheck, Mount, MountKind};
use types::naming::STACK_LABEL;
use types::one_off::{self, OneOff};
use types::task::{RestartCondition, RestartPolicy};
use types::{ServiceMode, ServiceOptions, ServiceSpec, image_volume, shared_network};
use wire::api::list_tasks_request::Filters;
use wire::api::{self, TaskState};
use wire::swarm::v1::volume_location::Status;

use crate::plan::{Plan, container};
use crate::volumes::Volumes;

/// The label of a one-off job with the name of its service.
const ORIGIN_LABEL: &str = "swarmctl.one-off-of";

/// How the job of a one-off command differs from the service in the plan.
#[derive(Debug, Clone)]
pub struct OneOffOptions {
    /// The name of the job.
    pub name: String,
    /// When the job starts and when it is removed.
    pub kind: OneOff,
    /// Whether the command has a terminal.
    pub tty: bool,
    /// Whether the command has standard input.
    pub takes_input: bool,
    /// Whether the task waits for the dependencies of the service.
    pub waits_for_dependencies: bool,
    /// Whether the task has the network aliases of the service.
    pub keeps_aliases: bool,
    /// A further network alias.
    pub alias: Option<String>,
}

/// Returns whether a service is the job of a one-off command.
pub(crate) fn is_one_off(service: &api::Service) -> bool {
    let spec = service.spec.as_ref();
    let labels = spec.and_then(container).map(|container| &container.labels);
    labels.is_some_and(|labels| labels.contains_key(one_off::LABEL))
        && docker_cli::spec::mode::is_job(spec.and_then(|spec| spec.mode.as_ref()))
}

/// Returns the one-off jobs of a stack, each with the name of its service.
///
/// # Errors
/// If the request fails.
pub async fn one_offs(client: &Client, stack: &str) -> Result<Vec<(String, api::Service)>> {
    let all = crate::remove::with_one_offs(client, Some(stack)).await?;
    let with_origin = |job: api::Service| {
        let mut labels = options::read(job.spec.as_ref()?).1;
        Some((labels.remove(ORIGIN_LABEL).unwrap_or_default(), job))
    };
    let jobs = all.into_iter().filter(is_one_off);
    Ok(jobs.filter_map(with_origin).collect())
}

impl Plan {
    /// Creates what the plan's only service needs, and then a job that runs it once. The service
    /// itself is not changed.
    ///
    /// # Errors
    /// If a volume allows no second writer, or the cluster refuses a change.
    pub async fn run_once(mut self, client: &Client, how: &OneOffOptions) -> Result<api::Service> {
        Box::pin(crate::host_paths::record(client, &self.host_paths)).await?;
        if !self.host_paths.is_empty() {
            Box::pin(self.choose_nodes_again(client)).await?;
        }
        let orphans = self.orphans().filter(|_| self.options.prune);
        let orphans: Vec<_> = orphans.cloned().collect();
        service::remove_all(client, &orphans, &WaitArgs::default()).await?;
        Box::pin(self.create_resources(client)).await?;
        let name = self.stack.services.first().map_or("", |first| &first.name);
        let deployed = self.services.get(name);
        let spec = control::service::spec(Some(self.spec(0, deployed, &self.file_ids)?));
        let mut spec = job(spec.map_err(|e| CliError::Failed(e.to_string()))?, how);
        let volumes = Volumes::list(client).await?;
        Box::pin(refuse_second_writer(client, &spec, &volumes)).await?;
        let tasks = tasks_of(client, deployed.map(|service| &service.id)).await?;
        follow_data(&mut spec, &volumes, &tasks);
        service::create(client, (&spec).into()).await
    }
}

/// Turns the spec of a service into that of a job that runs once, gets no requests, and owns
/// neither the data nor the backups of the service's replicas.
fn job(mut spec: ServiceSpec, how: &OneOffOptions) -> ServiceSpec {
    let origin = std::mem::replace(&mut spec.annotations.name, how.name.clone());
    // Labels make other tools, such as proxies, treat the job as the service.
    spec.annotations.labels.retain(|key, _| key == STACK_LABEL);
    (spec.annotations.labels).insert(ORIGIN_LABEL.to_owned(), origin);
    spec.mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    (spec.update, spec.rollback) = (None, None);
    let mut had = std::mem::take(&mut spec.options);
    // A service that keeps its own replicas apart would leave the job no node.
    let is_positive =
        |text: &String| constraint::affinity::parse(text).is_ok_and(|a| a.is_positive());
    had.affinities.retain(is_positive);
    had.depends_on.retain(|_| how.waits_for_dependencies);
    spec.options = ServiceOptions {
        affinities: had.affinities,
        depends_on: had.depends_on,
        ..ServiceOptions::default()
    };
    spec.task.restart =
        Some(RestartPolicy { condition: RestartCondition::None, ..RestartPolicy::default() });
    for network in spec.task.networks.iter_mut() {
        let has_names = !network.aliases.is_empty();
        network.aliases.retain(|_| how.keeps_aliases);
        network.aliases.extend(how.alias.clone().filter(|_| has_names));
    }
    let is_owner = shared_network::is_owner(&spec);
    if let Some(container) = spec.task.container_mut() {
        (container.tty, container.open_stdin) = (how.tty, how.takes_input);
        container.healthcheck =
            Some(Healthcheck { test: vec!["NONE".to_owned()], ..Healthcheck::default() });
        container.labels.remove(image_volume::LABEL);
        if is_owner {
            container.labels.remove(shared_network::LABEL);
        }
        (container.labels).insert(one_off::LABEL.to_owned(), how.kind.as_str().to_owned());
        container.mounts.iter_mut().for_each(detach_from_replicas);
    }
    spec
}

/// Removes the backup settings of a mount. As under Docker Compose, an anonymous volume starts
/// empty, and is deleted with the container.
fn detach_from_replicas(mount: &mut Mount) {
    let is_anonymous = mount.kind == MountKind::Volume && mount.source.contains("{{");
    if is_anonymous {
        mount.source.clear();
    }
    if let Some(volume) = &mut mount.volume {
        let labels = &mut volume.labels;
        labels.retain(|key, _| !is_anonymous && !backup::ALL.contains(&key.as_str()));
    }
}

fn mounts(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    let all = spec.task.container().into_iter().flat_map(|c| &c.mounts);
    all.filter(|mount| !mount.source.is_empty())
}

async fn tasks_of(client: &Client, service: Option<&String>) -> Result<Vec<api::Task>> {
    let Some(id) = service else {
        return Ok(Vec::new());
    };
    let filters = Filters { service_ids: vec![id.clone()], ..Filters::default() };
    list::tasks(client, &filters, true).await
}

/// Refuses a job that would wait for ever for a running writer of an exclusive volume.
async fn refuse_second_writer(client: &Client, job: &ServiceSpec, volumes: &Volumes) -> Result<()> {
    let is_exclusive = |m: &&Mount| !m.readonly && m.volume_flag(EXCLUSIVE_LABEL) == Some(true);
    for Mount { source, .. } in mounts(job).filter(is_exclusive) {
        let known = volumes.0.iter().filter(|volume| volume.name == *source);
        for user in known.flat_map(|volume| &volume.services) {
            let user = manager_client::resolve::service(client, user).await?;
            let mut own = user.spec.iter().filter_map(container).flat_map(|c| &c.mounts);
            let writes = own.any(|mount| mount.source == *source && !mount.readonly);
            let tasks = tasks_of(client, Some(&user.id).filter(|_| writes)).await?;
            if tasks.iter().any(is_wanted) {
                return Err(CliError::Failed(format!(
                    "volume {source} is exclusive, and service {} writes to it\nhint: stop that \
                     service first, run the command in it with exec, or mount the volume \
                     read-only with --volume NAME:PATH:ro",
                    user.name()
                )));
            }
        }
    }
    Ok(())
}

fn is_wanted(task: &api::Task) -> bool {
    let state = task.status.as_ref().map(api::TaskStatus::state);
    task.desired_state() <= TaskState::Complete && state <= Some(TaskState::Running)
}

/// Constrains a job to the node on which the first replica of its service has its data.
///
/// Claims alone do not suffice: a volume or host path may have none, or one that a task only
/// prefers. The job then must neither move that claim nor turn it into a pin.
fn follow_data(job: &mut ServiceSpec, volumes: &Volumes, tasks: &[api::Task]) {
    let first_copy = |mount: &Mount| {
        let mut copies = volumes.copies(&mount.source).into_iter();
        copies.find(|at| at.slots.contains(&1))
    };
    let placed = tasks.iter().filter(|task| !task.node_id.is_empty());
    let first_task = placed.min_by_key(|task| {
        let created = task.meta.as_ref().and_then(|meta| meta.created_at);
        let age = std::cmp::Reverse(created.map(|at| (at.seconds, at.nanos)));
        (!is_wanted(task), task.slot, age)
    });
    // A login that the user may not read cannot be copied, but the service's node has the image.
    let is_bound = mounts(job).next().is_some() || control::image::registry_login::is_hidden(job);
    let claimed = mounts(job).filter_map(first_copy);
    let claimed = claimed.min_by_key(|at| at.status() != Status::Pinned);
    let node = claimed.map(|at| &at.node_id);
    let Some(node) = node.or(first_task.map(|task| &task.node_id)).filter(|_| is_bound) else {
        return;
    };
    // The job follows the primary anyway, and a constraint would prevent a failover.
    if !mounts(job).any(|mount| volumes.is_replicated(&mount.source)) {
        let placement = job.task.placement.get_or_insert_default();
        placement.constraints.push(format!("node.id=={node}"));
    }
    for mount in job.task.container_mut().into_iter().flat_map(|c| &mut c.mounts) {
        let mut copies = volumes.copies(&mount.source).into_iter();
        let is_loose = copies.any(|at| {
            at.node_id == *node && matches!(at.status(), Status::Preferred | Status::Unclaimed)
        });
        let is_plain = mount.kind == MountKind::Volume && mount.host_path().is_none();
        if is_loose && is_plain && mount.copies() != Some(Copies::One) {
            let labels = &mut mount.volume.get_or_insert_default().labels;
            labels.remove(COPIES_LABEL);
            labels.insert(PIN_LABEL.to_owned(), false.to_string());
        }
    }
}

#[cfg(test)]
mod tests;
