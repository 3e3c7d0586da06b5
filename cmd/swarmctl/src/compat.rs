//! Fallbacks for older managers and nodes.

use wire::swarm::v1 as pb;

use crate::client::{Client, call};
use crate::error::{CliError, Result};

/// What managers and nodes say to a kind of request that they do not know.
const UNKNOWN_REQUEST: &str = "the first message names no command";

/// What managers and nodes of 0.3.0 say to a kind of call that they do not know or do not allow.
const TOO_OLD: [&str; 3] = [
    UNKNOWN_REQUEST,
    "only an admin may examine a node",
    "only an admin may send requests to an engine",
];

/// Replaces the refusal of an older daemon with the version that the call needs.
pub(crate) fn explain_refused_exec(attempt: &str, error: CliError) -> CliError {
    if TOO_OLD.iter().any(|text| error.to_string().contains(text)) {
        CliError::Failed(format!(
            "cannot {attempt}: this needs swarmd 0.4.0 on the managers and on the task's node"
        ))
    } else {
        error
    }
}

/// Replaces an older manager's "unimplemented" with the version that floating addresses need.
pub(crate) fn explain_refused_address(error: CliError) -> CliError {
    if error.is_unimplemented() {
        CliError::Failed("floating addresses need swarmd 0.4.0 on all managers".to_owned())
    } else {
        error
    }
}

/// Returns whether an examination has failed because a manager or the node is older than 0.3.0.
pub(crate) fn cannot_examine(error: &CliError) -> bool {
    error.is_unimplemented() || error.to_string().contains(UNKNOWN_REQUEST)
}

/// Returns the MTU that a node's probes reveal, if they are smaller than an Ethernet packet. A node
/// of 0.3.0 does not report the MTU of its link.
pub(crate) fn probed_mtu(node: &pb::Examination) -> Option<u32> {
    let smallest = node.peers.iter().map(|probe| probe.large_bytes).min();
    smallest.filter(|bytes| *bytes < u32::from(types::mtu::ETHERNET))
}

/// Returns whether a status is from a follower of 0.1.0, which cannot tell which managers are up.
pub(crate) fn knows_no_peers(status: &pb::StatusResponse) -> bool {
    status.has_quorum
        && status.leader_node_id != status.node_id
        && status.members.iter().all(|member| member.version.is_empty())
}

/// Grants the hosts and ports with a 0.3.0 leader, which has ignored them. That leader cannot tell
/// whether adoption is safe, so it is left to the admin.
pub(crate) async fn grant_separately(
    client: &Client,
    stacks: &[String],
    hosts: &[String],
    ports: &[u32],
) -> Result<Vec<pb::StackGrants>> {
    let mut granted = Vec::new();
    for stack in stacks {
        let request = pb::GrantRequest {
            stack: stack.clone(),
            add_hosts: hosts.to_vec(),
            add_ports: ports.to_vec(),
            ..<_>::default()
        };
        let attempt = format!("change the grants of stack {stack} for the new user");
        let mut grants = call(&attempt, client.users().grant(request)).await?;

        let is_owned = (grants.objects.iter()).any(|object| object.starts_with("service "));
        if !is_owned && !deploy::services(client, Some(stack)).await?.is_empty() {
            grants.warnings.push(format!(
                "stack {stack} does not own its services, and the leader is too old to hand them \
                 over by itself\nhint: run `swarmctl stack grant {stack} --adopt`, and add --host \
                 for each host name of its routes"
            ));
        }
        granted.push(grants);
    }
    Ok(granted)
}
