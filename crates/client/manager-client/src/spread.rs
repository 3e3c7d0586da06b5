//! Says why all replicas of a service run on one node, which users do not expect after scaling.

use wire::api::TaskState;
use wire::api::list_tasks_request::Filters;
use wire::swarm::v1::{ExplainRequest, ExplainResponse};

use crate::client::{Client, call};
use crate::{list, out};

/// Prints the reason if a service has several replicas, and they use one of several nodes. It only
/// adds to a change that has succeeded, so it ignores errors.
pub async fn explain_single_node(client: &Client, service_id: &str, name: &str) {
    let filters = Filters { service_ids: vec![service_id.to_owned()], ..Filters::default() };
    let mut tasks = list::tasks(client, &filters, true).await.unwrap_or_default();
    tasks.retain(|task| task.desired_state() == TaskState::Running);
    let [first, _, ..] = &tasks[..] else { return };
    if first.node_id.is_empty() || tasks.iter().any(|task| task.node_id != first.node_id) {
        return;
    }

    let request = ExplainRequest { task_id: first.id.clone(), examples_max: 1 };
    if let Ok(explanation) = call("explain the placement", client.cluster().explain(request)).await
        && let Some(reason) = reason(&explanation, &first.node_id)
    {
        out::note(&format!("all {} replicas of {name} run on one node; {reason}", tasks.len()));
    }
}

fn reason(explanation: &ExplainResponse, used_node: &str) -> Option<String> {
    if explanation.nodes_total < 2 {
        return None;
    }
    if explanation.nodes_fit > 1 {
        let strategy = &explanation.strategy;
        return Some(format!("others fit too, but the strategy {strategy} has preferred it"));
    }

    let refusals = explanation.filters.iter().flat_map(|filter| &filter.examples);
    let reasons: Vec<_> = refusals
        .filter(|refusal| refusal.node_id != used_node)
        .map(|refusal| format!("{} does not fit: {}", refusal.hostname, refusal.reason))
        .collect();
    (!reasons.is_empty()).then(|| reasons.join("; "))
}
