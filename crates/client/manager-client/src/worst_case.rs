//! A one-line summary of the worst single-node failure, which other commands add to their output.

use std::time::Duration;

use wire::swarm::v1::WhatIfRequest;

use crate::client::Client;
use crate::verdict::Verdict;

/// The request needs a leader, but commands that only add this line must not hang without one.
const TIMEOUT: Duration = Duration::from_secs(4);

/// The node whose loss would be worst.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WorstCase {
    /// The line for users, with the remedy.
    pub line: String,
    /// Whether the impact is unexpected. Downtime after the loss of the only node is expected, but
    /// the loss of data without a backup is not.
    pub is_notable: bool,
    /// The name of the node.
    pub hostname: String,
    /// The effects of its loss.
    pub effects: Vec<String>,
    /// What would help most; empty if the loss is harmless.
    pub remedy: String,
    /// What the losses of all nodes add up to. A preview or a drill has no verdict.
    pub verdict: Option<Verdict>,
}

/// Asks for the worst case of a stack, or of the cluster for an empty name. Returns `None` if the
/// request fails, as it does on a worker or without a quorum.
pub async fn of(client: &Client, stack: &str) -> Option<WorstCase> {
    let request = WhatIfRequest { stack: stack.to_owned(), worst_only: true, ..<_>::default() };
    let mut service = client.node_loss();
    let call = tokio::time::timeout(TIMEOUT, Box::pin(service.what_if(request)));
    let mut answer = call.await.ok()?.ok()?.into_inner();
    let worst = answer.nodes.pop()?;

    let is_harmless = worst.remedy.is_empty();
    let effect = if is_harmless {
        "if one node fails, every service keeps running or moves".to_owned()
    } else {
        format!("{}; {}", worst.summary, worst.remedy)
    };
    let scope = match answer.nodes_omitted {
        0 => String::new(),
        omitted => format!(" (without {omitted} nodes)"),
    };
    let line = format!("Worst case{scope}: {effect}. `swarmctl cluster what-if` shows each node.");

    let lacks_backup = worst.volumes.iter().any(|volume| volume.backup.is_none());
    let is_notable = !is_harmless && (lacks_backup || !answer.is_single_node);
    Some(WorstCase {
        line,
        is_notable,
        hostname: worst.hostname,
        effects: worst.effects,
        remedy: worst.remedy,
        verdict: Verdict::of(stack, &answer),
    })
}
