//! Issues, renews and authorizes node certificates.
//!
//! The real CA and authorization functions make the decisions. Validity uses true time, because a
//! real machine with a wrong clock is rejected before it joins.

use std::time::Duration;

use cluster_state::{Draft, State};
use control::ca::certificate;
use invariants::{Proof, admitted};
use policy::{Call, ClusterFacts, Decision, Forwarded, NodeMembership, Peer, Subject};
use types::node::IssuanceState;
use types::{ClusterId, Entropy, Node, NodeId, NodeRole, defaults};

use crate::agent::{ToAgent, ToManager};
use crate::bugs::Bug;
use crate::manager::host::{ProposalOutcome, Waiter};
use crate::script::edits::Edited;
use crate::script::params::SEC;
use crate::security::Identity;
use crate::world::{AgentEvent, World};

/// The retry interval for certificate requests.
const RENEWAL_RETRY: u64 = 10 * SEC;

/// The methods that agents call, as named in the policy table.
pub(crate) const SESSION: &str = "/docker.swarmkit.v1.Dispatcher/Session";
pub(crate) const ASSIGNMENTS: &str = "/docker.swarmkit.v1.Dispatcher/Assignments";
pub(crate) const HEARTBEAT: &str = "/docker.swarmkit.v1.Dispatcher/Heartbeat";
pub(crate) const REPORT: &str = "/docker.swarmkit.v1.Dispatcher/UpdateTaskStatus";
pub(crate) const RENEW: &str = "/docker.swarmkit.v1.NodeCA/IssueNodeCertificate";

/// Returns the lifetime of node certificates.
fn life(cluster_state: &State) -> Duration {
    let life = cluster_state.cluster().and_then(|c| c.spec.ca.node_cert_expiry);
    life.unwrap_or(defaults::NODE_CERT_EXPIRY)
}

/// Checks that the signer has not changed since a certificate was signed.
pub(crate) fn check_signer_unchanged(draft: &Draft, cluster_state: &State) -> Edited {
    let check = |cluster| certificate::check_signer(draft.state(), cluster);
    cluster_state.cluster().map(AsRef::as_ref).map_or(Ok(()), check)
}

/// What a manager knows of its cluster.
struct ManagerFacts<'a> {
    cluster_state: &'a State,
    cluster: ClusterId,
    leads: bool,
    bug: Option<Bug>,
}

impl ClusterFacts for ManagerFacts<'_> {
    fn cluster_id(&self) -> ClusterId {
        self.cluster
    }

    fn membership(&self, node_id: NodeId) -> NodeMembership {
        match control::node::membership(self.cluster_state, node_id) {
            NodeMembership::Removed if self.bug == Some(Bug::ForgetRemoved) => {
                NodeMembership::Known(NodeRole::Worker)
            }
            standing => standing,
        }
    }

    fn is_leader(&self) -> bool {
        self.leads
    }
}

impl World {
    /// Issues the certificate of one of the cluster's initial machines.
    pub(crate) fn issue_initial_identity(
        &mut self,
        cluster_state: &State,
        (node, role): (NodeId, NodeRole),
        life: Duration,
    ) {
        let now = self.time();
        let new = self.identities.sign(cluster_state, (node, role), life, now);
        self.identities.issued.record_initial(new.certificate);
        self.identities.hold(node, Some(new));
    }

    /// Presents a join token to the leader. Returns the new identity if the token is accepted.
    pub(crate) fn first_certificate(&mut self, at: usize, token: &str) -> Option<Identity> {
        let node = NodeId::random(&mut self.rng);
        let cluster_state = self.hosts[at].process.as_ref()?.state.clone();
        let cluster = cluster_state.cluster()?;
        let known = control::ca::join_tokens::role_of(cluster, token).ok();
        let believed = (self.bug == Some(Bug::AnyToken)).then_some(NodeRole::Worker);
        let Some(role) = known.or(believed) else {
            self.mark("a join token refused");
            return None;
        };
        let now = self.time();
        let new = self.identities.sign(&cluster_state, (node, role), life(&cluster_state), now);
        let given = (new.certificate, Proof::Token(token));
        let verdict = self.identities.issued.issued(&cluster_state, given, now);
        self.record_verdict(verdict);
        self.mark("certificate for a token");
        self.identities.hold(node, Some(new));
        Some(new)
    }

    /// Builds a node's call as manager `at` sees it, forwarded by `via` if that differs.
    pub(crate) fn call_of<'a>(
        &self,
        node: NodeId,
        (via, at): (usize, usize),
        method: &'a str,
    ) -> Result<Call<'a>, String> {
        let now = self.time();
        let shown = |node: NodeId| match self.identities.of(node) {
            None => Ok(None),
            Some(Identity { certificate, not_before }) => {
                match pki::validity_problem(not_before, certificate.not_after, now) {
                    // Renewals stop once the faults end, so expiry is ignored then.
                    Some(problem) if !self.healed => Err(problem.to_string()),
                    _ => Ok(Some(certificate.subject)),
                }
            }
        };
        let peer_of = |s: Option<Subject>| s.map_or(Peer::Anonymous, Peer::Node);
        let own = shown(node)?;
        if via == at {
            return Ok(Call { method, peer: peer_of(own), forwarded: None, hops: 0 });
        }
        Ok(Call {
            method,
            peer: peer_of(shown(self.hosts[via].node)?),
            forwarded: Some(own.map_or(Forwarded::Anonymous, Forwarded::Node)),
            hops: 1,
        })
    }

    /// Authorizes a call against the manager's own cluster state.
    pub(crate) fn authorize(&mut self, at: usize, call: &Call<'_>) -> Result<Decision, String> {
        let Some(process) = self.hosts[at].process.as_ref() else {
            return Err("this manager does not run".into());
        };
        let facts = ManagerFacts {
            cluster_state: &process.state,
            cluster: self.identities.cluster,
            leads: process.leadership.is_some(),
            bug: self.bug,
        };
        let decision = match (call.peer, self.bug) {
            (Peer::Node(peer), Some(Bug::BelieveAnybody)) => {
                let role = NodeRole::Manager;
                let peer = Peer::Node(Subject { role, ..peer });
                policy::decide(&Call { peer, ..*call }, &facts)
            }
            _ => policy::decide(call, &facts),
        };
        let decision = decision.map_err(|e| e.to_string())?;
        let verdict = admitted(&process.state, call, &decision);
        self.record_verdict(verdict);
        Ok(decision)
    }

    /// Authorizes an agent's call on the forwarding manager and on the leader.
    pub(crate) fn authorize_agent(
        &mut self,
        agent: usize,
        at: usize,
        method: &str,
    ) -> Result<(), String> {
        let link = self.agents[agent].link.as_ref();
        let via = link.filter(|l| l.manager == at).map_or(at, |l| l.via);
        let node = self.agents[agent].node;
        if via != at && self.hosts[via].process.is_some() {
            let direct = self.call_of(node, (via, via), method)?;
            self.authorize(via, &direct)?;
            self.mark("a call passed on to the leader");
        }
        let call = self.call_of(node, (via, at), method)?;
        self.authorize(at, &call).map(drop)
    }

    // Renewals.

    /// Renews a node's certificate. The leader returns it once it is committed.
    pub(crate) fn renew(&mut self, at: usize, link: u64, node: NodeId) {
        let now = self.time();
        let Some(process) = self.process(at) else {
            return;
        };
        let cluster_state = process.state.clone();
        let Ok(role) = certificate::next_role(&cluster_state, node) else {
            return self.mark("renewal of a certificate refused");
        };
        let Some(old) = self.identities.of(node) else {
            return;
        };
        let role = match self.bug {
            Some(Bug::OldRole) => old.certificate.subject.role,
            _ => role,
        };
        let new = self.identities.sign(&cluster_state, (node, role), life(&cluster_state), now);
        let proof = Proof::Certificate(old.certificate.serial);
        let given = (new.certificate, proof);
        let verdict = self.identities.issued.issued(&cluster_state, given, now);
        self.record_verdict(verdict);
        let kept = self.identities.record(new);
        let Some(mut draft) = self.draft(at) else {
            return;
        };
        let is_current = check_signer_unchanged(&draft, &cluster_state).is_ok();
        self.mark_if(!is_current, "a certificate signed before a step of a rotation");
        if is_current && certificate::renew(&mut draft, node, kept, now).is_ok() {
            self.accept(at, draft, Waiter::Certificate(link, new));
            self.wake_pipeline(at, 0);
        }
    }

    /// Delivers a renewed certificate if its proposal was committed.
    pub(crate) fn renewed(
        &mut self,
        at: usize,
        link: u64,
        new: Identity,
        outcome: ProposalOutcome,
    ) {
        if outcome == ProposalOutcome::Committed {
            self.deliver_to_agent(at, link, ToAgent::Certificate(new));
        }
    }

    /// Returns when a machine's certificate is due for renewal.
    pub(crate) fn renewal_time(&mut self, node: NodeId) -> u64 {
        let Some(Identity { certificate, not_before }) = self.identities.of(node) else {
            return u64::MAX;
        };
        let random = self.rng.next_u64();
        let due = pki::renew_at(not_before, certificate.not_after, random);
        self.now + self.until(due)
    }

    /// Handles the node object in a session message.
    pub(crate) fn on_node_object(&mut self, at: usize, record: &Node) {
        let role = self.identities.role(self.agents[at].node);
        let asked = record.certificate.state == IssuanceState::Rotate;
        let differs = asked || role != Some(record.role);
        self.mark_if(asked, "a node is asked for another certificate");
        let agent = &mut self.agents[at];
        let is_new = differs && !agent.certificate_differs;
        agent.certificate_differs = differs;
        if is_new {
            self.renew_certificate_if_due(at);
        }
    }

    /// Requests a new certificate if the agent needs one, and retries until it arrives.
    pub(crate) fn renew_certificate_if_due(&mut self, at: usize) {
        let (now, agent) = (self.now, &self.agents[at]);
        // Periodic renewals would keep a healed cluster from becoming idle.
        let aged = !self.healed && agent.renew_at <= now;
        if !agent.certificate_differs && !aged {
            return;
        }
        self.ask_for_certificate(at);
        self.agent_later(at, RENEWAL_RETRY, AgentEvent::Certificate);
    }

    fn ask_for_certificate(&mut self, at: usize) {
        let link = self.agents[at].link.as_ref();
        if link.is_some_and(|l| l.session.is_some()) {
            self.call(at, None, ToManager::Renew);
        }
    }

    /// Installs a new certificate and reconnects with it.
    pub(crate) fn new_certificate(&mut self, at: usize, new: Identity) {
        let node = self.agents[at].node;
        let serial = |i: Identity| i.certificate.serial;
        if self.identities.of(node).map(serial) >= Some(serial(new)) {
            return;
        }
        let role = new.certificate.subject.role;
        self.mark_if(self.identities.role(node) != Some(role), "certificate with another role");
        self.identities.hold(node, Some(new));
        self.keep_credentials(at);
        let due = self.renewal_time(node);
        let agent = &mut self.agents[at];
        (agent.renew_at, agent.certificate_differs) = (due, false);
        self.agent_later(at, due - self.now, AgentEvent::Certificate);
        self.mark("certificate renewed");
        self.note(("a", at), 17, || format!("has a certificate as a {}", role.name()));
        self.drop_link(at, true);
    }
}
