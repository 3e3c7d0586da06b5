//! Create, read, update and remove operations that all kinds of object share.

use std::str::FromStr;
use std::sync::Arc;

use cluster_state::{Action, Draft, Key, Object, Record, State, Step, Table};
use types::{Annotations, Service};

use crate::error::ControlError;

/// The table size from which new IDs share a prefix. That makes short ID prefixes ambiguous, but in
/// a table of this size a two-character prefix is ambiguous anyway.
pub const NEIGHBOURS_FROM_ROWS: usize = 4_096;

/// Number of transactions after which new IDs get a different prefix.
const NEIGHBOURS_VERSIONS: u64 = 512;

/// Reads an id that a caller gave.
///
/// # Errors
/// If it is missing, or cannot be the id of any object.
pub fn parse_id<T: Record>(text: &str) -> Result<T::Id, ControlError>
where
    T::Id: FromStr,
{
    if text.is_empty() {
        return Err(ControlError::Argument(format!("{} id is required", T::KIND)));
    }
    text.parse().map_err(|_| ControlError::not_found(T::KIND, text))
}

/// The object that a caller names by id.
///
/// # Errors
/// If there is none.
pub fn find<'a, T: Record>(table: &'a Table<T>, id: &str) -> Result<&'a Arc<T>, ControlError>
where
    T::Id: FromStr,
{
    let key = parse_id::<T>(id)?;
    table.get(key).ok_or_else(|| ControlError::not_found(T::KIND, id))
}

/// Adds an action to the draft.
///
/// # Errors
/// If the cluster state rejects it.
pub fn run(draft: &mut Draft, action: Action) -> Result<(), ControlError> {
    Ok(draft.add(Step::unguarded(action))?)
}

/// Returns the value near which to generate new IDs, or `None` if the table is small. A table is a
/// tree ordered by ID, so nearby IDs reuse the tree nodes that are in the CPU cache. A fully random
/// ID would make every manager load and copy an uncached path of the tree.
pub fn id_neighborhood<T: Record>(draft: &Draft, table: fn(&State) -> &Table<T>) -> Option<u128> {
    let state = draft.state();
    // Multiplying by the golden ratio spreads consecutive numbers evenly.
    let scattered = (state.version() / NEIGHBOURS_VERSIONS).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (table(state).len() >= NEIGHBOURS_FROM_ROWS).then_some(u128::from(scattered) << 63)
}

/// Creates an object and returns it as stored.
///
/// # Errors
/// If the cluster state rejects it.
pub fn create<T: Record>(
    draft: &mut Draft,
    row: T,
    table: fn(&State) -> &Table<T>,
) -> Result<Arc<T>, ControlError>
where
    Object: From<T>,
{
    let id = row.id();
    run(draft, Action::Create(Object::from(row)))?;
    stored(draft, id, table)
}

/// Updates an object that is still at the version the caller read, and returns it as stored.
///
/// # Errors
/// If the cluster state rejects it.
pub fn update<T: Record>(
    draft: &mut Draft,
    row: T,
    table: fn(&State) -> &Table<T>,
) -> Result<Arc<T>, ControlError>
where
    Object: From<T>,
{
    let id = row.id();
    run(draft, Action::Update(Object::from(row)))?;
    stored(draft, id, table)
}

/// Removes an object.
///
/// # Errors
/// If it does not exist.
pub fn remove(draft: &mut Draft, key: Key) -> Result<(), ControlError> {
    run(draft, Action::Remove(key))
}

fn stored<T: Record>(
    draft: &Draft,
    id: T::Id,
    table: fn(&State) -> &Table<T>,
) -> Result<Arc<T>, ControlError> {
    table(draft.state()).get(id).cloned().ok_or_else(|| ControlError::not_found(T::KIND, id))
}

/// Rejects an update of a secret or config that changes more than its labels.
pub fn check_only_labels_change(
    kind: &str,
    is_content_unchanged: bool,
    old: &Annotations,
    new: &Annotations,
) -> Result<(), ControlError> {
    if is_content_unchanged && old.name == new.name && old.indices == new.indices {
        return Ok(());
    }
    Err(ControlError::Immutable(format!(
        "only updates to Labels are allowed; create another {kind} and update the services that \
         use this one"
    )))
}

/// Rejects the removal of an object that these services use.
pub fn check_unused(kind: &str, name: &str, users: &[String]) -> Result<(), ControlError> {
    if users.is_empty() {
        return Ok(());
    }
    let services = if users.len() == 1 { "service" } else { "services" };
    Err(ControlError::Argument(format!(
        "{kind} '{name}' is in use by the following {services}: {}",
        users.join(", ")
    )))
}

/// Returns the names of services, for error messages.
pub fn names<'a>(services: impl Iterator<Item = &'a Arc<Service>>) -> Vec<String> {
    services.map(|s| s.spec.annotations.name.clone()).collect()
}
