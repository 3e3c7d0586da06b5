//! What viewers and deployers may see and change, beyond what the policy table says.
//!
//! - [`authorize`] authorizes every change of a draft, and records what stacks own.
//!   Deployers are denied any kind of change that it does not know.
//! - [`attempt`] runs an edit, and keeps its error from leaking what the user may not read.
//! - [`masked`] returns the cluster state as a viewer or a deployer may read it.
//! - [`Principal`] authorizes the calls that neither write nor read the state, such as `exec`.
//! - [`users`] manages users and grants, and [`logins`] their sessions in the published console.
//! - [`variables`] reads and changes the variables of projects.
//! - [`previews`] finds the previews of a stack, and stores their grant.
//!
//! See `design/security.md`.

mod adoption;
mod attempt;
mod backup_changes;
mod copies;
mod endpoints;
pub mod errors;
mod grants;
mod image_volumes;
mod login_grants;
pub mod logins;
mod maintenance;
mod mask;
mod objects;
mod ownership;
pub mod previews;
mod push;
mod quota;
mod reclaimed_repositories;
mod reuse;
mod route_changes;
pub mod source_users;
mod unchanged;
pub mod users;
pub mod variables;
pub mod violations;
mod withdrawal;

use std::collections::BTreeSet;

use cluster_state::{Record, State};
use control_base::crud;
use control_base::error::ControlError;
use control_base::stacks::owner;
use types::access::{Login, Owned, Role, Stack};
use types::id::StackId;
use types::image::Manifest;
use types::{Service, Task, Timestamp};
use wire::swarm::v1::exec_input::Input;
use wire::{api, swarm::v1 as pb};

pub use self::attempt::{EditOutcome, Replay, attempt};
pub use self::endpoints::warnings;
pub use self::errors::mask_event;
pub use self::mask::{Masked, mask_routes, masked, masked_commit};
pub use self::ownership::authorize;
pub use self::unchanged::is_unchanged_service;

type Result<T> = std::result::Result<T, ControlError>;

fn invalid<T>(text: String) -> Result<T> {
    Err(ControlError::Argument(text))
}

fn forbid<T>(text: String) -> Result<T> {
    Err(ControlError::Forbidden(text))
}

fn not_yours<T>(kind: &str, name: &str) -> Result<T> {
    forbid(format!("{kind} {name:?} does not belong to any of your stacks"))
}

/// On whose behalf the cluster state is read or changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Principal {
    /// An admin, the control socket or a node. The policy table is their only limit.
    Unrestricted,
    /// A deployer with these stacks. A viewer has none.
    Confined(BTreeSet<String>),
    /// A deployer who works in the previews of these stacks, and not in the stacks themselves.
    Previews(BTreeSet<String>),
    /// A tool on the read-only socket. It sees what a viewer sees, and all labels, because proxies
    /// take their configuration from them.
    Discovery,
}

impl Principal {
    /// A user without stacks.
    pub const VIEWER: Self = Self::Confined(BTreeSet::new());

    /// Returns the principal for a credential. A call without one is unrestricted.
    ///
    /// # Errors
    /// If the credential is no longer valid.
    pub fn of(state: &State, login: Option<Login>, now: Timestamp) -> Result<Self> {
        let Some(login) = login else {
            return Ok(Self::Unrestricted);
        };
        match state.user_of(login, now).map(|user| (user.role, user)) {
            Some((_, user)) if !user.preview_stacks.is_empty() => {
                Ok(Self::Previews(user.preview_stacks.clone()))
            }
            Some((Role::Admin, _)) => Ok(Self::Unrestricted),
            Some((Role::Deployer, user)) => Ok(Self::Confined(user.stacks.clone())),
            Some((Role::Viewer, _)) => Ok(Self::VIEWER),
            None => forbid(policy::Denied::UnknownUser.to_string()),
        }
    }

    fn is_confined(&self) -> bool {
        *self != Self::Unrestricted
    }

    /// Returns whether the principal may work in a stack.
    pub fn has(&self, stack: &Stack) -> bool {
        let has_itself = match self {
            Self::Unrestricted => true,
            Self::Confined(stacks) => stacks.contains(&stack.annotations.name),
            Self::Previews(_) | Self::Discovery => false,
        };
        has_itself || stack.preview().is_some_and(|preview| self.has_previews_of(&preview.parent))
    }

    /// The deployers of a stack also work in its previews.
    fn has_previews_of(&self, parent: &str) -> bool {
        match self {
            Self::Unrestricted => true,
            Self::Confined(stacks) | Self::Previews(stacks) => stacks.contains(parent),
            Self::Discovery => false,
        }
    }

    /// Refuses a stack whose previews the principal may not work in.
    ///
    /// # Errors
    /// If it is not one of a confined principal's stacks.
    pub fn require_previews_of(&self, parent: &str) -> Result<()> {
        if self.has_previews_of(parent) {
            Ok(())
        } else {
            forbid(format!("stack {parent:?} is not one of your stacks"))
        }
    }

    /// Refuses an object that none of a deployer's stacks owns.
    fn require(
        &self,
        state: &State,
        kind: &str,
        name: &str,
        is_in: impl Fn(&Owned) -> bool,
    ) -> Result<()> {
        if !self.is_confined() || owner(state, is_in).is_some_and(|stack| self.has(stack)) {
            Ok(())
        } else {
            not_yours(kind, name)
        }
    }

    /// Refuses a service of another stack.
    ///
    /// # Errors
    /// If none of a confined principal's stacks owns the service.
    pub fn require_service(&self, state: &State, service: &Service) -> Result<()> {
        self.require(state, "service", service.name(), |owned| owned.services.contains(&service.id))
    }

    /// Refuses a stack that is not one of a deployer's.
    ///
    /// # Errors
    /// If the principal is confined, and may not work in the stack.
    pub fn require_stack(&self, state: &State, name: &str) -> Result<()> {
        if !self.is_confined() || state.stack(name).is_some_and(|stack| self.has(stack)) {
            Ok(())
        } else if matches!(self, Self::Previews(parents) if parents.contains(name)) {
            forbid(format!(
                "you may work only in the previews of stack {name}\nhint: add --preview"
            ))
        } else {
            forbid(format!("stack {name:?} is not one of your stacks"))
        }
    }

    fn require_task(&self, state: &State, task: &Task) -> Result<()> {
        let name = types::naming::task_name(task);
        self.require(state, "task", &name, |owned| has_task(owned, task))
    }

    /// Refuses a volume of another stack.
    ///
    /// # Errors
    /// If none of a confined principal's stacks owns the volume.
    pub fn require_volume(&self, state: &State, name: &str) -> Result<()> {
        let mut stacks = state.stacks().iter();
        if stacks.any(|stack| self.has(stack) && image_volumes::is_owned(state, stack, name)) {
            return Ok(());
        }
        self.require(state, "volume", name, |owned| owned.volumes.contains(name))
    }

    /// Whether a problem may be shown. Only admins may list the users and their credentials.
    pub fn may_see_problem(&self, problem: &pb::Problem) -> bool {
        !self.is_confined() || problem.object_kind != "user"
    }

    /// Refuses to show the logs of other stacks.
    ///
    /// # Errors
    /// If the selector may match a task of one.
    pub fn may_read_logs(&self, state: &State, selector: &api::LogSelector) -> Result<()> {
        if !self.is_confined() {
            return Ok(());
        }

        let api::LogSelector { service_ids, node_ids, task_ids } = selector;
        if !node_ids.is_empty() {
            return forbid("only an admin may select logs by node".to_owned());
        }

        for id in service_ids {
            self.require_service(state, crud::find(state.services(), id)?)?;
        }
        let mut tasks = task_ids.iter();
        tasks.try_for_each(|id| {
            self.require_task(state, control_base::lookup::find_task(state, id)?)
        })
    }

    /// Authorizes the first message of `Exec/Run`.
    ///
    /// # Errors
    /// Unless it is a command, an attachment, a connection or a copy of files in a confined task of
    /// the deployer, or deletes one of their volumes.
    pub fn may_run(&self, state: &State, first: &pb::ExecInput) -> Result<()> {
        if !self.is_confined() {
            return Ok(());
        }

        match &first.input {
            Some(Input::Command(command)) if command.privileged => {
                forbid("only an admin may run a privileged command".to_owned())
            }
            Some(Input::Command(command)) => self.may_enter(state, &command.task_id),
            Some(Input::Attach(attach)) => self.may_enter(state, &attach.task_id),
            Some(Input::Connect(connect)) => self.may_enter(state, &connect.task_id),
            Some(Input::Request(request)) if copies_files(request) => {
                self.may_enter(state, &request.task_id)
            }
            Some(Input::Request(request)) => match deleted_volume(request) {
                Some(name) => self.require_volume(state, name),
                None if request.query == types::removal::NOW_QUERY => {
                    forbid("only an admin may delete a volume without keeping it".to_owned())
                }
                None => forbid("only an admin may send requests to an engine".to_owned()),
            },
            _ => forbid("only an admin may examine a node".to_owned()),
        }
    }

    /// Refuses access to the inside of a task, unless the deployer could have created that task.
    fn may_enter(&self, state: &State, task_id: &str) -> Result<()> {
        let task = control_base::lookup::find_task(state, task_id)?;
        self.require_task(state, task)?;

        let node = task.node_id.and_then(|id| state.nodes().get(id));
        if node.is_some_and(|node| runs_host_processes(node)) {
            return forbid("only an admin may run commands as host processes".to_owned());
        }
        let Some(stack) = owner(state, |owned| has_task(owned, task)) else {
            return Ok(());
        };
        if let Some(preview) = stack.preview() {
            previews::check_outbound(state, self, preview)?;
        }

        // Routes belong to the service: changing them does not replace its tasks.
        let mut spec = types::ServiceSpec::clone(&task.service_spec);
        if let Some(service) = task.service_id.and_then(|id| state.services().get(id)) {
            spec.options.routes.clone_from(&service.spec.options.routes);
        }
        ownership::confined(state, stack, &spec)
    }

    /// Refuses a push before its blobs are sent.
    ///
    /// # Errors
    /// If the deployer could not record the image.
    pub fn may_push(&self, state: &State, manifest: &Manifest) -> Result<()> {
        if self.is_confined() { push::authorize(state, self, manifest).map(drop) } else { Ok(()) }
    }
}

/// Returns the stack that owns a volume.
pub fn stack_of_volume(state: &State, name: &str) -> Option<StackId> {
    let owns = |stack: &Stack| {
        stack.owned.volumes.contains(name) || image_volumes::is_owned(state, stack, name)
    };
    state.stacks().iter().find(|stack| owns(stack)).map(|stack| stack.id)
}

fn runs_host_processes(node: &types::Node) -> bool {
    node.description.iter().any(|d| d.runs_host_processes())
}

fn has_task(owned: &Owned, task: &Task) -> bool {
    task.service_id.is_some_and(|id| owned.services.contains(&id))
}

/// Whether a request only reads or writes files in the container of a task.
fn copies_files(request: &pb::EngineRequest) -> bool {
    let pb::EngineRequest {
        task_id,
        method,
        operation,
        headers,
        node_id,
        // It has the path, which the engine resolves inside the container.
        query: _,
        api_minor: _,
    } = request;

    let is_plain = !task_id.is_empty() && node_id.is_empty() && headers.is_empty();
    is_plain && operation == "archive" && matches!(method.as_str(), "HEAD" | "GET" | "PUT")
}

/// The volume that a request deletes, if it does nothing else.
fn deleted_volume(request: &pb::EngineRequest) -> Option<&str> {
    let pb::EngineRequest { task_id, method, operation, query, headers, api_minor: _, node_id: _ } =
        request;
    let is_plain = task_id.is_empty() && query.is_empty() && headers.is_empty();
    let name = operation.strip_prefix("volumes/")?;
    (is_plain && method == "DELETE" && types::claim::is_volume_name(name)).then_some(name)
}
