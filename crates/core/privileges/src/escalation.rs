//! Keeps the images, secrets, configs and variables of deployers out of privileged services.
//!
//! A spec pins them by digest or ID, so they change only when an admin writes a spec, for which the
//! client has resolved their names again. That write is checked. What a privileged service already
//! has is not checked again, so it keeps getting tasks, and can be scaled and rolled back.

use std::sync::Arc;

use cluster_state::{Record, State, Table};
use control_base::error::ControlError;
use control_base::stacks::{UNAPPROVED_LABEL, is_within, label_of, service_owner, services_of};
use types::access::Stack;
use types::image;
use types::naming::STACK_LABEL;
use types::service::UpdateState;
use types::{Service, ServiceSpec};

use super::files::{self, File};
use super::images::{self, image_of};
use super::volumes::{is_new_volume, plain_volumes};
use super::{Result, spec};

/// The service label in which a deployment notes the image that its file names.
const IMAGE_LABEL: &str = "com.docker.stack.image";

/// An image, secret or config that the deployers of a stack may have written.
struct Content<'a> {
    stack: &'a Stack,
    kind: &'static str,
    name: &'a str,
    /// The ID, or the reference with its digest.
    id: String,
}

/// Returns why the tasks of a spec have more access than the deployers of a stack could give them.
pub fn privilege(state: &State, stack: &Stack, spec: &ServiceSpec) -> Option<String> {
    // These parts give a task no access to its node or to the data of other stacks.
    let mut spec = spec.clone();
    spec.annotations.labels.clear();
    spec.endpoint = None;
    spec.options = Default::default();
    if let Some(container) = spec.task.container_mut() {
        "scratch".clone_into(&mut container.image);
        container.labels.remove(STACK_LABEL);
    }

    spec::service(state, stack, &spec).err()
}

/// Returns whether a deployer may have written `current`, while `next` has privileges.
pub fn gains_privilege(state: &State, current: &ServiceSpec, next: &ServiceSpec) -> bool {
    let mut services = state.services().by_name(&current.annotations.name);
    let stack = services.find_map(|service| service_owner(state, service.id));
    let Some(stack) = stack else {
        return false;
    };

    // The stack gets its new volumes only when the change is authorized.
    let is_new = |name: &&String| is_within(stack.name(), name) && is_new_volume(state, name);
    let mut stack_after = Stack::clone(stack);
    stack_after.owned.volumes.extend(plain_volumes(next).filter(is_new).cloned());

    privilege(state, stack, current).is_none() && privilege(state, &stack_after, next).is_some()
}

/// Returns the privileged services of a stack that refer to a repository.
pub fn privileged_users<'a>(
    state: &'a State,
    stack: &'a Stack,
    repository: &'a str,
) -> impl Iterator<Item = &'a Arc<Service>> {
    services_of(state, stack)
        .filter(|service| images::refers_to(&service.spec, repository))
        .filter(|service| privilege(state, stack, &service.spec).is_some())
}

fn deployer_files<'a, T: File>(
    state: &'a State,
    table: &'a Table<T>,
    ids: impl Iterator<Item = T::Id>,
) -> impl Iterator<Item = Content<'a>> {
    ids.filter_map(|id| {
        let file = table.get(id)?;
        Some(Content {
            stack: files::author(state, &**file)?,
            kind: T::KIND.name(),
            name: file.name(),
            id: id.to_string(),
        })
    })
}

fn deployer_content<'a>(state: &'a State, spec: &'a ServiceSpec) -> Vec<Content<'a>> {
    let Some(container) = spec.task.container() else {
        return Vec::new();
    };

    let repository = image::repository(&container.image);
    let image = images::recorded_in(state, repository).map(|stack| Content {
        stack,
        kind: "image",
        name: repository.trim_start_matches(image::PREFIX),
        id: container.image.clone(),
    });

    let secrets = container.secrets.iter().map(|secret| secret.secret_id);
    let configs = container.configs.iter().map(|config| config.config_id);
    image
        .into_iter()
        .chain(deployer_files(state, state.secrets(), secrets))
        .chain(deployer_files(state, state.configs(), configs))
        .collect()
}

/// Describes the first content of a deployer that a spec runs with privileges.
pub fn violation(state: &State, spec: &ServiceSpec) -> Option<String> {
    let Content { stack, kind, name, .. } = deployer_content(state, spec)
        .into_iter()
        .find(|content| privilege(state, content.stack, spec).is_some())?;

    let stack = stack.name();
    Some(format!(
        "has settings that are for admins, and its {kind} {name:?} may come from a deployer of \
         stack {stack}\nhint: as an admin, give the service its own {kind} under a new name"
    ))
}

/// Rejects an admin's spec that would newly run a deployer's content with privileges.
pub fn check(state: &State, old: Option<&Service>, service: &Service) -> Result<()> {
    let new = &*service.spec;
    let restored = old.and_then(|old| rollback_target(old, service));
    if restored == Some(new) {
        return Ok(());
    }

    // Content that the service runs with privileges, or returns to, is not checked again.
    let earlier_specs: Vec<_> = old.map(|old| &*old.spec).into_iter().chain(restored).collect();
    for Content { stack, kind, name, id } in deployer_content(state, new) {
        let is_kept = earlier_specs.iter().any(|earlier| {
            deployer_content(state, earlier).iter().any(|kept| kept.kind == kind && kept.id == id)
                && privilege(state, stack, earlier).is_some()
        });
        if !is_kept && let Some(why) = privilege(state, stack, new) {
            return Err(ControlError::Precondition(format!(
                "{kind} {name:?} may come from a deployer of stack {}, and service {:?} has \
                 settings that are for admins: {why}\nhint: give the service its own {kind} under \
                 a new name",
                stack.name(),
                new.annotations.name
            )));
        }
    }

    check_variables(state, old, service)?;
    check_unapproved(state, old, service)?;
    old.map_or(Ok(()), |old| check_kept_image(state, old, new))
}

/// Rejects new privileges in a project that has a variable of a deployer. Only the files tell where
/// it is used, and a command or a library path is enough to take over a task.
fn check_variables(state: &State, old: Option<&Service>, new: &Service) -> Result<()> {
    let Some(stack) = service_owner(state, new.id) else { return Ok(()) };
    let Some(variables) = state.project_variables(stack.name()) else { return Ok(()) };

    let confined = variables.values.iter().filter(|(_, variable)| variable.is_confined);
    let names: Vec<_> = confined.map(|(name, _)| name.as_str()).collect();
    if names.is_empty() || old.is_some_and(|old| privilege(state, stack, &old.spec).is_some()) {
        return Ok(());
    }

    let Some(why) = privilege(state, stack, &new.spec) else { return Ok(()) };
    Err(ControlError::Precondition(format!(
        "a deployer of stack {} has set {}, and service {:?} would get settings that are for \
         admins: {why}\nhint: review each of these variables, and approve it by storing it again \
         as an admin",
        stack.name(),
        names.join(", "),
        new.name()
    )))
}

/// Rejects privileges in a spec whose deploy has read a deployer's variable, whatever has become of
/// that variable since.
fn check_unapproved(state: &State, old: Option<&Service>, new: &Service) -> Result<()> {
    if !new.spec.annotations.labels.contains_key(UNAPPROVED_LABEL) {
        return Ok(());
    }
    let stack = service_owner(state, new.id).or_else(|| state.stack(label_of(new)?));
    let Some(stack) = stack else { return Ok(()) };
    let Some(why) = privilege(state, stack, &new.spec) else { return Ok(()) };

    // Earlier privileges alone do not suffice, because another deploy may just have added them.
    let adds_nothing = |old: &Service| {
        old.spec.task == new.spec.task && privilege(state, stack, &old.spec).is_some()
    };
    if old.is_some_and(adds_nothing) {
        return Ok(());
    }

    Err(ControlError::Precondition(format!(
        "the deploy of service {:?} has read a variable that a deployer of stack {} had set, and \
         the service would have settings that are for admins: {why}\nhint: approve or remove each \
         such variable that is still stored, and deploy a compose file that has these settings",
        new.name(),
        stack.name()
    )))
}

/// Returns the previous spec of `old`, if the change to `new` begins a rollback. The spec version
/// does not tell, because a rollback that keeps data or renames members gets a new one.
fn rollback_target<'a>(old: &'a Service, new: &Service) -> Option<&'a ServiceSpec> {
    let status = new.update_status.as_ref()?;
    let begins = status.state == UpdateState::RollbackStarted
        && (old.update_status != new.update_status || old.spec_version != new.spec_version);
    if begins { old.previous_spec.as_deref() } else { None }
}

/// Rejects privileges for an image that a deployer has put in the place of the file's image.
///
/// A deployment keeps the image of a service if [`IMAGE_LABEL`] matches the file, and a deployer
/// can set that label beside any image.
fn check_kept_image(state: &State, old: &Service, new: &ServiceSpec) -> Result<()> {
    let image = image_of(new);
    if let Some(stack) = service_owner(state, old.id)
        && let Some(declared) = new.annotations.labels.get(IMAGE_LABEL)
        && image == image_of(&old.spec)
        && !resolves_to(declared, image)
        && privilege(state, stack, &old.spec).is_none()
        && let Some(why) = privilege(state, stack, new)
    {
        return Err(ControlError::Precondition(format!(
            "service {:?} runs image {image} instead of {declared}, which may come from a \
             deployer of stack {}, and would get settings that are for admins: {why}\nhint: \
             remove the service, and deploy it again",
            new.annotations.name,
            stack.name()
        )));
    }
    Ok(())
}

fn resolves_to(declared: &str, pinned: &str) -> bool {
    let normalize = if image::is_stored(pinned) { image::qualified } else { image::short_name };
    match declared.split_once('@') {
        Some((_, digest)) => pinned.split_once('@').is_some_and(|(_, actual)| actual == digest),
        None => normalize(declared) == normalize(pinned),
    }
}
