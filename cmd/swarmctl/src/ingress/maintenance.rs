//! `stack maintenance`: answers the requests of a stack's routes with a notice.

use clap::Args;
use wire::swarm::v1::{IngressStatus, SetMaintenanceRequest};

use crate::client::{Client, call};
use crate::error::Result;
use crate::out;

/// Flags of `stack maintenance`.
#[derive(Debug, Args)]
pub(crate) struct MaintenanceArgs {
    /// Name of the stack or compose project
    stack: String,
    /// End the maintenance
    #[arg(long, conflicts_with_all = ["message", "allow"])]
    off: bool,
    /// Text for visitors
    #[arg(short, long, value_name = "TEXT")]
    message: Option<String>,
    /// Address or CIDR network whose requests still reach the services
    #[arg(long, value_name = "NETWORK", value_delimiter = ',')]
    allow: Vec<String>,
}

pub(crate) async fn run(client: &Client, args: MaintenanceArgs) -> Result<()> {
    let MaintenanceArgs { stack, off, message, allow } = args;
    let request = SetMaintenanceRequest {
        stack: stack.clone(),
        enabled: !off,
        message: message.unwrap_or_default(),
        allowed: allow,
    };
    let response =
        call("change the maintenance", client.ingress().set_maintenance(request)).await?;

    for warning in response.warnings {
        out::note(&format!("warning: {warning}"));
    }
    out::print(&if off { format!("stack {stack} is not in maintenance") } else { describe(&stack) })
}

fn describe(stack: &str) -> String {
    format!(
        "stack {stack} is in maintenance until you run `swarmctl stack maintenance --off {stack}`"
    )
}

/// Names the stacks in maintenance, so that none is forgotten.
pub(super) fn summarize(status: &IngressStatus) {
    for stack in &status.stacks_in_maintenance {
        out::note(&describe(stack));
    }
}
