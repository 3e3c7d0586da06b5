//! `backup drill`, and the drills in `backup status`.

use std::time::Duration;

use types::Timestamp;
use types::copies::{DrillPhase, Verdict};
use wire::swarm::v1::{DrillStatus, ListDrillsRequest, StartDrillRequest};

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::out::{self, human};
use crate::wait::Wait;

const POLL_PERIOD: Duration = Duration::from_millis(500);

/// Returns the drills of all projects.
pub(super) async fn list(client: &Client) -> Result<Vec<DrillStatus>> {
    let listed = call("list the drills", client.copies().list_drills(ListDrillsRequest {})).await;
    Ok(listed?.drills)
}

/// Starts a drill, and follows it to its end.
pub(super) async fn run(client: &Client, project: String, detach: bool) -> Result<()> {
    let attempt = format!("drill project {project}");
    let request = StartDrillRequest { stack: project.clone() };
    let started = call(&attempt, client.copies().start_drill(request)).await?;
    if detach {
        return out::print(&format!("drill {} of project {project} has started", started.number));
    }

    let drill = follow(client, started).await?;
    if drill.verdict != Verdict::Passed.name() {
        let what =
            if drill.verdict == Verdict::Skipped.name() { "was skipped" } else { "has failed" };
        let text = format!("the drill of project {project} {what}: {}", drill.message);
        return Err(CliError::Failed(text));
    }

    out::print(&format!(
        "project {project} has started from backups that were taken {}; the restore took {}",
        human::ago(Timestamp(drill.backup_time_ns), human::now()).to_lowercase(),
        restore_time(&drill)
    ))?;

    if !drill.unproven.is_empty() {
        out::note_with_hints(&format!(
            "warning: {}\nhint: add a `healthcheck` that queries the data",
            drill.unproven
        ));
    }
    Ok(())
}

async fn follow(client: &Client, mut drill: DrillStatus) -> Result<DrillStatus> {
    let mut shown = String::new();
    let mut wait = Wait::for_work("the drill").every(POLL_PERIOD);
    while drill.phase != DrillPhase::Ended.name() {
        if drill.phase != shown {
            out::note(&format!("drill {}: {}", drill.number, drill.phase));
            shown.clone_from(&drill.phase);
        }
        wait.pause().await;

        let all = wait.ask(|| list(client)).await?;
        let is_same =
            |one: &DrillStatus| one.project == drill.project && one.number == drill.number;
        match all.into_iter().find(is_same) {
            Some(current) => drill = current,
            None if drill.verdict.is_empty() => {
                return Err(CliError::Failed("the drill is no longer known".to_owned()));
            }
            None => break,
        }
    }
    Ok(drill)
}

/// Returns how long the restore of the last drill that passed took.
pub(super) fn restore_time(drill: &DrillStatus) -> String {
    human::go_duration(Duration::from_secs(drill.restore_millis.div_ceil(1_000)))
}

/// Describes the last pass in the row of a volume.
pub(super) fn last_pass(drill: Option<&DrillStatus>) -> String {
    let Some(drill) = drill else { return "never".to_owned() };
    let passed = match drill.last_pass_ns {
        0 => "never".to_owned(),
        nanos => {
            let age = human::ago(Timestamp(nanos), human::now());
            format!("{age}, restored in {}", restore_time(drill))
        }
    };
    if drill.failure.is_empty() { passed } else { format!("failed (last pass: {passed})") }
}

/// Prints why drills have not passed.
pub(super) fn warn(drills: &[DrillStatus]) {
    for drill in drills {
        let project = &drill.project;
        if !drill.failure.is_empty() {
            let why = &drill.failure;
            out::note_with_hints(&format!(
                "warning: the drill of project {project} has failed: {why}"
            ));
        } else if drill.verdict == Verdict::Skipped.name() {
            let why = &drill.message;
            out::note(&format!("warning: the drill of project {project} was skipped: {why}"));
        } else if !drill.unproven.is_empty() {
            out::note(&format!("note: in the drill of project {project}, {}", drill.unproven));
        }
    }
}
