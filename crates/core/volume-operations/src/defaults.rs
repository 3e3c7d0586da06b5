//! Schedules the backups that no file has asked for.
//!
//! Each claimed volume that names no target, and does not opt out, gets the schedule and the
//! retention of the [default target](default_backups::target). See `design/backups.md`.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use cluster_state::{Action, Plan, State, Step};
use types::operation::OperationKind;
use types::{Operation, Service, Target, Timestamp};
use volume_claims::{ImageData, VolumeUse, default_backups, named_volumes};

use crate::schedule::{Job, Subject, declared, tasks_of, volume_job};
use crate::settings::BackupSettings;

/// The settings that services have declared.
type Declared = BTreeMap<Subject, Result<BackupSettings, String>>;

/// Stores when a target has become the default one. Without that time, a rise of the feature level
/// or the removal of another target would make all backups due at once.
pub(crate) fn record_target(view: &State, now: Timestamp, plan: &mut Plan) {
    let default = default_backups::target(view).map(|target| target.id);

    for target in view.targets().iter() {
        let is_default = default == Some(target.id);
        if is_default != target.default_since.is_set() {
            let default_since = if is_default { now } else { Timestamp::ZERO };
            let next = Target { default_since, ..Target::clone(target) };
            plan.push(Step::unguarded(Action::Update(next.into())));
        }
    }
}

/// Returns the jobs of the volumes that have no `declared` settings.
pub(crate) fn jobs<'a>(view: &'a State, declared: &Declared) -> Vec<Job<'a>> {
    let Some(target) = default_backups::target(view) else {
        return Vec::new();
    };
    let default_since =
        if target.default_since.is_set() { target.default_since } else { view.time() };

    let mut jobs = Vec::new();
    for (subject, wanted_since) in subjects(view, declared) {
        let settings = BackupSettings::of_target(target);
        let Some(mut job) = volume_job(view, subject, Ok(settings)) else {
            continue;
        };

        if let Ok(schedule) = &mut job.schedule {
            schedule.is_default = true;
            schedule.since = schedule.since.max(default_since).max(wanted_since);
        }
        jobs.push(job);
    }
    jobs
}

/// Returns the copies that get default backups, each with the age of its oldest service.
fn subjects(view: &State, declared: &Declared) -> BTreeMap<Subject, Timestamp> {
    let mut subjects = BTreeMap::new();
    let mut declined = BTreeSet::new();

    for service in services(view).filter(|service| volume_claims::may_have_claims(&service.spec)) {
        for task in tasks_of(service) {
            for used in volume_claims::uses(view, &task) {
                if is_declined(service, &used) {
                    declined.insert(used.volume);
                } else if let Some(slot) = used.slot
                    && are_wanted(view, service, &used)
                {
                    let created_at = service.meta.created_at;
                    let since = subjects.entry((used.volume, slot)).or_insert(created_at);
                    *since = created_at.min(*since);
                }
            }
        }
    }

    subjects.retain(|subject, _| !declared.contains_key(subject) && !declined.contains(&subject.0));
    subjects
}

/// Returns the services whose data is worth keeping.
pub(crate) fn services(view: &State) -> impl Iterator<Item = &Service> {
    let services = view.services().iter().map(|service| &**service);
    services.filter(|service| default_backups::apply_to(&service.spec))
}

/// A service may mount a volume twice, with the label on only one of the mounts.
fn is_declined(service: &Service, used: &VolumeUse<'_>) -> bool {
    named_volumes(&service.spec)
        .any(|mount| mount.source == used.mount.source && default_backups::declines(mount))
}

fn are_wanted(view: &State, service: &Service, used: &VolumeUse<'_>) -> bool {
    if !used.is_image() {
        let is_volume = used.mount.kind == types::container::MountKind::Volume;
        return is_volume && default_backups::are_wanted(&service.spec, used.mount);
    }

    let data = used.claim(view).and_then(|claim| ImageData::of(view, claim));
    data.is_some_and(|data| default_backups::are_wanted_for_image(&data))
}

/// Tells the backups that no file has asked for from all other operations.
#[derive(Debug)]
pub struct DefaultBackups<'a> {
    view: &'a State,
    /// Most orders have no scheduled backup, so this is computed on demand.
    declared: OnceCell<Declared>,
}

impl<'a> DefaultBackups<'a> {
    /// Looks at a cluster state.
    pub fn of(view: &'a State) -> Self {
        Self { view, declared: OnceCell::new() }
    }

    /// Whether an operation is a scheduled backup of a volume that declares no schedule.
    pub fn contains(&self, operation: &Operation) -> bool {
        let is_scheduled =
            matches!(operation.work, OperationKind::Backup { retention: Some(_), .. });
        if !is_scheduled || operation.volume.is_empty() {
            return false;
        }

        let declared = self.declared.get_or_init(|| declared(self.view));
        !declared.contains_key(&(operation.volume.clone(), operation.slot))
    }
}
