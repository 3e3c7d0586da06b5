//! Writes a report to standard error: live on a terminal, and line by line elsewhere.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use console::{Term, measure_text_width};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use manager_client::error::Result;
use manager_client::out::overlay::Overlay;
use manager_client::out::{write_err, write_out};

use super::failure::Failure;
use super::layout::{self, style};
use super::row::{Mark, Status};
use super::summary::Address;

const WARNING: &str = "warning: ";
const HINT: &str = "hint: ";
/// How the line about the loss of a node begins. It is the last that a deploy prints.
const WORST_CASE: &str = "Worst case";

struct Warning {
    /// The line as it was noted, and its hints.
    lines: Vec<String>,
    is_printed: bool,
}

#[derive(Default)]
struct State {
    warnings: Vec<Warning>,
    /// Whether the last note was part of a warning, so that a hint belongs to it.
    is_in_warning: bool,
    /// Whether warnings wait for the end of the report.
    holds: bool,
    /// The services whose progress is shown, from when that begins until it ends.
    services: Option<BTreeSet<String>>,
    /// Whether any progress was shown.
    was_open: bool,
    /// The live view.
    area: Option<ProgressBar>,
    /// The lines that each service has had, without a terminal.
    logged: BTreeMap<String, Vec<String>>,
}

impl State {
    /// Writes above the live view.
    fn above<T>(&self, write: impl FnOnce() -> T) -> T {
        match &self.area {
            Some(area) => area.suspend(write),
            None => write(),
        }
    }

    fn print_held(&mut self) {
        for warning in self.warnings.iter_mut().filter(|one| !one.is_printed) {
            warning.lines.iter().for_each(|line| write_err(line));
            warning.is_printed = true;
        }
    }

    fn log(&mut self, all: &[Status]) {
        for status in all {
            let Some(line) = layout::logged(status) else {
                continue;
            };
            let earlier = self.logged.entry(status.name.clone()).or_default();
            // A task that keeps failing would repeat the same two lines.
            let is_repeated = match status.mark {
                Mark::Busy => earlier.contains(&line),
                _ => earlier.last() == Some(&line),
            };
            if !is_repeated {
                write_err(&line);
                earlier.push(line);
            }
        }
    }
}

pub(super) struct Screen {
    /// Whether standard error is a terminal that can redraw lines.
    is_live: bool,
    state: Mutex<State>,
}

impl Screen {
    pub(super) fn new(is_quiet: bool) -> Self {
        let is_live = !ProgressDrawTarget::stderr().is_hidden();
        let state = State { holds: is_live && !is_quiet, ..State::default() };
        Self { is_live, state: Mutex::new(state) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the height and the width. Lines for a log are never wrapped.
    fn size(&self) -> (usize, usize) {
        let (height, width) = Term::stderr().size();
        if self.is_live { (height.into(), width.into()) } else { (usize::MAX, usize::MAX) }
    }

    /// Prints the warnings that are held back, and later ones at once.
    pub(super) fn stop_holding(&self) {
        let mut state = self.state();
        state.holds = false;
        state.print_held();
    }

    /// Begins to show the progress of services.
    pub(super) fn open(&self, services: BTreeSet<String>) {
        let mut state = self.state();
        (state.services, state.was_open) = (Some(services), true);
        state.area = self.is_live.then(|| {
            let plain = ProgressStyle::with_template("{msg}");
            let plain = plain.unwrap_or_else(|_| ProgressStyle::default_spinner());
            ProgressBar::no_length().with_style(plain)
        });
    }

    pub(super) fn show(&self, stack: &str, all: &[Status], time: Duration) {
        let mut state = self.state();
        if let Some(area) = &state.area {
            let lines = layout::live((stack, time), all, state.warnings.len(), self.size());
            area.set_message(lines.join("\n"));
        } else if state.services.is_some() {
            state.log(all);
        }
    }

    /// Replaces the progress with the outcome of each service.
    pub(super) fn close(&self, all: &[Status]) {
        let mut state = self.state();
        match (state.services.take(), state.area.take()) {
            (_, Some(area)) => {
                area.finish_and_clear();
                write_all(&layout::settled(all, self.size().1));
            }
            (Some(_), None) => state.log(all),
            (None, None) => {}
        }
    }

    pub(super) fn addresses(&self, all: &[Address]) {
        let widths = all.iter().map(|one| measure_text_width(&one.address));
        let Some(width) = widths.max() else {
            return;
        };
        write_err("");
        for Address { address, target } in all {
            let address = style().bold().apply_to(format!("{address:width$}"));
            write_all(&layout::wrap(&format!("  {address}  "), target, self.size().1));
        }
    }

    /// Lists all warnings, because the first ones may have scrolled away.
    pub(super) fn warnings(&self) {
        let mut state = self.state();
        if !state.was_open || state.warnings.is_empty() {
            return;
        }
        write_err(&format!("\n{}", style().yellow().apply_to("Warnings:")));
        for Warning { lines, .. } in std::mem::take(&mut state.warnings) {
            for (at, line) in lines.iter().enumerate() {
                let head = if at == 0 { "  - " } else { "    " };
                let text = line.strip_prefix(WARNING).unwrap_or(line);
                write_all(&layout::wrap(head, text, self.size().1));
            }
        }
    }

    pub(super) fn conclusion(&self, text: &str) {
        let gap = if self.state().was_open { "\n" } else { "" };
        write_err(&format!("{gap}{}", style().bold().apply_to(text)));
    }

    pub(super) fn failure(&self, failure: &Failure) {
        write_err("");
        let headline = layout::wrap("", &failure.headline, self.size().1).join("\n");
        write_err(&style().red().apply_to(headline).to_string());
        match failure.output.as_deref() {
            None => {}
            Some([]) => write_err("  It has written no output."),
            Some(lines) => {
                // The bar keeps a line from posing as one of ours, or as a command of a CI system.
                let bar = style().dim().apply_to("  |");
                for line in lines {
                    write_err(format!("{bar} {line}").trim_end());
                }
                write_all(&layout::wrap(HINT, &failure.hint, self.size().1));
            }
        }
        if let Some(remedy) = failure.remedy {
            write_all(&layout::wrap(HINT, remedy, self.size().1));
        }
        write_err("");
    }
}

fn write_all(lines: &[String]) {
    lines.iter().for_each(|line| write_err(line));
}

impl Overlay for Screen {
    fn note(&self, line: &str) {
        let mut state = self.state();
        let is_open = state.services.is_some();
        let is_last = is_open && line.starts_with(WORST_CASE);
        if is_last || line.starts_with(WARNING) {
            let is_printed = !state.holds && !is_last;
            let lines = Vec::new();
            state.warnings.push(Warning { lines, is_printed });
            state.is_in_warning = true;
        } else if !line.starts_with(HINT) {
            state.is_in_warning = false;
        }
        let is_in_warning = state.is_in_warning;
        match state.warnings.last_mut().filter(|_| is_in_warning) {
            Some(warning) => {
                warning.lines.push(line.to_owned());
                if !warning.is_printed {
                    return;
                }
            }
            // Such a note announces slow work, such as a build, which the user may want to abort.
            None if !is_open => state.print_held(),
            None => {}
        }
        state.above(|| write_err(line));
    }

    fn print(&self, text: &str) -> Result<()> {
        let state = self.state();
        let is_in_view = |name: &str| state.services.iter().any(|all| all.contains(name));
        let repeats_view = state.area.is_some()
            && std::io::stdout().is_terminal()
            && text.split_once(" service ").is_some_and(|(verb, name)| {
                matches!(verb, "created" | "updated" | "unchanged") && is_in_view(name)
            });
        if repeats_view { Ok(()) } else { state.above(|| write_out(text)) }
    }

    fn shows_progress(&self) -> bool {
        self.state().services.is_some()
    }
}
