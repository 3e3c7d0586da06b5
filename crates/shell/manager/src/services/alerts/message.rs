//! The forms in which people and programs read a report.

use cluster_state::State;
use monitoring::notifier::Report;
use monitoring::problems;
use serde_json::{Value, json};
use types::NodeId;
use wire::swarm::v1::Problem;

/// The length limit of the text for chat services. Discord allows 2,000 characters.
const CHAT_CHARS_MAX: usize = 1_900;

/// A report, and who sends it.
pub(super) struct Message<'a> {
    report: &'a Report,
    cluster: Option<String>,
    manager: String,
}

impl<'a> Message<'a> {
    pub(super) fn new(state: &State, manager: NodeId, report: &'a Report) -> Self {
        let cluster = state.cluster().map(|cluster| cluster.id.to_string());
        Self { report, cluster, manager: state.node_name(manager) }
    }

    fn new_problems(&self) -> impl Iterator<Item = &Problem> {
        self.report.open.iter().filter(|problem| self.report.is_new(problem))
    }

    pub(super) fn is_critical(&self) -> bool {
        self.new_problems().any(|problem| problem.critical)
    }

    /// Returns a line in ASCII that counts the problems.
    pub(super) fn title(&self) -> String {
        format!("swarmd: {} open problem(s)", self.report.after.len())
    }

    /// Returns one line for each problem that has begun or ended, the most urgent first.
    fn changes(&self) -> impl Iterator<Item = String> {
        self.new_problems().map(headline).chain(self.resolutions())
    }

    fn resolutions(&self) -> impl Iterator<Item = String> {
        self.report.resolved().map(|key| format!("Resolved: {}", one_line(key)))
    }

    pub(super) fn subject(&self) -> String {
        let mut changes = self.changes();
        let Some(first) = changes.next() else { return self.title() };
        match changes.count() {
            0 => format!("swarmd: {first:.150}"),
            more => format!("swarmd: {first:.150} (and {more} more)"),
        }
    }

    /// Returns the whole report with its hints, for receivers that interpret no markup.
    pub(super) fn plain_text(&self) -> String {
        let with_hint = |problem: &Problem| match problem.hint.as_str() {
            "" => headline(problem),
            hint => format!("{}\nhint: {}", headline(problem), one_line(hint)),
        };
        let mut paragraphs: Vec<_> = self.new_problems().map(with_hint).collect();
        paragraphs.extend(self.resolutions());

        let known = self.report.open.iter().filter(|problem| !self.report.is_new(problem));
        paragraphs
            .extend(known.map(|problem| format!("Still open: {}", one_line(&problem.message))));
        if self.report.after.is_empty() {
            paragraphs.push("The cluster has no open problems.".to_owned());
        }

        let cluster = self.cluster.as_deref().unwrap_or_default();
        paragraphs
            .push(format!("Sent by manager {} of cluster {cluster}.", one_line(&self.manager)));
        paragraphs.join("\n\n")
    }

    pub(super) fn chat_text(&self) -> String {
        let mut text = self.title();
        text.extend(self.changes().map(|line| format!("\n{}", escape_markup(&line))));
        text.chars().take(CHAT_CHARS_MAX).collect()
    }

    pub(super) fn json(&self) -> Value {
        let to_json = |problem: &Problem| {
            json!({
                "key": problems::key(problem),
                "kind": problem.kind,
                "severity": if problem.critical { "critical" } else { "warning" },
                "object_kind": problem.object_kind,
                "object_name": problem.object_name,
                "message": problem.message,
                "hint": problem.hint,
                "new": self.report.is_new(problem),
            })
        };

        let text = self.chat_text();
        json!({
            "cluster": self.cluster,
            "manager": self.manager,
            "text": text,
            // Slack reads `text`, and Discord reads `content`.
            "content": text,
            "problems": self.report.open.iter().map(to_json).collect::<Vec<_>>(),
            "resolved": self.report.resolved().collect::<Vec<_>>(),
        })
    }
}

fn headline(problem: &Problem) -> String {
    let severity = if problem.critical { "CRITICAL" } else { "Warning" };
    format!("{severity}: {}", one_line(&problem.message))
}

pub(super) fn one_line(text: &str) -> String {
    text.replace(types::text::is_control, " ")
}

/// Neutralizes markup and mentions, which chat services would interpret in user-chosen names.
fn escape_markup(text: &str) -> String {
    let plain = |c| match c {
        '<' | '[' => '(',
        '>' | ']' => ')',
        '@' | '`' | '*' | '&' => '_',
        c if char::is_control(c) => ' ',
        c => c,
    };
    text.chars().map(plain).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_add_no_lines_headers_or_mentions() {
        let message = "node <!channel>\r\nBcc: a@b is down".to_owned();
        let report = Report::of_all(vec![Problem { message, ..Problem::default() }]);
        let message = Message::new(&State::default(), NodeId::MIN, &report);

        assert_eq!(message.subject(), "swarmd: Warning: node <!channel>  Bcc: a@b is down");
        assert!(message.plain_text().starts_with("Warning: node <!channel>  Bcc"));
        assert!(message.chat_text().ends_with("\nWarning: node (!channel)  Bcc: a_b is down"));
    }
}
