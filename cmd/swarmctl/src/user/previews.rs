//! The flags of `stack grant` that concern previews.

use clap::Args;
use wire::swarm::v1 as pb;

use crate::client::{Client, call};
use crate::error::Result;
use crate::out;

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
    /// Give previews all stored variables of the stack, only those in a list such as A,B, or none
    /// for false
    #[arg(long = "preview-variables", value_name = "BOOL|NAMES", value_parser = variables)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    variables: Option<Variables>,
    /// Let a credential for previews use --allow-outbound; false removes the previews that did
    #[arg(long = "preview-outbound", value_name = "BOOL")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    outbound: Option<bool>,
}

/// The variables of a stack that its previews get.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Variables {
    All,
    Only(Vec<String>),
}

fn variables(text: &str) -> Result<Variables, String> {
    match text {
        "true" => Ok(Variables::All),
        "false" => Ok(Variables::Only(Vec::new())),
        list => {
            let names: Vec<_> = list.split(',').map(|name| name.trim().to_owned()).collect();
            names.iter().try_for_each(|name| types::variables::check_name(name))?;
            Ok(Variables::Only(names))
        }
    }
}

/// The grant for the previews of a stack.
#[derive(Default)]
pub(super) struct Granted {
    /// A line for each of its parts.
    pub(super) lines: Vec<String>,
    /// Whether the stack has no other grants, because it has never had a deployer.
    pub(super) is_whole: bool,
}

/// Makes the changes that the flags ask for.
pub(super) async fn grant(client: &Client, stack: &str, args: PreviewArgs) -> Result<Granted> {
    let unchanged = pb::GrantPreviewsRequest { stack: stack.to_owned(), ..<_>::default() };
    let request = pb::GrantPreviewsRequest {
        stack: stack.to_owned(),
        domain: args.domain,
        has_data: args.data,
        has_variables: args.variables.as_ref().map(|variables| *variables == Variables::All),
        variables: match args.variables {
            Some(Variables::Only(names)) => names,
            _ => Vec::new(),
        },
        allows_outbound: args.outbound,
    };
    let only_reads = request == unchanged;

    let attempt = format!("change the grants of stack {stack}");
    let granted = call(&attempt, client.copies().grant_previews(request)).await?;
    for warning in &granted.warnings {
        out::note(&format!("warning: {warning}"));
    }

    let lines = [
        (!granted.domain.is_empty()).then(|| format!("preview domain {}", granted.domain)),
        granted.has_data.then(|| "preview data".to_owned()),
        granted.allows_outbound.then(|| "preview outbound".to_owned()),
        granted.has_variables.then(|| "preview variables".to_owned()),
    ];
    let variables = granted.variables.iter().map(|name| format!("preview variable {name}"));
    let lines: Vec<_> = lines.into_iter().flatten().chain(variables).collect();
    let is_whole = granted.is_without_deployers && !(only_reads && lines.is_empty());
    Ok(Granted { lines, is_whole })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_true_grants_all_variables() {
        let only = |names: &[&str]| Ok(Variables::Only(names.iter().map(|&n| n.into()).collect()));

        assert_eq!(variables("true"), Ok(Variables::All));
        assert_eq!(variables("false"), only(&[]));
        assert_eq!(variables("A, B"), only(&["A", "B"]));
        for text in ["", "A,", "A=secret", "*"] {
            assert!(variables(text).is_err(), "{text}");
        }
    }
}
