//! Shows that each access invariant can fail.

use cluster_state::{Draft, Object, Step};
use policy::{Caller, NodeMembership, row};
use types::{Cluster, ClusterId, ClusterSpec, NodeSpec, TaskState};

use super::*;

const SESSION: &str = "/docker.swarmkit.v1.Dispatcher/Session";
const CREATE: &str = "/docker.swarmkit.v1.Control/CreateService";

fn node(n: u128) -> NodeId {
    NodeId::from_u128(n).unwrap()
}

fn cluster_id(n: u128) -> ClusterId {
    ClusterId::from_u128(n).unwrap()
}

/// Node 1 is a manager, node 2 is a worker, and node 3 was removed.
fn cluster_state() -> State {
    let mut cluster = Cluster::new(cluster_id(7), ClusterSpec::default());
    cluster.root_ca.join_tokens.worker = "work".into();
    cluster.root_ca.join_tokens.manager = "manage".into();
    let removed = (node(3).to_string(), Timestamp::from_secs(9));
    cluster.blacklisted_certificates.extend([removed]);
    let with =
        |n, desired_role| Node::new(node(n), NodeSpec { desired_role, ..NodeSpec::default() });
    let objects: [Object; 3] =
        [cluster.into(), with(1, NodeRole::Manager).into(), with(2, NodeRole::Worker).into()];
    let mut draft = Draft::new(&State::default(), Timestamp::from_secs(1));
    for object in objects {
        draft.add(Step::unguarded(Action::Create(object))).unwrap();
    }
    draft.finish().2
}

fn subject(n: u128, role: NodeRole) -> Subject {
    Subject { node_id: node(n), role, cluster_id: cluster_id(7) }
}

fn certificate(serial: u64, n: u128, role: NodeRole) -> Certificate {
    Certificate { serial, subject: subject(n, role), not_after: Timestamp::from_secs(100) }
}

fn rule(verdict: Verdict) -> &'static str {
    verdict.map_or_else(|v| v.rule, |()| "")
}

#[test]
fn detects_certificate_without_credential() {
    let (now, late) = (Timestamp::from_secs(50), Timestamp::from_secs(200));
    let cluster_state = cluster_state();
    let mut known = Certificates::default();
    known.record_initial(certificate(1, 1, NodeRole::Manager));
    known.record_initial(certificate(2, 2, NodeRole::Worker));
    known.record_initial(certificate(3, 3, NodeRole::Worker));
    let mut serial = 10;
    let mut check_rule = |n, role, proof, now| {
        serial += 1;
        let new = certificate(serial, n, role);
        rule(known.issued(&cluster_state, (new, proof), now))
    };
    let (worker, manager) = (NodeRole::Worker, NodeRole::Manager);
    assert_eq!(check_rule(8, worker, Proof::Token("work"), now), "");
    assert_eq!(check_rule(9, manager, Proof::Token("manage"), now), "");
    assert_eq!(check_rule(2, worker, Proof::Certificate(2), now), "");
    for (n, role, proof, now) in [
        // A worker token for a manager, a revoked token, and a token for an existing node.
        (5, manager, Proof::Token("work"), now),
        (5, worker, Proof::Token("old"), now),
        (2, worker, Proof::Token("work"), now),
        // Renewals: as a manager without a promotion, with an unknown certificate, with another
        // node's, with an expired one, and for a removed node.
        (2, manager, Proof::Certificate(2), now),
        (2, worker, Proof::Certificate(99), now),
        (1, manager, Proof::Certificate(2), now),
        (2, worker, Proof::Certificate(2), late),
        (3, worker, Proof::Certificate(3), now),
    ] {
        assert_eq!(check_rule(n, role, proof, now), "X2", "{n} {role:?} {proof:?}");
    }
}

#[test]
fn detects_unrequested_role_change() {
    let old = cluster_state().nodes().get(node(2)).unwrap().clone();
    let mut new = Node::clone(&old);
    new.role = NodeRole::Manager;
    let diff = |new: Node| Diff { old: Some(old.clone()), new: Some(new.into()) };
    assert_eq!(rule(check_role_change(&diff(new.clone()))), "X2");
    new.spec.desired_role = NodeRole::Manager;
    assert_eq!(rule(check_role_change(&diff(new))), "");
}

struct Facts(State);

impl policy::ClusterFacts for Facts {
    fn cluster_id(&self) -> ClusterId {
        cluster_id(7)
    }

    fn membership(&self, id: NodeId) -> NodeMembership {
        if is_removed(&self.0, id) {
            return NodeMembership::Removed;
        }
        let node = self.0.nodes().get(id);
        node.map_or(NodeMembership::Unknown, |n| NodeMembership::Known(n.role))
    }

    fn is_leader(&self) -> bool {
        true
    }
}

fn check_rule(
    peer: Peer,
    forwarded: Option<Forwarded>,
    caller: Caller,
    method: &str,
) -> &'static str {
    let call = Call { method, peer, forwarded, hops: usize::from(forwarded.is_some()) };
    let decision = Decision { caller, route: Route::Here, row: row(method).unwrap() };
    rule(admitted(&cluster_state(), &call, &decision))
}

fn caller(kind: CallerKind, subject: Subject, forwarded_by: Option<NodeId>) -> Caller {
    Caller { kind, subject: Some(subject), forwarded_by }
}

#[test]
fn detects_removed_or_overprivileged_caller() {
    let (worker, removed) = (subject(2, NodeRole::Worker), subject(3, NodeRole::Worker));
    let demoted = subject(2, NodeRole::Manager);
    let direct = |s: Subject, kind| check_rule(Peer::Node(s), None, caller(kind, s, None), SESSION);
    assert_eq!(direct(worker, CallerKind::Worker), "");
    assert_eq!(direct(removed, CallerKind::Worker), "X3");
    assert_eq!(direct(subject(4, NodeRole::Worker), CallerKind::Worker), "X3");
    assert_eq!(direct(worker, CallerKind::Manager), "X3");
    assert_eq!(direct(demoted, CallerKind::Worker), "");
    assert_eq!(direct(demoted, CallerKind::Manager), "X3");
    let stranger = Subject { cluster_id: cluster_id(8), ..worker };
    assert_eq!(direct(stranger, CallerKind::Worker), "X3");
}

#[test]
fn detects_forwarding_by_non_manager() {
    let (manager, worker) = (subject(1, NodeRole::Manager), subject(2, NodeRole::Worker));
    let passed = |peer: Subject, claimed_subject: Subject, kind| {
        let by = Some(peer.node_id);
        let forwarded = Some(Forwarded::Node(claimed_subject));
        check_rule(Peer::Node(peer), forwarded, caller(kind, claimed_subject, by), CREATE)
    };
    assert_eq!(passed(manager, worker, CallerKind::Worker), "");
    assert_eq!(passed(worker, manager, CallerKind::Manager), "X7");
    // A demoted node that still has its manager certificate.
    let demoted = subject(2, NodeRole::Manager);
    assert_eq!(passed(demoted, manager, CallerKind::Manager), "X7");
    // Forwarding must not give the caller more rights than a direct call would.
    assert_eq!(passed(manager, worker, CallerKind::Manager), "X7");
    assert_eq!(passed(manager, manager, CallerKind::LocalSocket), "X7");
}

#[test]
fn accepts_decisions_of_the_real_policy() {
    let facts = Facts(cluster_state());
    let roles = [NodeRole::Worker, NodeRole::Manager];
    let subjects = || (1..=4).flat_map(|n| roles.map(|r| subject(n, r)));
    let mut let_in = 0;
    for (peer, claimed_subject) in subjects().flat_map(|p| subjects().map(move |s| (p, s))) {
        for (method, forwarded) in [
            (SESSION, Some(Forwarded::Node(claimed_subject))),
            (CREATE, Some(Forwarded::Node(claimed_subject))),
            (SESSION, None),
        ] {
            let call = Call {
                method,
                peer: Peer::Node(peer),
                forwarded,
                hops: usize::from(forwarded.is_some()),
            };
            if let Ok(decision) = policy::decide(&call, &facts) {
                let_in += 1;
                assert_eq!(admitted(&facts.0, &call, &decision), Ok(()), "{call:?}");
            }
        }
    }
    assert!(let_in > 0);
}

#[test]
fn detects_stored_foreign_report() {
    let mut cluster_state = Draft::new(&cluster_state(), Timestamp::from_secs(2));
    let task = types::Task {
        node_id: Some(node(2)),
        ..types::Task::new(TaskId::from_u128(5).unwrap(), types::ServiceSpec::default())
    };
    let id = task.id;
    let step = Step::unguarded(Action::Create(task.into()));
    cluster_state.add(step).unwrap();
    let cluster_state = cluster_state.finish().2;
    let status = |text: &'static str| TaskStatus {
        state: TaskState::Failed,
        message: text.into(),
        ..TaskStatus::default()
    };
    let mut foreign_reports = ForeignReports::default();
    foreign_reports.record(&cluster_state, node(2), &[(id, status("mine"))]);
    foreign_reports.record(&cluster_state, node(1), &[(id, status("theirs"))]);
    let plan = |text| {
        let status = Box::new(status(text));
        let step = Step::unguarded(Action::Report { task: id, status });
        Plan { steps: vec![step], ..Plan::default() }
    };
    assert_eq!(rule(foreign_reports.check_plan(&plan("mine"))), "");
    assert_eq!(rule(foreign_reports.check_plan(&plan("theirs"))), "X4");
}
