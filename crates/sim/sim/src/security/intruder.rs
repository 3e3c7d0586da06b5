//! Simulated calls that managers must reject: certificates of removed, demoted or foreign nodes,
//! old join tokens, impersonation, and reports about other nodes' tasks.

use invariants::{Verdict, Violation};
use policy::{Call, Forwarded, Peer, Route, Subject};
use types::{ClusterId, Entropy, NodeRole, TaskState, TaskStatus};

use crate::agent::ToManager;
use crate::manager::host::raft_id;
use crate::script::schedule::INTRUSIONS;
use crate::security::node_certificates::{RENEW, SESSION};
use crate::world::World;

const CREATE_SERVICE: &str = "/docker.swarmkit.v1.Control/CreateService";

impl World {
    /// Makes the invalid call that `how` selects, from an agent's machine.
    pub(crate) fn intrude(&mut self, agent: usize, how: u64) {
        // Tokens rarely change, so always try an old one.
        self.show_old_token();
        match how % INTRUSIONS {
            0 => self.show_old_certificates(NodeRole::Worker),
            1 => self.show_old_certificates(NodeRole::Manager),
            2 => self.impersonate_manager(agent),
            3 => self.call_from_other_cluster(agent),
            _ => self.report_foreign_task(agent),
        }
    }

    fn running(&self) -> Vec<usize> {
        let runs = self.hosts.iter().filter(|h| h.process.is_some());
        runs.map(|h| h.at).collect()
    }

    /// Sends a call to every running manager. Returns whether any would serve it.
    fn try_everywhere(&mut self, peer: Peer, forwarded: Option<Forwarded>, method: &str) -> bool {
        let mut taken = false;
        for at in self.running() {
            let call = Call { method, peer, forwarded, hops: usize::from(forwarded.is_some()) };
            let decision = self.authorize(at, &call);
            taken |= decision.is_ok_and(|d| d.route == Route::Here);
        }
        taken
    }

    /// Presents superseded certificates, and those of removed nodes.
    fn show_old_certificates(&mut self, role: NodeRole) {
        let old = self.identities.old.clone();
        let subjects = old.iter().map(|i| i.certificate.subject);
        for subject in subjects.filter(|s| s.role == role) {
            let node = subject.node_id;
            let now = self.oracle.state().nodes().get(node).map(|n| n.role);
            let method = match role {
                NodeRole::Worker => SESSION,
                NodeRole::Manager => CREATE_SERVICE,
            };
            let taken = self.try_everywhere(Peer::Node(subject), None, method);
            self.mark_if(!taken && now.is_none(), "a removed node refused");
            let demoted = role == NodeRole::Manager && now == Some(NodeRole::Worker);
            self.mark_if(demoted && !taken, "a demoted manager refused");
            let reported = Some(Forwarded::Node(subject));
            self.try_everywhere(Peer::Node(subject), reported, RENEW);
        }
    }

    /// X3: once everything is healed, every manager refuses nodes that were removed.
    pub(crate) fn check_removed_nodes_rejected(&mut self) -> Verdict {
        let cluster_state = self.oracle.state().clone();
        let old = self.identities.old.clone();
        let subjects = old.iter().map(|i| i.certificate.subject);
        for subject in subjects.filter(|s| !cluster_state.nodes().contains(s.node_id)) {
            for at in self.running() {
                let call =
                    Call { method: SESSION, peer: Peer::Node(subject), forwarded: None, hops: 0 };
                // Non-voters and lost managers may not have applied the removal.
                let is_connected = self.voters.contains(&raft_id(at)) && !self.hosts[at].lost;
                if is_connected && self.authorize(at, &call).is_ok() {
                    let text = format!("m{at} lets node {} in, which was removed", subject.node_id);
                    return Err(Violation::new("X3", text));
                }
            }
        }
        Ok(())
    }

    /// Claims to forward a manager's call.
    fn impersonate_manager(&mut self, agent: usize) {
        let own = self.identities.of(self.agents[agent].node);
        let manager = self.hosts.iter().find_map(|h| self.identities.of(h.node));
        let (Some(own), Some(manager)) = (own, manager) else {
            return;
        };
        let (own, manager) = (own.certificate.subject, manager.certificate.subject);
        let forwarded = Some(Forwarded::Node(manager));
        let taken = self.try_everywhere(Peer::Node(own), forwarded, CREATE_SERVICE);
        let worker = own.role == NodeRole::Worker;
        self.mark_if(worker && !taken, "a worker that passes a call on refused");
        self.try_everywhere(Peer::Anonymous, forwarded, CREATE_SERVICE);
    }

    /// Tries to join with a token that has been rotated.
    fn show_old_token(&mut self) {
        let tokens = self.identities.old_tokens.clone();
        if let (Some(at), Some(token)) = (self.leader(), self.rng.pick(&tokens)) {
            self.first_certificate(at, &token);
        }
    }

    /// Calls as a node of another cluster with the same root CA.
    fn call_from_other_cluster(&mut self, agent: usize) {
        let cluster_id = ClusterId::random(&mut self.rng);
        let stranger =
            Subject { node_id: self.agents[agent].node, role: NodeRole::Manager, cluster_id };
        let taken = self.try_everywhere(Peer::Node(stranger), None, SESSION);
        self.mark_if(!taken, "a node of another cluster refused");
    }

    /// A node reports that a task of another node has failed.
    fn report_foreign_task(&mut self, agent: usize) {
        let node = self.agents[agent].node;
        let tasks = self.oracle.state().tasks();
        let others = tasks.iter().filter(|t| {
            t.status.state == TaskState::Running && t.node_id.is_some_and(|n| n != node)
        });
        let others: Vec<_> = others.map(|t| (t.id, t.status.clone())).collect();
        let (Some((id, status)), Some(session)) =
            (self.rng.pick(&others), self.session_name(agent))
        else {
            return;
        };
        let number = self.rng.next_u64() >> 40;
        let status = TaskStatus {
            state: TaskState::Failed,
            message: types::task::message(format!("said by a{agent}, {number}")),
            ..status
        };
        let report = u64::MAX - self.number();
        self.mark("a node reports of another node's task");
        self.call(agent, None, ToManager::Report(session, report, vec![(id, status)]));
    }
}
