//! Second deploys that Docker Compose accepts, and first ones that would do harm.

use anyhow::Result;
use integration::{Cluster, Output, Problems, expect_problems};

use crate::advice::advice;
use crate::commands::{assert_has, ctl};

const QUICK: &str = "x-quick: &quick {image: a, deploy: {update_config: {monitor: 1ms}}}";

fn manager() -> Result<Cluster> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    Ok(cluster)
}

/// Deploys a project. `Q` in its services stands for an image that counts as stable at once.
fn up(cluster: &Cluster, project: &str, services: &str, flags: &str) -> Result<Output> {
    let file = cluster.dir().join("compose.yaml");
    let services = services.replace('Q', "<<: *quick");
    std::fs::write(&file, format!("{QUICK}\nservices:\n{services}"))?;
    let file = file.display();
    let line = format!("compose -p {project} -f {file} up -d --pull never --wait-timeout 90");
    ctl(cluster, &format!("{line}{flags}"))
}

fn inspect(cluster: &Cluster, service: &str, path: &str) -> Result<String> {
    let line = format!("service inspect --format {{{{json({path})}}}} {service}");
    ctl(cluster, &line)?.ok()
}

#[test]
fn a_service_becomes_a_job_and_a_service_again() -> Result<()> {
    let cluster = manager()?;
    let started = "  app: {Q, depends_on: {migrate: {condition: service_started}}}
  migrate: {image: a}";
    let completed = started
        .replace("started", "completed_successfully")
        .replace("image: a", "image: a, labels: [sim.run-ms=100]");
    up(&cluster, "shop", started, "")?.ok()?;
    let preview = up(&cluster, "shop", &completed, " --dry-run")?.ok()?;
    assert_has(preview, "- service shop_migrate (its mode changes)");
    up(&cluster, "shop", &completed, "")?.ok()?;
    let mode = || inspect(&cluster, "shop_migrate", ".Spec.Mode");
    assert_has(mode()?, "ReplicatedJob");
    up(&cluster, "shop", started, "")?.ok()?;
    assert_has(mode()?, "\"Replicated\"");
    Ok(())
}

#[test]
fn a_missing_external_network_is_named_with_its_line_and_remedy() -> Result<()> {
    let mut cluster = manager()?;
    let file = "  web: {Q, networks: [edge]}\nnetworks:\n  edge: {external: true, name: proxy}";
    let refusal = up(&cluster, "shop", file, "")?.refused(1)?;
    assert_has(&refusal, "compose.yaml:5: networks.edge: no such network: proxy");
    let create = advice("with `swarmctl network create {name}`");
    create.printed_in(&refusal)?.run(&mut cluster, 0)?;
    up(&cluster, "shop", file, "")?.ok().map(drop)
}

const SIDECAR: &str = "  app: {Q, network_mode: 'service:vpn'}\n  vpn: {Q}";

#[test]
fn a_member_is_added_to_a_running_service_and_removed_again() -> Result<()> {
    let cluster = manager()?;
    let separate = "  app: {Q}\n  vpn: {Q}";
    let labels = || inspect(&cluster, "shop_vpn", ".Spec.TaskTemplate.ContainerSpec.Labels");
    up(&cluster, "shop", separate, "")?.ok()?;
    up(&cluster, "shop", SIDECAR, "")?.ok()?;
    assert_has(labels()?, "shareable");
    // Deploying the owner alone must not close its namespace.
    assert_has(up(&cluster, "shop", SIDECAR, " vpn")?.ok()?, "unchanged");
    let swapped = "  app: {Q}\n  vpn: {Q, network_mode: 'service:app'}";
    up(&cluster, "shop", swapped, "")?.ok()?;
    assert_has(labels()?, "service:shop_app");
    up(&cluster, "shop", separate, "")?.ok()?;
    assert!(!labels()?.contains("network-mode"));
    Ok(())
}

#[test]
fn flags_that_only_docker_compose_has_name_their_alternative() -> Result<()> {
    let cluster = manager()?;
    for (flag, alternative) in [
        (" --no-recreate", "--no-deps"),
        (" --abort-on-container-exit", "compose run --rm"),
        (" --exit-code-from web", "compose run --rm"),
    ] {
        let refusal = up(&cluster, "shop", "  web: {Q}", flag)?.refused(2)?;
        assert_has(refusal, alternative);
    }
    assert_eq!(ctl(&cluster, "service ls -q")?.ok()?, "");
    Ok(())
}

#[test]
fn a_failed_health_check_comes_with_the_way_to_turn_it_off() -> Result<()> {
    expect_problems(&[Problems::Tasks]);
    let web = "  web: {Q, restart: 'no', labels: [sim.fail-start=its health check failed]}";
    let failure = up(&manager()?, "shop", web, "")?.refused(1)?;
    assert_has(failure, "`healthcheck: {disable: true}`");
    Ok(())
}
