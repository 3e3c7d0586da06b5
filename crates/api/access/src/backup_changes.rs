//! Notes when a deployer changes the backup settings of a stack, which begins a hold of its earlier
//! backups. Every entrance passes here, because every change of a service is authorized.

use cluster_state::{Action, Diff, Draft, State};
use control_base::crud;
use types::access::Stack;
use types::backup::{PROJECT_LABEL, SettingsChanges, label};
use types::container::Mount;
use types::one_off::OneOff;
use types::{Service, ServiceSpec};
use volume_claims::named_volumes;
use volume_operations::BackupSettings;

use super::{Principal, Result};

/// Maximum number of removed services that a stack remembers. The return of a further one counts as
/// a change.
const REMOVED_MAX: usize = 100;

/// Records what the change of one of a stack's services does to its backup settings.
pub(super) fn record(
    draft: &mut Draft,
    principal: &Principal,
    stack: &str,
    diff: &Diff<Service>,
) -> Result<()> {
    let state = draft.state();
    let old = diff.old.as_ref().and_then(|service| digest(&service.spec));
    let new = diff.new.as_ref().and_then(|service| digest(&service.spec));
    if old == new {
        return Ok(());
    }
    let Some(stored) = state.stack(stack) else { return Ok(()) };

    let mut changes = stored.backup_changes.clone();
    let is_change = match (&diff.old, &diff.new) {
        (Some(removed), None) => uncovers_other_settings(state, removed),
        (None, Some(added)) if is_beside_same_settings(state, added) => false,
        (None, Some(_)) => {
            !new.is_some_and(|new| changes.removed.remove(&new))
                || uncovers_other_settings(state, diff.latest())
        }
        _ => true,
    };

    if is_change {
        let now = state.time();
        let last_by_deployer = if principal.is_confined() { now } else { changes.last_by_deployer };
        changes = SettingsChanges { last_by_deployer, ..SettingsChanges::default() };
    } else if diff.new.is_none() && is_lasting(diff.latest()) && changes.removed.len() < REMOVED_MAX
    {
        changes.removed.extend(old);
    }

    if changes == stored.backup_changes {
        return Ok(());
    }
    let next = Stack { backup_changes: changes, ..Stack::clone(stored) };
    crud::run(draft, Action::Update(next.into()))
}

/// Begins a hold for a deployer's undelete. Each one starts a backup of the same data, so a series
/// of them displaces earlier backups as a faster schedule does.
pub(super) fn record_undelete(draft: &mut Draft, stack: &str) -> Result<()> {
    let state = draft.state();
    let Some(stored) = state.stack(stack) else { return Ok(()) };

    let mut next = Stack::clone(stored);
    next.backup_changes.last_by_deployer = state.time();
    crud::run(draft, Action::Update(next.into()))
}

fn is_lasting(service: &Service) -> bool {
    OneOff::of(&service.spec).is_none()
}

/// Returns the digest of all that a service says about backups, unless that is nothing.
fn digest(spec: &ServiceSpec) -> Option<String> {
    let of_project = spec.annotations.labels.get(PROJECT_LABEL);
    let of_mounts: Vec<_> = labeled_mounts(spec)
        .map(|mount| (&mount.source, mount.readonly, backup_labels(mount)))
        .collect();
    if of_project.is_none() && of_mounts.is_empty() {
        return None;
    }

    let text = format!("{:?}", (&spec.annotations.name, of_project, of_mounts));
    Some(pki::users::digest(text.as_bytes()).hex())
}

fn labeled_mounts(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    named_volumes(spec).filter(|mount| BackupSettings::are_given(mount))
}

fn backup_labels(mount: &Mount) -> Vec<Option<&str>> {
    label::ALL.iter().map(|key| mount.volume_label(key)).collect()
}

/// Returns the mounts with which other services give backup settings to the volume of `mount`.
fn rivals<'a>(
    state: &'a State,
    service: &'a Service,
    mount: &'a Mount,
) -> impl Iterator<Item = &'a Mount> {
    let others = state.services().iter().filter(|other| other.id != service.id);
    others
        .flat_map(|other| labeled_mounts(&other.spec))
        .filter(|other| other.source == mount.source)
}

/// Whether another service has other settings for a volume, which apply without this one.
fn uncovers_other_settings(state: &State, service: &Service) -> bool {
    labeled_mounts(&service.spec).any(|mount| {
        rivals(state, service, mount).any(|other| backup_labels(other) != backup_labels(mount))
    })
}

/// Whether a new one-off command only repeats the settings that its volumes have.
fn is_beside_same_settings(state: &State, service: &Service) -> bool {
    let image_volumes = types::image_volume::service_prefix(&service.spec.annotations.name);
    !is_lasting(service)
        && state.claims_with_prefix(&image_volumes).next().is_none()
        && !uncovers_other_settings(state, service)
        && labeled_mounts(&service.spec).all(|mount| rivals(state, service, mount).next().is_some())
}
