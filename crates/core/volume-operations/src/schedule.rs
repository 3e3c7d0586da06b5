//! Derives the scheduled backups, with their schedule and retention, from mounts and targets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use calendar::Calendar;
use cluster_state::State;
use template::spec::{TemplateContext, expand_text};
use types::backup::{Method, PAUSE_DEFAULT, Retention};
use types::node::Platform;
use types::one_off::OneOff;
use types::options::Schedule;
use types::{Claim, NodeId, NodeRole, NodeState, Service, ServiceMode, Target, Task};
use types::{TaskId, Timestamp};

use crate::settings::BackupSettings;

/// Maximum number of replicas of one service whose volumes are backed up.
const SLOTS_MAX: u64 = 1_000;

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
    /// The claim of the volume, or `None` for a backup of the cluster state.
    pub(crate) claim: Option<&'a Arc<Claim>>,
    /// When both the target and the claim existed.
    pub(crate) since: Timestamp,
}

/// Parses a cron schedule.
///
/// # Errors
/// If it is invalid, or never due.
pub fn calendar(cron: &str, time_zone: &str) -> Result<Calendar, String> {
    let schedule = Schedule {
        cron: cron.to_owned(),
        time_zone: time_zone.to_owned(),
        concurrency: <_>::default(),
        missed: <_>::default(),
        history: 0,
    };
    let calendar = Calendar::of(&schedule).map_err(|error| error.to_string())?;
    match calendar.next_after(Timestamp::ZERO) {
        Some(_) => Ok(calendar),
        None => Err(format!("{cron:?} is never due")),
    }
}

/// Whether a service asks for backups.
pub(crate) fn has_settings(service: &Service) -> bool {
    volume_claims::named_volumes(&service.spec).any(BackupSettings::are_given)
}

/// The names of the services whose volumes are backed up to a target.
pub fn users_of<'a>(view: &'a State, target: &str) -> BTreeSet<&'a str> {
    let names_it = |service: &&Arc<Service>| {
        let mounts = volume_claims::named_volumes(&service.spec);
        let mut all = mounts.filter_map(|mount| BackupSettings::of("", mount).ok().flatten());
        all.any(|settings| settings.target.eq_ignore_ascii_case(target))
    };
    let users = view.services().iter().filter(names_it);
    users.map(|s| s.spec.annotations.name.as_str()).collect()
}

/// Returns the backup settings that services declare, for each copy of a volume. Slot 0 stands for
/// a volume that cannot have a claim. If several services mount a volume, writable mounts take
/// precedence, then the service whose name sorts first.
pub(crate) fn declared(view: &State) -> BTreeMap<Subject, Result<BackupSettings, String>> {
    let mut found = Vec::new();
    for service in view.services().iter().filter(|s| has_settings(s)) {
        let name = service.spec.annotations.name.as_str();
        for task in tasks_of(service) {
            for one in volume_claims::uses(view, &task) {
                let mut mounts = volume_claims::named_volumes(&service.spec);
                let mount =
                    mounts.find(|m| m.source == one.mount.source && BackupSettings::are_given(m));
                let settings = mount.and_then(|mount| BackupSettings::of(name, mount).transpose());
                let settings =
                    settings.map(|read| read.and_then(|read| expand_command(read, &task)));
                let rank = (one.mount.readonly, name);
                let subject = (one.volume, one.slot.unwrap_or(0));
                found.extend(settings.map(|settings| (rank, subject, settings)));
            }
        }
    }
    found.sort_by_key(|(rank, ..)| std::cmp::Reverse(*rank));
    let all = found.into_iter();
    all.map(|(_, subject, settings)| (subject, settings)).collect()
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
    let of_volumes = declared(view).into_iter();
    let of_volumes =
        of_volumes.filter_map(|(subject, settings)| of_volume(view, subject, settings));
    let targets = view.targets().iter();
    let targets = targets.filter(|t| t.has_cluster_state && t.is_confirmed && !t.is_read_only);
    let of_cluster = targets.map(|target| {
        let settings = BackupSettings {
            target: target.name().to_owned(),
            cron: None,
            retention: None,
            method: Method::Snapshot(PAUSE_DEFAULT),
        };
        Job {
            subject: (String::new(), 1),
            target: target.name().to_owned(),
            schedule: resolve_schedule(target, settings, None),
        }
    });
    of_cluster.chain(of_volumes).collect()
}

fn of_volume(
    view: &State,
    subject: Subject,
    settings: Result<BackupSettings, String>,
) -> Option<Job<'_>> {
    let claim = view.claim(&subject.0, subject.1).filter(|c| c.created);
    if claim.is_none() && subject.1 != 0 {
        return None;
    }
    let named = settings.as_ref().map_or("", |settings| &settings.target);
    let target = view.target(named).filter(|_| settings.is_ok());
    let name = target.map_or(named, |target| target.name()).to_owned();
    // After a failover the task uses a new copy. Backing that up would make the retention policy
    // delete the backups of the original data.
    let has_failed_over = claim.is_some_and(|claim| !claim.left_on.is_empty());
    let schedule = settings.and_then(|settings| match target {
        _ if has_failed_over => Err("its task has failed over to another copy\nhint: restore the \
                                     volume, or pin it to the node whose data you want to keep"
            .to_owned()),
        _ if claim.is_none() => Err("only pinned local volumes can be backed up".to_owned()),
        Some(target) if target.is_read_only => Err(format!("target {name} is read-only")),
        Some(target) if target.is_confirmed => resolve_schedule(target, settings, claim),
        _ => Err(format!("target {name} does not exist")),
    });
    Some(Job { subject, target: name, schedule })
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
        claim,
        since: claimed.max(target.meta.created_at),
    })
}

/// Picks a manager for an operation that needs no volume. After a failure on the manager `failed`,
/// the next manager is preferred, because the failed one may lack restic.
pub(crate) fn manager(view: &State, failed: Option<NodeId>) -> Option<NodeId> {
    let managers = view.nodes().iter().filter(|n| n.role == NodeRole::Manager);
    let ranked = managers.map(|node| {
        let had_its_turn = failed.is_some_and(|failed| node.id <= failed);
        let state = node.status.state;
        let is_away = (state == NodeState::Down, state != NodeState::Ready);
        (is_away, had_its_turn, node.id)
    });
    ranked.min().map(|(.., id)| id)
}
