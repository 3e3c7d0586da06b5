//! Feature levels: what each level allows, the rules of older levels, and migrations.
//!
//! The cluster state never holds data that is newer than its level, so encoders can ignore levels.

use std::num::NonZeroU64;
use std::sync::Arc;

use types::backup::Method;
use types::claim::VolumePolicy;
use types::data_history::{DataHistory, HistoryReport, Position, Standing};
use types::data_path::{DataPath, TrafficEncryption};
use types::image::ProjectBuild;
use types::level::{
    NEWEST, OLDEST, PREVIOUS_KEYS, STORED_IMAGES, TYPED_EVICTIONS, TYPED_REASONS, VOLUME_CLAIMS,
};
use types::operation::{Integrity, OperationKind};
use types::replication::{GroupSpec, MemberStage, Usage};
use types::task::Eviction;
use types::{Node, Task};

use crate::action::{Action, Object};
use crate::compat::eviction_from_message;
use crate::error::ApplyError;
use crate::plan::Step;
use crate::state::State;
use crate::volumes::{has_generations, has_resumed_copies};

impl State {
    /// The feature level of the cluster.
    pub fn feature_level(&self) -> u32 {
        self.cluster().map_or(OLDEST, |c| c.feature_level.max(OLDEST))
    }

    /// Why a task was evicted, if it was.
    pub fn eviction(&self, task: &Task) -> Option<Eviction> {
        let from_message = || {
            eviction_from_message(&task.status).filter(|_| self.feature_level() < TYPED_EVICTIONS)
        };
        task.eviction.as_deref().copied().or_else(from_message)
    }

    /// Returns the [`Node::spec_since`] of a record that is about to replace the stored one.
    pub(crate) fn spec_since(&self, new: &Node) -> Option<NonZeroU64> {
        let old = self.nodes().get(new.id)?;
        if old.spec != new.spec || self.feature_level() < types::level::NODE_SPEC_VERSIONS {
            return None;
        }
        old.spec_since.or(NonZeroU64::new(old.meta.version))
    }

    /// Removes typed evictions and reasons from a step if the level does not support them. The
    /// task's state and error message carry the same information.
    pub(crate) fn fit_to_level(&self, step: &mut Step) {
        let actions = &mut step.actions;
        let evicts = |action: &Action| matches!(action, Action::Evict { .. });
        if actions.iter().any(evicts) && self.feature_level() < TYPED_EVICTIONS {
            actions.retain(|action| !evicts(action));
        }
        if actions.iter().any(has_typed_reason) && self.feature_level() < TYPED_REASONS {
            let stating = actions.iter_mut().filter(|action| has_typed_reason(action));
            stating.for_each(clear_typed_reason);
        }
    }

    /// Rejects an action that some manager in the cluster might not support.
    pub(crate) fn check_level(&self, action: &Action) -> Result<(), ApplyError> {
        let allowed = match action {
            Action::Raise { level } if *level > NEWEST => {
                return Err(ApplyError::UnknownLevel(*level));
            }
            Action::Create(Object::Cluster(new)) if new.feature_level > NEWEST => {
                return Err(ApplyError::UnknownLevel(new.feature_level));
            }
            // The transaction that creates the cluster also sets its level.
            Action::Create(Object::Cluster(_)) => return Ok(()),
            Action::Raise { level } => level.saturating_sub(1)..=level.saturating_sub(1),
            Action::Evict { .. } => TYPED_EVICTIONS..=NEWEST,
            Action::Create(Object::Task(task)) | Action::Update(Object::Task(task))
                if task.eviction.is_some() =>
            {
                TYPED_EVICTIONS..=NEWEST
            }
            Action::Create(Object::Service(service)) | Action::Update(Object::Service(service))
                if let Some(level) = service_level(service) =>
            {
                level..=NEWEST
            }
            Action::Create(object) | Action::Update(object)
                if let Some(level) = fields_level(object) =>
            {
                level..=NEWEST
            }
            Action::Create(object) | Action::Update(object) if has_data_path(object) => {
                types::level::DATA_PATHS..=NEWEST
            }
            _ if has_typed_reason(action) => TYPED_REASONS..=NEWEST,
            Action::Create(Object::Node(node)) | Action::Update(Object::Node(node))
                if !node.certificate.previous_key.is_empty() =>
            {
                PREVIOUS_KEYS..=NEWEST
            }
            Action::Create(Object::Claim(_) | Object::Inventory(_)) => VOLUME_CLAIMS..=NEWEST,
            Action::Create(Object::Ingress(_) | Object::Proxy(_) | Object::HostCertificate(_)) => {
                types::level::INGRESS..=NEWEST
            }
            Action::Create(Object::Target(_) | Object::Operation(_)) => {
                types::level::BACKUPS..=NEWEST
            }
            Action::Update(Object::Cluster(new)) if new.volume_policy != VolumePolicy::Warn => {
                VOLUME_CLAIMS..=NEWEST
            }
            Action::Create(Object::User(_) | Object::Stack(_) | Object::UserAuthority(_)) => {
                types::level::USERS..=NEWEST
            }
            Action::Create(Object::ProjectVariables(_)) => types::level::VARIABLES..=NEWEST,
            Action::Create(Object::Webhook(_)) => types::level::WEBHOOKS..=NEWEST,
            Action::Create(Object::Release(_)) => types::level::RELEASES..=NEWEST,
            Action::Create(Object::GitSource(_)) => types::level::GIT_SOURCES..=NEWEST,
            Action::Create(Object::StoredImage(_)) => STORED_IMAGES..=NEWEST,
            Action::Update(Object::Cluster(new)) if new.keep_images => STORED_IMAGES..=NEWEST,
            Action::Update(Object::Cluster(new)) if new.remove_down_nodes_after.is_some() => {
                types::level::DOWN_NODE_REMOVAL..=NEWEST
            }
            // No wildcard: a new action does not compile before it has a level.
            Action::Create(_)
            | Action::Update(_)
            | Action::Remove(_)
            | Action::NewTask(_)
            | Action::Attach { .. }
            | Action::Allocate { .. }
            | Action::Assign { .. }
            | Action::Report { .. }
            | Action::Desire { .. } => return Ok(()),
        };

        let have = self.feature_level();
        let needed = *allowed.start();
        if allowed.contains(&have) { Ok(()) } else { Err(ApplyError::Level { have, needed }) }
    }

    /// Returns the actions that migrate the state to `level`. They depend only on the state, so
    /// every manager computes the same ones.
    pub(crate) fn migration(&self, level: u32) -> Vec<Action> {
        let typed = |task: &Task| {
            let cause = eviction_from_message(&task.status)?;
            Some(Action::Evict { task: task.id, cause })
        };
        match level {
            TYPED_EVICTIONS => self.tasks().iter().filter_map(|task| typed(task)).collect(),
            _ => Vec::new(),
        }
    }
}

fn service_level(service: &types::Service) -> Option<u32> {
    let guards_level = (!service.guards.is_empty()).then_some(types::level::LOGINS);
    let has_guess = service.guards.bindings.values().any(|binding| binding.is_guess);
    let guess_level = has_guess.then_some(types::level::GUESSED_LOGINS);
    types::settings::storage_level(&service.spec).max(guards_level).max(guess_level)
}

fn has_source_builds(object: &Object) -> bool {
    match object {
        Object::GitSource(source) => source.builder.is_some() || source.progress.pull_request != 0,
        Object::StoredImage(image) => image.builds.values().any(|build| !build.inputs.is_empty()),
        _ => false,
    }
}

/// Returns the level of the fields that an object has gained after its kind was introduced.
fn fields_level(object: &Object) -> Option<u32> {
    match object {
        Object::StoredImage(image) if image.manifest.is_list() => {
            Some(types::level::IMAGE_PLATFORMS)
        }
        Object::StoredImage(image) if image.builds.values().any(ProjectBuild::has_origin) => {
            Some(types::level::BUILD_ORIGINS)
        }
        _ if has_source_builds(object) => Some(types::level::SOURCE_BUILDS),
        Object::GitSource(source) if source.progress.has_hold(types::git::Hold::Unapplied) => {
            Some(types::level::UNAPPLIED_COMMITS)
        }
        Object::Cluster(cluster) if !cluster.clock_leads.is_empty() => {
            Some(types::level::CLOCK_LEADS)
        }
        _ if has_resumed_copies(object) => Some(types::level::RESUMED_COPIES),
        _ if has_team_previews(object) => Some(types::level::TEAM_PREVIEWS),
        _ if has_data_history(object) => Some(types::level::DATA_HISTORY),
        _ if has_growing_volumes(object) => Some(types::level::GROWING_VOLUMES),
        _ if has_undelete(object) => Some(types::level::UNDELETE),
        _ if has_forge_fields(object) => Some(types::level::FORGES),
        Object::Node(node) if node.spec_since.is_some() => Some(types::level::NODE_SPEC_VERSIONS),
        Object::Ingress(ingress) if ingress.former_bindings.iter().any(|old| old.is_guess) => {
            Some(types::level::GUESSED_LOGINS)
        }
        Object::Release(release) if release.settings.is_some() => {
            Some(types::level::PROJECT_SETTINGS)
        }
        _ => earlier_fields_level(object),
    }
}

/// Like [`fields_level`], for the fields up to level 6.
fn earlier_fields_level(object: &Object) -> Option<u32> {
    match object {
        _ if has_writers(object) => Some(types::level::WRITERS),
        Object::Cluster(cluster) if !cluster.mutes.is_empty() => Some(types::level::MUTES),
        Object::Cluster(cluster) if cluster.kept_logs != Default::default() => {
            Some(types::level::KEPT_LOGS)
        }
        Object::Ingress(ingress) if !ingress.former_bindings.is_empty() => {
            Some(types::level::FORMER_BINDINGS)
        }
        Object::Node(node) if node.outages != <_>::default() => Some(types::level::NODE_OUTAGES),
        Object::Claim(claim) if claim.left_by.is_some() || !claim.former_writers.is_empty() => {
            Some(types::level::ADMISSION)
        }
        Object::Inventory(inventory) if !inventory.empty.is_empty() => {
            Some(types::level::ADMISSION)
        }
        Object::Release(release) if !release.consequences.is_empty() => {
            Some(types::level::ADMISSION)
        }
        _ if has_reboots(object) => Some(types::level::REBOOTS),
        Object::Operation(operation) if !operation.outcome.repositories.is_empty() => {
            Some(types::level::REPOSITORY_LISTS)
        }
        Object::Operation(operation) if operation.release().is_some() => {
            Some(types::level::LOCAL_SNAPSHOTS)
        }
        _ if has_generations(object) => Some(types::level::COPY_GENERATIONS),
        Object::ReplicationGroup(_) => Some(types::level::REPLICATED_VOLUMES),
        Object::Inventory(inventory) if inventory.replication != <_>::default() => {
            Some(types::level::REPLICATED_VOLUMES)
        }
        Object::Ingress(ingress) if !ingress.maintenance.is_empty() => Some(types::level::SITES),
        Object::HostCertificate(row) if row.attempts.validation_requested_at.is_set() => {
            Some(types::level::VALIDATION_TIMES)
        }
        _ if has_floating_addresses(object) => Some(types::level::FLOATING_ADDRESSES),
        Object::Stack(stack)
            if stack.copy.is_some() || stack.previews != types::copies::PreviewGrant::default() =>
        {
            Some(types::level::STACK_COPIES)
        }
        Object::Stack(stack) if !stack.logins.is_empty() => Some(types::level::LOGINS),
        Object::Network(network) if network.spec.is_local() => Some(types::level::LOCAL_NETWORKS),
        Object::Stack(stack) if stack.quota.is_set() => Some(types::level::QUOTAS),
        Object::StoredImage(image) if image.is_explicit || !image.builds.is_empty() => {
            Some(types::level::PROJECT_BUILDS)
        }
        Object::StoredImage(image) if !image.released_by.is_empty() => {
            Some(types::level::IMAGE_RETENTION)
        }
        Object::Webhook(webhook) => webhook_level(webhook),
        Object::Ingress(ingress) if ingress.settings.has_traefik_labels => {
            Some(types::level::MIDDLEWARE)
        }
        Object::Ingress(ingress)
            if !ingress.dns_zones.is_empty() || !ingress.settings.acme_eab_key_id.is_empty() =>
        {
            Some(types::level::DNS_ZONES)
        }
        Object::HostCertificate(row) if row.issued.iter().any(|i| i.advice != <_>::default()) => {
            Some(types::level::DNS_ZONES)
        }
        _ if has_backup_checks(object) => Some(types::level::BACKUP_CHECKS),
        _ => None,
    }
}

fn webhook_level(webhook: &types::webhook::Webhook) -> Option<u32> {
    if webhook.filter != types::webhook::Filter::default() {
        Some(types::level::ALERT_FILTERS)
    } else if webhook.channel != types::webhook::Channel::Json {
        Some(types::level::ALERT_CHANNELS)
    } else {
        (webhook.is_text_only || webhook.is_failing).then_some(types::level::WEBHOOK_DELIVERY)
    }
}

fn has_team_previews(object: &Object) -> bool {
    let is_for_previews = |name: &str| name.starts_with(types::copies::PREVIEWS_PREFIX);
    match object {
        Object::User(user) => !user.preview_stacks.is_empty(),
        Object::Stack(stack) => {
            is_for_previews(&stack.annotations.name)
                || stack.previews.allows_outbound
                || !stack.previews.variables.is_empty()
        }
        Object::ProjectVariables(variables) => is_for_previews(&variables.annotations.name),
        Object::GitSource(source) => {
            source.progress.queue != types::git::BranchQueue::default()
                || source.progress.has_hold(types::git::Hold::Files)
        }
        _ => false,
    }
}

fn has_data_history(object: &Object) -> bool {
    match object {
        Object::Claim(claim) => claim.history != DataHistory::default(),
        Object::Operation(operation) => {
            operation.outcome.history != HistoryReport::default()
                || operation.outcome.snapshots.iter().any(|snapshot| {
                    snapshot.position != Position::default()
                        || snapshot.standing != Standing::Ordinary
                        || !snapshot.architecture.is_empty()
                })
        }
        _ => false,
    }
}

fn has_growing_volumes(object: &Object) -> bool {
    let is_new = |spec: &GroupSpec| {
        spec.grows() || spec.volumes.values().any(|member| member.stage == MemberStage::Precopying)
    };

    match object {
        Object::ReplicationGroup(group) => is_new(&group.spec),
        Object::Inventory(inventory) => {
            let report = &inventory.replication;
            let mut copies = report.copies.values();
            report.room_bytes.is_some()
                || copies.any(|copy| copy.usage != Usage::default() || is_new(&copy.spec))
        }
        Object::Stack(stack) => stack.quota.replicated_bytes > 0,
        _ => false,
    }
}

fn has_forge_fields(object: &Object) -> bool {
    match object {
        Object::GitSource(source) => {
            source.keys.forge.is_some()
                || source.progress.statuses != types::git::Statuses::default()
                || source.progress.has_commit_summary()
        }
        Object::Release(release) => !release.commit.is_empty(),
        _ => false,
    }
}

fn has_writers(object: &Object) -> bool {
    match object {
        Object::Claim(claim) => !claim.writers.is_empty() || !claim.abandoned.is_empty(),
        Object::Inventory(inventory) => !inventory.generations.last_writes.is_empty(),
        Object::Operation(operation) => {
            operation.outcome.snapshots.iter().any(|snapshot| !snapshot.images.is_empty())
                || operation.as_snapshot().is_some_and(|work| {
                    work.is_outside_release || !work.earlier_attempts.is_empty()
                })
        }
        _ => false,
    }
}

fn has_undelete(object: &Object) -> bool {
    match object {
        Object::Cluster(cluster) => cluster.keep_removed.is_some(),
        Object::Target(target) => target.floor.is_some(),
        Object::Stack(stack) => stack.backup_changes != types::backup::SettingsChanges::default(),
        Object::Operation(operation) => {
            operation.work.is_removal_or_undelete() || operation.outcome.is_in_use
        }
        _ => false,
    }
}

fn has_floating_addresses(object: &Object) -> bool {
    match object {
        Object::Ingress(ingress) => !ingress.addresses.is_empty(),
        Object::Proxy(proxy) => !proxy.addresses.is_empty(),
        _ => false,
    }
}

fn has_reboots(object: &Object) -> bool {
    match object {
        Object::Node(node) => node.reboot != types::reboot::NodeReboot::default(),
        Object::Cluster(cluster) => cluster.reboots != types::reboot::Reboots::default(),
        Object::Proxy(proxy) => proxy.addresses.iter().any(|report| report.is_drained),
        _ => false,
    }
}

fn has_data_path(object: &Object) -> bool {
    match object {
        Object::Node(node) => node.data_path != DataPath::default(),
        Object::Network(network) => network.spec.is_encrypted(),
        Object::Cluster(new) => {
            new.traffic_encryption != TrafficEncryption::Off || new.traffic_key_generation != 0
        }
        _ => false,
    }
}

fn has_backup_checks(object: &Object) -> bool {
    match object {
        Object::Target(target) => !target.check_cron.is_empty(),
        Object::Operation(operation) => match &operation.work {
            OperationKind::Verify(_) => true,
            OperationKind::Backup { method: Method::Command { timeout, .. }, .. }
                if timeout.is_some() =>
            {
                true
            }
            _ => operation.outcome.integrity != Integrity::Unknown,
        },
        _ => false,
    }
}

fn has_typed_reason(action: &Action) -> bool {
    match action {
        Action::Report { status, .. } => status.stated_reason.is_some(),
        Action::Create(object) | Action::Update(object) => match object {
            Object::Task(task) => task.status.stated_reason.is_some(),
            Object::Service(service) => {
                let update = service.update_status.as_ref();
                update.is_some_and(|update| update.stated_origin.is_some())
            }
            _ => false,
        },
        _ => false,
    }
}

fn clear_typed_reason(action: &mut Action) {
    match action {
        Action::Report { status, .. } => status.stated_reason = None,
        Action::Create(object) | Action::Update(object) => match object {
            Object::Task(task) => Arc::make_mut(task).status.stated_reason = None,
            Object::Service(service) => {
                let update = Arc::make_mut(service).update_status.iter_mut();
                update.for_each(|update| update.stated_origin = None);
            }
            _ => {}
        },
        _ => {}
    }
    debug_assert!(!has_typed_reason(action), "the old form states no reason");
}

#[cfg(test)]
mod tests {
    use types::service::UpdateStatus;
    use types::task::DISPLACED;
    use types::{
        Cluster, ClusterId, ClusterSpec, Service, ServiceId, ServiceSpec, TaskId, TaskReason,
        TaskState, TaskStatus, Timestamp, UpdateOrigin,
    };

    use super::*;
    use crate::{Draft, StepError, Transaction};

    const TASK: TaskId = TaskId::MIN;
    const CAUSE: Eviction = Eviction::PreemptedBy(TaskId::MAX);
    const EVICT: Action = Action::Evict { task: TASK, cause: CAUSE };

    fn write(state: &mut State, actions: &[Action]) -> Result<Transaction, StepError> {
        let mut draft = Draft::new(state, Timestamp::ZERO);
        draft.add(Step::together(actions.to_vec()))?;
        let (transaction, ..) = draft.finish();
        state.apply(&transaction)?;
        assert!(transaction.matches_digest(state), "a follower comes to the leader's tables");
        Ok(transaction)
    }

    fn at_level(feature_level: u32) -> State {
        let cluster =
            Cluster { feature_level, ..Cluster::new(ClusterId::MIN, ClusterSpec::default()) };
        let task = Task::new(TASK, ServiceSpec::default());
        let mut state = State::default();
        write(&mut state, &[cluster.into(), task.into()].map(Action::Create)).unwrap();
        state
    }

    fn report(err: &str) -> Action {
        let status = Box::new(TaskStatus { err: err.into(), ..TaskStatus::default() });
        Action::Report { task: TASK, status }
    }

    fn eviction_message() -> Action {
        report(&format!("{DISPLACED}task {} of service web", TaskId::MAX))
    }

    fn eviction(state: &State) -> Option<Eviction> {
        state.eviction(state.tasks().get(TASK).unwrap())
    }

    #[test]
    fn raising_the_level_migrates_untyped_evictions() {
        let mut state = at_level(1);
        let written = write(&mut state, &[eviction_message(), EVICT]).unwrap();
        assert_eq!(written.actions, [eviction_message()]);
        assert_eq!(eviction(&state), Some(CAUSE));
        write(&mut state, &[Action::Raise { level: 2 }]).unwrap();
        write(&mut state, &[report("exit status 137")]).unwrap();
        assert_eq!((state.feature_level(), eviction(&state)), (2, Some(CAUSE)));
    }

    #[test]
    fn a_status_message_does_not_evict_at_level_2() {
        let mut state = at_level(2);
        write(&mut state, &[eviction_message()]).unwrap();
        assert_eq!(eviction(&state), None);
        write(&mut state, &[EVICT]).unwrap();
        assert_eq!(eviction(&state), Some(CAUSE));
    }

    #[test]
    fn rejects_data_above_the_feature_level() {
        let mut state = at_level(1);
        let mut task = Task::clone(state.tasks().get(TASK).unwrap());
        task.eviction = Some(Box::new(CAUSE));
        let refused = ApplyError::Level { have: 1, needed: 2 };
        assert_eq!(state.check_level(&EVICT), Err(refused.clone()));
        let written = write(&mut state, &[Action::Update(task.into())]);
        assert_eq!(written.err(), Some(refused.into()));
    }

    #[test]
    fn reasons_are_stored_from_level_2_on_and_refused_in_entries_before() {
        let status = Box::new(TaskStatus {
            state: TaskState::Shutdown,
            stated_reason: Some(TaskReason::Interrupted),
            ..TaskStatus::default()
        });
        let service = Service {
            update_status: Some(UpdateStatus {
                stated_origin: Some(UpdateOrigin::Resumed),
                ..UpdateStatus::default()
            }),
            ..Service::new(ServiceId::MIN, ServiceSpec::default())
        };
        let report = Action::Report { task: TASK, status };
        for action in [report, Action::Create(service.into())] {
            let actions = [action];
            let old = write(&mut at_level(1), &actions).unwrap();
            assert!(matches!(&old.actions[..], [written] if *written != actions[0]));
            assert!(at_level(1).check_level(&actions[0]).is_err());
            assert_eq!(write(&mut at_level(2), &actions).unwrap().actions, actions);
        }
    }

    #[test]
    fn rejects_lowering_the_level_and_unknown_levels() {
        for level in [0, OLDEST, NEWEST, NEWEST + 1] {
            assert!(write(&mut at_level(NEWEST), &[Action::Raise { level }]).is_err());
        }
    }
}
