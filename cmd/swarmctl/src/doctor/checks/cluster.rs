//! Checks of the cluster as a whole.

use std::collections::BTreeSet;

use types::Timestamp;
use wire::swarm::v1::member::{Reachability, Role};
use wire::swarm::v1::{Member, StatusResponse, SurveyedNode};

use super::{listed, name_of};
use crate::cluster::status::fault_tolerance;
use crate::doctor::collect::Evidence;
use crate::doctor::report::{Check, DoctorReport, Severity, counted};
use crate::ingress::address;

/// The check warns if the root CA expires in fewer than this many days.
const ROOT_DAYS_MIN: u64 = 90;

const DAY_SECS: u64 = 86_400;

const ADD_MANAGERS: &str = "three or five managers tolerate failures; add one with \
                            `swarmctl node promote NODE`";

pub(super) fn evaluate(evidence: &Evidence, report: &mut DoctorReport) {
    match &evidence.status {
        Some(status) => check_quorum(evidence, status, report),
        None => report.notes.push(
            "This node is a worker, so only it was examined. A manager examines all nodes.".into(),
        ),
    }
    for node in &evidence.survey.nodes {
        check_node_record(evidence, node, report);
    }
    for (id, why) in &evidence.failed {
        let fix = "run this command on that node, and upgrade swarmd where it is older";
        let mut found = report.check(Check::Nodes, name_of(evidence, id));
        found.warn(format!("the node was not examined: {why}"), fix);
    }
    root(evidence, report);
    versions(evidence, report);
    site_address(evidence, report);
    report.notes.extend(evidence.worst_case.clone());
}

/// Checks that visitors still arrive after the loss of a machine.
fn site_address(evidence: &Evidence, report: &mut DoctorReport) {
    let Some(ingress) = &evidence.ingress else {
        return;
    };
    for risk in address::risks(ingress) {
        let mut found = report.check(Check::Network, "");
        if risk.is_outage {
            found.fail(risk.problem, &risk.hint)
        } else {
            found.warn(risk.problem, &risk.hint)
        }
    }
    report.notes.extend(address::summaries(ingress));
}

fn check_quorum(evidence: &Evidence, status: &StatusResponse, report: &mut DoctorReport) {
    let is_voter = |member: &&Member| member.role() != Role::Learner;
    let voters = status.members.iter().filter(is_voter).count();
    let is_missing = |member: &&Member| match member.reachability() {
        Reachability::Unspecified => member.version.is_empty(),
        known => known == Reachability::Unreachable,
    };
    let missing: Vec<_> = status
        .members
        .iter()
        .filter(is_missing)
        .map(|member| name_of(evidence, &member.node_id))
        .collect();

    let mut recorder = report.check(Check::Quorum, "");
    if !status.has_quorum {
        let needed = types::quorum::majority(voters);
        let mut problem =
            format!("the cluster has no quorum: it needs {needed} of {voters} managers");
        if !missing.is_empty() {
            problem += &format!("; no answer from {}", listed(&missing));
        }
        let fix = "start the missing managers; if they are lost for good, follow \"Recover from \
                   quorum loss\" in the manual's page on disaster recovery";
        recorder.fail(problem, fix);
        report.notes.push(
            "Without a quorum, only this node was examined, and the state of the others may be \
             out of date. Run this command on each of them."
                .into(),
        );
    } else if !missing.is_empty() {
        let names = listed(&missing);
        let spare = counted(fault_tolerance(status), "more manager");
        let problem = format!("no answer from {names}; the cluster can lose {spare}");
        recorder.warn(problem, "start that manager, or demote and replace it");
    } else if voters == 1 && evidence.survey.nodes.len() >= 3 {
        let problem = "the cluster has one manager, and cannot be changed while that is down";
        recorder.warn(problem.into(), ADD_MANAGERS);
    } else if voters.is_multiple_of(2) {
        let fewer = voters.saturating_sub(1);
        let problem = format!("{voters} managers tolerate no more failures than {fewer}");
        recorder.warn(problem, ADD_MANAGERS);
    }

    for member in &status.members {
        for problem in &member.problems {
            let kind = &problem.kind;
            let mut recorder = report.check(Check::Quorum, name_of(evidence, &member.node_id));
            recorder.fail(format!("the manager reports {kind}"), &problem.message);
        }
    }
}

/// Checks a node's record in the cluster state. The node's own measurements take precedence.
fn check_node_record(evidence: &Evidence, node: &SurveyedNode, report: &mut DoctorReport) {
    let name = name_of(evidence, &node.id);
    let mut recorder = report.check(Check::Nodes, name);
    if node.is_down {
        let fix = "start the machine and its daemon, and run this command there; if the machine \
                   is gone, run `swarmctl node recover NODE`, and remove the node";
        // A drained node was probably switched off on purpose, so it only gets a warning. That
        // does not hold for a witness, which is always drained.
        let severity = match node.availability.as_str() {
            "drain" if !node.is_witness => Severity::Warning,
            _ => Severity::Error,
        };
        recorder.add(severity, format!("the node is down: {}", node.message), fix);
    } else if node.is_stock_engine {
        let note = format!("Node {name} is a stock Docker Engine, which cannot be examined.");
        report.notes.push(note);
    }

    let mut impaired = evidence.status.iter().flat_map(|status| &status.impaired_nodes);
    if let Some(impaired) = impaired.find(|impaired| impaired.node_id == node.id) {
        let problem = format!("the node is impaired: {}", impaired.reason);
        let fix = "see \"A node is impaired\" in the manual; this ends after five good minutes";
        report.check(Check::Nodes, name).warn(problem, fix);
    }

    if evidence.examined.contains_key(&node.id) {
        return;
    }
    if !node.is_down && !node.network_problem.is_empty() {
        super::network::reported(name, &node.network_problem, report);
    }

    let local = evidence.examined.get(&evidence.survey.node_id);
    let now_ns = local.map_or(0, |local| local.time_ns);
    if node.certificate_expires_ns > 0 && node.certificate_expires_ns < now_ns {
        super::machine::expired(name, node.certificate_expires_ns, report);
    }
}

fn root(evidence: &Evidence, report: &mut DoctorReport) {
    let local = evidence.examined.get(&evidence.survey.node_id);
    let Some(local) = local.filter(|local| local.root_expires_ns > 0) else {
        return;
    };
    let left = Timestamp(local.root_expires_ns).since(Timestamp(local.time_ns));
    let days = left.as_secs() / DAY_SECS;
    if days < ROOT_DAYS_MIN {
        let problem = format!("the root CA expires in {}", counted(days as usize, "day"));
        let fix = "replace it before then with `swarmctl ca --rotate`";
        report.check(Check::Certificates, "").warn(problem, fix);
    }
}

fn versions(evidence: &Evidence, report: &mut DoctorReport) {
    let examined = || evidence.examined.values();
    let versions: BTreeSet<_> = examined().map(|e| e.version.as_str()).collect();
    if versions.len() > 1 {
        let versions = listed(&Vec::from_iter(versions));
        let problem = format!("the nodes run different versions of swarmd: {versions}");
        let fix = "finish the upgrade, managers first";
        report.check(Check::Nodes, "").warn(problem, fix);
    }
}
