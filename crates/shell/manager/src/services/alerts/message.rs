//! The forms in which people and programs read a report.

use std::collections::BTreeMap;

use cluster_state::State;
use monitoring::context::Context;
use monitoring::notifier::Report;
use monitoring::problems;
use serde_json::{Value, json};
use types::NodeId;
use wire::swarm::v1::Problem;

/// The length limit of the text for chat services. Discord allows 2,000 characters.
const CHAT_CHARS_MAX: usize = 1_900;

/// Only this many problems have details in a chat, which leaves room for the other headlines.
const CHAT_DETAILS_MAX: usize = 3;

/// A report, and who sends it.
pub(super) struct Message<'a> {
    report: &'a Report,
    cluster: Option<String>,
    manager: String,
    /// The contexts of the open problems, by key.
    contexts: BTreeMap<String, Context>,
}

impl<'a> Message<'a> {
    pub(super) fn new(state: &State, manager: NodeId, report: &'a Report) -> Self {
        let cluster = state.cluster().map(|cluster| cluster.id.to_string());
        let context = |problem: &Problem| (problems::key(problem), Context::of(state, problem));
        let contexts = report.open.iter().map(context).collect();
        Self { report, cluster, manager: state.node_name(manager), contexts }
    }

    fn context(&self, problem: &Problem) -> Context {
        self.contexts.get(&problems::key(problem)).cloned().unwrap_or_default()
    }

    /// Returns the lines that follow the headline of a problem.
    fn details(&self, problem: &Problem) -> impl Iterator<Item = String> + use<> {
        let Context { cause, release, link } = self.context(problem);
        let details = [("cause", cause), ("release", release), ("link", link)];
        details
            .into_iter()
            .filter_map(|(label, text)| Some(format!("{label}: {}", one_line(&text?))))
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
        self.report.resolved_messages().map(|message| format!("Resolved: {}", one_line(&message)))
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
        let with_hint = |problem: &Problem| {
            let mut lines = vec![headline(problem)];
            lines.extend(self.details(problem));
            if !problem.hint.is_empty() {
                lines.push(format!("hint: {}", one_line(&problem.hint)));
            }
            lines.join("\n")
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
        let mut lines = Vec::new();
        for (at, problem) in self.new_problems().enumerate() {
            lines.push(headline(problem));
            if at < CHAT_DETAILS_MAX {
                lines.extend(self.details(problem));
            }
        }
        lines.extend(self.resolutions());

        text.extend(lines.iter().map(|line| format!("\n{}", escape_markup(line))));
        text.chars().take(CHAT_CHARS_MAX).collect()
    }

    pub(super) fn json(&self) -> Value {
        let to_json = |problem: &Problem| {
            let Context { cause, release, link } = self.context(problem);
            json!({
                "key": problems::key(problem),
                "kind": problem.kind,
                "severity": if problem.critical { "critical" } else { "warning" },
                "object_kind": problem.object_kind,
                "object_name": problem.object_name,
                "message": problem.message,
                "hint": problem.hint,
                "cause": cause,
                "release": release,
                "link": link,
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
    fn every_form_has_the_cause_the_release_and_the_link() {
        let report = Report::of_all(vec![Problem::default()]);
        let mut message = Message::new(&State::default(), NodeId::MIN, &report);
        let link = "https://console.test/service?id=shop_web";
        let context = Context {
            cause: Some("a task ran out of memory".to_owned()),
            release: Some("7 of stack shop".to_owned()),
            link: Some(link.to_owned()),
        };
        message.contexts.insert(problems::key(&report.open[0]), context);

        let lines =
            format!("cause: a task ran out of memory\nrelease: 7 of stack shop\nlink: {link}");
        assert!(message.plain_text().contains(&lines));
        assert!(message.chat_text().contains(&lines));
        assert_eq!(message.json()["problems"][0]["link"], link);
    }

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
