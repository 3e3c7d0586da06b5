//! Watches the progress of services and displays it. `convergence` decides when the wait ends.

use std::io::IsTerminal;
use std::ops::Range;
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use wire::swarm::v1::service_progress::Phase;
use wire::swarm::v1::{ServiceProgress, WatchServiceRequest};

use super::convergence::{Convergence, Verdict, crash_loop};
use super::{Target, Wait, WaitArgs, view};
use crate::client::{Client, call, map_transport_error};
use crate::error::{CliError, Result};
use crate::out;

/// The number of tasks to request, which is enough to fill the view.
const TASKS_MAX: u32 = 20;
/// The capacity of the update queue. A manager sends at most ten updates a second.
const QUEUE: usize = 16;
/// The interval at which the live view is redrawn without updates.
const REDRAW: Duration = Duration::from_millis(500);

/// The position of a service, and its progress or the error that ended its watch.
pub type ProgressReport = (usize, Result<ServiceProgress>);

/// Waits until all services have converged, unless `--detach` is set.
///
/// # Errors
/// Fails if a service cannot converge, the timeout expires, or the user interrupts.
pub async fn converge(client: &Client, targets: Vec<Target>, args: &WaitArgs) -> Result<()> {
    if args.detach {
        return Ok(());
    }

    let mut services: Vec<_> = targets.into_iter().map(Convergence::new).collect();
    let mut screen = Screen::new(args.quiet);
    let ended = follow(client, &mut services, args, &mut screen).await;
    screen.end(&services);

    let failure = |watched: &Convergence| match &watched.verdict {
        Some(Verdict::Failed(why)) => Some(format!("service {}: {why}", watched.target.name)),
        _ => None,
    };
    if let Err(error) = ended {
        // Print why updates are paused, because neither their progress lines nor `error` say so.
        let paused = services.iter().filter(|service| service.progress.phase() == Phase::Paused);
        paused.filter_map(failure).for_each(|why| out::note(&why));
        return Err(error);
    }

    let failed: Vec<_> = services.iter().filter_map(failure).collect();
    if failed.is_empty() { Ok(()) } else { Err(CliError::Failed(failed.join("; "))) }
}

async fn follow(
    client: &Client,
    services: &mut [Convergence],
    args: &WaitArgs,
    screen: &mut Screen,
) -> Result<()> {
    let began = Instant::now();
    let (sender, mut updates) = mpsc::channel(QUEUE);
    let mut readers = JoinSet::new();
    for (index, watched) in services.iter().enumerate() {
        let Target { id, name, .. } = &watched.target;
        let wait = Wait::for_work(format!("the change of service {name}")).at_most(args.timeout);
        readers.spawn(read(client.clone(), id.clone(), index, sender.clone(), wait));
    }
    drop(sender);

    let mut interrupt = Box::pin(tokio::signal::ctrl_c());
    let is_failed_dependency = |service: &Convergence| {
        service.target.is_dependency && matches!(service.verdict, Some(Verdict::Failed(_)))
    };
    while services.iter().any(|service| service.verdict.is_none())
        && !services.iter().any(is_failed_dependency)
    {
        let stable = services
            .iter()
            .filter(|service| service.verdict.is_none())
            .filter_map(Convergence::stable_at);
        let redraw = began.elapsed() + REDRAW;
        let wake = began + stable.min().map_or(redraw, |time| time.min(redraw));
        let deadline = args.timeout.map_or(wake + REDRAW, |timeout| began + timeout);

        let mut changed = 0..services.len();
        tokio::select! {
            Some((index, progress)) = updates.recv() => {
                services[index].take(progress?, began.elapsed());
                changed = index..index + 1;
            }
            () = sleep_until(wake) => {
                services.iter_mut().for_each(|service| service.tick(began.elapsed()));
            }
            () = sleep_until(deadline), if args.timeout.is_some() => {
                let timeout = args.timeout.unwrap_or_default();
                return Err(CliError::NotConverged(view::timeout_message(services, timeout)));
            }
            _ = &mut interrupt => return Err(interrupted(services)),
        }

        screen.show(services, changed, began.elapsed());
        if args.timeout.is_none()
            && let Some(why) = crash_loop(services)
        {
            return Err(CliError::Failed(why));
        }
    }
    Ok(())
}

fn interrupted(all: &[Convergence]) -> CliError {
    let names: Vec<_> = all.iter().map(|w| w.target.name.as_str()).collect();
    CliError::NotConverged(interrupted_message(&names))
}

/// Returns the error message for a wait that the user has interrupted.
pub fn interrupted_message(names: &[&str]) -> String {
    format!(
        "interrupted: the operation continues in the background (`swarmctl service ps {}` shows \
         it)",
        names.join(" ")
    )
}

/// Forwards the progress of one service, reconnecting for as long as `wait` allows. Each report
/// carries `at`, the service's position in the caller's list.
pub async fn read(
    client: Client,
    id: String,
    at: usize,
    updates: mpsc::Sender<ProgressReport>,
    mut wait: Wait,
) {
    while let Err(error) = read_once(&client, &id, at, &updates, &mut wait).await {
        if let Err(error) = wait.outlast(error).await {
            // This fails only if the wait has already ended.
            let _gone = updates.send((at, Err(error))).await;
            return;
        }
    }
}

/// Forwards one stream of reports. Succeeds when nobody reads them any more.
async fn read_once(
    client: &Client,
    id: &str,
    index: usize,
    updates: &mpsc::Sender<ProgressReport>,
    wait: &mut Wait,
) -> Result<()> {
    const ATTEMPT: &str = "watch the service";
    let client = client.reconnect().await?;
    let request = WatchServiceRequest {
        service_id: id.to_owned(),
        tasks_max: TASKS_MAX,
        until_settled: false,
    };
    let mut stream = call(ATTEMPT, client.cluster().watch_service(request)).await?;

    let stream_error = |status| CliError::call(ATTEMPT, &map_transport_error(status));
    while let Some(progress) = stream.message().await.map_err(stream_error)? {
        wait.note_answer();
        if updates.send((index, Ok(progress))).await.is_err() {
            return Ok(());
        }
    }
    Err(CliError::stream_ended(ATTEMPT))
}

/// Where progress goes: a live view on a terminal, lines elsewhere, nowhere if quiet.
enum Screen {
    Quiet,
    Live { area: MultiProgress, rows: Vec<ProgressBar> },
    Lines { shown: Vec<String> },
}

impl Screen {
    fn new(quiet: bool) -> Self {
        if quiet || out::overlay::current().is_some_and(|overlay| overlay.shows_progress()) {
            Self::Quiet
        } else if std::io::stderr().is_terminal() {
            Self::Live { area: MultiProgress::new(), rows: Vec::new() }
        } else {
            Self::Lines { shown: Vec::new() }
        }
    }

    fn show(&mut self, all: &[Convergence], changed: Range<usize>, now: Duration) {
        match self {
            Self::Quiet => {}
            Self::Lines { shown } => {
                let new = if shown.is_empty() { 0..all.len() } else { changed };
                shown.resize(all.len(), String::new());
                for (watched, before) in all[new.clone()].iter().zip(&mut shown[new]) {
                    let line = view::summary(watched, None);
                    let is_reported = watched.progress.phase() != Phase::Unspecified;
                    if is_reported && line != *before {
                        out::note(&line);
                        *before = line;
                    }
                }
            }
            Self::Live { area, rows } => draw(area, rows, &view::live(all, now)),
        }
    }

    fn end(&mut self, all: &[Convergence]) {
        if let Self::Live { area, rows } = self {
            let lines: Vec<_> = all.iter().map(|w| view::summary(w, None)).collect();
            draw(area, rows, &lines);
            rows.iter().for_each(ProgressBar::abandon);
        }
    }
}

fn draw(area: &MultiProgress, rows: &mut Vec<ProgressBar>, lines: &[String]) {
    let style = ProgressStyle::with_template("{wide_msg}");
    let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
    while rows.len() < lines.len() {
        let row = area.add(ProgressBar::no_length());
        row.set_style(style.clone());
        rows.push(row);
    }
    for surplus in rows.drain(lines.len()..) {
        surplus.finish_and_clear();
        area.remove(&surplus);
    }
    for (row, line) in rows.iter().zip(lines) {
        row.set_message(out::escape::line(line));
    }
}
