//! Evaluates measurements and produces findings. No I/O.

mod cluster;
mod git;
mod machine;
mod mtu;
mod network;
mod replication;
#[cfg(test)]
mod tests;

use super::collect::Evidence;
use super::report::{Check, DoctorReport};

pub(super) fn evaluate(evidence: &Evidence) -> DoctorReport {
    let mut report = DoctorReport::default();
    let mut daemon = report.check(Check::Daemon, "");
    if let Some(why) = &evidence.daemon_error {
        let fix = if evidence.is_denied {
            "run this command on a node or over SSH; users cannot run it over https://"
        } else {
            "start, unlock or upgrade the daemon; its log says why it stopped \
                 (`journalctl -u swarmd`)"
        };
        daemon.fail(why.clone(), fix);
        return report;
    }

    cluster::evaluate(evidence, &mut report);
    network::evaluate_cluster(evidence, &mut report);
    for (id, examination) in &evidence.examined {
        let name = name_of(evidence, id);
        machine::evaluate(evidence, id, examination, &mut report);
        network::evaluate(evidence, name, examination, &mut report);
        mtu::evaluate(evidence, id, examination, &mut report);
        report.examined.push(name.to_owned());
    }
    replication::evaluate(evidence, &mut report);
    git::evaluate(evidence, &mut report);

    report.examined.sort();
    let findings = &mut report.findings;
    findings.sort_by(|a, b| (a.check, &a.node).cmp(&(b.check, &b.node)));
    report
}

/// The host name of a node, or else its ID.
fn name_of<'a>(evidence: &'a Evidence, id: &'a str) -> &'a str {
    let surveyed = evidence.survey.nodes.iter().find(|node| node.id == id);
    let examined = evidence.examined.get(id).map(|e| e.hostname.as_str());
    let names = [surveyed.map(|node| node.hostname.as_str()), examined];
    let name = names.into_iter().flatten().find(|name| !name.is_empty());
    name.unwrap_or(id)
}

/// Joins the first few names for a message.
fn listed(names: &[&str]) -> String {
    const NAMED_MAX: usize = 5;
    match names.split_at_checked(NAMED_MAX) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}
