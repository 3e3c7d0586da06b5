//! Derives the scheduled backups, with their schedule and retention, from mounts and targets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use calendar::Calendar;
use cluster_state::State;
use template::spec::{TemplateContext, expand_text};
use types::backup::{Method, Retention};
use types::node::Platform;
use types::one_off::OneOff;
use types::options::{Concurrency, MissedRuns, Schedule};
use types::{Claim, NodeId, NodeRole, NodeState, Service, ServiceMode, Target, Task};
use types::{ServiceSpec, TaskId, Timestamp};
use volume_claims::ImageData;

use crate::defaults;
use crate::history::Latest;
use crate::settings::BackupSettings;

/// Maximum number of replicas of one service whose volumes are backed up.
const SLOTS_MAX: u64 = 1_000;

/// The slot of a volume that has a single copy.
pub(crate) const FIRST_COPY: u64 = 1;

/// Stands for the slot of a volume that cannot have a claim.
pub(crate) const UNCLAIMED: u64 = 0;

/// What gets backed up: a volume name and the slot of its claim. An empty name stands for the
/// cluster state.
pub(crate) type Subject = (String, u64);

/// A backup that recurs.
#[derive(Debug)]
pub(crate) struct Job<'a> {
    pub(crate) subject: Subject,
    pub(crate) target: String,
    /// The job's schedule, or the reason why the job cannot run.
    pub(crate) schedule: Result<Scheduled<'a>, String>,
}

/// The schedule and settings of a job that can run.
#[derive(Debug)]
pub(crate) struct Scheduled<'a> {
    pub(crate) cron: String,
    pub(crate) calendar: Calendar,
    pub(crate) method: Method,
    pub(crate) retention: Retention,
    /// What the target keeps in any case. The cluster state has no floor.
    pub(crate) floor: Option<Retention>,
    /// The claim of the volume, or `None` for a backup of the cluster state.
    pub(crate) claim: Option<&'a Arc<Claim>>,
    /// When both the target and the claim existed, and default backups were wanted.
    pub(crate) since: Timestamp,
    /// Whether no file has asked for the backups.
    pub(crate) is_default: bool,
}

impl Scheduled<'_> {
    /// Returns the time of the schedule that no backup has served yet.
    pub(crate) fn next_time(&self, view: &State, latest: Latest<'_>) -> Option<Timestamp> {
        let served_until = match (latest.success, latest.outgrown) {
            // Default backups make up for no time from before they began.
            (Some(success), _) if self.is_default => success.meta.created_at.max(self.since),
            (Some(success), _) => success.meta.created_at,
            (None, Some(empty)) => empty.meta.updated_at.max(self.since),
            (None, None) => self.since,
        };
        next_due(view, &self.calendar, served_until)
    }
}

/// The backup settings that one service gives one copy of a volume.
struct Declaration<'a> {
    subject: Subject,
    service: &'a str,
    is_read_only: bool,
    settings: Result<BackupSettings, String>,
}

/// Parses a cron schedule.
///
/// # Errors
/// If it is invalid, or never due.
pub fn calendar(cron: &str, time_zone: &str) -> Result<Calendar, String> {
    let schedule = Schedule {
        cron: cron.to_owned(),
        time_zone: time_zone.to_owned(),
        concurrency: Concurrency::default(),
        missed: MissedRuns::default(),
        history: 0,
    };
    let calendar = Calendar::of(&schedule).map_err(|error| error.to_string())?;
    match calendar.next_after(Timestamp::ZERO) {
        Some(_) => Ok(calendar),
        None => Err(format!("{cron:?} is never due")),
    }
}

/// Returns the first due time after `time`. Both are cluster times, although the schedule follows
/// the wall clock.
pub fn next_due(view: &State, calendar: &Calendar, time: Timestamp) -> Option<Timestamp> {
    calendar.next_after(view.wall_time(time)).map(|due| view.cluster_time(due))
}

/// Whether a service asks for backups.
pub(crate) fn has_settings(service: &Service) -> bool {
    volume_claims::named_volumes(&service.spec).any(BackupSettings::are_given)
        || volume_claims::project_backup(&service.spec).is_some()
}

/// The names of the targets that a spec asks for.
pub(crate) fn targets_of(spec: &ServiceSpec) -> Vec<String> {
    let of_project = volume_claims::project_backup(spec);
    let mut targets = Vec::new();
    for mount in volume_claims::named_volumes(spec).chain(&of_project) {
        let settings = BackupSettings::of("", mount).ok().flatten();
        targets.extend(settings.map(|settings| settings.target));
    }
    targets
}

/// The names of the services whose volumes are backed up to a target.
pub fn users_of<'a>(view: &'a State, target: &str) -> BTreeSet<&'a str> {
    let uses_target = |service: &&Arc<Service>| {
        targets_of(&service.spec).iter().any(|name| name.eq_ignore_ascii_case(target))
    };
    view.services()
        .iter()
        .filter(uses_target)
        .map(|service| service.spec.annotations.name.as_str())
        .collect()
}

/// Returns the backup settings that services declare, for each copy of a volume. Slot 0 stands for
/// a volume that cannot have a claim. If several services mount a volume, writable mounts take
/// precedence, then the service whose name sorts first.
pub(crate) fn declared(view: &State) -> BTreeMap<Subject, Result<BackupSettings, String>> {
    let mut declarations = Vec::new();
    for service in view.services().iter().filter(|service| has_settings(service)) {
        for task in tasks_of(service) {
            declarations.extend(declarations_of(view, service, &task));
        }
    }

    // The map keeps the last declaration of each subject.
    declarations.sort_by_key(|declaration| {
        std::cmp::Reverse((declaration.is_read_only, declaration.service))
    });
    declarations
        .into_iter()
        .map(|declaration| (declaration.subject, declaration.settings))
        .collect()
}

fn declarations_of<'a>(
    view: &State,
    service: &'a Service,
    task: &Task,
) -> impl Iterator<Item = Declaration<'a>> {
    let name = service.spec.annotations.name.as_str();
    volume_claims::uses(view, task).into_iter().filter_map(move |used| {
        let settings = if used.is_image() {
            BackupSettings::of(name, &ImageData::of(view, used.claim(view)?)?.backup_mount()?)
        } else {
            // A service may mount a volume twice, with the labels on only one of the mounts.
            let labeled = volume_claims::named_volumes(&service.spec).find(|mount| {
                mount.source == used.mount.source && BackupSettings::are_given(mount)
            })?;
            BackupSettings::of(name, labeled)
        };
        let settings = settings.transpose()?;

        Some(Declaration {
            subject: (used.volume, used.slot.unwrap_or(UNCLAIMED)),
            service: name,
            is_read_only: used.mount.readonly,
            settings: settings.and_then(|settings| expand_command(settings, task)),
        })
    })
}

/// Returns the services that may start tasks on a volume's next node. A one-off command does not,
/// because it runs at most once.
pub(crate) fn lasting_services(view: &State) -> impl Iterator<Item = &Arc<Service>> {
    view.services().iter().filter(|service| OneOff::of(&service.spec).is_none())
}

/// Builds a placeholder task for each slot of a service. A service that is scaled to 0 still gets
/// slot 1, so that the backups of that slot continue.
pub(crate) fn tasks_of(service: &Service) -> impl Iterator<Item = Task> {
    let slots = match service.spec.mode {
        ServiceMode::Replicated { replicas } => replicas.clamp(1, SLOTS_MAX),
        _ => 1,
    };
    (1..=slots).map(move |slot| Task {
        service_id: Some(service.id),
        slot,
        ..Task::new(TaskId::MIN, service.spec.clone())
    })
}

/// Expands the templates in a backup command, as is done for every volume label.
fn expand_command(mut settings: BackupSettings, task: &Task) -> Result<BackupSettings, String> {
    if let Method::Command { line, .. } = &mut settings.method {
        let facts = TemplateContext::of(task, None, "", &Platform::default());
        *line = expand_text(line, &facts).map_err(|error| error.to_string())?;
    }
    Ok(settings)
}

/// Returns all recurring backups. A claimed volume is included only once it has been created.
pub(crate) fn jobs(view: &State) -> Vec<Job<'_>> {
    let declared = declared(view);
    let default_jobs = defaults::jobs(view, &declared);
    let declared_jobs =
        declared.into_iter().filter_map(|(subject, settings)| volume_job(view, subject, settings));

    let mut volume_jobs: Vec<_> = declared_jobs.chain(default_jobs).collect();
    volume_jobs.sort_by(|one, other| one.subject.cmp(&other.subject));

    let cluster_jobs = view
        .targets()
        .iter()
        .filter(|target| target.gets_cluster_state())
        .map(|target| cluster_state_job(target));
    cluster_jobs.chain(volume_jobs).collect()
}

fn cluster_state_job(target: &Target) -> Job<'_> {
    Job {
        subject: (String::new(), FIRST_COPY),
        target: target.name().to_owned(),
        schedule: resolve_schedule(target, BackupSettings::of_target(target), None),
    }
}

/// Returns the job of one copy of a volume, unless that has no data yet.
pub(crate) fn volume_job(
    view: &State,
    subject: Subject,
    settings: Result<BackupSettings, String>,
) -> Option<Job<'_>> {
    let (volume, slot) = &subject;
    let claim = view.claim(volume, *slot).filter(|claim| claim.created);
    if claim.is_none() && *slot != UNCLAIMED {
        return None;
    }
    // Many images declare volumes that they never use.
    if claim.and_then(|claim| ImageData::of(view, claim)).is_some_and(|data| !data.holds_files) {
        return None;
    }

    let settings = match settings {
        Ok(settings) => settings,
        Err(why) => return Some(Job { subject, target: String::new(), schedule: Err(why) }),
    };

    let target = view.target(&settings.target);
    let name = target.map_or(settings.target.as_str(), |target| target.name()).to_owned();
    let schedule = check_claim(claim).and_then(|()| match target {
        Some(target) if target.is_read_only => Err(format!("target {name} is read-only")),
        Some(target) if target.is_confirmed => resolve_schedule(target, settings, claim),
        _ => Err(format!("target {name} does not exist")),
    });
    Some(Job { subject, target: name, schedule })
}

fn check_claim(claim: Option<&Arc<Claim>>) -> Result<(), String> {
    let Some(claim) = claim else {
        return Err("only pinned local volumes can be backed up".to_owned());
    };

    // After a failover the task uses a new copy. Backing that up would make the retention policy
    // delete the backups of the original data.
    if !claim.left_on.is_empty() {
        let why = "its task has failed over to another copy\nhint: restore the volume, or pin it \
                   to the node whose data you want to keep";
        return Err(why.to_owned());
    }
    Ok(())
}

fn resolve_schedule<'a>(
    target: &Target,
    settings: BackupSettings,
    claim: Option<&'a Arc<Claim>>,
) -> Result<Scheduled<'a>, String> {
    let cron = settings.cron.unwrap_or_else(|| target.cron.clone());
    let claimed = claim.map_or(Timestamp::ZERO, |claim| claim.meta.created_at);
    Ok(Scheduled {
        calendar: calendar(&cron, &target.time_zone)?,
        cron,
        method: settings.method,
        retention: settings.retention.unwrap_or(target.retention),
        floor: claim.and(target.floor),
        claim,
        since: claimed.max(target.meta.created_at),
        is_default: false,
    })
}

/// Picks a manager for an operation that needs no volume. After a failure on the manager `failed`,
/// the next manager is preferred, because the failed one may lack restic.
pub(crate) fn choose_manager(view: &State, failed: Option<NodeId>) -> Option<NodeId> {
    let managers = view.nodes().iter().filter(|node| node.role == NodeRole::Manager);
    let best = managers.filter(|node| !node.is_witness()).min_by_key(|node| {
        let is_down = node.status.state == NodeState::Down;
        let is_ready = node.status.state == NodeState::Ready;
        let had_its_turn = failed.is_some_and(|failed| node.id <= failed);
        (is_down, !is_ready, had_its_turn, node.id)
    });
    best.map(|node| node.id)
}

#[cfg(test)]
mod tests {
    use test_state::{node_id, state_with};
    use types::{Node, NodeSpec};

    use super::*;

    #[test]
    fn a_witness_does_no_work_on_a_repository() {
        let manager = |number| Node {
            role: NodeRole::Manager,
            ..Node::new(node_id(number), NodeSpec::default())
        };
        let nodes = [manager(1).into_witness().into(), manager(2).into()];
        let state = state_with(Timestamp::ZERO, nodes);

        assert_eq!(choose_manager(&state, None), Some(node_id(2)));
        assert_eq!(choose_manager(&state, Some(node_id(2))), Some(node_id(2)));
    }
}
