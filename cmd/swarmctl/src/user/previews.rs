//! The flags of `stack grant` that concern previews.

use clap::Args;
use wire::swarm::v1 as pb;

use crate::client::{Client, call};
use crate::compose::previews::explain;
use crate::error::Result;

/// What the previews of a stack may use.
#[derive(Debug, Args)]
#[group(id = "preview_grant", multiple = true, conflicts_with = "disown")]
pub(super) struct PreviewArgs {
    /// Allow previews, which are served below this domain; "" removes them all
    #[arg(long = "preview-domain", value_name = "DOMAIN")]
    domain: Option<String>,
    /// Let previews start from the stack's backups; false removes those that did
    #[arg(long = "preview-data", value_name = "BOOL")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    data: Option<bool>,
    /// Give previews the stack's stored variables
    #[arg(long = "preview-variables", value_name = "BOOL")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    variables: Option<bool>,
}

/// Makes the changes that the flags ask for, and returns a line for each part of the grant.
pub(super) async fn grant(client: &Client, stack: &str, args: PreviewArgs) -> Result<Vec<String>> {
    let PreviewArgs { domain, data, variables } = args;
    let only_reads = domain.is_none() && data.is_none() && variables.is_none();
    let request = pb::GrantPreviewsRequest {
        stack: stack.to_owned(),
        domain,
        has_data: data,
        has_variables: variables,
    };

    let attempt = format!("change the grants of stack {stack}");
    let granted = match call(&attempt, client.copies().grant_previews(request)).await {
        Err(error) if only_reads && error.is_unimplemented() => return Ok(Vec::new()),
        result => result.map_err(explain)?,
    };

    let lines = [
        (!granted.domain.is_empty()).then(|| format!("preview domain {}", granted.domain)),
        granted.has_data.then(|| "preview data".to_owned()),
        granted.has_variables.then(|| "preview variables".to_owned()),
    ];
    Ok(lines.into_iter().flatten().collect())
}
