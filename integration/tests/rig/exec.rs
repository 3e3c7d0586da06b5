//! `swarmctl exec` in containers on other hosts.

use std::io::Write;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use crate::support::{SOON, cluster, sleepers};

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn exec_behaves_the_same_in_local_and_remote_tasks() -> anyhow::Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    sleepers(&cluster, 0, "web", 2)?;
    for task in ["web", "web.1", "web.2"] {
        let script = "echo $WHO $(id -u) $(pwd); echo no >&2; exit 5";
        let line = ["exec", "-e=WHO=me", "-u=7", "-w=/tmp", task, "sh", "-c", script];
        let done = cluster.ctl(0, &line)?;
        let output = (done.code, done.out.as_str(), done.err.as_str());
        ensure!(output == (5, "me 7 /tmp\n", "no\n"), "{task}: {done:?}");
        let shown = cluster.ctl_ok(0, &["exec", "--tty", task, "tty"])?;
        let is_terminal = shown.starts_with("/dev/pts/") && shown.ends_with("\r\n");
        ensure!(is_terminal, "{task}: {shown:?}");

        let mut reader = cluster.ctl_command(0, &["exec", "-i", task, "wc", "-c"]);
        let reader = reader.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut reader = reader.spawn()?;
        let mut input = reader.stdin.take().context("its input")?;
        input.write_all(&vec![b'x'; 1_000_000])?;
        drop(input);
        let counted = reader.wait_with_output()?;
        ensure!(counted.stdout == b"1000000\n", "{task}: {counted:?}");
    }
    // TTY output may look like the engine's stream multiplexing frames.
    let binary = ["exec", "-t", "web.2", "printf", r"\001\001\001\001\001\177\177\177end"];
    ensure!(cluster.ctl_ok(0, &binary)?.ends_with("end"), "output is lost");
    let missing = cluster.ctl(0, &["exec", "web", "no-such-program"])?;
    ensure!(missing.code == 126 || missing.code == 127, "{missing:?}");

    // When a client disconnects, its command and that command's children are killed.
    let count = |cluster: &integration::Cluster| -> anyhow::Result<usize> {
        let count = "ps | grep -c '[s]leep 777\\|[y]es' || true";
        let counts = ["web.1", "web.2"].map(|task| {
            let shown = cluster.ctl_ok(0, &["exec", task, "sh", "-c", count])?;
            Ok(shown.trim().parse::<usize>()?)
        });
        counts.into_iter().sum()
    };
    let sleeps = ["web.1", "web.2"].map(|task| {
        let mut command = cluster.ctl_command(0, &["exec", task, "sleep", "777"]);
        command.spawn()
    });
    cluster.wait("both commands", SOON, |c| Ok((count(c)? == 2).then_some(())))?;
    for sleep in sleeps {
        let mut sleep = sleep?;
        sleep.kill()?;
        sleep.wait()?;
    }
    cluster.wait("the commands to end", SOON, |c| Ok((count(c)? == 0).then_some(())))
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn exec_waits_for_a_short_pause_but_not_for_a_long_one() -> anyhow::Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    sleepers(&cluster, 0, "web", 1)?;
    let rig = cluster.rig()?;
    let container = rig.docker(1, &["ps", "-qf", "name=^web"])?.ok()?;
    let append = ["exec", "web", "sh", "-c", "echo ran >>/runs; cat /runs"];
    rig.docker(1, &["pause", container.trim()])?.ok()?;

    let began = Instant::now();
    let refused = cluster.ctl(0, &append)?;
    ensure!(refused.code == 1 && refused.err.contains("is paused"), "{refused:?}");
    ensure!(began.elapsed() >= Duration::from_secs(10), "it has not waited");

    let waiting = cluster.ctl_command(0, &append).stdout(Stdio::piped()).spawn()?;
    rig.docker(1, &["unpause", container.trim()])?.ok()?;

    let done = waiting.wait_with_output()?;
    ensure!(done.status.success() && done.stdout == b"ran\n", "{done:?}");
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_command_does_not_start_after_its_wait_for_a_pause_was_interrupted() -> anyhow::Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    sleepers(&cluster, 0, "web", 1)?;
    sleepers(&cluster, 0, "other", 1)?;
    let rig = cluster.rig()?;
    let container = rig.docker(1, &["ps", "-qf", "name=^web"])?.ok()?;
    rig.docker(1, &["pause", container.trim()])?.ok()?;

    // A command in the other service takes the same way, so it shows that time enough has passed.
    let pass_time = || cluster.ctl(0, &["exec", "other", "sleep", "1"])?.ok();
    let mut waiting = cluster.ctl_command(0, &["exec", "web", "echo", "interrupted"]).spawn()?;
    pass_time()?;
    waiting.kill()?;
    ensure!(waiting.wait()?.code().is_none(), "it has not waited");
    pass_time()?;

    rig.docker(1, &["unpause", container.trim()])?.ok()?;
    pass_time()?;
    cluster.ctl(0, &["exec", "web", "echo", "wanted"])?.ok()?;

    // The node would hang up on the command at once, so only the engine would know that it ran.
    // The end of the period lies ahead, because the client rounds it down to a second.
    let events = rig.docker(1, &["events", "--since=1h", "--until=-2s"])?.ok()?;
    ensure!(events.contains("echo wanted") && !events.contains("echo interrupted"), "{events}");
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn output_in_many_small_pieces_survives_a_reader_that_pauses() -> anyhow::Result<()> {
    const LINES: usize = 30_000;
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    sleepers(&cluster, 0, "web", 1)?;
    // The pause makes each line a message of its own. Unlike `sleep`, `read` starts no process.
    let script = format!(
        "set -e; mkfifo /silent; exec 3<>/silent
        for i in $(seq {LINES}); do echo a short line; read -t 0.002 <&3 || true; done; touch /done"
    );
    let mut command = cluster.ctl_command(0, &["exec", "web", "sh", "-c", &script]);
    let reader = command.stdout(Stdio::piped()).spawn()?;
    cluster.wait("the last line", 5 * SOON, |c| {
        let found = c.ctl(0, &["exec", "web", "test", "-e", "/done"])?;
        Ok((found.code == 0).then_some(()))
    })?;
    let read = reader.wait_with_output()?;
    let lines = String::from_utf8(read.stdout)?.lines().count();
    ensure!(read.status.success() && lines == LINES, "{lines} lines");
    Ok(())
}
