//! `compose up`, and what it shares with `stack deploy`: a deploy never makes things worse.

use std::time::Duration;

use anyhow::Result;
use integration::{Cluster, Output};

use crate::commands::{assert_has, ctl};

const SOON: Duration = Duration::from_secs(60);

/// The commands that deploy the project without contacting a registry.
const UP: &str = "compose -f FILE up -d --pull never --wait-timeout 90";
const DEPLOY: &str = "stack deploy -c FILE --resolve-image never --timeout 90s shop";

/// One manager with the simulated executor, and a project named `shop`.
struct Shop(Cluster);

impl Shop {
    fn new() -> Result<Self> {
        let mut cluster = Cluster::loopback("sim")?;
        cluster.form(1, 0)?;
        std::fs::create_dir(cluster.dir().join("shop"))?;
        Ok(Self(cluster))
    }

    fn write(&self, name: &str, text: &str) -> Result<()> {
        Ok(std::fs::write(self.0.dir().join("shop").join(name), text)?)
    }

    fn run(&self, line: &str) -> Result<Output> {
        let file = self.0.dir().join("shop/compose.yaml");
        ctl(&self.0, &line.replace("FILE", &file.display().to_string()))
    }

    fn deploy(&self, line: &str, text: &str) -> Result<Output> {
        self.write("compose.yaml", text)?;
        self.run(line)
    }

    fn spec(&self, service: &str) -> Result<String> {
        self.run(&format!("service inspect --format {{{{json(.Spec)}}}} {service}"))?.ok()
    }
}

/// Services that count as stable at once.
const QUICK: &str = "x-quick: &quick {image: a, deploy: {update_config: {monitor: 1ms}}}\n";

#[test]
fn a_project_is_previewed_deployed_changed_and_removed() -> Result<()> {
    let shop = Shop::new()?;
    let file = format!(
        "{QUICK}services:
  web: {{<<: *quick, environment: [PW=$PW], volumes: ['./site.conf:/site.conf:ro'],
        labels: [sim.log=hello]}}
  db: {{<<: *quick, labels: [sim.log=ready]}}
  debug: {{<<: *quick, profiles: [tools]}}\n"
    );
    shop.write(".env", "PW='first word'")?;
    shop.write("site.conf", "one")?;
    let preview = format!("{UP} --dry-run");
    assert_has(
        shop.deploy(&preview, &file)?.ok()?,
        "+ service shop_web (a)\n+ service shop_db (a)\n",
    );
    assert_eq!(shop.run("service ls -q")?.ok()?, "");
    shop.run(UP)?.ok()?;
    assert_has(shop.spec("shop_web")?, "PW=first word");
    assert_eq!(shop.run(UP)?.ok()?, "unchanged service shop_web\nunchanged service shop_db\n");
    let listed = shop.run("compose -f FILE ps --format {{.Name}}/{{.Service}}/{{.State}}")?;
    assert_eq!(listed.ok()?, "shop_db.1/db/running\nshop_web.1/web/running\n");
    let logs = shop.run("compose -f FILE logs")?.ok()?;
    assert!(logs.contains("| hello") && logs.contains("| ready"), "{logs}");
    assert_eq!(shop.run("compose -p shop logs --no-log-prefix db")?.ok()?, "ready\n");

    shop.write(".env", "PW=second")?;
    shop.write("site.conf", "two")?;
    let fewer = file.replace("  db:", "  cache:");
    let diff = shop.deploy(&format!("{preview} --remove-orphans --scale web=2"), &fewer)?.ok()?;
    for line in [
        "- service shop_db\n+ config shop_site-conf-",
        "~ service shop_web\n",
        "    ~ environment.PW: (hidden)\n",
        "    ~ deploy.replicas: 1 -> 2\n",
    ] {
        assert_has(&diff, line);
    }
    assert!(!diff.contains("second") && !diff.contains("image"), "{diff}");
    let changed = shop.run(UP)?;
    assert_has(&changed.err, "the files do not declare shop_db");
    assert_has(changed.ok()?, ".v2\nupdated service shop_web\ncreated service shop_cache");

    assert_has(shop.run("compose -f FILE down")?.err, "are kept for db");
    shop.run("compose -f FILE down --remove-orphans")?.ok()?;
    for kind in ["service", "config", "network"] {
        assert_eq!(shop.run(&format!("{kind} ls -q"))?.ok()?, "", "{kind}");
    }
    assert_has(shop.run("compose -f FILE down")?.err, "nothing to remove");
    Ok(())
}

fn migrated(version: u32, exit_code: u32, run_ms: u32) -> String {
    format!(
        "{QUICK}services:
  app: {{<<: *quick, environment: [V={version}],
        depends_on: {{migrate: {{condition: service_completed_successfully}}}}}}
  migrate: {{image: a, labels: [sim.run-ms={run_ms}, sim.exit-code={exit_code}]}}\n"
    )
}

#[test]
fn a_new_version_waits_for_its_migration_and_a_failed_one_ends_the_deploy() -> Result<()> {
    for (line, detached) in [(UP, "--no-wait"), (DEPLOY, "--detach")] {
        let shop = Shop::new()?;
        assert_has(shop.deploy(line, &migrated(1, 1, 50))?.refused(1)?, "service shop_migrate: ");
        shop.deploy(line, &migrated(1, 0, 50))?.ok()?;
        let old = shop.0.wait_running(0, "shop_app", 1, SOON)?;
        for line in [line.to_owned(), format!("{line} {detached}")] {
            let output = shop.deploy(&line, &migrated(2, 1, 50))?.refused(1)?;
            assert_has(output, "left as they were: shop_app");
        }
        assert_eq!(shop.0.wait_running(0, "shop_app", 1, SOON)?[0].id, old[0].id);
        let output = shop.deploy(line, &migrated(2, 0, 50))?.ok()?;
        assert_eq!(output, "updated service shop_migrate\nupdated service shop_app\n");

        // A job that is still running is not restarted.
        let line = format!("{line} {detached}");
        assert_has(
            shop.deploy(&line, &migrated(2, 0, 600_000))?.ok()?,
            "updated service shop_migrate",
        );
        assert_has(shop.run(&line)?.ok()?, "unchanged service shop_migrate");
    }
    Ok(())
}

#[test]
fn up_starts_a_service_again_that_has_ended() -> Result<()> {
    let shop = Shop::new()?;
    let file = "services: {once: {image: a, labels: [sim.run-ms=50]}}";
    let ended = |count| {
        shop.0.wait("the end of the task", SOON, |_| {
            let states = shop.run("compose -p shop ps -a --format {{.State}}")?.ok()?;
            Ok((states == "complete\n".repeat(count)).then_some(()))
        })
    };
    shop.deploy(UP, file)?.ok()?;
    ended(1)?;
    assert_has(shop.run(&format!("{UP} --dry-run"))?.ok()?, "~ service shop_once (started again)");
    // Without -d, the command ends with the last service.
    shop.run(&UP.replace(" -d", ""))?.ok()?;
    ended(2)
}

/// A simulated node has no data to delete. The rig test covers the deletion.
#[test]
fn down_selects_only_the_volumes_that_compose_would_delete() -> Result<()> {
    let shop = Shop::new()?;
    let file = "services:
  db: {<<: *quick, volumes: ['data:/data', /cache, './files:/files', 'shared:/shared']}
  web: {<<: *quick, volumes: ['uploads:/uploads']}
volumes: {data: {}, shared: {}, uploads: {}}";
    shop.deploy(UP, &format!("{QUICK}{file}"))?.ok()?;
    shop.run("service create --name other --no-resolve-image --mount src=shop_shared,dst=/s a")?
        .ok()?;
    let doomed = |line: &str| -> Result<Vec<String>> {
        let output = shop.run(&format!("compose --dry-run {line}"))?.ok()?;
        let names = output.lines().filter_map(|line| line.strip_prefix("- volume "));
        // The name of an anonymous volume continues with a hash and the slot.
        Ok(names.map(|name| name.chars().take(13).collect()).collect())
    };
    let all = ["shop_data", "shop_db-cache", "shop_uploads"];
    assert_eq!(doomed("-f FILE down -v")?, all);
    assert_eq!(doomed("-p shop down -v")?, all);
    assert_eq!(doomed("-f FILE down -v web")?, ["shop_uploads"]);
    assert_eq!(doomed("-f FILE down")?, [""; 0]);

    shop.run("compose -f FILE down")?.ok()?;
    assert_eq!(doomed("-f FILE down -v")?, all);
    let external = file.replace("data: {}", "data: {external: true, name: shop_data}");
    shop.write("compose.yaml", &format!("{QUICK}{external}"))?;
    assert_eq!(doomed("-f FILE down -v")?, all[1..]);
    Ok(())
}
