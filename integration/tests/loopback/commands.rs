//! Everyday CLI commands: they terminate, their hints work, and their input is bounded.

use std::os::unix::fs::PermissionsExt;

use anyhow::{Result, ensure};
use integration::{Cluster, Output, Problems, expect_problems};

use crate::advice::advice;
use crate::support::SOON;

const CREATE: &str = "service create --update-monitor=100ms --rollback-monitor=100ms";

/// Runs a `swarmctl` command line on the first node. Arguments cannot contain spaces.
pub(crate) fn ctl(cluster: &Cluster, line: &str) -> Result<Output> {
    cluster.ctl(0, &line.split_whitespace().collect::<Vec<_>>())
}

#[track_caller]
pub(crate) fn assert_has(output: impl AsRef<str>, part: &str) {
    let output = output.as_ref();
    assert!(output.contains(part), "no {part:?} in: {output}");
}

#[test]
#[ignore = "soak: writes and lists megabytes of configs"]
fn long_lists_are_refused_and_large_configs_are_listed() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let file = cluster.dir().join("data");
    std::fs::write(&file, vec![b'x'; 1_020_000])?;
    let file = file.display();
    let many = |flag| (0..4_097).map(|n| format!(" --{flag}=k{n}=v")).collect::<String>();
    for line in [
        format!("config create {} a {file}", many("label")),
        format!("network create {} a", many("label")),
        format!("node update {} self", many("label-add")),
        format!("service create -d {} a", many("env")),
    ] {
        assert_has(ctl(&cluster, &line)?.refused(1)?, "the most is 4096");
    }
    let ports =
        |range: &str| ctl(&cluster, &format!("{CREATE} -d --replicas=0 -p {range}:{range} a"));
    assert_has(
        ports("1-65535")?.refused(1)?,
        "65535 entries: the most is 16384 (set by --publish)",
    );
    ports("10000-11000")?.ok()?;
    assert_has(ports("10000-11000")?.refused(1)?, "choose another; and 9");

    for n in 0..63 {
        ctl(&cluster, &format!("config create c{n} {file}"))?.ok()?;
    }
    assert_eq!(ctl(&cluster, "config ls -q")?.ok()?.lines().count(), 63);
    Ok(())
}

#[test]
fn waits_end_and_their_advice_can_be_followed() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 1)?;
    let worker = cluster.row(0, 1)?.hostname;
    let run = |line: &str| ctl(&cluster, line);

    run(&format!("{CREATE} --name=all --mode=global a sleep 900"))?.ok()?;
    run(&format!("node update --availability=pause {worker}"))?.ok()?;
    run("service update --timeout=60s --env-add=A=1 all")?.ok()?;

    run(&format!("node drain --timeout=60s {worker}"))?.ok()?;
    run(&format!("{CREATE} -d --name=db --constraint=node.hostname=={worker} a sleep 900"))?
        .ok()?;
    let output = cluster.wait("advice", SOON, |_| {
        Ok(Some(run("task explain db")?.ok()?).filter(|text| text.contains('`')))
    })?;
    assert!(!output.contains("--constraint-rm"), "{output}");
    let activate = advice("`swarmctl node update --availability active {host}` lets");
    activate.printed_in(&output)?.run(&mut cluster, 0)?;
    cluster.wait_running(0, "db", 1, SOON)?;

    let paused = ctl(&cluster, "service update --args=/no/such/program db")?.refused(1)?;
    assert_has(ctl(&cluster, "service ls")?.ok()?, "(update paused)");
    let back = advice("; `swarmctl service rollback {name}` goes back");
    back.printed_in(&paused)?.run(&mut cluster, 0)?;

    let run = |line: &str| ctl(&cluster, line);
    run("service update --env-add=V=bad db")?.ok()?;
    run("service scale db=2")?.ok()?;
    run("service rollback db")?.ok()?;
    let spec = cluster.ctl_ok(0, &["service", "inspect", "-f", "{{json .Spec}}", "db"])?;
    assert!(!spec.contains("V=bad"), "{spec}");
    assert_has(spec, r#""Replicas":2"#);
    Ok(())
}

#[test]
fn a_crash_loop_ends_the_wait_and_its_output_is_in_order_of_time() -> Result<()> {
    expect_problems(&[Problems::Tasks]);
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 0)?;
    let line = "service create --name=loop --restart-delay=100ms a date +%s%N";
    let stderr = ctl(&cluster, line)?.refused(1)?;
    assert_has(&stderr, "its tasks keep ending");
    let logs = advice("`swarmctl service logs --tail 20 {name}` shows");
    let output = logs.printed_in(&stderr)?.run(&mut cluster, 0)?;
    let times: Vec<_> = output.lines().map(|line| line.rsplit(' ').next()).collect();
    assert!(times.len() > 1 && times.is_sorted(), "{output}");
    Ok(())
}

#[test]
fn following_ends_with_the_job() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 0)?;
    let job = ["service", "create", "-d", "--name=job", "--mode=replicated-job", "a"];
    cluster.ctl_ok(0, &[&job[..], &["sh", "-c", "echo a; sleep 3; echo b"]].concat())?;
    for target in ["job", "job.0"] {
        assert_eq!(ctl(&cluster, &format!("logs -f --raw {target}"))?.ok()?, "a\nb\n");
    }
    Ok(())
}

#[test]
fn following_logs_ends_when_the_service_is_removed() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 0)?;
    let create = ["service", "create", "-d", "--name=web", "a", "sh", "-c"];
    cluster.ctl_ok(0, &[&create[..], &["echo up; exec sleep 900"]].concat())?;
    let output = cluster.dir().join("followed");
    let mut follow = cluster.ctl_command(0, &["logs", "-f", "--raw", "web"]);
    let mut follower = follow.stdout(std::fs::File::create(&output)?).spawn()?;
    integration::wait_for("the first line", SOON, || {
        Ok((std::fs::read_to_string(&output)? == "up\n").then_some(()))
    })?;
    ctl(&cluster, "service rm web")?.ok()?;
    let status = integration::wait_for("the end of the logs", SOON, || Ok(follower.try_wait()?))?;
    assert!(status.success(), "{status}");
    Ok(())
}

#[test]
fn commands_and_name_completion_work_over_ssh() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let program = cluster.ctl_command(0, &[]).get_program().to_owned();
    // This fake `ssh` simulates a login whose shell profile prints output.
    let ssh = cluster.dir().join("ssh");
    let script =
        format!("#!/bin/sh\n[ $5 = ssh://me@m1 ] && shift 6 && echo hi && exec {program:?} \"$@\"");
    std::fs::write(&ssh, script)?;
    std::fs::set_permissions(&ssh, PermissionsExt::from_mode(0o755))?;
    let remote = |line: &str| -> Result<String> {
        let done = std::process::Command::new(&program)
            .arg(format!("--host=ssh://me@m1{}", cluster.node(0).socket.display()))
            .args(line.split(' '))
            .env("PATH", cluster.dir())
            .output()?;
        assert!(done.status.success(), "{done:?}");
        Ok(String::from_utf8(done.stdout)?)
    };
    remote(&format!("{CREATE} --timeout=60s --name=web --host=db:10.0.0.1 a"))?;
    assert_eq!(remote("names -- service update --force")?, "web\n");
    assert_eq!(remote("names -- service update --image")?, "");
    Ok(())
}

#[test]
fn a_grace_period_that_is_raised_holds_for_the_tasks_that_the_update_stops() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 0)?;
    let (traps, saved) = (cluster.dir().join("traps"), cluster.dir().join("saved"));
    let script =
        format!("trap 'sleep 1; touch {saved:?}; exit' TERM; touch {traps:?}; sleep 900 & wait");
    let create = "service create --update-monitor=100ms --stop-grace-period=1ms --name=db a sh -c";
    let words: Vec<_> = create.split(' ').chain([script.as_str()]).collect();
    cluster.ctl_ok(0, &words)?;
    cluster.wait("the trap", SOON, |_| Ok(traps.exists().then_some(())))?;
    ctl(&cluster, "service update --stop-grace-period=5m db")?.ok()?;
    ensure!(saved.exists(), "the old task was killed");
    Ok(())
}

#[test]
fn pruning_asks_and_leaves_the_networks_that_are_used() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    for line in [
        "network create used",
        "network create idle",
        "network create --label=a=b marked",
        "service create -d --replicas=0 --network=used --publish=8080:80 a",
    ] {
        ctl(&cluster, line)?.ok()?;
    }
    let unanswered = cluster.ctl_command(0, &["network", "prune"]).output()?;
    assert_eq!(unanswered.status.code(), Some(1));
    assert_eq!(ctl(&cluster, "network prune -f --filter=label=a")?.ok()?, "marked\n");
    assert_eq!(ctl(&cluster, "network prune -f")?.ok()?, "idle\n");
    Ok(())
}

#[test]
fn a_crash_loop_that_is_scaled_to_0_keeps_its_error_and_its_output() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 0)?;
    let create = "service create -d --restart-delay=1h --name=web a sh -c";
    let words: Vec<_> = create.split(' ').chain(["echo oops; exit 3"]).collect();
    cluster.ctl_ok(0, &words)?;
    let wait_for = |count: usize| {
        cluster.wait("the records", SOON, |cluster| {
            Ok((cluster.list_tasks(0, "web")?.len() == count).then_some(()))
        })
    };
    wait_for(2)?;
    ctl(&cluster, "service scale web=0")?.ok()?;
    wait_for(1)?;
    assert_has(ctl(&cluster, "service ps --no-trunc web")?.ok()?, "exit (3)");
    assert_eq!(ctl(&cluster, "logs --raw web")?.ok()?, "oops\n");
    ctl(&cluster, "service rm web")?.ok().map(drop)
}

#[test]
fn reports_pool_and_path_problems_and_expands_templates() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 0)?;
    let create = |subnet: &str| ctl(&cluster, &format!("network create --subnet={subnet} a"));
    assert_eq!(create("10.0.0.0/9")?.err, "");
    ctl(&cluster, "network rm a")?.ok()?;
    let whole = create("10.0.0.0/8")?;
    assert_has(&whole.err, "takes the cluster's whole address pool");
    whole.ok()?;

    let file = cluster.dir().join("none/today").display().to_string();
    let stderr = cluster.ctl(0, &["cluster", "backup", &file])?.refused(1)?;
    let expected = format!("{file}: No such file or directory (os error 2)\n");
    assert!(stderr.ends_with(&expected), "{stderr}");

    let role =
        r#"--env=ROLE={{if eq .Task.Slot "1"}}first{{else}}{{printf "no%02s" .Task.Slot}}{{end}}"#;
    let job = "service create --name=job --mode=replicated-job --replicas=3".split(' ');
    let line: Vec<_> = job.chain([role, "a", "printenv", "ROLE"]).collect();
    cluster.ctl_ok(0, &line)?;
    assert_eq!(ctl(&cluster, "logs --raw job.2")?.ok()?, "no02\n");
    assert_eq!(ctl(&cluster, "logs --raw job.1")?.ok()?, "first\n");
    Ok(())
}
