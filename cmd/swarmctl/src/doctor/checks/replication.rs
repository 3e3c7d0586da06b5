//! Checks whether nodes can replicate volumes.

use std::collections::BTreeMap;

use types::Refusal;

use super::{listed, name_of};
use crate::doctor::collect::Evidence;
use crate::doctor::report::{Check, DoctorReport};

/// Replication is optional, so an obstacle is an error only on a node that has a copy.
pub(super) fn evaluate(evidence: &Evidence, report: &mut DoctorReport) {
    let mut nodes_by_obstacle = BTreeMap::<_, Vec<_>>::new();
    let is_witness =
        |id: &str| evidence.survey.nodes.iter().any(|node| node.id == id && node.is_witness);
    for (id, node) in evidence.examined.iter().filter(|(id, _)| !is_witness(id)) {
        let facts = node.replication.as_ref();
        let Some(facts) = facts.filter(|facts| !facts.unsupported.is_empty()) else {
            continue;
        };
        let name = name_of(evidence, id);
        let why = facts.unsupported.as_str();
        if facts.copies == 0 {
            nodes_by_obstacle.entry(why).or_default().push(name);
            continue;
        }

        let Refusal { cause, hint } = Refusal::from_message(why);
        let fix = if hint.is_empty() { "correct that, or drain the node" } else { hint.as_str() };
        let problem = format!("the node has a copy of a replicated volume, but {cause}");
        report.check(Check::Disks, name).fail(problem, fix);
    }

    for (why, mut names) in nodes_by_obstacle {
        names.sort_unstable();
        let names = listed(&names);
        let why = why.replace("\nhint: ", "; ");
        let note = format!("Volumes cannot be replicated on {names}: {why}.");
        report.notes.push(note);
    }
}
