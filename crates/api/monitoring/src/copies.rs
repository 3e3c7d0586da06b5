//! The problems of drills, and the silence of previews.

use cluster_state::State;
use types::copies::Verdict;
use wire::swarm::v1::Problem;

use super::problem::problem;

/// Returns whether a problem concerns only a preview or the copy of a drill. It wakes nobody.
pub(super) fn is_of_copy(state: &State, problem: &Problem) -> bool {
    !["node", "user", "webhook", "cluster", "dns"].contains(&problem.object_kind.as_str())
        && stack_copies::is_about_copy(state, &problem.object_name)
}

/// Returns a problem for each project whose last drill has not passed.
pub(super) fn problems(state: &State) -> Vec<Problem> {
    let mut problems = Vec::new();
    for drill in stack_copies::drills(state) {
        let project = drill.project.as_str();
        let (kind, what, why) = if !drill.failure.is_empty() {
            ("drill-failed", "has failed", &drill.failure)
        } else if drill.verdict == Verdict::Skipped.name() {
            ("drill-skipped", "was skipped", &drill.message)
        } else {
            continue;
        };

        let mut text = format!("the drill of project {project} {what}: {why}");
        if !why.contains("\nhint: ") {
            text += "\nhint: fix the cause, and run the drill again";
        }
        problems.push(problem(kind, false, ("stack", project), &text));
    }
    problems
}
