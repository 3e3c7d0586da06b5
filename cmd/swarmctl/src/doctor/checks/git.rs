//! Checks that every manager could serve the Git sources, before it leads.

use super::name_of;
use crate::doctor::collect::Evidence;
use crate::doctor::report::{Check, DoctorReport};

/// Only encrypted files need these.
const FOR_ENCRYPTED_FILES: [&str; 2] = ["sops", "age-keygen"];

pub(super) fn evaluate(evidence: &Evidence, report: &mut DoctorReport) {
    let needed = &evidence.survey.git_programs;
    for member in evidence.status.iter().flat_map(|status| &status.members) {
        let id = &member.node_id;
        let is_witness = evidence.survey.nodes.iter().any(|node| node.id == *id && node.is_witness);
        let Some(examination) = evidence.examined.get(id).filter(|_| !is_witness) else {
            continue;
        };

        let missing = examination.missing_git_programs.iter().filter(|name| needed.contains(name));
        let missing: Vec<_> = missing.map(String::as_str).collect();
        if missing.is_empty() {
            continue;
        }

        let problem = format!("this manager lacks {}, which Git sources need", missing.join(", "));
        let fix = "install the packages git, openssh-client and age, and sops from the release \
                   archive";
        let mut check = report.check(Check::Daemon, name_of(evidence, id));
        if missing.iter().all(|name| FOR_ENCRYPTED_FILES.contains(name)) {
            check.warn(format!("{problem} for encrypted files"), fix);
        } else {
            check.fail(problem, fix);
        }
    }
}
