//! Reads and changes the variables that the cluster stores for compose projects.
//!
//! The masked state has no variables, so these functions take the real state and check the
//! principal themselves. See `design/variables.md`.

use std::collections::BTreeMap;

use cluster_state::{Action, Draft, Key, Kind, Record, State};
use control_base::crud;
use control_base::error::ControlError;
use control_base::stacks::{label_of, services_of};
use types::copies::all_previews;
use types::id::VariablesId;
use types::variables::{ProjectVariables, Scope, Variable, check_name, has_ciphertext};
use types::{Annotations, Entropy, Meta, SecretBytes};
use wire::swarm::v1 as pb;

use super::{Principal, Result, forbid, invalid, ownership};

const PROJECTS_MAX: usize = 1_000;

/// How many previews of one stack can have variables before they exist.
const NEW_PREVIEWS_MAX: usize = 20;

const VARIABLES_MAX: usize = 1_000;

/// Linux passes at most 128 KiB in one variable.
const VALUE_BYTES_MAX: usize = 64 << 10;

/// The size of all names and values of a project. Each change writes all of them to the log.
const PROJECT_BYTES_MAX: usize = 256 << 10;

/// The recorded name of a caller is cut to this length, because a local caller chooses it.
const AUTHOR_CHARS_MAX: usize = 64;

type Values = BTreeMap<String, Variable>;

/// Who changes variables.
#[derive(Debug, Clone)]
pub struct Author {
    /// The name that is recorded.
    pub name: String,
    /// What they may do.
    pub principal: Principal,
}

/// Returns the variables that a deploy of a project gets.
pub fn effective(state: &State, project: &str) -> BTreeMap<String, Variable> {
    let parent = match Scope::of(project) {
        Scope::Project(name) => {
            state.stack(name).and_then(|stack| Some(stack.preview()?.parent.as_str()))
        }
        Scope::AllPreviews(parent) | Scope::NewPreview { parent, .. } => Some(parent),
    };

    let mut values = parent.map(|parent| inherited(state, parent)).unwrap_or_default();
    values.extend(own_values(state, project));
    values
}

/// Returns what every preview of a stack has below its own variables: those of the stack that an
/// admin has granted, and above them those that are stored for all previews.
fn inherited(state: &State, parent: &str) -> Values {
    let grant = state.preview_grant(parent);
    let mut values = own_values(state, parent);
    values.retain(|name, _| grant.is_some_and(|grant| grant.includes_variable(name)));
    values.extend(own_values(state, &all_previews(parent)));
    values
}

/// Returns the name under which a preview has its variables now, whether it exists or not.
pub fn project_of_preview(state: &State, parent: &str, stack: &str) -> String {
    let preview = state.stack(stack).and_then(|record| record.preview());
    if preview.is_some_and(|preview| preview.parent == parent) {
        return stack.to_owned();
    }
    Scope::NewPreview { parent, stack }.name()
}

/// Gives a preview that has just been created the variables that were stored for it before.
///
/// # Errors
/// If the draft rejects the change.
pub fn hand_to_preview(
    draft: &mut Draft,
    parent: &str,
    stack: &str,
    entropy: &mut dyn Entropy,
) -> Result<()> {
    let earlier = Scope::NewPreview { parent, stack }.name();
    let values = own_values(draft.state(), &earlier);
    remove_project(draft, &earlier)?;
    store(draft, stack, values, entropy)
}

fn own_values(state: &State, project: &str) -> Values {
    state.project_variables(project).map(|row| row.values.clone()).unwrap_or_default()
}

/// Lists the variables of a project without their values. Every user may see that.
pub fn list(state: &State, project: &str) -> Vec<pb::StoredVariable> {
    let values = effective(state, project);
    values.iter().map(|(name, variable)| summary(state, name, variable)).collect()
}

/// Lists the variables of a project with their values.
///
/// # Errors
/// If the project has variables, and the principal may not deploy it.
pub fn read(
    state: &State,
    principal: &Principal,
    project: &str,
) -> Result<Vec<pb::StoredVariable>> {
    let values = effective(state, project);
    if !values.is_empty() {
        require_reader(state, principal, project)?;
    }

    let with_value = |(name, variable): (&String, &Variable)| pb::StoredVariable {
        value: String::from_utf8_lossy(variable.value.expose()).into_owned(),
        is_restricted: variable.is_confined && !principal.is_confined(),
        ..summary(state, name, variable)
    };
    Ok(values.iter().map(with_value).collect())
}

fn summary(state: &State, name: &str, variable: &Variable) -> pb::StoredVariable {
    pb::StoredVariable {
        name: name.to_owned(),
        changed_at_ns: state.wall_time(variable.changed_at).0,
        changed_by: variable.changed_by.clone(),
        ..pb::StoredVariable::default()
    }
}

/// Refuses a deployer unless their stack owns all services that may have these values.
fn require_reader(state: &State, principal: &Principal, project: &str) -> Result<()> {
    if let Scope::AllPreviews(parent) | Scope::NewPreview { parent, .. } = Scope::of(project) {
        return principal.require_previews_of(parent);
    }
    principal.require_stack(state, project)?;

    let mut services = state.services().iter().filter(|row| label_of(&***row) == Some(project));
    match services.find(|service| principal.require_service(state, service).is_err()) {
        Some(service) => forbid(format!(
            "only an admin may use the variables of project {project}, because service {} does \
             not belong to your stack",
            service.spec.annotations.name
        )),
        None => Ok(()),
    }
}

/// Refuses a deployer if a value could reach a service that they may not change themselves.
pub(super) fn require_writer(state: &State, principal: &Principal, project: &str) -> Result<()> {
    require_reader(state, principal, project)?;
    if !principal.is_confined() {
        return Ok(());
    }

    // One branch must not decide what the previews of all others get.
    if let Scope::AllPreviews(parent) = Scope::of(project) {
        return principal.require_stack(state, parent).or_else(|_| {
            forbid(format!("only a deployer of {parent} may change the variables of all previews"))
        });
    }
    let Some(stack) = state.stack(project) else { return Ok(()) };

    let mut services = services_of(state, stack);
    match services.find(|service| ownership::confined(state, stack, &service.spec).is_err()) {
        Some(service) => forbid(format!(
            "only an admin may change the variables of project {project}, because service {} has \
             settings that are for admins",
            service.spec.annotations.name
        )),
        None => Ok(()),
    }
}

/// Sets and removes variables. A request without an effect leaves the draft unchanged.
///
/// # Errors
/// If the author may not change them, a name or value is invalid, or a limit is exceeded.
pub fn change(
    draft: &mut Draft,
    request: &pb::ChangeVariablesRequest,
    author: &Author,
    entropy: &mut dyn Entropy,
) -> Result<pb::ChangeVariablesResponse> {
    let state = draft.state();
    let project = &request.project;
    check_scope(state, project)?;
    require_writer(state, &author.principal, project)?;

    let old = own_values(state, project);
    let mut new = if request.remove_all { Values::new() } else { old.clone() };
    for name in &request.remove {
        check_name(name).or_else(invalid)?;
        if !old.contains_key(name) {
            let text = match Scope::of(project) {
                Scope::AllPreviews(_) => format!("no variable {name} is stored for all previews"),
                scope => format!("{scope} has no stored variable {name}"),
            };
            return Err(ControlError::Precondition(text));
        }
        new.remove(name);
    }
    for assignment in &request.set {
        check_assignment(assignment)?;
        let variable = Variable {
            value: SecretBytes::new(assignment.value.as_bytes()),
            changed_at: state.time(),
            changed_by: author.name.chars().take(AUTHOR_CHARS_MAX).collect(),
            is_confined: author.principal.is_confined(),
        };
        let kept = old.get(&assignment.name).filter(|known| is_repeated_by(known, &variable));
        new.insert(assignment.name.clone(), kept.cloned().unwrap_or(variable));
    }
    check_size(project, &new)?;

    let response = differences(&old, &new);
    if old != new {
        store(draft, project, new, entropy)?;
    }
    Ok(response)
}

/// Refuses a name under which no variables can be stored.
fn check_scope(state: &State, project: &str) -> Result<()> {
    let check_stack_name = |name| crate::users::check_name(Kind::Stack, name);
    let (parent, stack) = match Scope::of(project) {
        Scope::Project(name) => return check_stack_name(name),
        Scope::AllPreviews(parent) => (parent, None),
        Scope::NewPreview { parent, stack } => (parent, Some(stack)),
    };
    check_stack_name(parent)?;
    let Some(stack) = stack else { return Ok(()) };
    check_stack_name(stack)?;

    let refuse = |text: String| Err(ControlError::Precondition(text));
    if state.preview_grant(parent).is_none() {
        return refuse(format!("stack {parent} may have no previews"));
    }
    if state.stack(stack).is_some() {
        return refuse(format!("stack {stack} exists; try again"));
    }

    // Otherwise a credential for previews could use up the limit of all projects.
    let others = state.variables().iter().filter(|row| {
        matches!(Scope::of(row.name()), Scope::NewPreview { parent: of, .. } if of == parent)
            && row.name() != project
    });
    if others.count() >= NEW_PREVIEWS_MAX {
        return refuse(format!(
            "{NEW_PREVIEWS_MAX} previews of stack {parent} that do not exist have variables, which \
             is the limit"
        ));
    }
    Ok(())
}

/// Whether setting `new` changes nothing. An admin who sets a deployer's value again approves it.
fn is_repeated_by(known: &Variable, new: &Variable) -> bool {
    let is_approval = known.is_confined && !new.is_confined;
    known.value == new.value && !is_approval
}

fn check_assignment(assignment: &pb::VariableAssignment) -> Result<()> {
    let pb::VariableAssignment { name, value } = assignment;
    check_name(name).or_else(invalid)?;

    if value.len() > VALUE_BYTES_MAX {
        return invalid(format!("the value of {name} has over {} KiB", VALUE_BYTES_MAX >> 10));
    }
    if value.contains('\0') {
        return invalid(format!("the value of {name} contains a NUL character"));
    }
    if has_ciphertext(value) {
        return invalid(format!("the value of {name} is still encrypted with SOPS"));
    }
    Ok(())
}

fn check_size(project: &str, values: &Values) -> Result<()> {
    let bytes: usize = values.iter().map(|(name, entry)| name.len() + entry.value.len()).sum();
    if values.len() > VARIABLES_MAX || bytes > PROJECT_BYTES_MAX {
        return invalid(format!(
            "{} may have {VARIABLES_MAX} variables, with {} KiB together",
            Scope::of(project),
            PROJECT_BYTES_MAX >> 10
        ));
    }
    Ok(())
}

fn differences(old: &Values, new: &Values) -> pb::ChangeVariablesResponse {
    let mut response = pb::ChangeVariablesResponse::default();
    for (name, variable) in new {
        match old.get(name) {
            None => response.added.push(name.clone()),
            Some(known) if known != variable => response.changed.push(name.clone()),
            Some(_) => {}
        }
    }
    response.removed = old.keys().filter(|name| !new.contains_key(*name)).cloned().collect();
    response
}

fn store(
    draft: &mut Draft,
    project: &str,
    values: Values,
    entropy: &mut dyn Entropy,
) -> Result<()> {
    if values.is_empty() {
        return remove_project(draft, project);
    }
    if let Some(old) = draft.state().project_variables(project) {
        let row = ProjectVariables { values, ..ProjectVariables::clone(old) };
        return crud::run(draft, Action::Update(row.into()));
    }

    if draft.state().variables().len() >= PROJECTS_MAX {
        return invalid(format!("{PROJECTS_MAX} projects have variables, which is the limit"));
    }
    let row = ProjectVariables {
        id: VariablesId::random(entropy),
        meta: Meta::default(),
        annotations: Annotations::named(project.to_owned()),
        values,
    };
    crud::run(draft, Action::Create(row.into()))
}

/// Removes all variables of a project, if it has any.
///
/// # Errors
/// If the draft rejects the change.
pub fn remove_project(draft: &mut Draft, project: &str) -> Result<()> {
    match draft.state().project_variables(project).map(|row| row.id) {
        Some(id) => crud::remove(draft, Key::ProjectVariables(id)),
        None => Ok(()),
    }
}
