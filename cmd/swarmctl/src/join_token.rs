//! `join-token worker|manager`.

use clap::Args;
use wire::api::{self, Cluster};
use wire::swarm::v1::StatusRequest;

use crate::client::{Client, call, retry_on_conflict};
use crate::cluster::current_cluster;
use crate::error::Result;
use crate::out;

/// Flags of `join-token`.
#[derive(Debug, Args)]
pub(crate) struct JoinTokenArgs {
    /// Rotate the token, which invalidates the old one
    #[arg(long)]
    rotate: bool,
    /// Show only the token
    #[arg(short, long)]
    quiet: bool,
    /// Role of the joining node
    #[arg(value_parser = ["worker", "manager"])]
    role: String,
}

/// Prints the join command, after rotating the token if requested.
pub(crate) async fn run(client: &Client, args: &JoinTokenArgs) -> Result<()> {
    let is_manager = args.role == "manager";
    let cluster = if args.rotate {
        retry_on_conflict(async || rotate(client, is_manager).await).await?
    } else {
        current_cluster(client).await?
    };

    let tokens = cluster.root_ca.and_then(|root| root.join_tokens).unwrap_or_default();
    let token = if is_manager { tokens.manager } else { tokens.worker };
    if args.quiet {
        return out::print(&token);
    }

    let status = call("ask for an address", client.cluster().status(StatusRequest {})).await?;
    let address_of = |id: &str| {
        let member = status.members.iter().find(|m| m.node_id == id);
        member.map(|m| m.addr.clone())
    };
    let address = address_of(&status.node_id)
        .or_else(|| address_of(&status.leader_node_id))
        .unwrap_or_else(|| "HOST:2377".into());

    let done = if args.rotate {
        format!("Successfully rotated {} join token.\n\n", args.role)
    } else {
        String::new()
    };
    out::print(&format!(
        "{done}To add a {} to this cluster, run the following command:\n\n    \
         swarmd join --token {token} --detach {address}\n",
        args.role
    ))
}

async fn rotate(client: &Client, manager: bool) -> Result<Cluster> {
    let cluster = current_cluster(client).await?;
    let rotation = api::KeyRotation {
        worker_join_token: !manager,
        manager_join_token: manager,
        manager_unlock_key: false,
    };
    let request = api::UpdateClusterRequest {
        cluster_id: cluster.id,
        cluster_version: cluster.meta.as_ref().and_then(|m| m.version),
        spec: cluster.spec,
        rotation: Some(rotation),
    };
    let updated = call("rotate the join token", client.control().update_cluster(request)).await?;
    Ok(updated.cluster.unwrap_or_default())
}
