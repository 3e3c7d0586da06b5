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

/// Returns a style that has an effect only if standard error takes colors.
pub(super) fn style() -> Style {
    Style::new().for_stderr()
}

/// Returns the symbol, the name and the verb of each service, in columns of equal width.
fn heads(all: &[Status], width: usize, time: Option<Duration>) -> Vec<String> {
    let names = all.iter().map(|status| status.short.len());
    let name_width = names.max().unwrap_or_default().min((width / 3).max(1));
    let verbs = all.iter().map(|status| status.verb.len());
    let verb_width = verbs.chain(time.map(|_| VERB_WIDTH)).max();
    let verb_width = verb_width.unwrap_or_default();
    let frame = time.map(|time| (time.as_millis() / 100) as usize % SPINNER.len());
    let head = |status: &Status| {
        let (symbol, color) = match status.mark {
            Mark::Waiting => ("·", style().dim()),
            Mark::Busy => (frame.map_or("…", |at| SPINNER[at]), style().cyan()),
            Mark::Done => ("✔", style().green()),
            Mark::Undone => ("↩", style().yellow()),
            Mark::Failed => ("✘", style().red()),
        };
        let name = escape::line(&status.short);
        let name = if name.len() > name_width {
            truncate_str(&name, name_width, "…").into_owned()
        } else {
            name
        };
        let verb = format!("{:verb_width$}", status.verb);
        let (symbol, verb) = (color.apply_to(symbol), color.apply_to(verb));
        format!(" {symbol} {name:name_width$}  {verb}  ")
    };
    all.iter().map(head).collect()
}

/// Cuts a line that is wider than `width`.
fn fit(line: &str, width: usize) -> String {
    if measure_text_width(line) > width {
        truncate_str(line, width, "…").into_owned()
    } else {
        line.to_owned()
    }
}

/// Returns the live view. It never wraps or scrolls, which would leave old lines on the screen.
pub(super) fn live(
    (stack, time): (&str, Duration),
    all: &[Status],
    warnings: usize,
    (height, width): (usize, usize),
) -> Vec<String> {
    let elapsed = human::go_duration(Duration::from_secs(time.as_secs()));
    let title = format!("Deploying {}", escape::line(stack));
    let remark = match warnings {
        0 => elapsed,
        1 => format!("{elapsed}, 1 warning"),
        count => format!("{elapsed}, {count} warnings"),
    };
    let (title, remark) = (style().bold().apply_to(title), style().dim().apply_to(remark));
    let mut rows: Vec<_> = all.iter().zip(heads(all, width, Some(time))).collect();
    let room = height.saturating_sub(3).max(1);
    let hidden = rows.len().saturating_sub(room);
    if hidden > 0 {
        rows.sort_by_key(|(status, _)| (status.mark == Mark::Done, status.mark == Mark::Waiting));
        rows.truncate(room);
    }
    let rows = rows.into_iter().map(|(status, head)| {
        let activity = match status.activity.as_str() {
            "" => String::new(),
            text => format!(", {}", escape::line(text)),
        };
        let detail = escape::line(&status.detail);
        format!("{head}{detail}{}", style().dim().apply_to(activity))
    });
    let more = (hidden > 0).then(|| format!("   and {hidden} more"));
    let lines = std::iter::once(format!("{title} {remark}")).chain(rows);
    lines.chain(more).map(|line| fit(&line, width)).collect()
}

/// Returns the lines that stay on a terminal after a deploy.
pub(super) fn settled(all: &[Status], width: usize) -> Vec<String> {
    let rows = all.iter().zip(heads(all, width, None));
    rows.flat_map(|(status, head)| wrap(&head, &escape::line(&status.detail), width)).collect()
}

/// Returns the line of a service for a log, or `None` if there is nothing to say yet.
pub(super) fn logged(status: &Status) -> Option<String> {
    let Status { name, detail, .. } = status;
    let text = match (status.mark, status.verb, detail.is_empty()) {
        (_, "waiting", true) => return None,
        (_, "waiting", false) => format!("waiting {detail}"),
        (_, "canary", _) => detail.clone(),
        (Mark::Done, _, true) => "converged".to_owned(),
        (Mark::Done, _, false) => format!("converged, {detail}"),
        (_, verb, true) => verb.to_owned(),
        (_, verb, false) => format!("{verb}, {detail}"),
    };
    Some(escape::line(&format!("{name}: {text}")))
}

/// Puts a text behind a head, and wraps it between words. A command in backquotes is never split,
/// so that it can be copied.
pub(super) fn wrap(head: &str, text: &str, width: usize) -> Vec<String> {
    let used = measure_text_width(head);
    let indent = if used + COLUMN_MIN <= width { used } else { 4 };
    let mut is_quoted = false;
    let words = text.split(|c| {
        is_quoted ^= c == '`';
        c == ' ' && !is_quoted
    });
    let (mut lines, mut line, mut is_fresh) = (Vec::new(), head.to_owned(), true);
    for word in words {
        let needed = measure_text_width(&line) + usize::from(!is_fresh) + measure_text_width(word);
        if needed > width && (!is_fresh || measure_text_width(&line) > indent) {
            lines.push(line.trim_end().to_owned());
            (line, is_fresh) = (" ".repeat(indent), true);
        }
        line.extend([if is_fresh { "" } else { " " }, word]);
        is_fresh = false;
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
            let lines = live(("shop", Duration::ZERO), &all, 2, (height, width));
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
