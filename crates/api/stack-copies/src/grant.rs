//! What an admin allows the previews of a stack.

use std::collections::BTreeSet;

use cluster_state::{Draft, State};
use control_base::error::ControlError;
use types::Entropy;
use types::copies::PreviewGrant;
use types::route::Route;
use types::variables::check_name;
use wire::swarm::v1 as pb;

use crate::{Result, preview, refuse, services_of};

/// Leaves room for the longest first label of a preview's host.
const DOMAIN_BYTES_MAX: usize = 189;

/// The most single variables that a grant names.
const VARIABLES_MAX: usize = 100;

/// Changes the grant of a stack, and returns it. The leader then removes the previews that have
/// more than it allows.
///
/// # Errors
/// If the domain is invalid or missing, a name is invalid, or the stack is itself a copy.
pub fn grant(
    draft: &mut Draft,
    request: &pb::GrantPreviewsRequest,
    entropy: &mut dyn Entropy,
) -> Result<pb::PreviewGrants> {
    let state = draft.state().clone();
    let name = &request.stack;
    let old = state.preview_grant(name).cloned().unwrap_or_default();
    let new = with_changes(&old, request)?;

    let mut warnings = Vec::new();
    if new != old {
        if state.stack(name).is_some_and(|stack| stack.copy.is_some()) {
            return refuse(format!("stack {name} is itself a preview or a drill"));
        }

        access::previews::store_grant(draft, name, new.clone(), entropy)?;
        if old.allows_outbound && !new.allows_outbound {
            preview::remove_unsealed(draft, name)?;
        }
        warnings = likely_typos(&state, name, &new);
    }

    Ok(pb::PreviewGrants {
        domain: new.domain,
        has_data: new.has_data,
        has_variables: new.has_variables,
        variables: new.variables.into_iter().collect(),
        allows_outbound: new.allows_outbound,
        is_without_deployers: state.stack(name).is_none(),
        warnings,
    })
}

fn with_changes(old: &PreviewGrant, request: &pb::GrantPreviewsRequest) -> Result<PreviewGrant> {
    let mut new = old.clone();
    if let Some(domain) = &request.domain {
        new.domain = parse_domain(domain)?;
    }
    new.has_data = request.has_data.unwrap_or(old.has_data);
    new.allows_outbound = request.allows_outbound.unwrap_or(old.allows_outbound);
    if request.has_variables.is_some() || !request.variables.is_empty() {
        new.variables = parse_variables(&request.variables)?;
        new.has_variables = request.has_variables == Some(true) && new.variables.is_empty();
    }
    if !new.domain.is_empty() {
        return Ok(new);
    }

    let flags = [request.has_data, request.has_variables, request.allows_outbound];
    if flags.contains(&Some(true)) || !request.variables.is_empty() {
        let name = &request.stack;
        return refuse(format!("stack {name} has no previews\nhint: add --preview-domain"));
    }
    Ok(PreviewGrant::default())
}

fn parse_variables(names: &[String]) -> Result<BTreeSet<String>> {
    if names.len() > VARIABLES_MAX {
        return Err(ControlError::Argument(format!("a grant can name {VARIABLES_MAX} variables")));
    }
    names.iter().try_for_each(|name| check_name(name)).map_err(ControlError::Argument)?;
    Ok(names.iter().cloned().collect())
}

/// Warns of the names in a grant that stand for nothing yet.
fn likely_typos(state: &State, stack: &str, grant: &PreviewGrant) -> Vec<String> {
    let mut warnings = Vec::new();
    let is_known = state.stack(stack).is_some() || services_of(state, stack).next().is_some();
    if !is_known && !grant.domain.is_empty() {
        warnings.push(format!("stack {stack} has no services yet"));
    }

    let stored = state.project_variables(stack);
    let is_missing = |name: &&String| stored.is_none_or(|row| !row.values.contains_key(*name));
    let missing = grant.variables.iter().filter(is_missing);
    warnings.extend(missing.map(|name| format!("stack {stack} has no stored variable {name} yet")));
    warnings
}

/// Accepts a domain also as its wildcard, and with a final dot.
fn parse_domain(given: &str) -> Result<String> {
    if given.is_empty() {
        return Ok(String::new());
    }

    let domain = given.trim().trim_start_matches("*.").trim_end_matches('.').to_lowercase();
    let host = format!("a.{domain}");
    let route = format!("host={host},port=1").parse::<Route>();
    let is_valid = route.is_ok_and(|route| route.host == host);
    if !is_valid || domain.is_empty() || domain.len() > DOMAIN_BYTES_MAX {
        return Err(ControlError::Argument(format!("{given:?} is not a domain name")));
    }
    Ok(domain)
}
