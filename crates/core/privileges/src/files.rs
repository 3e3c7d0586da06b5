//! Which stack a secret or config belongs to, and whether a deployer may have written it.
//!
//! Their content is immutable, so only the creator matters. A file that an admin creates under a
//! name that a deployer could have used is *shared* with the stack: deployers can use it like their
//! own, but it stays out of the stack's record. That is how the two are told apart later.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::{Record, State};
use control_base::stacks::{is_within, label_of, owner};
use types::access::{Owned, Stack};
use types::{Config, Secret};

/// A secret or a config.
pub trait File: Record {
    /// Returns the files of this kind that a stack owns.
    fn ids(owned: &Owned) -> &BTreeSet<Self::Id>;
    /// Like [`Self::ids`], for changing them.
    fn ids_mut(owned: &mut Owned) -> &mut BTreeSet<Self::Id>;
}

impl File for Secret {
    fn ids(owned: &Owned) -> &BTreeSet<Self::Id> {
        &owned.secrets
    }

    fn ids_mut(owned: &mut Owned) -> &mut BTreeSet<Self::Id> {
        &mut owned.secrets
    }
}

impl File for Config {
    fn ids(owned: &Owned) -> &BTreeSet<Self::Id> {
        &owned.configs
    }

    fn ids_mut(owned: &mut Owned) -> &mut BTreeSet<Self::Id> {
        &mut owned.configs
    }
}

fn recorded_in<'a, T: File>(state: &'a State, file: &T) -> Option<&'a Arc<Stack>> {
    owner(state, |owned| T::ids(owned).contains(&file.id()))
}

fn deployer_could_create(stack: &Stack, file: &impl File) -> bool {
    is_within(stack.name(), file.name()) && file.meta().created_at >= stack.meta.created_at
}

/// Returns the stack with which an admin has shared the file. A file that was ever updated may have
/// got its label later, so it is not shared.
pub fn shared_with<'a>(state: &'a State, file: &impl File) -> Option<&'a Arc<Stack>> {
    let stack = state.stack(label_of(file)?)?;
    let is_original = file.meta().updated_at == file.meta().created_at;
    (is_original && deployer_could_create(stack, file) && recorded_in(state, file).is_none())
        .then_some(stack)
}

/// Returns whether an update leaves a shared file as it is. Deployments send such updates, and
/// writing one would make the file count as a deployer's.
pub fn is_redundant_update<T: File + PartialEq>(state: &State, old: &T, new: &T) -> bool {
    old == new && shared_with(state, old).is_some()
}

/// Returns whether the deployers of a stack may use the file.
pub fn belongs_to<T: File>(state: &State, stack: &Stack, file: &T) -> bool {
    T::ids(&stack.owned).contains(&file.id())
        || shared_with(state, file).is_some_and(|shared| shared.id == stack.id)
}

/// Returns the stack whose deployers may have written the file.
pub(super) fn author<'a>(state: &'a State, file: &impl File) -> Option<&'a Arc<Stack>> {
    recorded_in(state, file).filter(|stack| deployer_could_create(stack, file))
}
