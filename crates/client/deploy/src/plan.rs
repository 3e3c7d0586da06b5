//! Compares a stack with the cluster and plans the changes.

use std::collections::{BTreeMap, BTreeSet};

use compose::{Dialect, Pull, Stack};
use docker_cli::spec::args::SpecArgs;
use docker_cli::spec::build::container_mut;
use docker_cli::spec::{mode, options};
use futures_util::{StreamExt, TryStreamExt};
use manager_client::client::{Client, call};
use manager_client::error::{CliError, Result};
use manager_client::pin::{self, Pinned, Wanted};
use manager_client::resolve::{self, Named};
use manager_client::secret_config::Kind;
use manager_client::{out, registry};
use rpc::Refusal;
use types::network::NODE_NETWORKS;
use wire::api::privileges::credential_spec::Source;
use wire::api::task_spec::Runtime;
use wire::api::{ContainerSpec, Network, Service, ServiceSpec, config_reference};
use wire::swarm::v1::proposed_change::Change;
use wire::swarm::v1::service_progress::Phase;
use wire::swarm::v1::{ServiceProgress, WatchServiceRequest};

use crate::builds::Built;
use crate::consent::{Harms, OnHarm};
use crate::files::{self, File};
use crate::image_volumes::Unnamed;
use crate::places::with_hint;
use crate::preserve::{Kept, is_up_to_date, keep, names_same_image, refreshes_login, stored_specs};
use crate::release::source_of;
use crate::volumes::Volumes;
use crate::{check, conflicts, host_paths, remove, replication};

/// A valid id for an object that does not exist.
pub(crate) const PLACEHOLDER_ID: &str = "0000000000000000000000001";

/// How a stack is deployed.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// Whether to behave like `docker compose` or like `docker stack`.
    pub dialect: Dialect,
    /// Whether services that the files do not declare are removed.
    pub prune: bool,
    /// When tags are resolved. Without it the files decide.
    pub pull: Option<Pull>,
    /// Whether the user's registry credentials are sent to the nodes.
    pub with_registry_auth: bool,
    /// Whether tasks are replaced even if nothing has changed.
    pub force: bool,
    /// Whether the cluster undoes a release that fails.
    pub rolls_back: bool,
    /// Whether an unused network of the stack is created again if it has other settings.
    pub replaces_networks: bool,
    /// What happens if the deploy would do harm.
    pub on_harm: OnHarm,
}

/// The maximum number of concurrent image lookups.
const LOOKUPS_MAX: usize = 4;

/// How to find the image of a service.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Lookup<'a> {
    /// The image in the file.
    image: &'a str,
    /// The deployed image, or an empty string.
    before: &'a str,
    /// Whether the registry is asked.
    resolves: bool,
    /// Whether the user has asked for that.
    is_asked_for: bool,
}

/// What a deploy does with a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Create,
    Update,
    Keep,
}

/// The ids of secrets and configs, by the names that the stack declares.
pub(crate) type FileIds = BTreeMap<(Kind, String), String>;

/// The changes that a stack needs, after they have been checked.
pub struct Plan {
    pub(crate) stack: Stack,
    pub(crate) options: Options,
    pub(crate) files: Vec<File>,
    /// The anonymous volumes of deployed tasks, which get names before the tasks are replaced.
    pub(crate) unnamed: Unnamed,
    /// The services that the cluster has under the names or with the label of the stack.
    pub(crate) services: BTreeMap<String, Service>,
    /// The deployed services that are removed and created again. They are not in `services`.
    pub(crate) replaced: Vec<Service>,
    /// The networks that exist, by the names that the stack uses.
    pub(crate) networks: BTreeMap<String, Network>,
    /// The unused networks that are removed and created again. They are not in `networks`.
    pub(crate) replaced_networks: Vec<Network>,
    /// The secrets and configs that exist.
    pub(crate) file_ids: FileIds,
    /// The ID of the node that the leader has chosen for each service that shares new volumes.
    pub(crate) first_nodes: BTreeMap<String, String>,
    /// The services for which `compose pull` has found a newer image.
    pub(crate) pulled: BTreeSet<String>,
    /// Whether this is a dry run, which has not built the missing images.
    pub(crate) is_preview: bool,
    /// The images that the command has built.
    pub(crate) built: Built,
    /// The resolved image of each service.
    pub(crate) images: Vec<Pinned>,
    /// The writable sources whose files are copied into new volumes.
    pub(crate) copied_sources: Vec<compose::Seed>,
    /// The writable sources whose volumes keep other files than the project has.
    pub(crate) unsent_sources: Vec<compose::Seed>,
    /// The copies of host paths that nodes have, and that the cluster does not know yet.
    pub(crate) host_paths: Vec<host_paths::Record>,
    /// For a Git source: the digest of the rendered project.
    pub(crate) rendered: Option<String>,
    /// What the deploy does only with the user's consent.
    pub(crate) harms: Harms,
}

impl Plan {
    /// The plan for an empty cluster.
    fn new(stack: Stack, options: Options) -> Self {
        Self {
            options,
            unnamed: Unnamed::new(),
            files: stack.files.iter().map(File::new).collect(),
            services: BTreeMap::new(),
            replaced: Vec::new(),
            networks: BTreeMap::new(),
            replaced_networks: Vec::new(),
            file_ids: FileIds::new(),
            host_paths: Vec::new(),
            copied_sources: Vec::new(),
            unsent_sources: Vec::new(),
            first_nodes: BTreeMap::new(),
            pulled: BTreeSet::new(),
            is_preview: false,
            built: Built::default(),
            rendered: None,
            harms: Harms::default(),
            images: stack.services.iter().map(|s| Pinned::as_named(&s.image)).collect(),
            stack,
        }
    }

    /// Compares a stack with the cluster and checks all changes. Nothing is changed.
    ///
    /// # Errors
    /// If an external object is missing, or the cluster would refuse a change.
    pub async fn prepare(client: &Client, stack: Stack, options: Options) -> Result<Self> {
        Self::prepare_with(client, stack, options, Built::default()).await
    }

    /// Like [`Self::prepare`], with images that get their tags when the plan is applied.
    ///
    /// # Errors
    /// As [`Self::prepare`].
    pub async fn prepare_with(
        client: &Client,
        stack: Stack,
        options: Options,
        built: Built,
    ) -> Result<Self> {
        let mut plan = Self { built, ..Self::new(stack, options) };
        plan.look_up(client).await?;
        Box::pin(plan.check_or_postpone(client)).await
    }

    /// Returns a plan for another form of the stack, which has not been looked up or checked.
    pub(crate) fn restart_with(self, stack: Stack) -> Self {
        Self { built: self.built, is_preview: self.is_preview, ..Self::new(stack, self.options) }
    }

    /// Prepares a plan for a dry run. Without a client, or on a machine that is not a manager, it
    /// assumes an empty cluster. A cluster that does not answer is an error.
    ///
    /// # Errors
    /// As [`Self::prepare`].
    pub async fn preview(
        client: Result<&Client, &CliError>,
        stack: Stack,
        options: Options,
    ) -> Result<Self> {
        let mut plan = Self { is_preview: true, ..Self::new(stack, options) };
        let why = match client {
            Ok(client) => match plan.look_up(client).await {
                Ok(()) => return Box::pin(plan.check_or_postpone(client)).await,
                Err(error) if error.is(Refusal::NoManager) && client.remote_url().is_none() => {
                    error.to_string()
                }
                Err(error) => return Err(error),
            },
            Err(error) => error.to_string(),
        };
        out::note(&format!("checking the files alone: {why}"));
        let mut plan = Self::new(plan.stack, options);
        plan.stack.check_coverage().map_err(|error| with_hint(&error))?;
        plan.settle_file_owners()?;
        plan.attach_seeds(None, &Volumes::default()).await?;
        check::without_cluster(&plan).map(|()| plan)
    }

    /// The services of the stack that its files do not declare.
    pub fn orphans(&self) -> impl Iterator<Item = &String> {
        self.services.keys().filter(|name| !self.stack.declared.contains(*name))
    }

    /// Returns the writable sources whose edits this deploy does not send.
    pub fn unsent_sources(&self) -> &[compose::Seed] {
        &self.unsent_sources
    }

    /// Returns the image that each service gets, by the service's name.
    ///
    /// # Errors
    /// If registry credentials cannot be read.
    pub fn planned_images(&self) -> Result<BTreeMap<String, String>> {
        let mut images = BTreeMap::new();
        for (index, service) in self.stack.services.iter().enumerate() {
            let spec = self.spec(index, self.services.get(&service.name), &self.file_ids)?;
            let image = container(&spec).map(|container| container.image.clone());
            images.insert(service.name.clone(), image.unwrap_or_default());
        }
        Ok(images)
    }

    /// Secrets and configs that services use and that the stack does not create.
    pub(crate) fn external_files(&self) -> BTreeSet<(Kind, String)> {
        let used = self.stack.services.iter().flat_map(compose::Service::files);
        let mut used: BTreeSet<_> =
            used.map(|(kind, name)| (files::kind(kind), name.to_owned())).collect();
        for file in &self.files {
            used.remove(&(file.kind, file.declared.clone()));
        }
        used
    }

    /// Cluster networks that services use and that the stack does not create.
    pub(crate) fn external_networks(&self) -> BTreeSet<String> {
        let tasks = self.stack.services.iter().flat_map(|service| &service.spec.task);
        let mut used: BTreeSet<_> =
            tasks.flat_map(|task| &task.networks).map(|n| n.target.clone()).collect();
        for name in self.stack.networks.iter().map(|n| n.name.as_str()).chain(NODE_NETWORKS) {
            used.remove(name);
        }
        used
    }

    /// Looks up the existing objects. Fails if an external one is missing.
    pub(crate) async fn look_up(&mut self, client: &Client) -> Result<()> {
        for (kind, name) in self.external_files() {
            let id = kind.find(client, &name).await?.id;
            self.file_ids.insert((kind, name), id);
        }

        for name in self.external_networks() {
            let found = resolve::network(client, &name).await;
            let network = found.map_err(|error| self.explain_missing(&name, error))?;
            self.networks.insert(name, network);
        }
        for compose::Network { name, .. } in &self.stack.networks {
            let found = exact_match(resolve::network(client, name).await, name)?;
            self.networks.extend(found.map(|found| (name.clone(), found)));
        }

        for service in remove::services(client, Some(&self.stack.name)).await? {
            self.services.insert(service.name().to_owned(), service);
        }
        for compose::Service { name, .. } in &self.stack.services {
            if !self.services.contains_key(name) {
                let found = exact_match(resolve::service(client, name).await, name)?;
                if let Some(service) = found {
                    conflicts::check_owner(&service)?;
                    self.services.insert(name.clone(), service);
                }
            }
        }

        for file in &mut self.files {
            file.choose_version(client, &self.services).await?;
            if let Some(found) = &file.found {
                self.file_ids.insert((file.kind, file.declared.clone()), found.id.clone());
            }
        }
        Ok(())
    }

    /// Adds the place in the files and the remedy to the error for a missing external network.
    fn explain_missing(&self, network: &str, error: CliError) -> CliError {
        match (self.stack.external_networks.get(network), error) {
            (Some(place), error @ CliError::NoSuch { .. }) => CliError::Failed(format!(
                "{place}: {error}\nhint: an external network must exist in the cluster; create it \
                 with `swarmctl network create {network}`"
            )),
            (_, error) => error,
        }
    }

    /// Completes the plan with what depends on the cluster, such as mounts, initial content and
    /// image digests, and then validates it.
    pub(crate) async fn check(&mut self, client: &Client) -> Result<()> {
        let is_compose = self.options.dialect == Dialect::Compose;
        let volumes = if is_compose || self.stack.has_places() {
            Volumes::list(client).await?
        } else {
            Volumes::default()
        };
        let kept = replication::keep(&mut self.stack, &volumes);
        self.place()?;
        conflicts::replace_unused_networks(self);
        conflicts::check(self)?;

        if is_compose {
            self.pulled = crate::pulls::pending(client, &self.stack.name).await?;
            self.settle_file_owners()?;
            self.attach_seeds(Some(client), &volumes).await?;
            self.map_mounts_to_image_volumes(&volumes)?;
        }

        // This must still see the services that are about to be replaced.
        self.find_image_volumes(client).await?;
        if is_compose {
            self.find_replaced();
        }

        crate::port_defaults::remove_below_level(client, &mut self.stack).await?;
        self.put_in_sequence();
        self.label_awaited_logins();
        self.images = self.pin_images(client).await?;
        if is_compose {
            self.keep_former_images(&volumes);
        }
        self.refuse_unrunnable(client).await?;
        check::with_cluster(client, self).await?;
        self.host_paths = host_paths::survey(client, self).await?;

        let deployed: Vec<_> = self.services.values().flat_map(|service| &service.spec).collect();
        let conversions = replication::conversions(&self.stack, &deployed, &volumes);
        for note in kept.iter().chain(&conversions) {
            out::note_with_hints(note);
        }
        Ok(())
    }

    /// The image of each service. Each is looked up once, so that services which share a tag get
    /// the same digest, and several at a time, so that a silent registry costs one timeout.
    async fn pin_images(&self, client: &Client) -> Result<Vec<Pinned>> {
        let services = self.stack.services.iter();
        let wanted: Vec<_> = services.map(|service| self.lookup_of(service)).collect();
        let distinct: BTreeSet<_> = wanted.iter().copied().collect();
        let source = &source_of(&self.stack.dir);
        let lookups = distinct.into_iter().map(|lookup| async move {
            let Lookup { image, before, resolves, is_asked_for } = lookup;
            let args = SpecArgs {
                no_resolve_image: !resolves,
                with_registry_auth: self.options.with_registry_auth,
                ..SpecArgs::default()
            };
            let has_build = self.stack.built_images.contains(image);
            let wanted = Wanted {
                image,
                project: &self.stack.name,
                before,
                has_build,
                must_pull: is_asked_for && !has_build,
                source: Some(source),
            };
            let pinned = match self.pin_own_build(client, wanted).await? {
                Some(own) => Ok(own),
                None => pin::image(client, wanted, &args).await,
            };
            pinned.map(|pinned| (lookup, pinned))
        });
        let lookups = futures_util::stream::iter(lookups).buffered(LOOKUPS_MAX);
        let found: BTreeMap<_, _> = lookups.try_collect().await?;
        Ok(wanted.iter().map(|lookup| found[lookup].clone()).collect())
    }

    fn lookup_of<'a>(&'a self, service: &'a compose::Service) -> Lookup<'a> {
        let before = self.services.get(&service.name).and_then(|service| service.spec.as_ref());

        // `stack deploy` looks every tag up without being asked.
        let is_always = self.options.pull.or(service.pull) == Some(Pull::Always);
        Lookup {
            image: &service.image,
            before: before.and_then(container).map_or("", |c| &c.image),
            resolves: self.resolves(service, before),
            is_asked_for: is_always && self.options.dialect == Dialect::Compose,
        }
    }

    /// Returns whether the service's tag must be resolved at the registry.
    fn resolves(&self, service: &compose::Service, before: Option<&ServiceSpec>) -> bool {
        match self.options.pull.or(service.pull).unwrap_or(Pull::Changed) {
            Pull::Always => true,
            Pull::Changed if self.pulled.contains(&service.name) => true,
            Pull::Changed => before.is_none_or(|before| !names_same_image(before, &service.spec)),
            Pull::Never => false,
        }
    }

    /// Returns the changes in order, for validation, which finds secrets and configs by name.
    pub(crate) fn changes(&self) -> Result<Vec<Change>> {
        let pruned = self
            .removed_orphans()
            .map(|name| &self.services[name])
            .chain(&self.replaced)
            .map(|service| Change::RemoveServiceId(service.id.clone()));
        let unused = self.replaced_networks.iter().map(|n| Change::RemoveNetworkId(n.id.clone()));
        let networks = self.stack.networks.iter().map(|n| Change::Network(n.spec.clone()));
        let files = self.files.iter().map(|file| files::change(file.kind, &file.new));
        let mut changes: Vec<_> = pruned.chain(unused).chain(networks).chain(files).collect();
        for (index, service) in self.stack.services.iter().enumerate() {
            let before = self.services.get(&service.name);
            changes.push(Change::Service(self.spec(index, before, &FileIds::new())?));
        }
        Ok(changes)
    }

    /// The spec to send for the service at a position of the stack.
    pub(crate) fn spec(
        &self,
        index: usize,
        before: Option<&Service>,
        ids: &FileIds,
    ) -> Result<ServiceSpec> {
        let service = &self.stack.services[index];
        let mut spec = service.spec.clone();
        self.images[index].apply(&mut spec)?;
        if self.options.with_registry_auth {
            registry::attach(&mut spec)?;
        }

        let task = spec.task.get_or_insert_default();
        let declared = service.spec.task.as_ref().and_then(|task| task.placement.as_ref());
        // A platform in the file takes precedence over the platforms of the image.
        if declared.is_some_and(|placement| !placement.platforms.is_empty()) {
            task.placement = declared.cloned();
        }

        for attachment in &mut task.networks {
            if let Some(network) = self.networks.get(&attachment.target) {
                attachment.target.clone_from(&network.id);
            }
        }
        self.bind_files(container_mut(task)?, ids);
        let deployed = before.and_then(|service| service.spec.as_ref());
        self.name_first_node(&service.name, deployed, &mut container_mut(task)?.mounts);

        // The flag overrides `pull_policy: never`.
        if service.pull == Some(Pull::Never)
            && self.options.pull.is_some_and(|pull| pull != Pull::Never)
        {
            container_mut(task)?.labels.remove(&run_options::label("pull"));
        }
        self.set_identity(service, deployed, &mut spec)?;
        self.label_image_volumes(deployed, &mut spec, false)?;
        self.label_project_backup(&mut spec);
        self.label_backup_exclusions(service, &mut spec);
        self.label_coverage(service, &mut spec);
        crate::joining::mark_as_checked(&mut spec);
        if self.options.dialect == Dialect::Compose
            && let Some(sources) = self.stack.sources_label(&service.spec)
        {
            let labels = &mut spec.annotations.get_or_insert_default().labels;
            labels.insert(compose::SOURCES_LABEL.to_owned(), sources);
        }

        if let Some(before) = deployed {
            let kept = Kept {
                image: !self.resolves(service, Some(before)) && !self.images[index].is_stored(),
                credentials: !self.options.with_registry_auth,
            };
            keep(kept, before, &mut spec)?;
            // Only now can the spec be compared with the deployed one, so decide on the label
            // again.
            self.label_image_volumes(deployed, &mut spec, true)?;
            if !self.options.force {
                stored_specs::defer_new_labels(before, &mut spec);
            }
        }

        if self.options.dialect == Dialect::Compose {
            crate::rollout::set_defaults(&mut spec, service.has_update_policy, deployed);
        }
        crate::preserve::label_approval(before, &mut spec, !self.stack.has_unapproved_variables);
        Ok(spec)
    }

    /// Gives references to secrets and configs their ids and the names of their versions.
    fn bind_files(&self, container: &mut ContainerSpec, ids: &FileIds) {
        let bind = |kind, name: &mut String, id: &mut String| {
            *id = ids.get(&(kind, name.clone())).cloned().unwrap_or_default();
            if let Some(file) = self.files.iter().find(|f| f.kind == kind && f.declared == *name) {
                name.clone_from(&file.new.name);
            }
        };

        for secret in &mut container.secrets {
            bind(Kind::Secret, &mut secret.secret_name, &mut secret.secret_id);
        }
        for config in &mut container.configs {
            bind(Kind::Config, &mut config.config_name, &mut config.config_id);
            let privileges = container.privileges.as_mut();
            let source = privileges.and_then(|p| p.credential_spec.as_mut()?.source.as_mut());
            if let (Some(config_reference::Target::Runtime(_)), Some(Source::Config(id))) =
                (&config.target, source)
            {
                id.clone_from(&config.config_id);
            }
        }
    }

    /// Chooses the action and the spec for the service at `index`. `before` is the deployed
    /// service.
    pub(crate) async fn decide(
        &self,
        client: Option<&Client>,
        index: usize,
        before: Option<&Service>,
    ) -> Result<(Action, ServiceSpec)> {
        let mut spec = self.spec(index, before, &self.file_ids)?;
        let Some((client, before)) = client.zip(before) else {
            return Ok((Action::Create, spec));
        };

        let is_compose = self.options.dialect == Dialect::Compose;
        let is_scheduled = is_scheduled(&spec);
        let (action, is_forced) = if self.options.force {
            // Forcing a scheduled job would run it out of turn.
            (Action::Update, !is_scheduled)
        } else if !is_up_to_date(before, &spec) || (is_scheduled && !is_compose) {
            (Action::Update, false)
        } else if mode::is_job(spec.mode.as_ref()) && !is_scheduled {
            // An update runs a job again, and would cut off a run that is under way.
            // A run without a running task may be waiting for the new login.
            let is_running = progress(client, before).await.is_some_and(|current| {
                current.phase() == Phase::Converging
                    && (current.tasks_running > 0 || !refreshes_login(before, &spec))
            });
            (if is_running { Action::Keep } else { Action::Update }, false)
        } else if is_compose
            && !is_scheduled
            && progress(client, before).await.is_some_and(has_stopped)
        {
            (Action::Update, true)
        } else {
            (Action::Keep, false)
        };

        // Raising this counter replaces the tasks even if nothing else differs.
        spec.task.get_or_insert_default().force_update += u64::from(is_forced);
        Ok((action, spec))
    }
}

/// Returns whether tasks have ended that the restart policy does not replace. Compose restarts
/// them.
fn has_stopped(progress: ServiceProgress) -> bool {
    matches!(progress.phase(), Phase::Converged | Phase::Failed)
        && progress.tasks_running < progress.tasks_desired
}

/// Returns the current progress of a service, if the manager reports it.
async fn progress(client: &Client, service: &Service) -> Option<ServiceProgress> {
    let request =
        WatchServiceRequest { service_id: service.id.clone(), tasks_max: 1, until_settled: true };
    let mut cluster = client.cluster();
    let mut stream = call("look at the service", cluster.watch_service(request)).await.ok()?;
    stream.message().await.ok()?
}

pub(crate) fn container(spec: &ServiceSpec) -> Option<&ContainerSpec> {
    match spec.task.as_ref()?.runtime.as_ref()? {
        Runtime::Container(container) => Some(container),
        _ => None,
    }
}

/// Converts a spec of the files, without its secrets and configs, which have no IDs yet.
pub(crate) fn decode_declared(spec: &ServiceSpec) -> Result<types::ServiceSpec> {
    let mut spec = spec.clone();
    let container = container_mut(spec.task.get_or_insert_default())?;
    container.secrets.clear();
    container.configs.clear();
    types::ServiceSpec::try_from(spec).map_err(|why| CliError::Failed(why.to_string()))
}

/// Returns whether a spec is that of a job with a schedule.
pub(crate) fn is_scheduled(spec: &ServiceSpec) -> bool {
    options::read(spec).0.schedule.is_some()
}

/// Keeps a lookup result only if it matched by name, and not by ID prefix.
pub(crate) fn exact_match<T: Named>(found: Result<T>, name: &str) -> Result<Option<T>> {
    match found {
        Ok(found) => Ok(Some(found).filter(|found| found.name() == name)),
        Err(CliError::NoSuch { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
