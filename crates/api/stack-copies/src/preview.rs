//! Opens, renews and removes previews.
//!
//! ```text
//! open ──> restoring ──> deployed and renewed by a client ──> removing ──> gone
//! ```
//!
//! Only a preview with data is ever restoring. A failed restore, the expiry, a withdrawn grant
//! and a full disk begin the removal, as [`remove`] does.

use std::collections::BTreeSet;
use std::sync::Arc;

use access::{Principal, previews, variables};
use cluster_state::{Draft, Record, State};
use control_base::error::ControlError;
use control_base::stacks::{is_within, label_of, owner};
use privileges::hosts::{has_host, hosts, is_member};
use types::access::Stack;
use types::claim::is_volume_name;
use types::copies::setting::LOGIN;
use types::copies::{PREVIEW_LABEL, PREVIEWS_MAX, Preview, StackCopy};
use types::copies::{drill_stack, further_host, image_volumes_entry, preview_stack};
use types::image_volume::normalized;
use types::route::Route;
use types::route::middleware::{USERS_SECRET, value_of};
use types::variables::Scope;
use types::{Entropy, NodeId, Secret, TaskState, Timestamp};
use wire::swarm::v1 as pb;

use crate::data::{self, Backups, Progress, Sources};
use crate::removal::{self, Remains};
use crate::{Result, is_preview_of, record, refuse, services_of, setting};

/// The longest name of a preview or of its creator, in bytes.
const TEXT_BYTES_MAX: usize = 255;

const HOSTS_MAX: usize = 32;

/// Creates a preview or renews it. With `dry_run`, it only describes it. The caller runs this
/// without a user's limits, because `principal` is checked here.
///
/// # Errors
/// If the principal, the parent's grant or the parent's backups do not allow it.
pub fn open(
    draft: &mut Draft,
    request: &pb::OpenPreviewRequest,
    (principal, user): (&Principal, &str),
    entropy: &mut dyn Entropy,
) -> Result<pb::PreviewStatus> {
    let state = draft.state().clone();
    principal.require_previews_of(&request.stack)?;

    let parent = &granted_parent(&state, &request.stack)?;
    let name = stack_name(request)?;
    let known = state.stack(&name).filter(|stack| is_preview_of(stack, parent.name()));
    let mut preview = match known.and_then(|stack| stack.preview()) {
        Some(known) => renewed(known, &name, request)?,
        None => new_preview(&state, parent, request, user)?,
    };
    previews::check_outbound(&state, principal, &preview)?;
    preview.expires_at = state.time().plus(previews::lifetime(&state, parent.name()));
    if preview.login.is_empty() {
        preview.login = login_of(&state, parent)?;
    }
    if preview.has_data && preview.login.is_empty() {
        return refuse(format!(
            "a preview with data needs a login\nhint: set basic-auth.secret in the x-preview of \
             {}, and deploy that project",
            parent.name()
        ));
    }

    let host = format!("{name}.{}", parent.previews.domain);
    if request.dry_run {
        let variables_of = variables::project_of_preview(&state, parent.name(), &name);
        return Ok(pb::PreviewStatus {
            exists: known.is_some(),
            variables_of,
            ..describe(&name, &host, &preview)
        });
    }

    let hosts = checked_hosts(&state, parent, &host, request)?;
    if known.is_none() {
        record::create(draft, &name, StackCopy::Preview(preview.clone()), entropy)?;
        variables::hand_to_preview(draft, parent.name(), &name, entropy)?;
    }
    if known.is_none() && preview.has_data {
        let sources = sources(&state, &name, request)?;
        data::restore(draft, parent.name(), &sources, entropy)?;
        preview.restoring = sources.into_keys().collect();
    }

    record::edit(draft, &name, |stack| {
        stack.hosts.extend(hosts);
        stack.owned.volumes.extend(preview.restoring.iter().map(|volume| entry_for(volume)));
        stack.copy = Some(StackCopy::Preview(preview));
    })?;
    let opened = draft.state().stack(&name).and_then(|stack| status(draft.state(), stack));
    Ok(opened.unwrap_or_default())
}

/// Returns how the record of a stack lists a volume.
fn entry_for(volume: &str) -> String {
    let image = types::image_volume::parse(volume);
    image.map_or_else(|| volume.to_owned(), |name| image_volumes_entry(name.service))
}

fn granted_parent(state: &State, name: &str) -> Result<Stack> {
    match previews::granted_parent(state, name) {
        Some(parent) => Ok(parent),
        None => refuse(previews::explain_missing_grant(name)),
    }
}

fn stack_name(request: &pb::OpenPreviewRequest) -> Result<String> {
    let given = &request.name;
    let name = preview_stack(given, &request.stack);
    if given.is_empty() || given.len() > TEXT_BYTES_MAX || given.contains(char::is_control) {
        let text = format!("the name of a preview needs 1 to {TEXT_BYTES_MAX} printable bytes");
        return Err(ControlError::Argument(text));
    }
    if name == drill_stack(&request.stack) {
        return refuse(format!("the name {name} is reserved for drills"));
    }
    Ok(name)
}

fn new_preview(
    state: &State,
    parent: &Stack,
    request: &pb::OpenPreviewRequest,
    user: &str,
) -> Result<Preview> {
    let name = parent.name();
    let own_name = preview_stack(&request.name, name);
    record::check_unused(state, &own_name)?;

    // A new image belongs to the stack with the longest name that its own begins with.
    let is_shadowed = |other: &&Arc<Stack>| {
        let rest = own_name.strip_prefix(other.name());
        other.copy.is_none() && rest.is_some_and(|rest| rest.starts_with('-'))
    };
    if let Some(other) = state.stacks().iter().find(is_shadowed) {
        return refuse(format!(
            "the name {own_name} is taken by the images of stack {}",
            other.name()
        ));
    }

    if previews::live(state, name).count() >= PREVIEWS_MAX {
        return refuse(format!(
            "stack {name} has {PREVIEWS_MAX} previews, which is the limit\nhint: take one down"
        ));
    }

    if request.with_data && !parent.previews.has_data {
        return refuse(format!(
            "the previews of stack {name} may not have its data\nhint: an admin can allow that \
             with `swarmctl stack grant {name} --preview-data`"
        ));
    }

    Ok(Preview {
        parent: name.to_owned(),
        name: request.name.clone(),
        creator: user.chars().take(TEXT_BYTES_MAX / 4).collect(),
        has_data: request.with_data,
        is_sealed: request.with_data && !request.allow_outbound,
        ..Preview::default()
    })
}

/// Whether a preview has data, and whether it is sealed, is decided once. Its volumes and networks
/// could not follow a change.
fn renewed(known: &Preview, name: &str, request: &pb::OpenPreviewRequest) -> Result<Preview> {
    let hint = "hint: take it down, and deploy it again";
    if known.removing_since.is_some() && !request.dry_run {
        return refuse(format!("preview {name} is being removed; try again when it is gone"));
    }
    if request.with_data && !known.has_data {
        return refuse(format!("preview {name} was created without data\n{hint}"));
    }
    if request.allow_outbound && known.is_sealed {
        return refuse(format!("preview {name} was created without --allow-outbound\n{hint}"));
    }
    Ok(known.clone())
}

/// Returns the secret that the parent names for logins. Its deployers choose that name, so it must
/// be one of the parent's, or nobody else's.
fn login_of(state: &State, parent: &Stack) -> Result<String> {
    let stack = parent.name();
    let Some(given) = setting(state, stack, PREVIEW_LABEL, LOGIN) else {
        return Ok(String::new());
    };

    let prefixed = format!("{stack}_{given}");
    let mut secrets = state.secrets().by_name(&prefixed).chain(state.secrets().by_name(given));
    let is_own = |secret: &Secret| privileges::files::belongs_to(state, parent, secret);
    match secrets.find(|secret| is_own(secret) || is_within(stack, secret.name())) {
        Some(secret) if is_own(secret) || !serves_others(state, stack, secret) => {
            Ok(secret.name().to_owned())
        }
        Some(secret) => refuse(format!(
            "the login of previews, secret {:?}, belongs to another stack or service\nhint: give \
             the previews a secret of their own",
            secret.name()
        )),
        None => refuse(format!(
            "the login of previews, secret {prefixed:?}, does not exist\nhint: create it from an \
             htpasswd file"
        )),
    }
}

/// Returns whether another stack has a secret, or a service outside the parent and its copies uses
/// it.
fn serves_others(state: &State, parent: &str, secret: &Secret) -> bool {
    let recorded = owner(state, |owned| owned.secrets.contains(&secret.id));
    let mut stacks = recorded.map(|stack| stack.name()).into_iter().chain(label_of(secret));
    if stacks.any(|stack| stack != parent) {
        return true;
    }

    let is_login = |route: &Route| {
        value_of(&route.middlewares, USERS_SECRET)
            .is_some_and(|name| name.eq_ignore_ascii_case(secret.name()))
    };
    let routed = state
        .services()
        .iter()
        .filter(|service| service.spec.options.routes.values().any(is_login));
    let mut users = routed.chain(state.services_using_secret(secret.id));
    users.any(|service| {
        label_of(&**service) != Some(parent) && !state.is_service_of_copy(service.id)
    })
}

/// Returns the hosts of a request, if they are the preview's own and nobody else has them.
fn checked_hosts(
    state: &State,
    parent: &Stack,
    main: &str,
    request: &pb::OpenPreviewRequest,
) -> Result<BTreeSet<String>> {
    let own = state.stack(&preview_stack(&request.name, parent.name()));
    let mut wanted: BTreeSet<_> = request.hosts.iter().cloned().chain([main.to_owned()]).collect();
    wanted.retain(|host| own.is_none_or(|own| !own.hosts.contains(host)));
    if wanted.len() + own.map_or(0, |own| own.hosts.len()) > HOSTS_MAX {
        return refuse(format!("a preview can have {HOSTS_MAX} hosts"));
    }

    for host in &wanted {
        let label = host.split_once("--").map(|(label, _)| label);
        if host != main && label.is_none_or(|label| further_host(label, main) != *host) {
            return Err(ControlError::Argument(format!("{host:?} is not a host of the preview")));
        }

        let mut others = state.stacks().iter().filter(|stack| stack.id != parent.id);
        let mut services = state.services().iter();
        let is_taken = parent.hosts.contains(host)
            || others.any(|stack| has_host(stack, host))
            || services.any(|service| {
                hosts(&service.spec).contains(host.as_str())
                    && own.is_none_or(|own| !is_member(state, own, service))
            });
        if is_taken {
            return refuse(format!("host {host} belongs to another stack"));
        }
    }
    Ok(wanted)
}

/// Pairs each volume of a preview with the one that the parent's service has at the same path. A
/// volume that is new in the preview's files starts empty.
fn sources(state: &State, stack: &str, request: &pb::OpenPreviewRequest) -> Result<Sources> {
    let backups = Backups::of(state, &request.stack);
    let mut sources = Sources::new();
    for wanted in &request.services {
        let mut services = services_of(state, &request.stack);
        let Some(service) = services.find(|service| service.name() == wanted.parent_name) else {
            continue;
        };

        for mount in volume_claims::named_volumes(&service.spec) {
            if let Some(volume) = wanted.volumes.get(&normalized(&mount.target)) {
                sources.extend(backups.of_mount(mount)?.map(|source| (volume.clone(), source)));
            }
        }
        sources.extend(backups.of_image(service, &wanted.name)?);
    }

    if let Some(name) = sources.keys().find(|name| !is_within(stack, name) || !is_volume_name(name))
    {
        return Err(ControlError::Argument(format!("{name:?} is not a volume of the preview")));
    }
    if sources.is_empty() {
        return refuse(format!("stack {} has no backup for any of these volumes", request.stack));
    }
    Ok(sources)
}

/// Begins the removal of a preview. Returns whether there is one.
///
/// # Errors
/// If the principal may not work in the parent.
pub fn remove(
    draft: &mut Draft,
    request: &pb::RemovePreviewRequest,
    principal: &Principal,
) -> Result<bool> {
    principal.require_previews_of(&request.stack)?;

    let name = preview_stack(&request.name, &request.stack);
    let unborn = Scope::NewPreview { parent: &request.stack, stack: &name };
    variables::remove_project(draft, &unborn.name())?;
    if !draft.state().stack(&name).is_some_and(|stack| is_preview_of(stack, &request.stack)) {
        return Ok(false);
    }
    begin_removal(draft, &name).map(|()| true)
}

/// Begins the removal of the previews of a stack that have data, and can reach the outside.
pub(crate) fn remove_unsealed(draft: &mut Draft, parent: &str) -> Result<()> {
    let state = draft.state().clone();
    previews::live(&state, parent)
        .filter(|preview| preview.has_data && !preview.is_sealed)
        .try_for_each(|preview| begin_removal(draft, &preview_stack(&preview.name, parent)))
}

/// Removes the variables of a preview that was not created within the lifetime of one.
pub(crate) fn expire_variables(draft: &mut Draft, project: &str) -> Result<()> {
    let state = draft.state();
    let Scope::NewPreview { parent, .. } = Scope::of(project) else { return Ok(()) };
    let Some(row) = state.project_variables(project) else { return Ok(()) };

    let has_expired = state.time().since(row.meta.updated_at) > previews::lifetime(state, parent);
    if has_expired || state.preview_grant(parent).is_none() {
        return variables::remove_project(draft, project);
    }
    Ok(())
}

fn begin_removal(draft: &mut Draft, name: &str) -> Result<()> {
    let state = draft.state().clone();
    record::edit(draft, name, |stack| {
        if let Some(StackCopy::Preview(preview)) = &mut stack.copy {
            preview.removing_since.get_or_insert(state.time());
        }

        // Once a service is gone, only this entry tells whose its image volumes are.
        let services = stack.owned.services.iter().filter_map(|id| state.services().get(*id));
        let keepers =
            services.filter(|service| volume_claims::may_have_image_volumes(&state, &service.spec));
        stack.owned.volumes.extend(keepers.map(|service| image_volumes_entry(service.name())));
    })
}

/// Takes the next step of the preview with this stack.
pub(crate) fn advance(draft: &mut Draft, name: &str) -> Result<()> {
    let state = draft.state().clone();
    let Some(stack) = state.stack(name) else { return Ok(()) };
    let Some(preview) = stack.preview() else { return Ok(()) };

    if let Some(since) = preview.removing_since {
        if removal::step(draft, stack, since)? == Remains::Nothing {
            variables::remove_project(draft, name)?;
            removal::forget(draft, stack)?;
        }
        return Ok(());
    }
    if has_ended(&state, preview, state.time()) || has_lost_data(&state, stack) {
        return begin_removal(draft, name);
    }
    if holds_needed_space(&state, stack) {
        return begin_removal(draft, name);
    }

    match data::progress(&state, &preview.restoring) {
        Progress::Running => Ok(()),
        Progress::Failed { volume, operation } => {
            let cause = data::explain_failure(volume, operation);
            data::cancel_restores(draft, &preview.restoring, &cause)?;
            begin_removal(draft, name)
        }
        Progress::Done => record::edit(draft, name, |stack| {
            let restored = Preview { restoring: BTreeSet::new(), ..preview.clone() };
            stack.copy = Some(StackCopy::Preview(restored));
        }),
    }
}

fn has_ended(state: &State, preview: &Preview, now: Timestamp) -> bool {
    let grant = state.preview_grant(&preview.parent);
    let is_granted = grant.is_some_and(|grant| grant.has_data || !preview.has_data);
    !is_granted || preview.expires_at <= now
}

/// Returns whether a service of a preview needs a volume of a node that has left the cluster. Its
/// task would wait forever, because a preview has no backup.
fn has_lost_data(state: &State, stack: &Stack) -> bool {
    let is_mounted = |volume: &str| {
        let of_image = types::image_volume::parse(volume).map(|name| name.service);
        control_base::stacks::services_of(state, stack).any(|service| {
            of_image == Some(service.name())
                || volume_claims::named_volumes(&service.spec).any(|mount| mount.source == volume)
        })
    };
    state.claims().iter().any(|claim| {
        !state.nodes().contains(claim.node)
            && stack.records_volume(&claim.volume)
            && is_mounted(&claim.volume)
    })
}

/// Returns whether a preview has a volume, or has run a task, on a node whose engine is almost out
/// of disk space, or has a volume on a node on which a replicated volume cannot grow. Only the
/// removal gives that space back to production. It does not matter how the task has ended, because
/// one can fill a disk and exit before its node stops it.
fn holds_needed_space(state: &State, stack: &Stack) -> bool {
    let has_run_task = |node: NodeId| {
        let mut tasks = stack.owned.services.iter().flat_map(|id| state.tasks().of_service(*id));
        let started = TaskState::Running..=TaskState::Failed;
        tasks.any(|task| task.node_id == Some(node) && started.contains(&task.status.state))
    };

    let without_room: BTreeSet<_> = volume_replication::nodes_without_room(state).collect();
    state.inventories().iter().any(|inventory| {
        let has_volume = || inventory.local.iter().any(|name| stack.records_volume(name));
        if inventory.is_disk_full {
            has_run_task(inventory.id) || has_volume()
        } else {
            without_room.contains(&inventory.id) && has_volume()
        }
    })
}

/// Returns the previews of a stack, by name.
pub fn list(state: &State, parent: &str) -> Vec<pb::PreviewStatus> {
    let stacks = state.stacks().iter().filter(|stack| is_preview_of(stack, parent));
    let mut previews: Vec<_> = stacks.filter_map(|stack| status(state, stack)).collect();
    previews.sort_by(|a, b| a.name.cmp(&b.name));
    previews
}

fn status(state: &State, stack: &Stack) -> Option<pb::PreviewStatus> {
    let preview = stack.preview()?;
    let domain = state.preview_grant(&preview.parent).map_or("", |grant| grant.domain.as_str());
    let host = format!("{}.{domain}", stack.name());

    let restores = preview.restoring.iter().filter_map(|name| data::latest_restore(state, name));
    let holders = removal::holders(state, stack).into_iter();
    Some(pb::PreviewStatus {
        restore_ids: restores.map(|operation| operation.id.to_string()).collect(),
        awaited_nodes: holders
            .filter(|node| state.is_node_lost(*node))
            .map(|node| state.node_name(node))
            .collect(),
        ..describe(stack.name(), &host, preview)
    })
}

fn describe(stack: &str, host: &str, preview: &Preview) -> pb::PreviewStatus {
    pb::PreviewStatus {
        parent: preview.parent.clone(),
        name: preview.name.clone(),
        stack: stack.to_owned(),
        host: host.to_owned(),
        creator: preview.creator.clone(),
        expires_at_ns: preview.expires_at.0,
        login: preview.login.clone(),
        has_data: preview.has_data,
        is_sealed: preview.is_sealed,
        is_removing: preview.removing_since.is_some(),
        exists: true,
        ..pb::PreviewStatus::default()
    }
}
