//! Escapes the labels and port names that a service had before a release reserved them.
//!
//! The control API rejects a setting that is invalid or above the feature level. A stored one must
//! therefore come from a release in which the name meant nothing, and it must keep meaning nothing.
//! This stage runs first, and the level is not raised before it has finished.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::{Action, Change, Guard, Plan, State, Step};
use run_options::RunOptions;
use types::container::Mount;
use types::level::{NEWEST, SHARED_NETWORKS};
use types::service::{PortConfig, PublishMode};
use types::settings::escaped::{self, Name};
use types::settings::{self, Carrier};
use types::{Service, ServiceId, ServiceSpec, Task, Timestamp, seed, shared_network};
use volume_operations::BackupSettings;

/// The stage that escapes reserved names.
#[derive(Debug)]
pub(crate) struct NameEscaper {
    /// The feature level at the last plan, or `None` if there can be nothing to escape.
    level: Option<u32>,
    marked: BTreeSet<ServiceId>,
}

impl NameEscaper {
    pub(crate) fn new(view: &State) -> Self {
        let level = level_to_check(view);
        let marked = if level.is_some() {
            view.services().iter().map(|service| service.id).collect()
        } else {
            BTreeSet::new()
        };
        Self { level, marked }
    }

    pub(crate) fn observe(&mut self, change: &Change) {
        if let Some(level) = self.level
            && let Change::Service(diff) = change
            && escaped_spec(&diff.latest().spec, level).is_some()
        {
            self.marked.insert(diff.latest().id);
        }
    }

    pub(crate) fn plan(&mut self, view: &State, _: Timestamp) -> Plan {
        if self.level.is_some() {
            self.level = level_to_check(view);
        }

        let mut plan = Plan::default();
        // A service stays marked until nothing is left to do, because a step may be dropped.
        self.marked.retain(|id| {
            let planned = plan.steps.len();
            if let Some(level) = self.level
                && let Some(service) = view.services().get(*id)
            {
                plan.steps.extend(escape_steps(view, service, level));
            }
            plan.steps.len() > planned
        });
        plan
    }
}

/// Returns whether the stage still has work to do.
pub fn are_pending(view: &State) -> bool {
    let Some(level) = level_to_check(view) else {
        return false;
    };
    view.services().iter().any(|service| !escape_steps(view, service, level).is_empty())
}

/// Returns the feature level, unless it is the newest, which no earlier release can write to.
fn level_to_check(view: &State) -> Option<u32> {
    let level = view.feature_level();
    (view.cluster().is_some() && level < NEWEST).then_some(level)
}

/// Escapes the names of a service and of its tasks alike, so that no task becomes outdated.
fn escape_steps(view: &State, old: &Service, level: u32) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut service = old.clone();
    if orchestrator::amend(view, &mut service, |spec| escape(spec, level)) {
        escape_endpoint(&mut service.endpoint, level);
        let update = Action::Update(service.into());
        steps.push(Step::guarded(Guard::service(old), update));
    }

    // Tasks share their specs, so each spec is escaped once.
    let mut specs = BTreeMap::new();
    for task in view.tasks().of_service(old.id) {
        let escaped = specs
            .entry(Arc::as_ptr(&task.service_spec).addr())
            .or_insert_with(|| escaped_spec(&task.service_spec, level));
        if let Some(spec) = escaped {
            let mut updated = Task::clone(task);
            updated.service_spec = spec.clone();
            escape_endpoint(&mut updated.endpoint, level);
            steps.push(Step::guarded(Guard::task(task), Action::Update(updated.into())));
        }
    }
    steps
}

/// Returns the escaped form of a spec, if it differs.
fn escaped_spec(spec: &ServiceSpec, level: u32) -> Option<Arc<ServiceSpec>> {
    if !escaped::names(spec).any(|name| name.is_reserved()) {
        return None;
    }

    let mut edited = spec.clone();
    escape(&mut edited, level);
    (edited != *spec).then(|| Arc::new(edited))
}

fn escape(spec: &mut ServiceSpec, level: u32) {
    if let Some(container) = spec.task.container_mut() {
        escaped::escape_labels(Carrier::ContainerLabel, &mut container.labels, |name| {
            let is_early = name.key == shared_network::LABEL && level < SHARED_NETWORKS;
            needs_higher_level(name, level) || is_early || is_invalid_run_option(name)
        });
        for mount in &mut container.mounts {
            escape_mount(mount, level);
        }
    }

    for port in spec.endpoint.iter_mut().flat_map(|endpoint| &mut endpoint.ports) {
        escape_port(port, level);
    }
}

fn needs_higher_level(name: Name<'_>, level: u32) -> bool {
    name.setting().is_some_and(|setting| level < setting.level.number())
}

fn is_invalid_run_option(name: Name<'_>) -> bool {
    let flag = name.key.strip_prefix(settings::RUN_OPTIONS_PREFIX);
    flag.is_some_and(|flag| RunOptions::default().set(flag, name.value).is_err())
}

fn escape_mount(mount: &mut Mount, level: u32) {
    let has_invalid_backup = BackupSettings::of("", mount).is_err();
    let has_invalid_seed = seed::parts(mount).is_none();
    let Some(volume) = &mut mount.volume else {
        return;
    };

    escaped::escape_labels(Carrier::VolumeLabel, &mut volume.labels, |name| {
        let setting = name.setting();
        // Clients of 0.3.0 send backup labels and flags at any level, so a valid one is a setting.
        let waits_for_level =
            setting.is_some_and(|setting| matches!(setting.level, settings::Level::Custom(_)));
        if name.is_backup_label() && (waits_for_level || setting.is_none()) {
            has_invalid_backup
        } else if waits_for_level && settings::is_boolean(name.carrier, name.key) {
            name.value.parse::<bool>().is_err()
        } else {
            needs_higher_level(name, level) || (name.key == seed::PARTS_LABEL && has_invalid_seed)
        }
    });
}

fn escape_port(port: &mut PortConfig, level: u32) {
    let is_valid = |text: &String| constraint::parse(text).is_ok_and(|parsed| !parsed.is_soft());
    let is_usable = port.publish_mode == PublishMode::Ingress
        && port.scope().is_some_and(|scope| scope.constraints.iter().all(is_valid));
    let is_invalid = port.is_scoped() && !is_usable;
    escaped::escape_port(port, |name| is_invalid || needs_higher_level(name, level));
}

/// Renames allocated ports too. The allocator would otherwise choose new numbers for them.
fn escape_endpoint(endpoint: &mut Option<Arc<types::service::Endpoint>>, level: u32) {
    if let Some(endpoint) = endpoint.as_mut().map(Arc::make_mut) {
        for port in endpoint.spec.ports.iter_mut().chain(&mut endpoint.ports) {
            escape_port(port, level);
        }
    }
}
