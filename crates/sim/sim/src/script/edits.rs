//! Random operator edits, drafted with the control API.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_state::{Draft, State};
use control::service::{self, ServiceUpdate};
use control::{ControlError, cluster as settings, config, network, secret};
use types::cluster::{CLUSTER_NAME, CaConfig};
use types::container::{
    ConfigReference, ConfigTarget, FileTarget, Mount, MountKind, PullOptions, SecretReference,
};
use types::network::NetworkAttachmentConfig;
use types::options::Rebalance;
use types::secret::{SecretBytes, SecretSpec};
use types::service::{
    EndpointSpec, FailureAction, PortConfig, PublishMode, UpdateConfig, UpdateOrder, UpdateState,
};
use types::task::{Placement, RestartCondition, RestartPolicy};
use types::{
    Annotations, Cluster, ClusterId, ClusterOptions, ClusterSpec, Config, ConfigId, ConfigSpec,
    Entropy, NetworkId, NetworkSpec, Resources, Secret, SecretId, Service, ServiceMode,
    ServiceSpec, TaskSpec, Timestamp, defaults,
};
use wire::api::KeyRotation;

use crate::script::params::Params;
use crate::script::rng::Rng;

/// The result of an edit.
pub(crate) type Edited = Result<(), ControlError>;

/// The simulated images. Long-running ones exit only while faults last.
pub(crate) const IMAGES: [&str; 10] = [
    "stable", "stable", "stable", "slow", "crash", "oneshot", "flaky", "missing", "stubborn",
    "sick",
];

/// The host-mode ports that services request.
const HOST_PORTS: [u32; 3] = [8_080, 8_081, 8_082];

/// The cluster object of a new cluster.
pub(crate) fn cluster(rng: &mut Rng, id: ClusterId, params: &Params) -> Cluster {
    let mut cluster = Cluster {
        feature_level: params.level as u32,
        ..Cluster::new(
            id,
            ClusterSpec {
                annotations: Annotations::named(CLUSTER_NAME),
                task_history_retention_limit: i64::try_from(params.history).unwrap_or(5),
                raft: defaults::RAFT,
                heartbeat_period: Some(defaults::HEARTBEAT_PERIOD),
                ca: CaConfig {
                    node_cert_expiry: Some(Duration::from_micros(params.certificate_life)),
                    ..CaConfig::default()
                },
                options: ClusterOptions {
                    preemption: params.preemption > 0,
                    ..ClusterOptions::default()
                },
                ..ClusterSpec::default()
            },
        )
    };
    let tokens = &mut cluster.root_ca.join_tokens;
    tokens.worker = control::ca::join_tokens::fresh_token(&[], rng);
    tokens.manager = control::ca::join_tokens::fresh_token(&[], rng);
    cluster
}

// Services.

/// Creates a random service.
pub(crate) fn create(
    draft: &mut Draft,
    rng: &mut Rng,
    (number, replicas_max): (u64, u64),
    now: Timestamp,
) -> Edited {
    let mode = match rng.under(10) {
        0..6 => ServiceMode::Replicated { replicas: rng.between(0, replicas_max) },
        6 | 7 => ServiceMode::Global,
        8 => ServiceMode::ReplicatedJob {
            max_concurrent: rng.between(1, 3),
            total_completions: rng.between(1, replicas_max.max(2)),
        },
        _ => ServiceMode::GlobalJob,
    };
    let mut spec = ServiceSpec {
        annotations: Annotations::named(format!("s{number}")),
        mode,
        task: task(rng, draft.state()),
        endpoint: endpoint(rng),
        ..ServiceSpec::default()
    };
    if !mode.is_job() && rng.chance(7_000) {
        spec.update = Some(update_config(rng));
        spec.rollback = rng.chance(5_000).then(|| update_config(rng));
    }
    if matches!(mode, ServiceMode::Replicated { .. }) && rng.chance(2_000) {
        spec.options.rebalance = Rebalance::Auto;
    }
    if preempts(draft.state()) {
        compete(&mut spec, rng);
    }
    mount_volume(&mut spec, number);
    service::create(draft, spec, now, rng).map(drop)
}

/// Gives some services a named volume: their own, one for each slot, or one that they share.
fn mount_volume(spec: &mut ServiceSpec, number: u64) {
    let source = match number % 7 {
        0 => format!("data{number}"),
        2 => format!("data{number}-{{{{.Task.Slot}}}}"),
        4 => "shared".to_owned(),
        _ => return,
    };
    if let Some(container) = spec.task.container_mut() {
        container.mounts.push(Mount {
            kind: MountKind::Volume,
            source,
            target: "/data".to_owned(),
            ..Mount::default()
        });
    }
}

/// Whether preemption is enabled.
fn preempts(head: &State) -> bool {
    head.cluster().is_some_and(|c| c.spec.options.preemption)
}

/// Gives a service a priority, and usually a large reservation.
fn compete(spec: &mut ServiceSpec, rng: &mut Rng) {
    spec.options.priority = rng.one_of(&[0, 0, 10, 50, 90]);
    if rng.chance(7_000) {
        let reserve = Resources {
            nano_cpus: rng.one_of(&[1, 1, 2, 3]) * 1_000_000_000,
            ..Resources::default()
        };
        spec.task.resources.reservations = reserve.into();
    }
}

/// Draws a routing mesh or host-mode port, fixed or automatic, or none.
fn endpoint(rng: &mut Rng) -> Option<EndpointSpec> {
    let port = |publish_mode, published_port| PortConfig {
        target_port: 80,
        published_port,
        publish_mode,
        ..PortConfig::default()
    };
    let ports = match rng.under(20) {
        0..2 => vec![port(PublishMode::Ingress, 0)],
        2 => vec![port(PublishMode::Ingress, rng.one_of(&[30_000, 30_001]))],
        3..5 => vec![port(PublishMode::Host, rng.one_of(&HOST_PORTS))],
        5 => vec![port(PublishMode::Host, 0)],
        _ => return None,
    };
    let mode = Default::default();
    Some(EndpointSpec { mode, ports })
}

fn task(rng: &mut Rng, head: &State) -> TaskSpec {
    let mut task = TaskSpec::default();
    if let Some(container) = task.container_mut() {
        container.image = rng.one_of(&IMAGES).into();
        let grace = rng.one_of(&[None, None, Some(0), Some(3), Some(70)]);
        container.stop_grace_period = grace.map(Duration::from_secs);
        let secrets: Vec<_> = head.secrets().iter().cloned().collect();
        let some = rng.pick(&secrets).filter(|_| rng.chance(5_000));
        container.secrets = some.iter().map(|s| reference(s)).collect();
        let configs: Vec<_> = head.configs().iter().cloned().collect();
        let some = rng.pick(&configs).filter(|_| rng.chance(5_000));
        container.configs = some.iter().map(|c| config_reference(c)).collect();
    }
    if rng.chance(6_000) {
        task.restart = Some(RestartPolicy {
            condition: rng.one_of(&[
                RestartCondition::Any,
                RestartCondition::Any,
                RestartCondition::OnFailure,
                RestartCondition::None,
            ]),
            delay: rng.one_of(&[None, Some(0), Some(1), Some(5)]).map(Duration::from_secs),
            max_attempts: rng.one_of(&[0, 0, 0, 1, 3]),
            window: rng.one_of(&[None, None, Some(10)]).map(Duration::from_secs),
        });
    }
    if rng.chance(2_000) {
        let reserve = Resources {
            nano_cpus: rng.one_of(&[100, 500, 1_000, 2_000]) * 1_000_000,
            memory_bytes: 1 << 30,
            generic: Vec::new(),
        }
        .into();
        task.resources.reservations = reserve;
    }
    if rng.chance(2_000) {
        task.placement = Some(placement(rng));
    }
    if rng.chance(3_000) {
        task.networks = networks(rng, head);
    }
    task
}

/// Picks one existing network, or all.
fn networks(rng: &mut Rng, head: &State) -> Vec<NetworkAttachmentConfig> {
    let usable = head.networks().iter().filter(|n| !n.spec.ingress);
    let mut ids: Vec<_> = usable.map(|n| n.id).collect();
    if rng.chance(7_000) {
        ids = rng.pick(&ids).into_iter().collect();
    }
    let attached = ids.into_iter().map(|id| NetworkAttachmentConfig {
        target: id.to_string(),
        ..NetworkAttachmentConfig::default()
    });
    attached.collect()
}

fn placement(rng: &mut Rng) -> Placement {
    let constraint = rng.one_of(&["node.labels.zone == one", "node.labels.zone != one"]);
    Placement {
        constraints: vec![constraint.into()],
        max_replicas: rng.one_of(&[0, 0, 1, 2]),
        ..Placement::default()
    }
}

fn update_config(rng: &mut Rng) -> UpdateConfig {
    UpdateConfig {
        parallelism: rng.one_of(&[0, 1, 1, 2, 3]),
        delay: Duration::from_secs(rng.one_of(&[0, 0, 1, 5])),
        failure_action: rng.one_of(&[
            FailureAction::Pause,
            FailureAction::Continue,
            FailureAction::Rollback,
        ]),
        monitor: rng.one_of(&[None, Some(0), Some(2)]).map(Duration::from_secs),
        max_failure_ratio: rng.one_of(&[0.0, 0.0, 0.3, 1.0]),
        order: rng.one_of(&[UpdateOrder::StopFirst, UpdateOrder::StartFirst]),
    }
}

/// Updates a service to `spec`.
pub(crate) fn change(
    draft: &mut Draft,
    old: &Service,
    spec: ServiceSpec,
    now: Timestamp,
) -> Edited {
    service::update(draft, ServiceUpdate::to(old, spec), now).map(drop)
}

/// Applies a random change to a service's spec.
pub(crate) fn update(draft: &mut Draft, rng: &mut Rng, old: &Service, now: Timestamp) -> Edited {
    let mut spec = ServiceSpec::clone(&old.spec);
    if preempts(draft.state()) && rng.chance(2_000) {
        compete(&mut spec, rng);
    }
    match rng.under(8) {
        7 => change_credentials(&mut spec, rng),
        6 => spec.endpoint = endpoint(rng),
        0 => spec.task.force_update += 1,
        1 => spec.task = task(rng, draft.state()),
        2 if !spec.mode.is_job() => spec.update = Some(update_config(rng)),
        3 => spec.task.placement = rng.chance(5_000).then(|| placement(rng)),
        _ => {
            let number = rng.next_u64();
            if let Some(container) = spec.task.container_mut() {
                container.env = vec![format!("N={number}")];
            }
        }
    }
    change(draft, old, spec, now)
}

/// Changes the registry credentials.
fn change_credentials(spec: &mut ServiceSpec, rng: &mut Rng) {
    if let Some(container) = spec.task.container_mut() {
        let registry_auth = format!("token{}", rng.next_u64());
        container.pull_options = Some(PullOptions { registry_auth });
    }
}

pub(crate) fn roll_back(draft: &mut Draft, old: &Service, now: Timestamp) -> Edited {
    service::update(draft, ServiceUpdate::roll_back(old), now).map(drop)
}

// Scaling and cluster settings.

fn state(service: &Service) -> Option<UpdateState> {
    service.update_status.as_ref().map(|u| u.state)
}

/// Whether an update is under way.
pub(crate) fn is_updating(service: &Service) -> bool {
    state(service) == Some(UpdateState::Updating)
}

/// Whether a rollback is under way.
pub(crate) fn is_rolling_back(service: &Service) -> bool {
    state(service) == Some(UpdateState::RollbackStarted)
}

/// Returns the replica count of a replicated service.
pub(crate) fn replicas(service: &Service) -> Option<u64> {
    match service.spec.mode {
        ServiceMode::Replicated { replicas } => Some(replicas),
        _ => None,
    }
}

pub(crate) fn scale_to(draft: &mut Draft, old: &Service, count: u64, now: Timestamp) -> Edited {
    let mut spec = ServiceSpec::clone(&old.spec);
    let ServiceMode::Replicated { replicas } = &mut spec.mode else {
        return Ok(());
    };
    *replicas = count;
    change(draft, old, spec, now)
}

/// Updates the cluster's settings. `edit` also says which keys are rotated.
fn update_cluster(
    draft: &mut Draft,
    rng: &mut Rng,
    edit: impl FnOnce(&mut ClusterSpec, &mut Rng) -> KeyRotation,
) -> Edited {
    let Some(cluster) = draft.state().cluster().cloned() else {
        return Ok(());
    };
    let mut spec = cluster.spec.clone();
    let rotation = edit(&mut spec, rng);
    let (id, version) = (cluster.id.to_string(), cluster.meta.version);
    settings::update(draft, &id, version, Some(spec), rotation, rng).map(drop)
}

/// Rotates the join tokens and changes the heartbeat period.
pub(crate) fn rotate(draft: &mut Draft, rng: &mut Rng) -> Edited {
    update_cluster(draft, rng, |spec, rng| {
        spec.heartbeat_period = Some(Duration::from_secs(rng.one_of(&[2, 5, 5])));
        KeyRotation {
            worker_join_token: true,
            manager_join_token: rng.chance(5_000),
            manager_unlock_key: false,
        }
    })
}

/// Sets the lifetime of new certificates.
pub(crate) fn certificate_life(draft: &mut Draft, life: Duration, rng: &mut Rng) -> Edited {
    update_cluster(draft, rng, |spec, _| {
        spec.ca.node_cert_expiry = Some(life);
        KeyRotation::default()
    })
}

/// Enables autolock with a new key, or disables it.
pub(crate) fn autolock(draft: &mut Draft, locks: bool, rng: &mut Rng) -> Edited {
    update_cluster(draft, rng, |spec, _| {
        spec.auto_lock_managers = locks;
        KeyRotation { manager_unlock_key: locks, ..KeyRotation::default() }
    })
}

/// Reports an empty volume inventory for every node that has none. Simulated agents send one only
/// in scenarios with operations on volumes.
pub(crate) fn report_inventories(draft: &mut Draft) -> Edited {
    let state = draft.state().clone();
    for node in (state.nodes().iter()).filter(|node| !state.inventories().contains(node.id)) {
        control::volume::report(draft, node.id, <_>::default())?;
    }
    Ok(())
}

// Secrets and configs.

pub(crate) fn reference(secret: &Secret) -> SecretReference {
    SecretReference {
        secret_id: secret.id,
        secret_name: secret.spec.annotations.name.clone(),
        file: Some(FileTarget::named(&secret.spec.annotations.name)),
    }
}

pub(crate) fn config_reference(config: &Config) -> ConfigReference {
    ConfigReference {
        config_id: config.id,
        config_name: config.spec.annotations.name.clone(),
        target: ConfigTarget::File(FileTarget::named(&config.spec.annotations.name)),
    }
}

fn new_secret(
    draft: &mut Draft,
    rng: &mut Rng,
    number: u64,
) -> Result<SecretReference, ControlError> {
    let spec = SecretSpec {
        annotations: Annotations::named(format!("secret{number}")),
        data: SecretBytes::new(format!("canary-{:x}", rng.next_u64()).into_bytes()),
        ..SecretSpec::default()
    };
    Ok(reference(&*secret::create(draft, spec, rng)?))
}

fn new_config(
    draft: &mut Draft,
    rng: &mut Rng,
    number: u64,
) -> Result<ConfigReference, ControlError> {
    let spec = ConfigSpec {
        annotations: Annotations::named(format!("config{number}")),
        data: format!("setting-{:x}", rng.next_u64()).into_bytes().into(),
        ..ConfigSpec::default()
    };
    Ok(config_reference(&*config::create(draft, spec, rng)?))
}

/// Creates a secret, a config and a network, and removes the unused ones.
pub(crate) fn make_files(draft: &mut Draft, rng: &mut Rng, number: u64) -> Edited {
    let used = ReferencedObjects::of(draft.state());
    let secrets: Vec<_> = draft.state().secrets().iter().map(|s| s.id).collect();
    for id in secrets.iter().filter(|s| !used.secrets.contains(s)) {
        secret::remove(draft, &id.to_string())?;
    }
    let configs: Vec<_> = draft.state().configs().iter().map(|c| c.id).collect();
    for id in configs.iter().filter(|c| !used.configs.contains(c)) {
        config::remove(draft, &id.to_string())?;
    }
    let networks: Vec<_> = draft.state().networks().iter().map(|n| n.id).collect();
    for id in networks.iter().filter(|n| !used.networks.contains(n)) {
        // A network that a task still uses is removed on a later call.
        let _refused = network::remove(draft, &id.to_string(), "");
    }
    let network = NetworkSpec {
        annotations: Annotations::named(format!("network{number}")),
        ..NetworkSpec::default()
    };
    network::create(draft, network, rng)?;
    new_secret(draft, rng, number)?;
    new_config(draft, rng, number).map(drop)
}

/// The objects that current specs, previous specs or runnable tasks refer to.
#[derive(Default)]
struct ReferencedObjects {
    secrets: BTreeSet<SecretId>,
    configs: BTreeSet<ConfigId>,
    networks: BTreeSet<NetworkId>,
}

impl ReferencedObjects {
    fn of(head: &State) -> Self {
        let mut used = Self::default();
        let tasks = head.tasks().iter().filter(|t| t.is_runnable());
        tasks.for_each(|t| used.add(&t.service_spec));
        for service in head.services().iter() {
            used.add(&service.spec);
            service.previous_spec.iter().for_each(|p| used.add(p));
        }
        used
    }

    fn add(&mut self, spec: &ServiceSpec) {
        let networks = spec.attachments().iter().map(|n| n.target.parse::<NetworkId>());
        self.networks.extend(networks.flatten());
        if let Some(container) = spec.task.container() {
            let secrets = container.secrets.iter().map(|r| r.secret_id);
            self.secrets.extend(secrets);
            let configs = container.configs.iter().map(|r| r.config_id);
            self.configs.extend(configs);
        }
    }
}

/// Replaces a random secret with a new one in all services.
pub(crate) fn rotate_secret(
    draft: &mut Draft,
    rng: &mut Rng,
    number: u64,
    now: Timestamp,
) -> Edited {
    let secrets: Vec<_> = draft.state().secrets().iter().cloned().collect();
    let Some(old) = rng.pick(&secrets) else {
        return make_files(draft, rng, number);
    };
    let to = new_secret(draft, rng, number)?;
    let users: Vec<_> = draft.state().services_using_secret(old.id).cloned().collect();
    for service in users {
        let mut spec = ServiceSpec::clone(&service.spec);
        if let Some(container) = spec.task.container_mut() {
            let mut used = container.secrets.iter_mut();
            if let Some(used) = used.find(|r| r.secret_id == old.id) {
                *used = to.clone();
            }
        }
        change(draft, &service, spec, now)?;
    }
    Ok(())
}

/// Replaces a random config with a new one in all services.
pub(crate) fn rotate_config(
    draft: &mut Draft,
    rng: &mut Rng,
    number: u64,
    now: Timestamp,
) -> Edited {
    let configs: Vec<_> = draft.state().configs().iter().cloned().collect();
    let Some(old) = rng.pick(&configs) else {
        return make_files(draft, rng, number);
    };
    let to = new_config(draft, rng, number)?;
    let users: Vec<_> = draft.state().services_using_config(old.id).cloned().collect();
    for service in users {
        let mut spec = ServiceSpec::clone(&service.spec);
        if let Some(container) = spec.task.container_mut() {
            let mut used = container.configs.iter_mut();
            if let Some(used) = used.find(|r| r.config_id == old.id) {
                *used = to.clone();
            }
        }
        change(draft, &service, spec, now)?;
    }
    Ok(())
}
