//! Handles committed changes and expired timers.

use std::sync::Arc;

use cluster_state::{Change, Commit};
use types::{Cluster, Node, NodeId, NodeState, Task, defaults};

use super::reports::can_be_orphaned;
use super::{Context, Dispatcher};
use crate::error::CallError;
use crate::input::Effect;
use crate::limits::{ASSIGNMENTS_INTERVAL, ORPHAN_RECHECK};
use crate::node::{
    Entry, HEARTBEAT_FAILURE, HEARTBEAT_FAILURE_UNKNOWN, Presence, STAYED_AWAY, concerns_agent,
};

impl Dispatcher {
    pub(super) fn handle_commit(&mut self, commit: &Commit, cx: Context<'_>) {
        for change in &commit.changes {
            match change {
                Change::Task(delta) => {
                    self.task_changed(delta.old.as_deref(), delta.new.as_deref(), cx)
                }
                Change::Node(delta) => {
                    self.node_changed(delta.old.as_deref(), delta.new.as_deref(), cx)
                }
                Change::Cluster(delta) => {
                    let sent_to_agents = |cluster: &Arc<Cluster>| {
                        (cluster.root_ca.ca_cert.clone(), cluster.network_bootstrap_keys.clone())
                    };
                    if delta.old.as_ref().map(sent_to_agents)
                        != delta.new.as_ref().map(sent_to_agents)
                    {
                        self.notify_all(cx);
                    }
                }
                _ => {}
            }
        }
    }

    pub(super) fn task_changed(&mut self, old: Option<&Task>, new: Option<&Task>, cx: Context<'_>) {
        let Some(node) = new.or(old).and_then(|t| t.node_id) else {
            return;
        };
        let Some(set) = self.nodes.get_mut(&node).and_then(Entry::assignments) else {
            return;
        };

        if set.mark(old, new) && !set.busy {
            let send_at = set.last_sent_at.plus(ASSIGNMENTS_INTERVAL).max(cx.now);
            self.sends.set_once(node, send_at);
        }
    }

    pub(super) fn node_changed(&mut self, old: Option<&Node>, new: Option<&Node>, cx: Context<'_>) {
        let Some(id) = new.or(old).map(|n| n.id) else {
            return;
        };
        let Some(new) = new else {
            return self.forget_node(id);
        };

        self.watch_orphans(new);
        if old.is_some_and(|old| concerns_agent(old, new)) {
            self.notify(id, cx);
        }
        self.reconcile_node(id, cx);
    }

    /// Ends the session and clears the timers of a node that was removed from the cluster.
    pub(super) fn forget_node(&mut self, node: NodeId) {
        self.end_session(node, &CallError::NoSuchNode(node));
        self.nodes.remove(&node);
        self.heartbeats.clear(node);
        self.orphans.clear(node);
    }

    /// Sets the orphan timer of a node that is down. It counts from the node's stored update time,
    /// so a leader change does not restart it.
    pub(super) fn watch_orphans(&mut self, node: &Node) {
        if node.status.state == NodeState::Down {
            let since = node.meta.updated_at;
            self.orphans.set(node.id, since.plus(defaults::ORPHAN_TIMEOUT));
        } else {
            self.orphans.clear(node.id);
        }
    }

    /// Compares every node with the cluster state, after commits were missed.
    pub(super) fn resync(&mut self, cx: Context<'_>) {
        let removed: Vec<_> =
            self.nodes.keys().copied().filter(|id| !cx.view.nodes().contains(*id)).collect();
        for node in removed {
            self.forget_node(node);
        }

        for node in cx.view.nodes().iter() {
            self.watch_orphans(node);
        }

        let known: Vec<_> = self.nodes.keys().copied().collect();
        for node in known {
            if let Some(set) = self.nodes.get_mut(&node).and_then(Entry::assignments) {
                set.mark_all(cx.view, node);
                if !set.busy {
                    self.sends.set_once(node, cx.now);
                }
            }
            self.notify(node, cx);
            self.reconcile_node(node, cx);
        }
    }

    /// Queues an update of a node's record if it is outdated, and otherwise announces its session.
    pub(super) fn reconcile_node(&mut self, id: NodeId, cx: Context<'_>) {
        let (Some(entry), Some(node)) = (self.nodes.get_mut(&id), cx.view.nodes().get(id)) else {
            return;
        };
        let Some(desired) = entry.desired_record(node) else {
            return;
        };

        if !desired.matches(node) || crate::outages::is_recovery_due(node, cx.now) {
            // If an update is in flight, this runs again when its batch settles.
            if entry.in_flight.is_none() {
                self.batcher.add_node_update(id);
            }
        } else if let Presence::Lost { is_recorded, .. } = &mut entry.presence {
            // An update in flight may still write an earlier reason.
            *is_recorded = entry.in_flight.is_none();
        } else if let Some(session) = entry.session()
            && !session.announced
        {
            session.announced = true;
            self.send_session(id, cx);
        }
    }

    /// Handles all expired timers.
    pub(super) fn fire_timers(&mut self, cx: Context<'_>) {
        while let Some(node) = self.heartbeats.pop(cx.listened) {
            // The leader's own machine evidently runs, and its agent reports it if no task can.
            // Only an agent that never calls at all would leave the node unknown for good.
            let presence = self.nodes.get(&node).map(|entry| &entry.presence);
            if node != self.leader.node || matches!(presence, Some(Presence::Awaited)) {
                self.mark_lost(node, cx);
            }
        }

        while let Some(node) = self.orphans.pop(cx.now) {
            if cx.view.tasks().on_node(node).any(|t| can_be_orphaned(t)) {
                self.batcher.orphan_tasks_on(node);
                self.orphans.set(node, cx.now.plus(ORPHAN_RECHECK));
            }
        }

        while let Some(node) = self.sends.pop(cx.now) {
            self.send_assignments(node, cx);
        }
        debug_assert!(self.sends.next().is_none_or(|at| at > cx.now), "nothing stays due");
    }

    /// Marks a node as down after missed heartbeats.
    pub(super) fn mark_lost(&mut self, node: NodeId, cx: Context<'_>) {
        let message = match self.nodes.get(&node).map(|entry| &entry.presence) {
            Some(Presence::Awaited) => HEARTBEAT_FAILURE_UNKNOWN,
            Some(Presence::Away { .. }) => STAYED_AWAY,
            _ => HEARTBEAT_FAILURE,
        };

        self.end_session(node, &CallError::HeartbeatsMissed);
        self.set_presence(node, Presence::lost(message));
        self.reconcile_node(node, cx);
    }

    pub(super) fn send_assignments(&mut self, node: NodeId, cx: Context<'_>) {
        let Some(set) = self.nodes.get_mut(&node).and_then(Entry::assignments) else {
            return;
        };
        if set.busy || !set.is_dirty() {
            return;
        }
        let Some(message) = set.next_message(cx.view, node) else {
            return;
        };

        set.busy = true;
        set.last_sent_at = cx.now;
        self.effects.push(Effect::SendAssignments { stream: set.stream, message });
    }
}
