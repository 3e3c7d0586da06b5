//! What an admin allows the previews of a stack.

use cluster_state::Draft;
use control_base::crud;
use control_base::error::ControlError;
use types::copies::PreviewGrant;
use types::level::STACK_COPIES;
use types::route::Route;
use wire::swarm::v1 as pb;

use crate::{Result, record, refuse};

/// Leaves room for the longest first label of a preview's host.
const DOMAIN_BYTES_MAX: usize = 189;

/// Changes the grant of a stack, and returns it. The leader then removes the previews that have
/// more than it allows.
///
/// # Errors
/// If the domain is invalid or missing, or the stack has no record or is itself a copy.
pub fn grant(draft: &mut Draft, request: &pb::GrantPreviewsRequest) -> Result<pb::PreviewGrants> {
    let name = &request.stack;
    let stack = draft.state().stack(name).cloned();
    let old = stack.as_ref().map(|stack| stack.previews.clone()).unwrap_or_default();

    let domain = request.domain.as_deref().map_or(Ok(old.domain.clone()), parse_domain)?;
    let mut new = PreviewGrant {
        has_data: request.has_data.unwrap_or(old.has_data),
        has_variables: request.has_variables.unwrap_or(old.has_variables),
        domain,
    };
    if new.domain.is_empty() {
        if request.has_data == Some(true) || request.has_variables == Some(true) {
            return refuse(format!("stack {name} has no previews\nhint: add --preview-domain"));
        }
        new = PreviewGrant::default();
    }

    if new != old {
        crud::require_level(draft.state(), STACK_COPIES, "a preview")?;
        let Some(stack) = stack else {
            return refuse(format!("stack {name:?} has never had a deployer; add one first"));
        };
        if stack.copy.is_some() {
            return refuse(format!("stack {name} is itself a preview or a drill"));
        }
        record::edit(draft, name, |stack| stack.previews = new.clone())?;
    }

    let PreviewGrant { domain, has_data, has_variables } = new;
    Ok(pb::PreviewGrants { domain, has_data, has_variables })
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
