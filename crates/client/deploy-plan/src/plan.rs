//! The value that a dry run prints and a deploy executes.

use std::collections::{BTreeMap, BTreeSet};

use compose::{FileKind, STACK_LABEL, Stack};
use docker_cli::spec::mode;
use types::options::DependencyCondition;
use wire::api::{Network, Service, ServiceSpec};
use wire::swarm::v1 as pb;

use crate::order::{self, Node};
use crate::preserve::refreshes_login;
use crate::spec::{container, edit_file_references, is_scheduled, label};
use crate::{
    File, HostPathCopy, NewVolume, OnHarm, Options, Result, Sources, UnnamedVolume, Volumes, Wave,
    diff, image_volumes,
};

/// Everything that a deploy does.
///
/// A spec refers to a new network by its name, and to a new secret or config by its name and a
/// placeholder. [`Created::bind`] gives it their IDs.
pub struct Plan {
    /// The stack as it has been fitted to the cluster. Its services are in the order of the steps.
    pub stack: Stack,
    /// The flags of the command.
    pub options: Options,
    /// For a Git source, the digest of the rendered project.
    pub rendered: Option<String>,
    /// How the services are sent.
    pub method: Method,
    /// The number of the release that this deploy follows, or 0.
    pub last_release: u64,
    /// What happens to each service.
    pub steps: Vec<Step>,
    /// The job of a one-off command, whose plan has no steps.
    pub job: Option<ServiceSpec>,
    /// The services that are removed, because the files no longer declare them.
    pub removed: Vec<String>,
    /// Those of them that must stop before their successors start on the same data.
    pub renamed: Vec<String>,
    /// The unused networks that are removed, to be created again.
    pub replaced_networks: Vec<Network>,
    /// The networks to create.
    pub new_networks: Vec<compose::Network>,
    /// The names of the existing networks, by ID.
    pub(crate) network_names: BTreeMap<String, String>,
    /// The secrets and configs, both new and existing.
    pub files: Vec<File>,
    /// What happens to the writable files and directories of the project.
    pub sources: Sources,
    /// The copies of host paths that nodes have, and that the cluster does not know yet.
    pub host_paths: Vec<HostPathCopy>,
    /// The services that get the newer images which `compose pull` has found.
    pub pulled: BTreeSet<String>,
    /// What the deploy does only with the user's consent.
    pub harms: Harms,
    /// The new volumes whose backups the user may ask about only after the deploy.
    pub unsearched: Vec<NewVolume>,
}

/// How the services of a plan are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// In a release, which the cluster carries out.
    Release,
    /// By the client. This serves the deploys that cannot be a release, and those that only run
    /// jobs again, restart tasks or refresh a login.
    OneByOne,
    /// Not at all.
    Nothing,
}

/// What a deploy does with a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// It creates the service.
    Create,
    /// It gives the service another spec, or starts its tasks again.
    Update,
    /// It leaves the tasks as they are.
    Keep,
}

/// One service of a plan.
#[derive(Debug, Clone, PartialEq)]
pub struct Step {
    /// The name in the cluster.
    pub name: String,
    /// What happens to it.
    pub action: Action,
    /// The complete spec.
    pub spec: ServiceSpec,
    /// The deployed service, if it is updated or kept.
    pub before: Option<Service>,
    /// The deployed service, if it is removed and created again.
    pub replaced: Option<Service>,
    /// The steps that this one waits for, by their positions.
    pub dependencies: Vec<(usize, DependencyCondition)>,
    /// The anonymous volumes that get names just before the tasks are replaced.
    pub unnamed: Vec<UnnamedVolume>,
}

/// The harms of a plan, as sentences.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Harms {
    /// Those that the leader has found. It finds them again when the release starts.
    pub of_leader: Vec<String>,
    /// Those that only the client can see.
    pub of_client: Vec<String>,
}

impl Harms {
    /// Returns all of them.
    pub fn all(&self) -> Vec<String> {
        [self.of_leader.as_slice(), self.of_client.as_slice()].concat()
    }
}

/// The IDs of the objects that a deploy has created, by name.
#[derive(Debug, Clone, Default)]
pub struct Created {
    /// Those of networks.
    pub networks: BTreeMap<String, String>,
    /// Those of secrets and configs.
    pub files: BTreeMap<(FileKind, String), String>,
}

impl Created {
    /// Returns a spec of the plan as it is sent.
    pub fn bind(&self, spec: &ServiceSpec) -> ServiceSpec {
        let mut spec = spec.clone();
        for attachment in spec.task.iter_mut().flat_map(|task| &mut task.networks) {
            if let Some(id) = self.networks.get(&attachment.target) {
                attachment.target.clone_from(id);
            }
        }

        edit_file_references(&mut spec, |kind, name, id| {
            if let Some(created) = self.files.get(&(kind, name.clone())) {
                id.clone_from(created);
            }
        });
        spec
    }
}

impl Step {
    /// Returns whether the spec is sent. An unchanged service may still need a new login. A job
    /// without a schedule does not get it, because any update would start its run again.
    pub fn is_sent(&self) -> bool {
        let would_run = mode::is_job(self.spec.mode.as_ref()) && !is_scheduled(&self.spec);
        let needs_login = |before: &Service| !would_run && refreshes_login(before, &self.spec);
        self.action != Action::Keep || self.before.as_ref().is_some_and(needs_login)
    }

    /// Returns the image that the service gets.
    pub fn image(&self) -> &str {
        container(&self.spec).map_or("", |container| &container.image)
    }

    /// Returns what the user reads when the step is done, such as `updated service shop_web`.
    pub fn done(&self) -> String {
        let verb = match self.action {
            Action::Create => "created",
            Action::Update => "updated",
            Action::Keep => "unchanged",
        };
        format!("{verb} service {}", self.name)
    }

    /// Returns whether the step can be sent to the service as it is now.
    pub fn applies_to(&self, current: Option<&Service>) -> bool {
        is_same(self.before.as_ref(), current)
    }
}

fn is_same(planned: Option<&Service>, current: Option<&Service>) -> bool {
    planned.map(|service| (&service.id, &service.spec))
        == current.map(|service| (&service.id, &service.spec))
}

impl Plan {
    /// Lists the changes: `+` is created, `~` is updated and `-` is removed. The values of
    /// variables, secrets and credentials are never shown, because this output often ends up in
    /// logs.
    pub fn changes(&self) -> Vec<String> {
        diff::of_plan(self)
    }

    /// Returns the harms for which the user must be asked.
    pub fn unaccepted_harms(&self) -> Vec<String> {
        match self.options.on_harm {
            OnHarm::Ask => self.harms.all(),
            OnHarm::Accept => Vec::new(),
        }
    }

    /// Returns whether the plan still fits the services of its stack and their newest release.
    pub fn is_current(&self, services: &[Service], last_release: u64) -> bool {
        // A service that the stack takes over from outside is not among its services yet.
        let is_listed = |service: &&Service| {
            service.spec.as_ref().is_some_and(|spec| label(spec, STACK_LABEL).is_some())
        };
        let by_name: BTreeMap<_, _> =
            services.iter().map(|service| (crate::spec::service_name(service), service)).collect();

        last_release == self.last_release
            && self.steps.iter().all(|step| {
                let planned = step.before.as_ref().or(step.replaced.as_ref()).filter(is_listed);
                is_same(planned, by_name.get(step.name.as_str()).copied())
            })
    }

    /// Checks that this plan can take the place of an outdated one, to which the user has agreed.
    ///
    /// # Errors
    /// If it does another harm, or removes another service.
    pub fn may_replace(&self, agreed: &Self) -> Result<()> {
        let agreed_harms = agreed.harms.all();
        let mut surprises = self.unaccepted_harms();
        surprises.retain(|harm| !agreed_harms.contains(harm));

        let removed = self.removed.iter().filter(|name| !agreed.removed.contains(name));
        surprises.extend(removed.map(|name| format!("service {name} would be removed")));
        if surprises.is_empty() {
            return Ok(());
        }

        Err(crate::Error::Refused(format!(
            "the cluster has changed since the deploy was planned: {}\nhint: deploy again",
            surprises.join("; ")
        )))
    }

    /// Returns the request for the release, without what only the command knows.
    pub fn release(&self, created: &Created) -> pb::StartReleaseRequest {
        let mut request = pb::StartReleaseRequest {
            stack: self.stack.name.clone(),
            after: self.last_release,
            rendered: self.rendered.clone().unwrap_or_default(),
            remove: self.removed.clone(),
            accepts_harms: self.options.on_harm == OnHarm::Accept,
            accepted_harms: self.harms.all(),
            client_harms: self.harms.of_client.clone(),
            ..pb::StartReleaseRequest::default()
        };

        for (step, service) in self.steps.iter().zip(&self.stack.services) {
            if step.is_sent() {
                request.services.push(pb::ServiceToRelease {
                    spec: Some(created.bind(&step.spec)),
                    keeps_failure: service.keeps_failure,
                });
            } else {
                request.unchanged.push(step.name.clone());
            }
        }
        request
    }

    /// Returns the order in which the steps are sent one by one. Jobs are always awaited. Changed
    /// dependencies that must be healthy are awaited only with `waits_for_health`.
    pub fn waves(&self, waits_for_health: bool) -> Vec<Wave> {
        let node =
            |step: &Step| Node { action: step.action, dependencies: step.dependencies.clone() };
        order::waves(&self.steps.iter().map(node).collect::<Vec<_>>(), waits_for_health)
    }

    /// Returns whether another step waits for more than the start of the one at a position.
    pub fn is_awaited(&self, index: usize) -> bool {
        let mut edges = self.steps.iter().flat_map(|step| &step.dependencies);
        edges.any(|&(other, condition)| other == index && condition != DependencyCondition::Started)
    }

    /// Says which services would lose the data in their image's volumes with a node. Only the
    /// `volumes` after the deploy show that.
    pub fn data_warnings(&self, volumes: &Volumes) -> Vec<String> {
        image_volumes::warnings(&self.stack, volumes)
    }
}
