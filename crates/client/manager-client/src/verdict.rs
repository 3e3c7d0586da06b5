//! Whether a project survives the loss of any one machine, in the words that all commands use.

use serde_json::{Value, json};
use wire::swarm::v1::{SurvivalObstacle, WhatIfResponse};

use crate::out::escape;

/// The leader's verdict on a project, or on the whole cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdict {
    /// The name of the project; empty for the cluster.
    pub project: String,
    /// What prevents it.
    pub obstacles: Vec<SurvivalObstacle>,
    /// The number of obstacles that the list leaves out.
    pub obstacles_omitted: u32,
    /// The number of nodes that the leader has not examined.
    pub nodes_omitted: u32,
}

impl Verdict {
    /// Reads the verdict of a prediction. That for a single node, a preview or a drill has none.
    pub fn of(project: &str, answer: &WhatIfResponse) -> Option<Self> {
        let verdict = answer.verdict.as_ref()?;
        Some(Self {
            project: project.to_owned(),
            obstacles: verdict.obstacles.clone(),
            obstacles_omitted: verdict.obstacles_omitted,
            nodes_omitted: answer.nodes_omitted,
        })
    }

    /// Returns `None` if only the nodes that were not examined could be an obstacle.
    pub fn survives(&self) -> Option<bool> {
        if !self.obstacles.is_empty() {
            return Some(false);
        }
        (self.nodes_omitted == 0).then_some(true)
    }

    /// Returns the obstacles for `--format`.
    pub fn obstacles_value(&self) -> Value {
        let obstacles = self.obstacles.iter();
        obstacles.map(|one| json!({"Problem": one.problem, "Remedy": one.remedy})).collect()
    }

    /// Returns one sentence without its final period.
    pub fn headline(&self) -> String {
        let subject = if self.project.is_empty() { "The cluster" } else { &self.project };
        match self.survives() {
            Some(true) => format!("{subject} survives the loss of any one machine"),
            Some(false) => format!("{subject} would not survive the loss of a machine"),
            None => format!(
                "{subject} may not survive the loss of a machine: {} nodes were not examined",
                self.nodes_omitted
            ),
        }
    }

    /// Returns the headline, and each obstacle with its remedy. The lines are safe for a terminal.
    pub fn lines(&self) -> Vec<String> {
        let end = if self.obstacles.is_empty() { '.' } else { ':' };
        let mut lines = vec![format!("{}{end}", self.headline())];

        for SurvivalObstacle { problem, remedy, .. } in &self.obstacles {
            lines.push(format!("  - {problem}"));
            if !remedy.is_empty() {
                lines.push(format!("    hint: {remedy}"));
            }
        }
        if self.obstacles_omitted > 0 {
            lines.push(format!("  - and {} more", self.obstacles_omitted));
        }
        lines.iter().map(|line| escape::line(line)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn survival_is_claimed_only_if_every_node_was_examined() {
        let mut verdict = Verdict { project: "shop".to_owned(), ..Verdict::default() };
        assert_eq!(verdict.lines(), ["shop survives the loss of any one machine."]);

        verdict.nodes_omitted = 2;
        assert_eq!(verdict.survives(), None);
        assert!(verdict.lines()[0].ends_with("2 nodes were not examined."));

        let problem = "if n\x1b[2J fails, it stops".to_owned();
        verdict.obstacles.push(SurvivalObstacle {
            problem,
            remedy: "act".into(),
            ..<_>::default()
        });
        let lines = verdict.lines();
        assert_eq!((verdict.survives(), lines[2].as_str()), (Some(false), "    hint: act"));
        assert!(lines[1].starts_with("  - if n") && !lines[1].contains('\x1b'));
    }
}
