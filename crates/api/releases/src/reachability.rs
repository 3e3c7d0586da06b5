//! Fails a service with routes whose tasks run, but where no entry node reaches them.
//!
//! The verdict rests on the entry nodes' reports. It needs all of them, for all tasks, and for
//! [`PATIENCE`], so that a node that joins or restarts fails no release.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_state::State;
use ingress_rules::reach;
use types::{NodeId, Service, TaskState, Timestamp};

use super::monitor::Verdict;

/// How long the tasks must stay unreachable before their service fails.
const PATIENCE: Duration = Duration::from_secs(20);

/// How long after the start of a proxy the entry nodes have reported it, if they cannot reach it.
const FIRST_REPORT_TIME: Duration = Duration::from_secs(25);

/// Follows whether visitors can reach one service.
#[derive(Debug, Default)]
pub(super) struct Reachability {
    cut_off_since: Option<Timestamp>,
    /// When the verdict may change although the cluster state does not.
    pub wake_at: Option<Timestamp>,
}

impl Reachability {
    /// Delays or reverses the verdict that a service has converged, if visitors cannot reach it.
    pub(super) fn revise(
        &mut self,
        verdict: Verdict,
        view: &State,
        service: &Service,
        now: Timestamp,
    ) -> Verdict {
        self.wake_at = None;
        let cut_off_since = self.cut_off_since.take();
        let has_routes = service.spec.options.routes.values().any(types::route::Route::has_tasks);
        if verdict != Verdict::Converged || !has_routes {
            return verdict;
        }

        let nodes = nodes_of(view, service);
        if let Some(why) = explain_cut_off(view, &nodes) {
            let deadline = self.cut_off_since.insert(cut_off_since.unwrap_or(now)).plus(PATIENCE);
            if now >= deadline {
                return Verdict::Failed(why);
            }
            self.wake_at = Some(deadline);
        } else {
            self.wake_at = first_report_at(view, &nodes, now);
        }

        if self.wake_at.is_some() { Verdict::Ready } else { verdict }
    }
}

/// Returns the nodes on which the service's tasks run.
fn nodes_of(view: &State, service: &Service) -> BTreeSet<NodeId> {
    (view.tasks().of_service(service.id))
        .filter(|task| task.is_runnable() && task.status.state == TaskState::Running)
        .filter_map(|task| task.node_id)
        .collect()
}

/// Returns the cause and its remedy, if there are nodes and all of them are cut off.
fn explain_cut_off(view: &State, nodes: &BTreeSet<NodeId>) -> Option<String> {
    let unreached = reach::unreached(view);
    let first = unreached.get(nodes.first()?)?;
    let is_cut_off =
        |node: &NodeId| unreached.get(node).is_some_and(|found| reach::is_cut_off(view, found));

    nodes.iter().all(is_cut_off).then(|| {
        format!(
            "no entry node reaches its tasks ({}; {})",
            first.describe(view),
            first.remedy(view)
        )
    })
}

/// Returns until when reports may still arrive, if all nodes have just joined from behind NAT.
fn first_report_at(view: &State, nodes: &BTreeSet<NodeId>, now: Timestamp) -> Option<Timestamp> {
    let report_at = |id: &NodeId| {
        view.nodes().get(*id).filter(|node| reach::is_hidden_from_visitors(node))?;
        let started_at = view.proxies().get(*id)?.meta.created_at;

        // A start in the future was recorded by a wrong clock.
        let is_new = started_at <= now && now.since(started_at) < FIRST_REPORT_TIME;
        is_new.then(|| started_at.plus(FIRST_REPORT_TIME))
    };
    nodes.iter().map(report_at).collect::<Option<Vec<_>>>()?.into_iter().min()
}
