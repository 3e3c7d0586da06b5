//! How the CLI reports updates and jobs that cannot finish.

use anyhow::{Result, ensure};
use integration::{Cluster, Output, Problems, expect_problems};

fn cluster() -> Result<Cluster> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    Ok(cluster)
}

fn run(cluster: &Cluster, line: &str) -> Result<Output> {
    cluster.ctl(0, &line.split_whitespace().collect::<Vec<_>>())
}

#[test]
fn a_run_that_passes_its_deadline_fails_the_command_that_waits_for_it() -> Result<()> {
    expect_problems(&[Problems::Tasks]);
    let cluster = cluster()?;
    let fails = |line: &str| {
        let stderr = run(&cluster, &format!("{line} -q --timeout=60s"))?.refused(1)?;
        ensure!(stderr.contains("exceeded its deadline of 500ms"), "{stderr}");
        Ok(())
    };
    for (name, flags) in [
        ("one", "--mode=replicated-job --replicas=2 --max-concurrent=1"),
        ("all", "--mode=global-job"),
        ("yearly", "--mode=replicated-job --schedule=@yearly"),
    ] {
        let create = format!("service create -d --name={name} {flags} --job-deadline=500ms app");
        run(&cluster, &create)?.ok()?;
        fails(&format!("service update {name} --force"))?;
    }
    let refusal = run(&cluster, "service create --name=web --job-deadline=1m app")?.refused(2)?;
    ensure!(refusal.contains("only a job"), "{refusal}");
    Ok(())
}

#[test]
fn an_update_that_continues_over_a_rejected_image_fails_and_leaves_the_old_tasks() -> Result<()> {
    let cluster = cluster()?;
    let policies = "--restart-condition=none --update-failure-action=continue --update-monitor=1s";
    let create = format!("service create -q --name=web --replicas=2 {policies} app:1");
    run(&cluster, &create)?.ok()?;
    let update = "service update -q --timeout=60s --image=app:2 \
                  --container-label-add=sim.fail-prepare=absent web";
    let stderr = run(&cluster, update)?.refused(1)?;
    ensure!(stderr.contains("2 of 2 tasks keep the previous"), "{stderr}");
    let tasks = cluster.list_tasks(0, "web")?;
    ensure!(tasks.iter().filter(|t| t.is_running()).count() == 2, "{tasks:?}");
    Ok(())
}
