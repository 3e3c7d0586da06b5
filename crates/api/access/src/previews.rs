//! Finds the previews of a stack, and stores what an admin has granted them.
//!
//! The grant is in the record of the stack. But a record also changes the rules for an admin's
//! services, whose routes then need grants too. A stack without one therefore keeps the grant in a
//! record that holds nothing else, until it gets its first deployer.

use std::time::Duration;

use cluster_state::{Action, Draft, Key, Kind, State};
use control_base::{crud, project_settings};
use types::access::Stack;
use types::container::Mount;
use types::copies::setting::EXPIRES;
use types::copies::{PREVIEW_LABEL, Preview, PreviewGrant, all_previews, setting_in};
use types::{Annotations, Entropy, ServiceSpec};

use super::{Principal, Result, forbid, users};

/// How long a preview outlives its last deploy, unless its parent says otherwise.
const LIFETIME_DEFAULT: Duration = Duration::from_secs(7 * 24 * 3_600);

/// Returns how long the previews of a stack outlive their last deploy.
pub fn lifetime(state: &State, parent: &str) -> Duration {
    let settings = project_settings::get(state, parent, PREVIEW_LABEL).unwrap_or_default();
    let seconds = setting_in(settings, EXPIRES).and_then(|text| text.parse().ok());
    seconds.map_or(LIFETIME_DEFAULT, |seconds: u32| Duration::from_secs(seconds.into()))
}

/// Returns the previews of a stack that use up a place. One that is being removed may wait for a
/// node to return, and holds nothing else.
pub fn live<'a>(state: &'a State, parent: &'a str) -> impl Iterator<Item = &'a Preview> {
    let previews = state.stacks().iter().filter_map(|stack| stack.preview());
    previews.filter(move |preview| preview.parent == parent && preview.removing_since.is_none())
}

/// Returns the record of a stack that may have previews. One without a record is described as a
/// stack that owns nothing.
pub fn granted_parent(state: &State, name: &str) -> Option<Stack> {
    let record = state.preview_grant_record(name)?;
    Some(Stack { annotations: Annotations::named(name), ..Stack::clone(record) })
}

/// Says that a stack may have no previews, and how to change that.
pub fn explain_missing_grant(name: &str) -> String {
    format!(
        "stack {name} may have no previews\nhint: an admin can allow them with `swarmctl stack \
         grant {name} --preview-domain DOMAIN`"
    )
}

/// Replaces the grant for the previews of a stack.
///
/// # Errors
/// If the name is invalid.
pub fn store_grant(
    draft: &mut Draft,
    parent: &str,
    grant: PreviewGrant,
    entropy: &mut dyn Entropy,
) -> Result<()> {
    let state = draft.state().clone();
    if let Some(record) = state.stack(parent) {
        let changed = Stack { previews: grant, ..Stack::clone(record) };
        return crud::run(draft, Action::Update(changed.into()));
    }

    users::check_name(Kind::Stack, parent)?;
    take_grant(draft, parent)?;
    if grant == PreviewGrant::default() {
        return Ok(());
    }
    users::create_stack(draft, &all_previews(parent), grant, entropy)
}

/// Removes the grant of a stack without a record, and returns it.
pub(super) fn take_grant(draft: &mut Draft, parent: &str) -> Result<PreviewGrant> {
    let Some(record) = draft.state().stack(&all_previews(parent)).cloned() else {
        return Ok(PreviewGrant::default());
    };
    crud::remove(draft, Key::Stack(record.id))?;
    Ok(record.previews.clone())
}

/// Keeps the code of a branch from reaching the outside with production's data.
///
/// # Errors
/// If the preview has data and is not sealed, the principal is only for previews, and no admin has
/// allowed that.
pub fn check_outbound(state: &State, principal: &Principal, preview: &Preview) -> Result<()> {
    let name = &preview.parent;
    let needs_grant =
        matches!(principal, Principal::Previews(_)) && preview.has_data && !preview.is_sealed;
    if needs_grant && !state.preview_grant(name).is_some_and(|grant| grant.allows_outbound) {
        return forbid(format!(
            "a credential for previews may not connect the data of stack {name} to the outside\n\
             hint: an admin can allow that with `swarmctl stack grant {name} --preview-outbound`"
        ));
    }
    Ok(())
}

/// Applies the further limits of a credential for previews to specs that it writes to a stack.
/// Backups and replication would use the target and the disks that protect production's data.
pub(super) fn check_specs<'a>(
    state: &State,
    principal: &Principal,
    stack: &str,
    specs: impl IntoIterator<Item = &'a ServiceSpec>,
) -> Result<()> {
    let preview = state.stack(stack).and_then(|stack| stack.preview());
    let (Principal::Previews(_), Some(preview)) = (principal, preview) else { return Ok(()) };
    check_outbound(state, principal, preview)?;

    let is_protected = |mount: &&Mount| {
        mount.volume_label(types::backup::label::TARGET).is_some_and(|target| !target.is_empty())
            || mount.volume_label(types::replication::REPLICATED_LABEL).is_some()
    };
    match specs.into_iter().flat_map(volume_claims::named_volumes).find(is_protected) {
        Some(mount) => forbid(format!(
            "volume {:?} of a preview can have neither backups nor replication",
            mount.source
        )),
        None => Ok(()),
    }
}
