//! Lays out the lines of a report for a terminal of some size, or for a log. No I/O.

use std::time::Duration;

use console::{Style, measure_text_width, truncate_str};
use manager_client::out::{escape, human};

use super::row::{Mark, Status};

const SPINNER: [&str; 10] = ["⠋", "⠙", "⠹", "⠸", "⠼", "⠴", "⠦", "⠧", "⠇", "⠏"];
/// The width of the verb's column while verbs change, so that the columns stay in place.
const VERB_WIDTH: usize = "verifying".len();
/// The narrowest column that is worth wrapping text into.
const COLUMN_MIN: usize = 20;

/// The size of a terminal, in characters.
#[derive(Debug, Clone, Copy)]
pub(super) struct Size {
    pub height: usize,
    pub width: usize,
}

/// Returns a style that has an effect only if standard error takes colors.
pub(super) fn style() -> Style {
    Style::new().for_stderr()
}

/// Returns the symbol, the name and the verb of each service, in columns of equal width. Only the
/// live view has a `time`, which turns the spinner.
fn leading_columns(statuses: &[Status], width: usize, time: Option<Duration>) -> Vec<String> {
    let longest_name = statuses.iter().map(|status| status.short.len()).max().unwrap_or_default();
    let longest_verb = statuses.iter().map(|status| status.verb.len()).max().unwrap_or_default();
    let name_width = longest_name.min((width / 3).max(1));
    let verb_width = if time.is_some() { longest_verb.max(VERB_WIDTH) } else { longest_verb };
    let frame = time.map(|time| (time.as_millis() / 100) as usize % SPINNER.len());

    let head = |status: &Status| {
        let (symbol, color) = match status.mark {
            Mark::Waiting => ("·", style().dim()),
            Mark::Busy => (frame.map_or("…", |frame| SPINNER[frame]), style().cyan()),
            Mark::Done => ("✔", style().green()),
            Mark::Undone => ("↩", style().yellow()),
            Mark::Failed => ("✘", style().red()),
        };

        let mut name = escape::line(&status.short);
        if name.len() > name_width {
            name = truncate_str(&name, name_width, "…").into_owned();
        }

        let symbol = color.apply_to(symbol);
        let verb = color.apply_to(format!("{:verb_width$}", status.verb));
        format!(" {symbol} {name:name_width$}  {verb}  ")
    };

    statuses.iter().map(head).collect()
}

/// Cuts a line that is wider than `width`.
fn truncate(line: &str, width: usize) -> String {
    if measure_text_width(line) > width {
        truncate_str(line, width, "…").into_owned()
    } else {
        line.to_owned()
    }
}

/// Returns the live view. It never wraps or scrolls, which would leave old lines on the screen.
pub(super) fn live(
    stack: &str,
    time: Duration,
    statuses: &[Status],
    warnings: usize,
    size: Size,
) -> Vec<String> {
    let mut rows: Vec<_> =
        statuses.iter().zip(leading_columns(statuses, size.width, Some(time))).collect();

    // Leave one line each for the title, the count of hidden services and the cursor.
    let room = size.height.saturating_sub(3).max(1);
    let hidden = rows.len().saturating_sub(room);
    if hidden > 0 {
        rows.sort_by_key(|(status, _)| (status.mark == Mark::Done, status.mark == Mark::Waiting));
        rows.truncate(room);
    }

    let mut lines = vec![title_line(stack, time, warnings)];
    lines.extend(rows.iter().map(|(status, head)| live_line(status, head)));
    if hidden > 0 {
        lines.push(format!("   and {hidden} more"));
    }

    lines.iter().map(|line| truncate(line, size.width)).collect()
}

fn title_line(stack: &str, time: Duration, warnings: usize) -> String {
    let elapsed = human::go_duration(Duration::from_secs(time.as_secs()));
    let title = format!("Deploying {}", escape::line(stack));
    let remark = match warnings {
        0 => elapsed,
        1 => format!("{elapsed}, 1 warning"),
        count => format!("{elapsed}, {count} warnings"),
    };
    format!("{} {}", style().bold().apply_to(title), style().dim().apply_to(remark))
}

fn live_line(status: &Status, head: &str) -> String {
    let activity = match status.activity.as_str() {
        "" => String::new(),
        text => format!(", {}", escape::line(text)),
    };
    let detail = escape::line(&status.detail);
    format!("{head}{detail}{}", style().dim().apply_to(activity))
}

/// Returns the lines that stay on a terminal after a deploy.
pub(super) fn settled(statuses: &[Status], width: usize) -> Vec<String> {
    let rows = statuses.iter().zip(leading_columns(statuses, width, None));
    rows.flat_map(|(status, head)| wrap(&head, &escape::line(&status.detail), width)).collect()
}

/// Returns the line of a service for a log, or `None` if there is nothing to say yet.
pub(super) fn logged(status: &Status) -> Option<String> {
    let Status { name, detail, .. } = status;
    let text = match status.verb {
        "waiting" if detail.is_empty() => return None,
        "waiting" => format!("waiting {detail}"),
        "canary" => detail.clone(),
        verb => {
            let verb = if status.mark == Mark::Done { "converged" } else { verb };
            if detail.is_empty() { verb.to_owned() } else { format!("{verb}, {detail}") }
        }
    };
    Some(escape::line(&format!("{name}: {text}")))
}

/// Puts a text behind a head, and wraps it between words. A command in backquotes is never split,
/// so that it can be copied.
pub(super) fn wrap(head: &str, text: &str, width: usize) -> Vec<String> {
    let head_width = measure_text_width(head);
    let indent = if head_width + COLUMN_MIN <= width { head_width } else { 4 };

    let mut is_quoted = false;
    let words = text.split(|c| {
        is_quoted ^= c == '`';
        c == ' ' && !is_quoted
    });

    let mut lines = Vec::new();
    let mut line = head.to_owned();
    let mut is_first_word = true;
    for word in words {
        let line_width = measure_text_width(&line);
        let separator = if is_first_word { "" } else { " " };
        let overflows = line_width + separator.len() + measure_text_width(word) > width;
        let break_gains_room = !is_first_word || line_width > indent;

        if overflows && break_gains_room {
            lines.push(line.trim_end().to_owned());
            line = " ".repeat(indent);
        } else {
            line.push_str(separator);
        }
        line.push_str(word);
        is_first_word = false;
    }

    lines.push(line.trim_end().to_owned());
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(short: &str, mark: Mark, verb: &'static str, detail: &str) -> Status {
        Status {
            name: format!("shop_{short}"),
            short: short.into(),
            mark,
            verb,
            detail: detail.into(),
            activity: String::new(),
        }
    }

    fn plain(lines: &[String]) -> Vec<String> {
        let lines = lines.iter();
        lines.map(|l| console::strip_ansi_codes(l).into()).collect()
    }

    #[test]
    fn the_live_view_fits_every_terminal_and_shows_what_is_unfinished() {
        let done = |at| status(&format!("s{at}"), Mark::Done, "created", "1/1 running");
        let mut all: Vec<_> = (0..40).map(done).collect();
        let long = "0/2 running, 日本語 \x1b[2J".repeat(9);
        all.push(status(&"w".repeat(60), Mark::Busy, "starting", &long));
        for (height, width) in [(24, 80), (50, 200), (5, 30), (4, 1), (24, 12)] {
            let lines = live("shop", Duration::ZERO, &all, 2, Size { height, width });
            assert!(lines.len() < height, "{lines:?}");
            let fits = |line: &String| measure_text_width(line) <= width;
            assert!(lines.iter().all(fits), "{lines:?}");
            assert!(!lines.concat().contains("\x1b[2J"));
            assert!(width < 30 || lines.concat().contains("starting"));
        }
    }

    #[test]
    fn the_settled_view_wraps_and_keeps_commands_whole() {
        let all = [
            status("db", Mark::Done, "unchanged", "1/1 running"),
            status("web", Mark::Failed, "failed", "see `x y z w v u t s r q p` now"),
        ];
        let expected = [
            " ✔ db   unchanged  1/1 running",
            " ✘ web  failed     see",
            "                   `x y z w v u t s r q p`",
            "                   now",
        ];
        assert_eq!(plain(&settled(&all, 42)), expected);
    }
}
