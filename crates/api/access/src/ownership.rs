//! Authorizes the changes of a draft, and records what stacks own.
//!
//! The stack label of a new object selects its owner, and changing the label later moves nothing.
//! The names of a deployer's new objects must begin with the stack's name, so that they cannot take
//! another stack's names. A name alone never gives access.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::{Action, Change, Diff, Draft, Record, State};
use control_base::crud;
use control_base::error::ControlError;
use control_base::stacks::{is_within, label_of, owner};
use ingress_rules::auth_service::{bindings, former};
use privileges::files;
use privileges::files::File;
use privileges::images;
use privileges::images::{image_of, repository_of};
use privileges::verdict::{Verdict, admin_only};
use privileges::volumes::{is_in_use, is_new_volume, plain_volumes};
use privileges::{escalation, spec};
use types::access::{Owned, Stack};
use types::claim::INVENTORY_NAMES_MAX;
use types::image::{self, ImageKind};
use types::operation::OperationKind;
use types::{Inventory, Operation, Service, ServiceSpec, StoredImage};

use super::reclaimed_repositories::reclaimed_from;
use super::{
    Principal, Result, backup_changes, copies, endpoints, forbid, image_volumes, not_yours,
    objects, push, quota, reuse, runs_host_processes,
};

/// Maximum number of objects in one stack. Each new one rewrites the whole record.
const OBJECTS_MAX: usize = 5_000;

/// Authorizes the changes of a draft, starting at index `from`, and records the owners of new
/// objects. `before` is the state without these changes.
///
/// # Errors
/// If the principal may not make one of them. The draft must then be dropped.
pub fn authorize(
    draft: &mut Draft,
    before: &State,
    from: usize,
    principal: &Principal,
) -> Result<()> {
    if !principal.is_confined() && before.stacks().is_empty() {
        return Ok(());
    }
    let changes = draft.changes()[from..].to_vec();
    for change in &changes {
        // What belongs to a preview has a deployer's limits, even if an admin writes it.
        let author = copies::author_of(before, change)?;
        let principal = match &author {
            Some(deployer) if !principal.is_confined() => deployer,
            _ => principal,
        };
        Authorizer { draft: &mut *draft, before, principal }.change(change)?;
    }
    Ok(())
}

/// Rejects a spec that has admin-only settings.
pub(super) fn confined(state: &State, stack: &Stack, spec: &ServiceSpec) -> Result<()> {
    spec::service(state, stack, spec).or_else(|why| {
        let name = &spec.annotations.name;
        forbid(format!("service {name:?} has settings that are for admins: {why}"))
    })
}

/// Changes what a stack owns, and forgets its objects that are gone.
pub(super) fn record(draft: &mut Draft, stack: &str, edit: impl FnOnce(&mut Owned)) -> Result<()> {
    let state = draft.state();
    let missing = || ControlError::not_found(cluster_state::Kind::Stack, stack);
    let old = state.stack(stack).ok_or_else(missing)?;

    let mut new = Stack::clone(old);
    edit(&mut new.owned);
    if new == **old {
        return Ok(());
    }

    let Owned { services, networks, secrets, configs, volumes, images } = &mut new.owned;
    services.retain(|id| state.services().contains(*id));
    networks.retain(|id| state.networks().contains(*id));
    secrets.retain(|id| state.secrets().contains(*id));
    configs.retain(|id| state.configs().contains(*id));

    let named = volumes.len() + images.len();
    if services.len() + networks.len() + secrets.len() + configs.len() + named > OBJECTS_MAX {
        let text = format!("stack {stack} has {OBJECTS_MAX} objects, which is the limit");
        return Err(ControlError::Precondition(text));
    }
    crud::run(draft, Action::Update(new.into()))
}

struct Authorizer<'a> {
    draft: &'a mut Draft,
    before: &'a State,
    principal: &'a Principal,
}

impl<'a> Authorizer<'a> {
    fn change(&mut self, change: &Change) -> Result<()> {
        let Self { before, principal, .. } = *self;
        match change {
            Change::Service(diff) => self.authorize_service(diff),
            Change::Network(diff) => {
                let stack =
                    self.assign_stack(diff, |owned| &owned.networks, |owned| &mut owned.networks)?;
                self.check(stack, diff, |stack, new| {
                    objects::network(stack, &new.spec)?;
                    copies::network(stack, &new.spec)
                })
            }
            Change::Secret(diff) => {
                let stack = self.assign_file_stack(diff)?;
                self.check(stack, diff, |stack, new| objects::secret(stack, &new.spec))
            }
            Change::Config(diff) => {
                let stack = self.assign_file_stack(diff)?;
                self.check(stack, diff, |stack, new| objects::config(stack, &new.spec))
            }
            Change::StoredImage(diff) => self.authorize_image(diff),
            _ if !principal.is_confined() => Ok(()),
            // The release keeper authorizes the changes of services as the record says.
            Change::Release(diff) if !diff.latest().is_active() || diff.latest().is_confined => {
                let release = diff.latest();
                principal.require_stack(before, release.stack())?;
                let specs = release.members.iter().filter_map(|member| member.spec.as_deref());
                crate::previews::check_specs(before, principal, release.stack(), specs)
            }
            // This follows from the change of a service, which is authorized by itself.
            Change::Ingress(diff) if former::is_only_change(diff) => Ok(()),
            Change::Ingress(diff) => crate::maintenance::authorize(before, principal, diff),
            Change::ProjectVariables(diff) => {
                crate::variables::require_writer(before, principal, diff.latest().name())
            }
            Change::GitSource(Diff { old: Some(old), new: Some(new) })
                if crate::source_users::is_only_progress(old, new) =>
            {
                principal.require_stack(before, new.name())
            }
            Change::Operation(diff) => self.authorize_operation(diff),
            // This follows from the change of a service, which is authorized by itself.
            Change::Claim(Diff { old: Some(old), new: Some(new) })
                if admission::former_writers::is_only_difference(old, new) =>
            {
                Ok(())
            }
            Change::Claim(diff) => principal.require_volume(before, &diff.latest().volume),
            Change::Inventory(diff) => self.authorize_inventory(diff),
            Change::Task(diff) => principal.require_task(before, diff.latest()),
            other => forbid(format!("only an admin may change a {}", other.kind())),
        }
    }

    /// Authorizes a change to an object, and returns its stack. A new object is recorded there.
    fn assign_stack<T: Record>(
        &mut self,
        diff: &Diff<T>,
        ids: fn(&Owned) -> &BTreeSet<T::Id>,
        ids_mut: fn(&mut Owned) -> &mut BTreeSet<T::Id>,
    ) -> Result<Option<String>> {
        let row = diff.latest();
        let kind = T::KIND.name();
        let name = row.name();
        let id = row.id();

        if diff.old.is_some() {
            self.principal.require(self.before, kind, name, |owned| ids(owned).contains(&id))?;
            let stack = owner(self.before, |owned| ids(owned).contains(&id));
            return Ok(stack.map(|stack| stack.name().to_owned()));
        }

        match self.stack_for_new(name, label_of(&**row)).map(Record::name) {
            Some(stack) => {
                record(self.draft, stack, |owned| _ = ids_mut(owned).insert(id))?;
                Ok(Some(stack.to_owned()))
            }
            None if self.principal.is_confined() => {
                forbid(format!("{kind} {name:?} is not in any of your stacks; name it STACK_NAME"))
            }
            None => Ok(None),
        }
    }

    /// Returns the stack that a new object joins. Without a label, the name of a deployer's object
    /// selects it.
    fn stack_for_new(&self, name: &str, label: Option<&str>) -> Option<&'a Stack> {
        let is_deployer = self.principal.is_confined();
        let mut stacks = self.before.stacks().iter().filter(|stack| self.principal.has(stack));
        let stack = match label {
            Some(label) => stacks.find(|stack| stack.name() == label),
            None => stacks.find(|stack| is_deployer && is_within(stack.name(), name)),
        }?;

        if is_deployer && !is_within(stack.name(), name) {
            return None;
        }
        Some(stack)
    }

    /// Like [`Self::assign_stack`], but leaves the files that admins share out of the record.
    fn assign_file_stack<T: File>(&mut self, diff: &Diff<T>) -> Result<Option<String>> {
        let before = self.before;
        let file = diff.latest();
        let shared = |file: &Option<Arc<T>>| files::shared_with(before, file.as_deref()?);

        let stack = match (shared(&diff.old), shared(&diff.new)) {
            (Some(stack), _) if !self.principal.has(stack) => {
                return not_yours(T::KIND.name(), file.name());
            }
            // A relabeled file is no longer shared, and must not lose its stack.
            (Some(stack), None) if diff.new.is_some() => {
                record(self.draft, stack.name(), |owned| _ = T::ids_mut(owned).insert(file.id()))?;
                stack
            }
            (Some(stack), _) => stack,
            (None, Some(stack)) if !self.principal.is_confined() => stack,
            (None, _) => return self.assign_stack(diff, T::ids, T::ids_mut),
        };
        Ok(Some(stack.name().to_owned()))
    }

    /// Checks a deployer's new or updated object against a rule.
    fn check<T: Record>(
        &self,
        stack: Option<String>,
        diff: &Diff<T>,
        rule: impl FnOnce(&Stack, &T) -> Verdict,
    ) -> Result<()> {
        let Some(new) = &diff.new else { return Ok(()) };
        if !self.principal.is_confined() {
            return Ok(());
        }

        match stack.and_then(|name| self.draft.state().stack(&name)) {
            Some(stack) => rule(stack, new).or_else(forbid),
            None => not_yours(T::KIND.name(), new.name()),
        }
    }

    fn authorize_service(&mut self, diff: &Diff<Service>) -> Result<()> {
        // The leader binds login services by itself, also for the routes of other owners.
        if let (Some(old), Some(new)) = (&diff.old, &diff.new)
            && bindings::is_only_change(old, new)
        {
            return Ok(());
        }

        let before = self.before;
        if diff.old.is_none() && !self.principal.is_confined() {
            reuse::before_new_service(self.draft, before, diff.latest())?;
        }

        let stack =
            self.assign_stack(diff, |owned| &owned.services, |owned| &mut owned.services)?;
        self.keep_repository(diff)?;
        if let Some(stack) = &stack {
            backup_changes::record(self.draft, self.principal, stack, diff)?;
        }
        if let Some((stack, old)) = stack.as_ref().zip(diff.old.as_ref())
            && volume_claims::may_have_image_volumes(before, &old.spec)
        {
            let entry = types::copies::image_volumes_entry(&old.spec.annotations.name);
            record(self.draft, stack, |owned| _ = owned.volumes.insert(entry))?;
        }

        let Some(new) = &diff.new else { return Ok(()) };
        if let Some(stack) = &stack {
            let is_claimed = |name: &&String| is_within(stack, name) && is_new_volume(before, name);
            for name in plain_volumes(&new.spec).filter(is_claimed) {
                self.claim_volume(stack, name)?;
            }
        }

        let old = diff.old.as_deref();
        if let Some(stack) = stack.as_ref().and_then(|name| before.stack(name)) {
            copies::check_new_label(stack, old.map(|old| &*old.spec), &new.spec)?;
        }

        if self.principal.is_confined() {
            self.check_deployer_service(stack.clone(), diff)?;
        } else {
            let state = self.draft.state();
            if old.is_none() {
                check_label(state, new)?;
            }
            check_foreign_image(state, stack.as_deref(), diff)?;
            escalation::check(state, old, new)?;
            privileges::shared_network::admit(before, state, new)?;
            endpoints::admit(self.draft, old, new)?;
        }

        let state = self.draft.state();
        match stack.and_then(|name| state.stack(&name)) {
            Some(stack) => quota::check(state, stack, self.principal, old, new),
            None => Ok(()),
        }
    }

    /// Checks a service that a deployer creates or updates.
    fn check_deployer_service(&self, stack: Option<String>, diff: &Diff<Service>) -> Result<()> {
        let before = self.before;
        let state = self.draft.state();
        if let Some(node) = state.nodes().iter().find(|node| runs_host_processes(node)) {
            return forbid(format!(
                "node {} runs tasks as host processes, so only an admin may deploy",
                state.node_name(node.id)
            ));
        }

        // Otherwise the deployer could trigger a rollback to the admin's spec, with their own data.
        if let Some(old) = &diff.old
            && let Some(stack) = stack.as_ref().and_then(|name| state.stack(name))
        {
            confined(before, stack, &old.spec)?;
        }

        let known = stack.as_ref().and_then(|name| before.stack(name));
        if let Some((stack, new)) = known.zip(diff.new.as_ref()) {
            crate::previews::check_specs(before, self.principal, stack.name(), [&*new.spec])?;
            image_volumes::check_deployer(before, stack, new)?;
        }

        self.check(stack, diff, |stack, new| {
            copies::service(before, stack, &new.spec)?;
            // In the new state, the service itself would make its image count as shared.
            spec::service(before, stack, &new.spec)?;
            let old = diff.old.as_deref();
            let image = image_of(&new.spec);
            spec::cpu_weight(old.map(|old| &*old.spec), &new.spec)?;
            privileges::hosts::check_deployer(before, stack, old, &new.spec)?;
            if old.is_some_and(|old| image_of(&old.spec) == image) {
                Ok(())
            } else {
                spec::local_tag(before, stack, image)
            }
        })
    }

    /// Gives an unknown volume to a stack. If a node may have it unreported, only an admin can.
    fn claim_volume(&mut self, stack: &str, volume: &str) -> Result<()> {
        let before = self.before;
        let mut nodes = before.nodes().iter();
        match nodes.find(|node| self.principal.is_confined() && hides_volumes(before, node)) {
            Some(node) => forbid(format!(
                "node {} has not reported all its volumes, so volume {volume:?} may exist \
                 there\nhint: ask an admin to deploy the new volume once",
                before.node_name(node.id)
            )),
            None => record(self.draft, stack, |owned| _ = owned.volumes.insert(volume.into())),
        }
    }

    fn authorize_image(&mut self, diff: &Diff<StoredImage>) -> Result<()> {
        let image = diff.latest();
        let principal = self.principal;
        let repository = repository_of(&image.manifest);
        let now = self.draft.state().time();

        // Every push deletes the images that have no name and that no service needs.
        if diff.new.is_none() && !image.has_tag() && !image.is_staged(now) {
            return Ok(());
        }

        let builders = images::builders(diff);
        for project in &builders {
            principal.require_stack(self.before, project)?;
        }

        // An image with the shared tag also changes when a project's tag leaves it.
        let newest = control_base::lookup::image_named(self.draft.state(), &image.manifest.name);
        let is_push =
            image.kind == ImageKind::Tagged && newest.is_some_and(|new| new.id == image.id);

        match (&diff.new, is_push || !builders.is_empty()) {
            (Some(_), true) if principal.is_confined() => {
                let stack = push::authorize(self.before, principal, &image.manifest)?;
                record(self.draft, stack.name(), |owned| _ = owned.images.insert(repository))
            }
            (Some(_), true) => {
                // A preview takes the images that were built for it with it, whoever built them.
                let preview = images::named_after(self.before, &repository).filter(|stack| {
                    stack.preview().is_some() && builders.contains(&&stack.annotations.name)
                });
                if let Some(stack) = preview {
                    return record(self.draft, stack.name(), |owned| {
                        _ = owned.images.insert(repository);
                    });
                }

                match reclaimed_from(self.draft.state(), &image.manifest).cloned() {
                    Some(stack) => record(self.draft, stack.name(), |owned| {
                        _ = owned.images.remove(&repository)
                    }),
                    None => Ok(()),
                }
            }
            _ => self.check_image_change(image, &repository),
        }
    }

    /// Authorizes a change other than a push, such as the removal of a tag.
    fn check_image_change(&self, image: &StoredImage, repository: &str) -> Result<()> {
        if !self.principal.is_confined() {
            return Ok(());
        }

        let stack = images::recorded_in(self.before, repository)
            .or_else(|| images::named_after(self.before, repository));
        if !stack.is_some_and(|stack| self.principal.has(stack)) {
            return not_yours("image", &image.manifest.name);
        }
        push::require_writable(self.before, self.principal, repository).map(drop)
    }

    /// Records a shared repository that a deployer's service stops using, so the stack keeps it.
    fn keep_repository(&mut self, diff: &Diff<Service>) -> Result<()> {
        let [old, new] = [&diff.old, &diff.new]
            .map(|service| service.as_ref().map_or("", |s| image::repository(image_of(&s.spec))));
        if self.principal.is_confined()
            && old != new
            && image::is_stored(old)
            && let Ok(stack) = push::require_writable(self.before, self.principal, old)
        {
            record(self.draft, stack.name(), |owned| _ = owned.images.insert(old.into()))?;
        }
        Ok(())
    }

    fn authorize_operation(&mut self, diff: &Diff<Operation>) -> Result<()> {
        let before = self.before;
        let operation = diff.latest();
        let volume = &operation.volume;

        // A snapshot changes no data, and only a release of the stack can start one.
        if let Some(snapshot) = operation.as_snapshot() {
            if diff.old.is_none() {
                return Ok(());
            }
            return snapshot.volumes.keys().try_for_each(|name| self.require_plain_volume(name));
        }
        if operation.as_snapshot_restore().is_some() {
            self.require_plain_volume(volume)?;
            return self.record_spare(operation);
        }

        if operation.work.is_removal_or_undelete() {
            return self.authorize_removal(diff);
        }

        let work = &operation.work;
        if matches!(self.principal, Principal::Previews(_)) {
            return forbid(format!("a credential for previews cannot start a {}", work.name()));
        }

        // Other work may involve more volumes than the one that it names.
        if !matches!(
            work,
            OperationKind::List
                | OperationKind::Backup { .. }
                | OperationKind::Restore(_)
                | OperationKind::Verify(_)
        ) {
            return forbid(format!("only an admin may start a {}", work.name()));
        }

        if let OperationKind::Restore(restore) = &operation.work {
            self.require_plain_volume(&restore.source)?;
            let stack = owner(before, |owned| owned.volumes.contains(&restore.source));
            if let Some(stack) =
                stack.filter(|s| is_within(s.name(), volume) && is_new_volume(before, volume))
            {
                return self.claim_volume(stack.name(), volume);
            }
            if diff.old.is_none() {
                self.require_plain_volume(volume)?;
                return self.record_spare(operation);
            }
        }

        // A backup neither shows nor changes the files of a node.
        let only_reads = matches!(work, OperationKind::List | OperationKind::Backup { .. });
        if only_reads && self.is_own_project_directory(volume) {
            return Ok(());
        }

        // A backup of the cluster state has an empty volume name, which no stack owns.
        self.require_plain_volume(volume)
    }

    /// Lets a deployer start and cancel the removals and undeletes of their volumes. The record of
    /// a removed volume is out of their reach.
    fn authorize_removal(&mut self, diff: &Diff<Operation>) -> Result<()> {
        let before = self.before;
        let operation = diff.latest();
        let volume = &operation.volume;
        if diff.old.as_ref().is_some_and(|old| !old.is_active()) {
            return forbid("only an admin may delete a removed volume before its time".to_owned());
        }

        let Some(undelete) = operation.as_undelete() else {
            if diff.old.is_none() && before.replication_group_of(volume).is_some() {
                return forbid("only an admin may remove a replicated volume".to_owned());
            }
            return self.principal.require_volume(before, volume);
        };

        // The name may have gone to another stack since the removal.
        let removal = before.operations().get(undelete.removal).and_then(|one| one.as_removal());
        let stack = removal.and_then(|removal| before.stacks().get(removal.stack?));
        let Some(stack) = stack.filter(|stack| self.principal.has(stack)) else {
            return not_yours("removed volume", volume);
        };
        if diff.old.is_none() {
            backup_changes::record_undelete(self.draft, stack.name())?;
        }

        if types::image_volume::parse(volume).is_none() && is_new_volume(before, volume) {
            return self.claim_volume(stack.name(), volume);
        }
        self.require_plain_volume(volume)
    }

    /// Whether a volume is a directory of the principal's project that an admin has taken over.
    /// Only an admin can give a mount a host path.
    fn is_own_project_directory(&self, volume: &str) -> bool {
        self.before.services().iter().any(|service| {
            let mounts_it = volume_claims::named_volumes(&service.spec).any(|mount| {
                mount.source == volume
                    && mount.host_path().is_some()
                    && mount.volume_label(types::seed::DIRECTORY_LABEL).is_some()
            });
            mounts_it && self.principal.require_service(self.before, service).is_ok()
        })
    }

    /// Refuses a volume of another stack, and one that an admin has made a path of a node.
    fn require_plain_volume(&self, name: &str) -> Result<()> {
        let before = self.before;
        self.principal.require_volume(before, name)?;

        let mut inventories = before.inventories().iter();
        let has_options = inventories.any(|inventory| inventory.shared.contains(name))
            || volume_operations::host_paths::definition(before, name).is_some();
        let what = format!("volume {name:?}, which has driver options");
        admin_only(has_options, &what).or_else(forbid)
    }

    /// Gives the volume that will keep the data from before a restore to the stack of that data,
    /// and forgets those of its earlier restores that are gone.
    fn record_spare(&mut self, restore: &Operation) -> Result<()> {
        let before = self.before;
        let spare = restore.spare_volume();
        let stack = before.stacks().iter().find(|stack| {
            stack.owned.volumes.contains(&restore.volume)
                || image_volumes::is_owned(before, stack, &restore.volume)
        });
        let Some(stack) = stack else { return Ok(()) };
        if !is_new_volume(before, &spare) {
            return Ok(());
        }

        let prefix = spare.rsplit_once('-').map_or(&*spare, |(prefix, _)| prefix);
        let is_gone = |name: &String| {
            name.starts_with(prefix)
                && !is_in_use(before, name)
                && !before.operations().iter().any(|operation| operation.spare_volume() == *name)
        };
        record(self.draft, stack.name(), |owned| {
            owned.volumes.retain(|name| !is_gone(name));
            owned.volumes.insert(spare.clone());
        })
    }

    fn authorize_inventory(&self, diff: &Diff<Inventory>) -> Result<()> {
        let names = |row: &Option<Arc<Inventory>>| -> BTreeSet<String> {
            row.iter()
                .flat_map(|inventory| inventory.local.iter().chain(&inventory.shared))
                .cloned()
                .collect()
        };
        let old = names(&diff.old);
        let new = names(&diff.new);

        let mut changed = old.symmetric_difference(&new);
        changed.try_for_each(|name| self.principal.require_volume(self.before, name))
    }
}

/// Whether a node may have volumes that the cluster does not know. Only a Docker Engine has
/// volumes.
fn hides_volumes(state: &State, node: &types::Node) -> bool {
    let is_complete = |inventory: &Arc<Inventory>| {
        inventory.local.len() + inventory.shared.len() < INVENTORY_NAMES_MAX
    };
    node.has_docker_engine() && !state.inventories().get(node.id).is_some_and(is_complete)
}

/// Refuses a stack whose objects the deployers of another could have created in advance.
fn check_label(state: &State, service: &Service) -> Result<()> {
    let label = label_of(service).unwrap_or_default();
    match state.stacks().iter().find(|s| is_within(s.name(), label)) {
        Some(other) => Err(ControlError::Precondition(format!(
            "the names of stack {label} are reserved for the deployers of stack {}; choose \
             another name",
            other.name()
        ))),
        None => Ok(()),
    }
}

/// Keeps an admin from running an image that the deployers of another stack can replace.
fn check_foreign_image(state: &State, stack: Option<&str>, diff: &Diff<Service>) -> Result<()> {
    let image_of = |service: &Option<Arc<Service>>| {
        Some(service.as_ref()?.spec.task.container()?.image.clone())
    };
    let new = image_of(&diff.new).filter(|new| Some(new) != image_of(&diff.old).as_ref());
    let repository = image::repository(new.as_deref().unwrap_or_default());

    match owner(state, |owned| owned.images.contains(repository)) {
        Some(other) if Some(other.name()) != stack => Err(ControlError::Precondition(format!(
            "image {repository} belongs to stack {}, whose deployers can replace it; push it \
             under another name",
            other.name()
        ))),
        _ => Ok(()),
    }
}
