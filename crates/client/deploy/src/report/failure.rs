//! Finds the task that explains a failed deploy, and its last output.

use std::collections::BTreeSet;
use std::time::Duration;

use docker_cli::show::rows::short;
use docker_json::lines::Assembler;
use manager_client::client::{Client, call};
use manager_client::list;
use manager_client::out::{escape, human};
use manager_client::resolve::Named;
use manager_client::wait::Target;
use tokio::time::{Instant, timeout_at};
use types::message::UNHEALTHY;
use wire::api::{self, Task, TaskState};

use super::row::cause;

/// Enough for the end of a stack trace, and few enough to leave the rest of the report in view.
const LINES_MAX: usize = 15;
const LINE_CHARS_MAX: usize = 400;
/// The node of a failed task may be the reason why it failed.
const LOG_TIMEOUT: Duration = Duration::from_secs(5);

const UNHEALTHY_REMEDY: &str = "an unhealthy task gets no traffic and is replaced; correct the \
    check, raise its `start_period`, or turn it off with `healthcheck: {disable: true}`";

const TURNED_UNHEALTHY_REMEDY: &str = "the task passed its check at first; correct the service or \
    what it depends on, or raise the check's `retries`";

const UNHEALTHY_MEMBER_REMEDY: &str = "an unhealthy member keeps running, and the others wait for \
    it; correct the member or its check, or raise its `start_period`";

/// A task that has failed, or that does not become healthy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Failure {
    /// Such as `shop_web.1 on n1 failed: exit code 3`.
    pub headline: String,
    pub has_ended: bool,
    /// Its last lines, which are safe to print. `None` if they cannot be read, or it never ran.
    pub output: Option<Vec<String>>,
    /// The command that shows all output.
    pub hint: String,
    /// What to change, if the cause shows that.
    pub remedy: Option<&'static str>,
}

impl Failure {
    /// Whether this failure is at least as informative as `other`. A task that has ended ranks
    /// higher, and then one that has output.
    pub(super) fn tells_as_much_as(&self, other: &Self) -> bool {
        let detail_rank = |failure: &Self| {
            (failure.has_ended, failure.output.iter().any(|lines| !lines.is_empty()))
        };
        detail_rank(self) >= detail_rank(other)
    }
}

fn state(task: &Task) -> TaskState {
    (task.status.as_ref()).map_or(TaskState::New, api::TaskStatus::state)
}

async fn tasks(client: &Client, service_ids: Vec<String>) -> Vec<Task> {
    // An empty filter would match all tasks.
    if service_ids.is_empty() {
        return Vec::new();
    }
    let filters = api::list_tasks_request::Filters { service_ids, ..<_>::default() };
    (list::tasks(client, &filters, true).await).unwrap_or_default()
}

/// Returns the IDs of the tasks of some services that have ended.
pub(super) async fn ended_tasks(client: &Client, service_ids: Vec<String>) -> BTreeSet<String> {
    let all = tasks(client, service_ids).await.into_iter();
    let ended = all.filter(|task| state(task) > TaskState::Running);
    ended.map(|task| task.id).collect()
}

/// Returns how well a task explains a failure. A higher rank is better.
fn rank(task: &Task, is_job: bool) -> Option<u8> {
    let has_error = task.status.as_ref().is_some_and(|s| !s.err.is_empty());
    let is_unhealthy = task.status.as_ref().is_some_and(|s| s.err.starts_with(UNHEALTHY));
    match state(task) {
        TaskState::Failed | TaskState::Rejected => Some(3),
        TaskState::Running if is_unhealthy => Some(2),
        TaskState::Complete if !is_job => Some(2),
        TaskState::Shutdown if has_error => Some(2),
        TaskState::Starting => Some(1),
        TaskState::Running if is_job => Some(1),
        _ => None,
    }
}

/// Returns the task that best explains a service's failure, or the latest of several. `ended` has
/// the tasks that had ended before the deploy, which are ignored.
pub(super) async fn find(
    client: &Client,
    service: &api::Service,
    ended: &BTreeSet<String>,
) -> Option<Failure> {
    let target = Target::of(service);
    let service_tasks = tasks(client, vec![service.id.clone()]).await;
    let candidates = service_tasks.iter().filter(|task| !ended.contains(&task.id));
    let (_, _, task) = candidates
        .filter_map(|task| {
            let reported_at = human::to_timestamp(task.status.as_ref()?.timestamp.as_ref());
            Some((rank(task, target.job)?, reported_at, task))
        })
        .max_by_key(|(rank, reported_at, _)| (*rank, *reported_at))?;

    let nodes = list::nodes(client, vec![task.node_id.clone()]).await.unwrap_or_default();
    let node = nodes.iter().find(|node| node.id == task.node_id);
    let place = node.map_or(String::new(), |node| format!(" on {}", node.name()));
    let name = if target.global || target.job {
        target.name.clone()
    } else {
        format!("{}.{}", target.name, task.slot)
    };

    let why = cause(task.status.as_ref().map_or("", |status| &status.err));
    let what = match state(task) {
        TaskState::Rejected => format!("could not start: {why}"),
        TaskState::Complete => "exited with code 0".to_owned(),
        TaskState::Starting if target.job => "is still starting".to_owned(),
        TaskState::Starting => "is not healthy yet".to_owned(),
        TaskState::Running if why.starts_with(UNHEALTHY) => format!("is unhealthy: {why}"),
        TaskState::Running => "is still running".to_owned(),
        _ => format!("failed: {why}"),
    };

    let id = short(&task.id);
    Some(Failure {
        headline: escape::line(&format!("{name}{place} {what}")),
        has_ended: state(task) > TaskState::Running,
        output: match state(task) {
            TaskState::Rejected => None,
            _ => last_lines(client, &task.id).await,
        },
        hint: format!("`swarmctl logs {id}` shows all output of this task"),
        remedy: why.starts_with(UNHEALTHY).then_some(match state(task) {
            TaskState::Starting => UNHEALTHY_MEMBER_REMEDY,
            TaskState::Running => TURNED_UNHEALTHY_REMEDY,
            _ => UNHEALTHY_REMEDY,
        }),
    })
}

async fn last_lines(client: &Client, task: &str) -> Option<Vec<String>> {
    let request = api::SubscribeLogsRequest {
        selector: Some(api::LogSelector { task_ids: vec![task.to_owned()], ..<_>::default() }),
        options: Some(api::LogSubscriptionOptions {
            // The API's encoding of a number of lines from the end.
            tail: -1 - LINES_MAX as i64,
            ..<_>::default()
        }),
    };

    let mut logs = client.logs();
    let deadline = Instant::now() + LOG_TIMEOUT;
    let reply = timeout_at(deadline, call("read the logs", logs.subscribe_logs(request))).await;
    let mut stream = reply.ok()?.ok()?;

    let mut assembler = Assembler::default();
    let mut lines = Vec::new();
    let is_complete = loop {
        match timeout_at(deadline, stream.message()).await {
            Ok(Ok(Some(batch))) => {
                let messages = batch.messages.into_iter();
                lines.extend(messages.flat_map(|message| assembler.take(message)));
                lines.drain(..lines.len().saturating_sub(LINES_MAX));
            }
            end => break matches!(end, Ok(Ok(None))),
        }
    };

    lines.extend(assembler.finish());
    lines.sort_by_key(|line| line.at);
    let shown = lines.iter().map(|line| printable(&line.data));
    (is_complete || !lines.is_empty()).then(|| shown.collect())
}

/// Turns a line of a program's output into text that cannot steer a terminal. Colors are common, so
/// they are dropped, and all other control characters are shown as escapes.
fn printable(data: &[u8]) -> String {
    let text = String::from_utf8_lossy(data);
    let mut parts = text.trim_end().split("\x1b[");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_parameter = |c: char| c.is_ascii_digit() || c == ';' || c == ':';
        match part.trim_start_matches(is_parameter).strip_prefix('m') {
            Some(rest) => plain.push_str(rest),
            None => plain.extend(["\x1b[", part]),
        }
    }
    if let Some((end, _)) = plain.char_indices().nth(LINE_CHARS_MAX) {
        plain.replace_range(end.., "…");
    }
    escape::line(&plain.replace('\t', "    "))
}

#[cfg(test)]
mod tests {
    use types::entropy::{Entropy, SeededEntropy};

    use super::*;

    #[test]
    fn a_running_task_explains_a_failure_only_if_it_is_unhealthy() {
        let rank_of = |state: TaskState, err: &str| {
            let mut status = api::TaskStatus { err: err.to_owned(), ..<_>::default() };
            status.set_state(state);
            rank(&Task { status: Some(status), ..<_>::default() }, false)
        };
        assert_eq!(rank_of(TaskState::Running, ""), None);
        assert!(rank_of(TaskState::Running, UNHEALTHY) > rank_of(TaskState::Starting, ""));
    }

    #[test]
    fn output_loses_its_colors_and_shows_other_control_characters() {
        assert_eq!(printable(b"\x1b[1;31mred\x1b[0m\tx\r"), "red    x");
        assert_eq!(
            printable(b"\x1b[2Ja\rb\x1b]0;title\x07\xff"),
            "\\u001b[2Ja\\rb\\u001b]0;title\\u0007\u{fffd}"
        );
        let long = printable("é".repeat(5_000).as_bytes());
        assert_eq!(long.chars().count(), LINE_CHARS_MAX + 1);
    }

    #[test]
    fn no_output_has_a_control_character_once_it_is_printable() {
        let pieces = ["\x1b", "[", "m", "3", ";", "\r", "\u{9b}", "\u{202e}", "\x08", "a"];
        for seed in 0..2_000 {
            let mut random = SeededEntropy::new(seed);
            let text: String =
                (0..12).map(|_| pieces[random.below(pieces.len() as u64) as usize]).collect();
            let shown = printable(text.as_bytes());
            let steers = |c: char| c.is_control() || c == '\u{202e}';
            assert!(!shown.contains(steers), "seed {seed}: {shown:?}");
        }
    }
}
