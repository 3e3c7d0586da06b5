//! The `leave` command, which stops a node's tasks and deletes its cluster membership.

use std::process::ExitCode;

use anyhow::Context;

use crate::cli::LeaveArgs;
use crate::report::print_line;
use crate::{executors, exit, keep_alive};

/// Leaves the cluster and prints a summary.
pub(crate) fn leave(args: &LeaveArgs) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;

    let left = runtime.block_on(async {
        // An executor may create files in the directory, so do not open one on a mistyped path.
        let executor = if args.state_dir.exists() {
            executors::of_stopped(&args.state_dir, args.docker_host.as_deref()).await
        } else {
            Err(anyhow::anyhow!("there is no such directory"))
        };
        let executor = executor.map_err(|error| format!("{error:#}"));
        node::leave(&args.state_dir, args.force, executor).await
    })?;
    keep_alive::dismiss(&args.state_dir);

    print_line(format_args!("left cluster {}", left.cluster));
    match (left.tasks_removed, &left.tasks_left) {
        (_, Some(why)) => print_line(format_args!("its tasks may run on: {why}")),
        (0, None) => {}
        (1, None) => print_line("1 task was stopped and removed"),
        (n, None) => print_line(format_args!("{n} tasks were stopped and removed")),
    }
    if let Some(why) = &left.remains {
        print_line(format_args!("not everything was taken down: {why}"));
    }

    for copy in &left.copies {
        let volumes = copy.volumes.join(", ");
        let file = copy.file.display();
        print_line(format_args!(
            "its copy of the replicated volumes {volumes} remains in the ext4 image {file}"
        ));
    }
    for spare in &left.spares {
        print_line(format_args!(
            "the data of a removed volume remains in volume {spare}; `docker volume rm` deletes it"
        ));
    }
    if left.had_log {
        print_line("its replicated log was deleted, with the cluster's keys and secrets in it");
    }
    if left.had_others {
        print_line(
            "if `swarmctl node ls` still lists this node, remove it with `swarmctl node rm`",
        );
    }
    Ok(exit::DONE)
}
