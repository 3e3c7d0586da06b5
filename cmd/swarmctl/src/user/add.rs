//! `user add`.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use types::access::Role;
use wire::swarm::v1 as pb;

use super::{IssueArgs, issue, lifetime, port};
use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::out;

/// Flags of `user add`.
#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// viewer, deployer or admin
    #[arg(long, required_unless_present = "previews_only")]
    role: Option<Role>,
    /// A stack that the deployer works in (may be repeated)
    #[arg(long = "stack", value_name = "STACK")]
    stacks: Vec<String>,
    /// Add a deployer who reaches only the previews of the stacks, as for a pull request's pipeline
    #[arg(long, requires = "stacks", conflicts_with_all = ["granted_host", "ports"])]
    previews_only: bool,
    /// Allow the stack routes for a host, or for all hosts below *.DOMAIN (may be repeated)
    #[arg(long = "host", id = "granted_host", value_name = "HOST", requires = "stacks")]
    hosts: Vec<String>,
    /// Allow the stack a published port (may be repeated)
    #[arg(long = "port", value_name = "PORT", requires = "stacks")]
    ports: Vec<u32>,
    /// Do not hand over what is already deployed under the stack's name
    #[arg(long)]
    no_adopt: bool,
    /// Print a new token instead of the name, and open the port for users if no manager has one
    #[arg(long)]
    token: bool,
    /// How long the token is valid, such as 12h or 90d
    #[arg(long, value_name = "DURATION", default_value = "90d", value_parser = lifetime)]
    #[arg(requires = "token")]
    expires: Duration,
    /// Name of the user
    name: String,
}

pub(super) async fn run(client: &Client, args: AddArgs) -> Result<()> {
    let attempt = format!("add user {}", args.name);
    let role = args.role.unwrap_or(Role::Deployer);
    let mut stacks = args.stacks.clone();
    let mut preview_stacks = Vec::new();
    if args.previews_only {
        if role != Role::Deployer {
            return Err(CliError::flag("role", role.name(), "--previews-only is for a deployer"));
        }
        preview_stacks = std::mem::take(&mut stacks);
    }

    let request = pb::AddUserRequest {
        name: args.name.clone(),
        role: role.to_string(),
        stacks,
        preview_stacks,
        adopt: !args.no_adopt,
        hosts: args.hosts.clone(),
        ports: args.ports.clone(),
    };
    let user = call(&attempt, client.users().add(request)).await?;

    for stack in &user.grants {
        out::note(&describe(stack));
    }
    for warning in user.grants.iter().flat_map(|stack| &stack.warnings) {
        out::note_with_hints(&format!("warning: {warning}"));
    }

    if !args.token {
        return out::print(&user.name);
    }
    let issue_args = IssueArgs { expires: args.expires, name: user.name };
    out::print(&issue(client, issue_args, false).await?.token)?;
    port::ensure_open(client).await;
    Ok(())
}

/// Summarizes what the deployers of a stack may use.
fn describe(grants: &pb::StackGrants) -> String {
    let mut kinds = BTreeMap::<&str, usize>::new();
    for object in &grants.objects {
        let kind = object.split(' ').next().unwrap_or_default();
        *kinds.entry(kind).or_default() += 1;
    }
    let objects = kinds.into_iter().map(|(kind, count)| match count {
        1 => format!("1 {kind}"),
        _ => format!("{count} {kind}s"),
    });
    let hosts = grants.hosts.iter().map(|host| format!("host {host}"));
    let ports = grants.ports.iter().map(|port| format!("port {port}"));
    let logins = grants.logins.iter().map(|service| format!("login {service}"));
    let all: Vec<_> = objects.chain(hosts).chain(ports).chain(logins).collect();
    if all.is_empty() {
        format!("stack {} has no objects, hosts or ports", grants.stack)
    } else {
        format!("stack {} has {}", grants.stack, all.join(", "))
    }
}
