//! Invariants of certificate issuance and authorization (X2, X3, X4, X7).

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::{Action, Diff, Plan, State};
use policy::{Call, CallerKind, Decision, Forwarded, Peer, Route, Serve, Subject};
use types::{Node, NodeId, NodeRole, TaskId, TaskStatus, Timestamp};

use crate::{Verdict, Violation, must};

/// An issued certificate, identified by its serial number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Certificate {
    /// Serial number.
    pub serial: u64,
    /// The node, role and cluster that it names.
    pub subject: Subject,
    /// When it expires.
    pub not_after: Timestamp,
}

/// The credential that a certificate was issued for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Proof<'a> {
    /// A join token.
    Token(&'a str),
    /// The certificate of this serial number.
    Certificate(u64),
}

/// All certificates that were ever issued.
#[derive(Debug, Clone, Default)]
pub struct Certificates(BTreeMap<u64, Certificate>);

impl Certificates {
    /// Records a certificate that was issued before the cluster state existed.
    pub fn record_initial(&mut self, certificate: Certificate) {
        self.0.insert(certificate.serial, certificate);
    }

    /// X2: checks a certificate that a manager with this state issues.
    ///
    /// # Errors
    /// Fails if the credential is invalid, or does not entitle the node to this role.
    pub fn issued(
        &mut self,
        cluster_state: &State,
        (new, proof): (Certificate, Proof<'_>),
        now: Timestamp,
    ) -> Verdict {
        let Subject { node_id, role, .. } = new.subject;
        let due = match proof {
            Proof::Token(token) => {
                let known = cluster_state.nodes().contains(node_id);
                must!(!known, "X2", "a token gives the identity of node {node_id}");
                token_role(cluster_state, token)
            }
            Proof::Certificate(serial) => self.renewed(cluster_state, serial, node_id, now)?,
        };
        must!(
            due == Some(role),
            "X2",
            "node {node_id} is given the certificate of a {}, due is {due:?}",
            role.name()
        );
        let again = self.0.insert(new.serial, new);
        must!(again.is_none(), "X2", "serial {} is used again", new.serial);
        Ok(())
    }

    fn renewed(
        &self,
        cluster_state: &State,
        serial: u64,
        node: NodeId,
        now: Timestamp,
    ) -> Result<Option<NodeRole>, Violation> {
        let Some(old) = self.0.get(&serial) else {
            let text = format!("a certificate that was never handed out is renewed for {node}");
            return Err(Violation::new("X2", text));
        };
        must!(
            old.subject.node_id == node && old.not_after >= now,
            "X2",
            "the certificate of node {}, until {}, is renewed for node {node} at {now}",
            old.subject.node_id,
            old.not_after
        );
        must!(!is_removed(cluster_state, node), "X2", "node {node} was removed");
        Ok(cluster_state.nodes().get(node).map(|n| n.role))
    }
}

fn token_role(cluster_state: &State, token: &str) -> Option<NodeRole> {
    let tokens = &cluster_state.cluster()?.root_ca.join_tokens;
    let known = [(&tokens.worker, NodeRole::Worker), (&tokens.manager, NodeRole::Manager)];
    let fits = known.into_iter().find(|(known, _)| *known == token);
    fits.map(|(_, role)| role)
}

fn is_removed(cluster_state: &State, node: NodeId) -> bool {
    cluster_state
        .cluster()
        .is_some_and(|c| c.blacklisted_certificates.contains_key(&node.to_string()))
}

/// X2: a node's role changes only to its desired role.
pub(crate) fn check_role_change(diff: &Diff<Node>) -> Verdict {
    if let (Some(old), Some(new)) = (&diff.old, &diff.new) {
        must!(
            old.role == new.role || new.role == new.spec.desired_role,
            "X2",
            "node {} becomes a {} and is to be a {}",
            new.id,
            new.role.name(),
            new.spec.desired_role.name()
        );
    }
    Ok(())
}

/// X3, X7: checks a call that a manager has authorized. A manager that only forwards a call leaves
/// the role check to the one that serves it.
///
/// # Errors
/// Fails if the caller was removed, has more rights than its certificate and the cluster state
/// allow, or was forwarded by a node that is not a manager.
pub fn admitted(cluster_state: &State, call: &Call<'_>, decision: &Decision) -> Verdict {
    let (caller, here) = (&decision.caller, decision.route == Route::Here);
    let speaker = call.peer.subject().copied();
    let is_direct = caller.forwarded_by.is_none() && caller.subject == speaker;
    if !is_direct {
        let forwarder = speaker.filter(|s| matches!(call.peer, Peer::Node(_)) && is_manager(s));
        let Some(forwarder) = forwarder else {
            let text = format!("{:?} passes on a call of {:?}", call.peer, caller.subject);
            return Err(Violation::new("X7", text));
        };
        let claimed_subject = match call.forwarded {
            Some(Forwarded::Node(subject)) => Some(subject),
            _ => None,
        };
        must!(
            claimed_subject == caller.subject && caller.forwarded_by == Some(forwarder.node_id),
            "X7",
            "a call passed on for {claimed_subject:?} counts as one of {:?}",
            caller.subject
        );
        let now = cluster_state.nodes().get(forwarder.node_id).map(|n| n.role);
        let may_forward = !is_removed(cluster_state, forwarder.node_id)
            && (!here || now == Some(NodeRole::Manager));
        must!(may_forward, "X7", "node {} is {now:?} and passes a call on", forwarder.node_id);
    }
    let local = matches!(call.peer, Peer::LocalSocket(_));
    if local && is_direct {
        return Ok(());
    }
    let most = match &caller.subject {
        None => CallerKind::Anonymous,
        Some(subject) => highest_role(cluster_state, subject, decision)?,
    };
    if caller.kind > most {
        let text = format!(
            "{:?} calls {} as a {}, and is a {most} at most",
            caller.subject, call.method, caller.kind
        );
        return Err(Violation::new(if is_direct { "X3" } else { "X7" }, text));
    }
    Ok(())
}

fn is_manager(subject: &Subject) -> bool {
    subject.role == NodeRole::Manager
}

/// Returns a node's highest allowed role: the lower of its certificate's and its node object's.
fn highest_role(
    cluster_state: &State,
    subject: &Subject,
    decision: &Decision,
) -> Result<CallerKind, Violation> {
    let (node, here) = (subject.node_id, decision.route == Route::Here);
    let cluster = cluster_state.cluster().map(|c| c.id);
    must!(
        cluster.is_none_or(|c| c == subject.cluster_id),
        "X3",
        "node {node} of cluster {} is let in",
        subject.cluster_id
    );
    must!(!is_removed(cluster_state, node), "X3", "node {node} was removed and is let in");
    let known = cluster_state.nodes().get(node).map(|n| n.role);
    let newest = here && matches!(decision.row.serve, Serve::Leader | Serve::Read);
    must!(
        known.is_some() || !newest,
        "X3",
        "node {node} is let in by a leader that does not know it"
    );
    Ok(match (subject.role, known) {
        (NodeRole::Worker, _) => CallerKind::Worker,
        (_, Some(NodeRole::Worker)) if here => CallerKind::Worker,
        _ => CallerKind::Manager,
    })
}

/// The status reports that nodes sent about other nodes' tasks.
#[derive(Debug, Clone, Default)]
pub struct ForeignReports(BTreeSet<(TaskId, String)>);

impl ForeignReports {
    /// Records a node's foreign reports, identified by their messages. Unassigned tasks do not
    /// count, because a deposed leader may not have seen the assignment.
    pub fn record(
        &mut self,
        cluster_state: &State,
        node: NodeId,
        reports: &[(TaskId, TaskStatus)],
    ) {
        let foreign = |id: &TaskId| {
            let task = cluster_state.tasks().get(*id);
            task.is_some_and(|t| t.node_id.is_some_and(|of| of != node))
        };
        let all = reports.iter().filter(|(id, _)| foreign(id));
        self.0.extend(all.map(|(id, status)| (*id, status.message.to_string())));
    }

    /// X4: a task's stored status never comes from another node.
    ///
    /// # Errors
    /// Returns the first foreign report in the plan.
    pub fn check_plan(&self, plan: &Plan) -> Verdict {
        for action in plan.steps.iter().flat_map(|s| &s.actions) {
            if let Action::Report { task, status } = action {
                must!(
                    !self.0.contains(&(*task, status.message.to_string())),
                    "X4",
                    "what another node says of task {task} is written down: {}",
                    status.message
                );
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
