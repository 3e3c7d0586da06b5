//! What an adoption would give a stack: the objects that admins have deployed under its name.

use std::collections::BTreeSet;

use cluster_state::{Record, State, Table};
use control_base::stacks::{label_of, owner, services_of};
use types::access::{Owned, Stack};

use crate::escalation::privileged_users;
use crate::files::{self, File};
use crate::images::{self, image_of};
use crate::volumes::plain_volumes;

/// Adopts the unowned objects with the stack's label, and the volumes that only the stack uses.
pub fn take_objects(state: &State, stack: &str, owned: &mut Owned) {
    owned.services.extend(unowned_ids(state, stack, state.services(), |owned| &owned.services));
    owned.networks.extend(unowned_ids(state, stack, state.networks(), |owned| &owned.networks));
    owned.secrets.extend(unowned_files(state, stack, state.secrets()));
    owned.configs.extend(unowned_files(state, stack, state.configs()));

    let (members, outsiders): (Vec<_>, Vec<_>) =
        state.services().iter().partition(|service| owned.services.contains(&service.id));
    for name in members.iter().flat_map(|service| plain_volumes(&service.spec)) {
        let is_shared = outsiders
            .iter()
            .flat_map(|service| volume_claims::named_volumes(&service.spec))
            .any(|mount| mount.source == *name);
        if !is_shared && owner(state, |other| other.volumes.contains(name)).is_none() {
            owned.volumes.insert(name.clone());
        }
    }
}

/// Returns the objects that have the stack's label and no owner.
fn unowned_ids<T: Record>(
    state: &State,
    stack: &str,
    table: &Table<T>,
    ids: fn(&Owned) -> &BTreeSet<T::Id>,
) -> Vec<T::Id> {
    table
        .iter()
        .filter(|row| label_of(&***row) == Some(stack))
        .map(|row| row.id())
        .filter(|id| owner(state, |owned| ids(owned).contains(id)).is_none())
        .collect()
}

/// Like [`unowned_ids`], without the files that an admin has shared with a stack.
fn unowned_files<T: File>(state: &State, stack: &str, table: &Table<T>) -> Vec<T::Id> {
    let mut ids = unowned_ids(state, stack, table, T::ids);
    ids.retain(|id| {
        table.get(*id).is_some_and(|file| files::shared_with(state, &**file).is_none())
    });
    ids
}

/// Returns the repositories of the stored images that the services of a stack run.
pub fn repositories<'a>(state: &'a State, stack: &'a Stack) -> impl Iterator<Item = &'a str> {
    services_of(state, stack)
        .map(|service| types::image::repository(image_of(&service.spec)))
        .filter(|name| types::image::is_stored(name))
}

/// Returns whether an adoption would give a stack a repository.
pub(crate) fn would_adopt_image(state: &State, stack: &Stack, repository: &str) -> bool {
    let mut adopted = stack.clone();
    take_objects(state, stack.name(), &mut adopted.owned);
    adoptable_images(state, &adopted).iter().any(|name| name == repository)
}

/// Returns the repositories without an owner that only unprivileged services of the stack use.
pub fn adoptable_images(state: &State, stack: &Stack) -> Vec<String> {
    let names: BTreeSet<_> = repositories(state, stack).collect();
    let adoptable = names.into_iter().filter(|name| {
        images::recorded_in(state, name).is_none()
            && !images::is_used_outside(state, stack, name)
            && privileged_users(state, stack, name).next().is_none()
    });
    adoptable.map(str::to_owned).collect()
}
