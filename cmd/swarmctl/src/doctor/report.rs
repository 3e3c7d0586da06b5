//! Findings, and how they are printed.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::out::escape;

/// A group of checks. The report lists the groups in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Check {
    Daemon,
    Quorum,
    Nodes,
    Ports,
    Mtu,
    Network,
    Clocks,
    Certificates,
    Disks,
    Engines,
}

impl Check {
    const ALL: [Self; 10] = [
        Self::Daemon,
        Self::Quorum,
        Self::Nodes,
        Self::Ports,
        Self::Mtu,
        Self::Network,
        Self::Clocks,
        Self::Certificates,
        Self::Disks,
        Self::Engines,
    ];

    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Severity {
    /// Works now, but is likely to cause a failure.
    Warning,
    /// Something does not work.
    Error,
}

impl Severity {
    fn name(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Finding {
    pub(super) check: Check,
    pub(super) severity: Severity,
    /// The node's name, or an empty string if the finding concerns the whole cluster.
    pub(super) node: String,
    pub(super) problem: String,
    pub(super) fix: String,
}

#[derive(Debug, Default)]
pub(super) struct DoctorReport {
    /// The checks that had input. The others are shown as skipped, not as passed.
    pub(super) ran: BTreeSet<Check>,
    pub(super) findings: Vec<Finding>,
    /// Names of the nodes that were examined.
    pub(super) examined: Vec<String>,
    /// What was left out, and why.
    pub(super) notes: Vec<String>,
}

/// Adds the findings of one check about one node.
pub(super) struct Recorder<'a> {
    findings: &'a mut Vec<Finding>,
    check: Check,
    node: &'a str,
}

impl Recorder<'_> {
    pub(super) fn add(&mut self, severity: Severity, problem: String, fix: &str) {
        self.findings.push(Finding {
            check: self.check,
            severity,
            node: self.node.to_owned(),
            problem,
            fix: fix.to_owned(),
        });
    }

    pub(super) fn warn(&mut self, problem: String, fix: &str) {
        self.add(Severity::Warning, problem, fix);
    }

    pub(super) fn fail(&mut self, problem: String, fix: &str) {
        self.add(Severity::Error, problem, fix);
    }
}

impl DoctorReport {
    /// Marks a check as run, and returns a recorder for its findings about `node`. An empty `node`
    /// means the whole cluster.
    pub(super) fn check<'a>(&'a mut self, check: Check, node: &'a str) -> Recorder<'a> {
        self.ran.insert(check);
        Recorder { findings: &mut self.findings, check, node }
    }

    pub(super) fn passes(&self, is_strict: bool) -> bool {
        let is_tolerated = |f: &Finding| !is_strict && f.severity == Severity::Warning;
        self.findings.iter().all(is_tolerated)
    }

    fn of(&self, check: Check) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(move |f| f.check == check)
    }

    fn outcome(&self, check: Check) -> &'static str {
        match self.of(check).map(|finding| finding.severity).max() {
            Some(severity) => severity.name(),
            None if self.ran.contains(&check) => "ok",
            None => "skipped",
        }
    }

    fn count(&self, severity: Severity) -> usize {
        let all = self.findings.iter();
        all.filter(|finding| finding.severity == severity).count()
    }
}

/// Formats a count with its noun, such as "1 node" or "2 nodes".
pub(super) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

pub(super) fn text(report: &DoctorReport) -> String {
    let mut lines = Vec::new();
    for check in Check::ALL {
        lines.push(format!("{:<14}{}", check.name(), report.outcome(check)));
        for finding in report.of(check) {
            let colon = if finding.node.is_empty() { "" } else { ": " };
            let severity = finding.severity.name();
            let node = &finding.node;
            lines.push(format!("  {severity}: {node}{colon}{}", finding.problem));
            lines.push(format!("  hint: {}", finding.fix));
        }
    }

    lines.push(String::new());
    lines.push(format!(
        "Examined {}: {}, {}.",
        counted(report.examined.len(), "node"),
        counted(report.count(Severity::Error), "error"),
        counted(report.count(Severity::Warning), "warning"),
    ));
    lines.extend(report.notes.iter().cloned());

    // Escape the text, because much of it comes from nodes.
    lines.iter().map(|line| format!("{}\n", escape::line(line))).collect()
}

pub(super) fn value(report: &DoctorReport) -> Value {
    let outcome = |check: &Check| (check.name(), report.outcome(*check));
    let finding = |finding: &Finding| {
        json!({
            "Check": finding.check.name(), "Severity": finding.severity.name(),
            "Node": finding.node, "Problem": finding.problem, "Fix": finding.fix,
        })
    };
    json!({
        "Checks": Check::ALL.iter().map(outcome).collect::<Value>(),
        "Findings": report.findings.iter().map(finding).collect::<Value>(),
        "Examined": report.examined,
        "Notes": report.notes,
    })
}
