//! `cluster rebalance`: moves tasks to nodes that have joined or gained capacity.

use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use wire::swarm::v1::{RebalanceRequest, RebalanceResponse, SkippedService, TaskMove};

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::out::table::align;
use crate::wait::{Wait, WaitArgs};
use crate::{out, resolve, show};

const ATTEMPT: &str = "rebalance the cluster";

const POLL_PERIOD: Duration = Duration::from_secs(1);

/// Flags of `cluster rebalance`.
#[derive(Debug, Args)]
pub(crate) struct RebalanceArgs {
    /// Preview which tasks would move and why, without moving them
    #[arg(long, conflicts_with_all = ["detach", "timeout", "quiet"])]
    plan: bool,
    /// Same as --plan
    // With an alias, errors would name a flag that the user did not type.
    #[arg(long, conflicts_with_all = ["detach", "timeout", "quiet"])]
    dry_run: bool,
    /// Maximum number of tasks to move
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_moves: Option<u32>,
    /// Move tasks of this service only
    #[arg(long, value_name = "SERVICE")]
    service: Option<String>,
    /// Stop rebalancing; moves in progress are completed
    #[arg(long, conflicts_with_all = ["plan", "dry_run", "max_moves", "service"])]
    stop: bool,
    /// Format of the plan: "json" or a Go template
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    #[command(flatten)]
    wait: WaitArgs,
}

/// Previews or starts a rebalance, and waits for it to finish.
pub(super) async fn run(client: &Client, args: &RebalanceArgs) -> Result<()> {
    let service_id = match &args.service {
        Some(name) => resolve::service(client, name).await?.id,
        None => String::new(),
    };
    let request = RebalanceRequest {
        plan_only: args.plan || args.dry_run,
        moves_max: args.max_moves.unwrap_or(0),
        service_id,
        stop: args.stop,
    };

    let response = call(ATTEMPT, client.cluster().rebalance(request.clone())).await?;
    if args.stop {
        return out::print("no more tasks are moved");
    }

    print(&response, args)?;
    if request.plan_only || args.wait.detach || !response.in_progress {
        return Ok(());
    }

    let moves_total = response.moves_left;
    let mut interrupt = Box::pin(tokio::signal::ctrl_c());
    tokio::select! {
        ended = follow(client, request, moves_total, &args.wait) => ended,
        _ = &mut interrupt => Err(CliError::NotConverged(
            "interrupted: the rebalance continues (`swarmctl cluster rebalance --stop` ends that)"
                .into(),
        )),
    }
}

/// Shows progress until the rebalance ends.
async fn follow(
    client: &Client,
    request: RebalanceRequest,
    moves_total: u32,
    args: &WaitArgs,
) -> Result<()> {
    let poll = RebalanceRequest { plan_only: true, ..request };
    let read = || async {
        let client = client.reconnect().await?;
        call(ATTEMPT, client.cluster().rebalance(poll.clone())).await
    };

    let mut wait = Wait::for_work("the rebalance").every(POLL_PERIOD).at_most(args.timeout);
    let mut last_line = String::new();
    loop {
        wait.pause().await;
        let response = wait.ask(read).await?;
        let line = progress(&response, moves_total);
        if line != last_line && !args.quiet {
            out::note(&line);
        }
        last_line = line;
        if !response.in_progress {
            return check_finished(&response, poll.moves_max > 0);
        }

        if wait.is_over() {
            return Err(CliError::NotConverged(format!(
                "not balanced after {}: {last_line} (the rebalance continues)",
                out::human::go_duration(args.timeout.unwrap_or_default())
            )));
        }
    }
}

/// Fails if moves remain, unless a limit on their number explains that.
fn check_finished(now: &RebalanceResponse, bounded: bool) -> Result<()> {
    if now.moves.is_empty() || now.more || bounded {
        return Ok(());
    }
    let left = now.moves.len();
    Err(CliError::Failed(format!(
        "{left} tasks were not moved: a replacement failed, their services were short of tasks for \
         too long, or the rebalance was stopped (`swarmctl cluster rebalance --plan` shows them)"
    )))
}

fn progress(now: &RebalanceResponse, all: u32) -> String {
    let moved = all.saturating_sub(now.moves_left);
    match (now.in_progress, now.settling.as_slice()) {
        (false, _) => "done".to_owned(),
        (true, []) => format!("moved {moved} of {all}"),
        (true, settling) => format!("moved {moved} of {all}, waiting for {}", settling.join(", ")),
    }
}

fn print(response: &RebalanceResponse, args: &RebalanceArgs) -> Result<()> {
    if args.format.is_none() && args.wait.quiet {
        return Ok(());
    }
    out::print_formatted(response, args.format.as_deref(), text, value)
}

fn text(response: &RebalanceResponse) -> String {
    let mut text = String::new();
    if response.moves.is_empty() {
        text.push_str("nothing to move: all eligible services are balanced\n");
    }

    let row = |task_move: &TaskMove| {
        let task = format!("{}.{}", task_move.service_name, task_move.slot);
        let route = format!("{} -> {}", task_move.from_hostname, task_move.to_hostname);
        vec![task, route, task_move.reason.clone()]
    };
    let mut rows = vec![["TASK", "MOVE", "REASON"].map(str::to_owned).to_vec()];
    rows.extend(response.moves.iter().map(row));
    if rows.len() > 1 {
        text.push_str(&align(&rows));
    }

    if response.more {
        text.push_str("more tasks would move if more were asked for\n");
    }
    for skipped in &response.skipped {
        let SkippedService { service_name, reason, .. } = skipped;
        let reason = out::escape::line(reason);
        text.push_str(&format!("{service_name} is left as it is: {reason}\n"));
    }
    text
}

fn value(response: &RebalanceResponse) -> Value {
    let move_to_json = |m: &TaskMove| {
        json!({
            "TaskID": m.task_id, "ServiceID": m.service_id, "ServiceName": m.service_name,
            "Slot": m.slot, "FromNodeID": m.from_node_id, "FromHostname": m.from_hostname,
            "ToNodeID": m.to_node_id, "ToHostname": m.to_hostname, "Reason": m.reason,
        })
    };
    let skipped = |service: &SkippedService| {
        json!({
            "ServiceID": service.service_id,
            "ServiceName": service.service_name,
            "Reason": service.reason,
        })
    };

    json!({
        "Moves": show::each(&response.moves, move_to_json),
        "More": response.more,
        "Skipped": show::each(&response.skipped, skipped),
        "InProgress": response.in_progress,
        "MovesLeft": response.moves_left,
        "Settling": response.settling,
        "Version": {"Index": response.version.map_or(0, |v| v.index)},
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response() -> RebalanceResponse {
        RebalanceResponse {
            moves: vec![TaskMove {
                service_name: "web".into(),
                slot: 3,
                from_hostname: "node-3".into(),
                to_hostname: "node-5".into(),
                reason: "node-3 runs 9 of 12 tasks of web, node-5, joined 2m ago, runs none".into(),
                ..<_>::default()
            }],
            skipped: vec![SkippedService {
                service_name: "batch".into(),
                reason: "its strategy is binpack".into(),
                ..<_>::default()
            }],
            ..<_>::default()
        }
    }

    #[test]
    fn a_conflict_names_the_flag_that_was_typed() {
        for preview in ["--plan", "--dry-run"] {
            for other in ["--stop", "--detach"] {
                let command = RebalanceArgs::augment_args(clap::Command::new("rebalance"));
                let error =
                    command.try_get_matches_from(["rebalance", preview, other]).unwrap_err();
                let expected = format!("'{preview}' cannot be used with '{other}");
                assert!(error.to_string().contains(&expected), "{error}");
            }
        }
    }

    #[test]
    fn each_move_is_shown_with_its_reason() {
        let expected = "\
TASK    MOVE               REASON
web.3   node-3 -> node-5   node-3 runs 9 of 12 tasks of web, node-5, joined 2m ago, runs none
batch is left as it is: its strategy is binpack
";
        assert_eq!(text(&response()), expected);
    }

    #[test]
    fn progress_counts_moves_and_names_what_is_waited_for() {
        let mut now = RebalanceResponse { in_progress: true, moves_left: 2, ..response() };
        assert_eq!(progress(&now, 5), "moved 3 of 5");
        now.settling = vec!["web.3: pulling its image".into()];
        assert_eq!(progress(&now, 5), "moved 3 of 5, waiting for web.3: pulling its image");
    }

    #[test]
    fn a_request_that_ended_with_moves_left_is_a_failure() {
        assert!(check_finished(&RebalanceResponse::default(), false).is_ok());
        assert!(check_finished(&response(), true).is_ok());
        let error = check_finished(&response(), false).unwrap_err();
        assert_eq!(error.exit_code(), crate::error::EXIT_FAILED);
    }
}
