//! Creates and changes the record of a copy.

use cluster_state::{Action, Draft, Kind, Record, State};
use control_base::crud;
use control_base::error::ControlError;
use control_base::stacks::{is_within, label_of};
use types::access::Stack;
use types::copies::StackCopy;
use types::{Entropy, image};

use crate::{Result, refuse};

/// Creates the record of a copy.
pub(crate) fn create(
    draft: &mut Draft,
    name: &str,
    copy: StackCopy,
    entropy: &mut dyn Entropy,
) -> Result<()> {
    check_unused(draft.state(), name)?;
    access::users::ensure_stack(draft, name, entropy)?;
    edit(draft, name, |stack| stack.copy = Some(copy))
}

/// Changes the record of a stack, and writes it only if it differs.
pub(crate) fn edit(draft: &mut Draft, name: &str, change: impl FnOnce(&mut Stack)) -> Result<()> {
    let missing = || ControlError::not_found(Kind::Stack, name);
    let old = draft.state().stack(name).ok_or_else(missing)?.clone();

    let mut new = Stack::clone(&old);
    change(&mut new);
    if new == *old { Ok(()) } else { crud::run(draft, Action::Update(new.into())) }
}

/// Refuses the name of a real stack, and one under which anything exists. A copy therefore begins
/// with nothing, and can come to own only what is made for it.
pub(crate) fn check_unused(state: &State, name: &str) -> Result<()> {
    match user_of(state, name) {
        Some(user) => refuse(format!("the name {name} is taken by {user}")),
        None => Ok(()),
    }
}

fn user_of(state: &State, name: &str) -> Option<String> {
    fn find<T: Record>(table: &cluster_state::Table<T>, name: &str) -> Option<String> {
        let mut rows = table.iter().map(|row| &**row);
        let row = rows.find(|row| label_of(*row) == Some(name) || is_within(name, row.name()))?;
        Some(format!("{} {:?}", T::KIND, row.name()))
    }

    if state.stack(name).is_some()
        || !state.releases_of(name).is_empty()
        || state.project_variables(name).is_some()
        || state.git_source(name).is_some()
    {
        return Some("another stack".to_owned());
    }

    let claimed = state.claims().iter().map(|claim| &claim.volume);
    let reported = state.inventories().iter().flat_map(|row| row.local.iter().chain(&row.shared));
    let volume = claimed.chain(reported).find(|volume| is_within(name, volume));

    let is_named_after = |repository: &String| {
        let rest = repository.trim_start_matches(image::PREFIX).strip_prefix(name);
        rest.is_some_and(|rest| rest.starts_with(['-', '_']))
    };
    let stored = state.stored_images().iter();
    let mut repositories = stored.map(|stored| privileges::images::repository_of(&stored.manifest));

    find(state.services(), name)
        .or_else(|| find(state.networks(), name))
        .or_else(|| find(state.secrets(), name))
        .or_else(|| find(state.configs(), name))
        .or_else(|| volume.map(|volume| format!("volume {volume:?}")))
        .or_else(|| repositories.find(is_named_after).map(|found| format!("image {found:?}")))
}
