//! `compose stop`, `start`, `restart`, `kill`, `rm`, `run` and `ls`, as far as they need no engine.

use anyhow::Result;
use integration::{Cluster, Output};

use crate::advice::advice;
use crate::commands::{assert_has, ctl};

const PROJECT: &str = "
name: shop
x-quick: &quick {update_config: {monitor: 1ms}}
services:
  db: {image: a, deploy: *quick}
  web:
    image: a
    deploy: {<<: *quick, replicas: 2}
    depends_on: {db: {condition: service_started, restart: true}}
  agent: {image: a, deploy: {<<: *quick, mode: global}}
  report: {image: a, deploy: {mode: replicated-job, x-schedule: {cron: '@yearly'}}}
";

fn compose(cluster: &Cluster, line: &str) -> Result<Output> {
    let file = cluster.dir().join("compose.yaml");
    ctl(cluster, &format!("compose -f {} {line}", file.display()))
}

fn deployed() -> Result<Cluster> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    std::fs::write(cluster.dir().join("compose.yaml"), PROJECT)?;
    compose(&cluster, "up -d --pull never")?.ok()?;
    Ok(cluster)
}

fn status(cluster: &Cluster) -> Result<String> {
    compose(cluster, "ls -a --format={{.Status}}")?.ok()
}

#[test]
fn a_stopped_project_keeps_its_replica_counts_and_raises_no_alert() -> Result<()> {
    let cluster = &deployed()?;
    ctl(cluster, "service scale shop_web=3")?.ok()?;
    assert_has(compose(cluster, "stop --dry-run")?.err, "would stop service shop_db");
    assert_eq!(status(cluster)?, "running(5)\n");
    let stopped = compose(cluster, "stop")?.err;
    assert!(stopped.find("shop_web") < stopped.find("shop_db"), "{stopped}");
    assert_eq!(status(cluster)?, "exited(5)\n");
    assert_eq!(compose(cluster, "ls -q")?.ok()?, "");
    assert!(!ctl(cluster, "alert ls")?.out.contains("shop_"));
    assert_has(ctl(cluster, "service ls")?.ok()?, "(stopped)");

    compose(cluster, "start web")?.ok()?;
    assert_eq!(status(cluster)?, "exited(1), running(4)\n");
    compose(cluster, "stop db")?.ok()?;
    compose(cluster, "up -d --pull never")?.ok()?;
    assert_eq!(status(cluster)?, "running(4)\n");
    assert!(!ctl(cluster, "service ls")?.ok()?.contains("(stopped)"));
    Ok(())
}

#[test]
fn a_rollback_never_stops_a_service() -> Result<()> {
    let cluster = &deployed()?;
    compose(cluster, "stop agent")?.ok()?;
    let changed = PROJECT.replace("db: {image: a", "db: {image: b");
    std::fs::write(cluster.dir().join("compose.yaml"), &changed)?;
    compose(cluster, "up -d --pull never db")?.ok()?;
    std::fs::write(cluster.dir().join("compose.yaml"), changed.replace("image: b", "image: c"))?;
    compose(cluster, "up -d --pull never")?.ok()?;
    compose(cluster, "rollback")?.ok()?;
    assert_eq!(status(cluster)?, "running(4)\n");
    Ok(())
}

#[test]
fn a_restart_includes_the_dependents_that_ask_for_it() -> Result<()> {
    let cluster = &deployed()?;
    let tasks = || ["db", "web", "agent"].map(|name| compose(cluster, &format!("ps -q {name}")));
    for (line, expected) in
        [("restart db", [true, true, false]), ("restart --no-deps -t 1 db", [true, false, false])]
    {
        let before = tasks();
        compose(cluster, line)?.ok()?;
        for ((old, new), is_replaced) in before.into_iter().zip(tasks()).zip(expected) {
            assert_eq!(old?.ok()? != new?.ok()?, is_replaced, "{line}");
        }
    }
    assert_eq!(status(cluster)?, "running(4)\n");
    Ok(())
}

#[test]
fn a_one_off_command_changes_no_service_and_is_no_part_of_the_project() -> Result<()> {
    let cluster = &deployed()?;
    let tasks = compose(cluster, "ps -q")?.ok()?;
    let edited = PROJECT.replace("image: a", "image: b");
    std::fs::write(cluster.dir().join("compose.yaml"), edited)?;
    let job = compose(cluster, "run -d --pull never -e A=1 web migrate")?.ok()?;
    assert!(job.starts_with("shop_web-run-") && job.lines().count() == 1, "{job}");
    let format = "{{.Spec.TaskTemplate.ContainerSpec.Image}}";
    assert_has(ctl(cluster, &format!("service inspect --format {format} {job}"))?.ok()?, "b");
    assert_eq!(compose(cluster, "ps -q")?.ok()?, tasks);

    let deploy = compose(cluster, "up -d --pull never --remove-orphans")?;
    assert!(!(deploy.out + &deploy.err).contains("-run-"));
    compose(cluster, "rollback")?.ok()?;
    assert_has(ctl(cluster, "service ls")?.ok()?, job.trim());
    assert_has(compose(cluster, "run -v ./out:/out web")?.refused(2)?, "stay on its node");
    compose(cluster, "run --dry-run web")?.refused(2)?;
    compose(cluster, "down -t 1")?.ok()?;
    assert_eq!(ctl(cluster, "service ls -q")?.ok()?, "");
    Ok(())
}

#[test]
fn compose_logs_prints_both_streams_to_standard_output() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 0)?;
    let job = "{image: a, network_mode: host, entrypoint: [sh, -c, 'echo full >&2'], \
               deploy: {mode: replicated-job}}";
    let file = format!("name: shop\nservices: {{db: {job}}}");
    std::fs::write(cluster.dir().join("compose.yaml"), file)?;
    compose(&cluster, "up -d --pull never")?.ok()?;

    assert_eq!(compose(&cluster, "logs --no-log-prefix")?.ok()?, "full\n");
    assert_eq!(ctl(&cluster, "service logs --raw shop_db")?.err, "full\n");
    Ok(())
}

#[test]
fn a_killed_service_stays_down_and_only_stopped_services_are_removed() -> Result<()> {
    let cluster = &deployed()?;
    assert_eq!(compose(cluster, "rm -f db report")?.ok()?, "");
    compose(cluster, "kill web")?.ok()?;
    assert_eq!(status(cluster)?, "exited(2), running(2)\n");

    assert_eq!(compose(cluster, "rm --dry-run")?.ok()?, "- service shop_web\n");
    assert_has(compose(cluster, "rm")?.err, "nothing was changed");
    assert_eq!(compose(cluster, "rm -f")?.ok()?, "shop_web\n");
    assert_eq!(status(cluster)?, "running(2)\n");
    compose(cluster, "kill typo")?.refused(1)?;
    Ok(())
}

#[test]
fn the_alternatives_to_unsupported_commands_work() -> Result<()> {
    let cluster = &mut deployed()?;
    let file = cluster.dir().join("compose.yaml");
    let project = PROJECT.replace("db: {image: a", "db: {volumes: [/cache, 'data:/d'], image: a");
    std::fs::write(&file, project + "volumes: {data: {}}")?;
    compose(cluster, "up -d --pull never")?.ok()?;
    assert_eq!(ctl(cluster, "volume ls -q")?.ok()?.lines().count(), 2);

    // Simulated nodes cannot delete a volume.
    let removed = advice("volumes with `swarmctl compose rm --stop --volumes SERVICE`")
        .printed_in(&compose(cluster, "up -d -V")?.refused(2)?)?
        .in_project(&file)
        .with(&["db", "--dry-run"])
        .run(cluster, 0)?;
    assert_eq!(removed, "- service shop_db\n- volume shop_db-cache-a1e2192d-1\n");

    advice("`swarmctl top` shows the CPU and memory of tasks")
        .printed_in(&compose(cluster, "stats --no-stream")?.refused(2)?)?
        .run(cluster, 0)?;
    Ok(())
}
