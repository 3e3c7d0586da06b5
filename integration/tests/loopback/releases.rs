//! Releases through `swarmctl`, on real managers with the simulated executor.

use std::process::Stdio;

use anyhow::Result;
use integration::{Cluster, Output, Problems, expect_problems};

use crate::commands::assert_has;
use crate::support::SOON;
use crate::users::Site;

const UP: &str = "up -d --pull never";

/// The project `shop`.
struct Shop(Cluster);

/// Returns a version of the project. The tasks of `web` exit if its version is `bad`.
fn project(version: &str, migration_ms: u32) -> String {
    let exits = match version {
        "bad" => "sim.run-ms=1, sim.exit-code=3",
        _ => "",
    };
    format!(
        "x-quick: &quick
  deploy: {{update_config: {{monitor: 2s}}, rollback_config: {{monitor: 1ms}}}}
services:
  migrate: {{image: 'app:{version}', labels: [sim.run-ms={migration_ms}]}}
  web: {{<<: *quick, image: 'app:{version}', labels: [{exits}],
        depends_on: {{migrate: {{condition: service_completed_successfully}}}}}}
  worker: {{<<: *quick, image: 'app:{version}', environment: [PASSWORD=secret-{version}]}}\n"
    )
}

impl Shop {
    fn new(managers: usize) -> Result<Self> {
        let mut cluster = Cluster::loopback("sim")?;
        cluster.form(managers, 0)?;
        Ok(Self(cluster))
    }

    /// Writes a compose file of its own, and returns the arguments that use it.
    fn arguments(&self, text: &str, line: &str) -> Result<Vec<String>> {
        let mut hasher = std::hash::DefaultHasher::new();
        std::hash::Hash::hash(text, &mut hasher);
        let file = (self.0.dir()).join(format!("{}.yaml", std::hash::Hasher::finish(&hasher)));
        std::fs::write(&file, text)?;
        let line = format!("compose -p shop -f {} {line}", file.display());
        Ok(line.split(' ').map(str::to_owned).collect())
    }

    fn up(&self, text: &str, flags: &str) -> Result<Output> {
        let words = self.arguments(text, format!("{UP} {flags}").trim())?;
        self.run(0, &words.join(" "))
    }

    fn spawn(&self, text: &str) -> Result<std::process::Child> {
        let words = self.arguments(text, UP)?;
        let words: Vec<_> = words.iter().map(String::as_str).collect();
        let mut command = self.0.ctl_command(0, &words);
        Ok(command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?)
    }

    fn run(&self, via: usize, line: &str) -> Result<Output> {
        self.0.ctl(via, &line.split(' ').collect::<Vec<_>>())
    }

    fn history(&self, via: usize) -> Result<String> {
        let line = "compose -p shop history --format {{.ID}}={{.Outcome}}";
        Ok(self.run(via, line)?.ok()?.trim().replace('\n', ", "))
    }

    fn await_history(&self, via: usize, expected: &str) -> Result<()> {
        self.0.wait(expected, SOON, |_| {
            Ok(self.history(via).is_ok_and(|all| all == expected).then_some(()))
        })
    }

    /// Returns the images of the running tasks.
    fn running(&self, via: usize) -> Result<String> {
        let line = "compose -p shop ps --format {{.Service}}={{.Image}}/{{.State}}";
        Ok(self.run(via, line)?.ok()?.trim().replace('\n', " "))
    }

    fn assert_runs(&self, via: usize, version: &str) -> Result<()> {
        let expected = format!("web=app:{version}/running worker=app:{version}/running");
        self.0.wait(&expected, SOON, |_| Ok((self.running(via)? == expected).then_some(())))
    }
}

#[test]
fn the_runs_of_a_scheduled_job_affect_no_deploy_start_or_prediction() -> Result<()> {
    expect_problems(&[Problems::Tasks]);
    for (run, state) in [("sim.run-ms=1, sim.exit-code=3", "Failed"), ("", "Running")] {
        let shop = Shop::new(1)?;
        let file = |web: &str, report: &str| {
            format!(
                "services:
  web: {{image: 'app:{web}', deploy: {{update_config: {{monitor: 1ms}}}}}}
  report: {{image: 'app:{report}', labels: [{run}],
           deploy: {{mode: replicated-job, x-schedule: {{cron: '@yearly'}}}}}}\n"
            )
        };
        shop.up(&file("1", "1"), "")?.ok()?;
        shop.run(0, "service update --detach --force shop_report")?.ok()?;
        shop.0.wait(state, SOON, |_| {
            let line = "service ps --format {{.CurrentState}} shop_report";
            Ok(shop.run(0, line)?.ok()?.contains(state).then_some(()))
        })?;
        let prediction = shop.run(0, "cluster what-if n1")?.ok()?;
        assert_has(&prediction, "shop_web");
        assert!(!prediction.contains("shop_report"), "{prediction}");
        // Nothing changes, then another service does, and then the job itself.
        for (web, report) in [("1", "1"), ("2", "1"), ("2", "2")] {
            let done = shop.up(&file(web, report), "--wait-timeout 60")?;
            assert!(!done.err.contains("failed"), "{}", done.err);
            done.ok()?;
        }
        assert_eq!(shop.history(0)?, "1=deployed, 2=deployed, 3=deployed");
        shop.run(0, "compose -p shop stop")?.ok()?;
        shop.run(0, "compose -p shop start --wait-timeout 60")?.ok()?;
    }
    Ok(())
}

#[test]
fn a_failed_release_is_undone_and_the_project_returns_to_any_good_one() -> Result<()> {
    let shop = Shop::new(1)?;
    shop.up(&project("1", 50), "")?.ok()?;
    shop.up(&project("2", 50), "")?.ok()?;
    shop.up(&project("2", 50), "")?.ok()?;
    assert_eq!(shop.history(0)?, "1=deployed, 2=deployed");

    let error = shop.up(&project("bad", 50), "")?.refused(1)?;
    assert_has(&error, "service shop_web: task shop_web.1 failed");
    assert_has(&error, "\nnote: release 3 failed, and was rolled back\n");
    assert_has(&error, "\nnote: job shop_migrate has run");
    shop.assert_runs(0, "2")?;
    // This is how scripts for Docker Swarm answer a failed deploy.
    shop.run(0, "service rollback shop_web")?.ok()?;
    shop.run(0, "compose -p shop rollback")?.ok()?;
    shop.assert_runs(0, "2")?;

    let again = shop.up(&project("bad", 50), "--no-rollback")?.refused(1)?;
    assert_has(&again, "service shop_web gets image app:bad again");
    assert_has(&again, "`swarmctl service rollback shop_web` goes back");
    assert_has(shop.running(0)?, "worker=app:bad");
    let refused = shop.run(0, "compose -p shop rollback")?.refused(1)?;
    assert_has(refused, "variable PASSWORD gets an earlier value");
    shop.run(0, "compose -p shop rollback --accept")?.ok()?;
    shop.assert_runs(0, "2")?;

    let preview = shop.run(0, "compose -p shop rollback --dry-run --accept v1")?.ok()?;
    assert_has(&preview, "~ service shop_web\n    ~ image: app:2 -> app:1\n");
    assert_has(preview, "~ service shop_worker\n    ~ environment.PASSWORD: (hidden)\n");
    shop.run(0, "compose -p shop rollback --keep-variables 1")?.ok()?;
    assert_has(shop.run(0, "service inspect --format json shop_worker")?.ok()?, "secret-2");
    shop.assert_runs(0, "1")?;
    let all = "1=deployed, 2=deployed, 3=rolled back, 4=failed, 5=deployed, 6=deployed";
    assert_eq!(shop.history(0)?, all);
    let shown = shop.run(0, "compose -p shop history 2")?.ok()?;
    assert_has(shown, "  ~ shop_web image: app:1 -> app:2\n");
    for (number, code, why) in [
        ("9", 1, "has no release 9; the kept releases are 1, 2,"),
        ("3", 1, "release 3 cannot be restored: it did not succeed"),
        ("last", 2, "expected the number of a release"),
    ] {
        let refused = shop.run(0, &format!("compose -p shop rollback {number}"))?;
        assert_has(refused.refused(code)?, why);
    }

    shop.run(0, "compose -p shop down")?.ok()?;
    shop.await_history(0, "")
}

#[test]
#[ignore = "soak: waits for two long migrations"]
fn the_cluster_finishes_a_release_without_its_client_and_its_leader() -> Result<()> {
    let mut shop = Shop::new(3)?;
    shop.up(&project("1", 50), "")?.ok()?;
    let timed_out = shop.up(&project("2", 15_000), "--wait-timeout 1")?;
    assert_has(timed_out.refused(3)?, "has not deployed these yet: shop_web");
    shop.await_history(0, "1=deployed, 2=deployed")?;
    shop.assert_runs(0, "2")?;

    let mut client = shop.spawn(&project("bad", 10_000))?;
    shop.await_history(0, "1=deployed, 2=deployed, 3=deploying")?;
    client.kill()?;
    client.wait()?;
    let leader = shop.0.leader(0)?;
    shop.0.kill(leader)?;
    let other = (leader + 1) % 3;
    shop.await_history(other, "1=deployed, 2=deployed, 3=rolled back")?;
    let images = shop.run(other, "service ls --format {{.Name}}={{.Image}}")?.ok()?;
    assert_has(images, "shop_web=app:2\nshop_worker=app:2\n");
    Ok(())
}

#[test]
fn two_deploys_of_a_stack_run_one_after_the_other() -> Result<()> {
    let shop = Shop::new(1)?;
    let clients = [shop.spawn(&project("1", 500))?, shop.spawn(&project("2", 500))?];
    let mut said = String::new();
    for client in clients {
        let output = client.wait_with_output()?;
        said += &String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{said}");
    }
    assert_has(said, "waiting for the deploy of project shop");
    assert_eq!(shop.history(0)?, "1=deployed, 2=deployed");
    let last = shop.run(0, "compose -p shop history --format {{.Images}}")?.ok()?;
    shop.assert_runs(0, last.trim().rsplit(':').next().unwrap_or_default())
}

/// Returns a project of 100 services, each with a secret and ten variables. Every fifth has a
/// volume, and the next four depend on it.
fn large_project(version: u32) -> String {
    let variables: Vec<_> = (0..10).map(|index| format!("SETTING_{index}=value")).collect();
    let mut services = "services:\n".to_owned();
    let mut volumes = "volumes:\n".to_owned();
    let mut secrets = "secrets:\n".to_owned();

    for index in 0..100 {
        let first = index - index % 5;
        let role = if index == first {
            volumes += &format!("  data{index}: {{}}\n");
            format!("volumes: ['data{index}:/data']")
        } else {
            format!("depends_on: [app{first}]")
        };
        secrets += &format!("  key{index}: {{content: key}}\n");
        services += &format!(
            "  app{index}: {{image: 'app:{version}', {role}, secrets: [key{index}], environment: \
             [{}], deploy: {{update_config: {{monitor: 1ms}}}}}}\n",
            variables.join(", ")
        );
    }
    services + &volumes + &secrets
}

#[test]
#[ignore = "soak: deploys 100 services three times"]
fn a_large_project_gets_what_its_dry_run_shows_and_is_rolled_back() -> Result<()> {
    let shop = Shop::new(1)?;
    let count = |text: String, part: &str| text.matches(part).count();
    let images = || shop.run(0, "service ls --format {{.Image}}")?.ok();
    shop.up(&large_project(1), "")?.ok()?;
    assert_eq!(count(shop.up(&large_project(1), "--dry-run")?.ok()?, "(unchanged)"), 100);

    assert_eq!(count(shop.up(&large_project(2), "--dry-run")?.ok()?, "app:1 -> app:2"), 100);
    shop.up(&large_project(2), "")?.ok()?;
    assert_eq!(count(images()?, "app:2"), 100);

    // The 20 services with data have one reason.
    let refusal = shop.run(0, "compose -p shop rollback")?.refused(1)?;
    assert_eq!(count(refusal, "an earlier image starts on data"), 1);
    shop.run(0, "compose -p shop rollback --accept")?.ok()?;
    assert_eq!(count(images()?, "app:1"), 100);
    assert_eq!(shop.history(0)?, "1=deployed, 2=deployed, 3=deployed");
    Ok(())
}

#[test]
fn a_dry_run_shows_the_default_policy_of_a_service_with_a_new_secret() -> Result<()> {
    let shop = Shop::new(1)?;
    shop.up("services: {web: {image: a}}", "")?.ok()?;
    let next = "services: {web: {image: a, secrets: [key], deploy: {replicas: 2}}}
secrets: {key: {content: first}}";
    assert_has(shop.up(next, "--dry-run")?.ok()?, "+ deploy.update_config.order: start-first");
    Ok(())
}

#[test]
fn replicas_without_a_policy_are_replaced_together_and_survive_a_bad_version() -> Result<()> {
    expect_problems(&[Problems::Tasks]);
    let shop = Shop::new(1)?;
    let file = |labels: &str| {
        format!(
            "services:
  web: {{image: a, labels: [{labels}], deploy: {{replicas: 2}}}}
  data: {{image: a, volumes: [/data], deploy: {{replicas: 2}}}}
  single: {{image: a}}
  eager: {{image: a, deploy: {{update_config: {{order: start-first}}}}}}\n"
        )
    };
    shop.up(&file(""), "")?.ok()?;
    let policy = |name: &str| {
        let line = format!("service inspect --format {{{{json(.Spec)}}}} shop_{name}");
        shop.run(0, &line)?.ok()
    };
    for part in ["\"Parallelism\":4", "start-first"] {
        assert_has(policy("web")?, part);
    }
    for name in ["data", "single"] {
        assert!(!policy(name)?.contains("start-first"), "{name}");
    }
    let line = "service inspect --format {{.Spec.RollbackConfig.Order}} shop_eager";
    assert_eq!(shop.run(0, line)?.ok()?.trim(), "start-first");
    let ids = || -> Result<Vec<String>> {
        let tasks = shop.0.wait_running(0, "shop_web", 2, SOON)?;
        Ok(tasks.into_iter().map(|task| task.id).collect())
    };
    let old = ids()?;
    shop.up(&file("sim.run-ms=1, sim.exit-code=3"), "")?.refused(1)?;
    assert_eq!(ids()?, old);
    Ok(())
}

#[test]
fn a_deployer_rolls_back_and_a_viewer_reads_no_value() -> Result<()> {
    let site = Site::new()?;
    site.ok("for u in ci eye; do root user token $u > $u.token; done")?;
    site.eventually("as eye service ls")?;
    for version in ["1", "2"] {
        std::fs::write(site.cluster.dir().join("compose.yaml"), project(version, 50))?;
        site.ok(&format!("as ci compose -p shop {UP}"))?;
    }
    let own = site.ok("as ci compose -p shop history 2")?;
    assert_has(&own, "User:     ci\n");
    assert_has(own, "environment.PASSWORD: secret-1 -> secret-2");
    let masked = site.ok("as eye compose -p shop history 2")?;
    assert!(masked.contains("app:1 -> app:2") && !masked.contains("secret-"), "{masked}");
    site.refuses("as eye compose -p shop rollback", "viewer")?;
    site.refuses("as ci compose -p blog rollback", "not one of your stacks")?;
    site.ok("as ci compose -p shop rollback --keep-variables")?;
    assert_has(site.ok("as eye compose -p shop history")?, "deployed (rollback to 1, current)");
    site.eventually("grep Releases/Start audit | grep -q app:2 && grep -q Releases/Rollback audit")
}

/// Returns a project with one service, which writes to the volume `data`.
fn writer(name: &str, keys: &str) -> String {
    format!(
        "services:
  {name}: {{{keys}, volumes: ['data:/data'], deploy: {{update_config: {{monitor: 1ms}}}}}}
volumes: {{data: {{}}}}\n"
    )
}

#[test]
fn a_rename_with_data_is_refused_unless_it_removes_the_orphan() -> Result<()> {
    for (old, new) in [
        ("image: 'app:1'", "image: 'app:1'"),
        ("image: 'postgres:17.1'", "image: 'postgres:17.2', environment: [TZ=UTC]"),
    ] {
        let shop = Shop::new(1)?;
        let services = || shop.run(0, "service ls --format {{.Name}}")?.ok();
        shop.up(&writer("old", old), "")?.ok()?;

        for flags in ["--dry-run", ""] {
            let refused = shop.up(&writer("new", new), flags)?;
            assert_eq!(refused.code, 1);
            assert_has(refused.err, "if you have renamed it, add --remove-orphans");
        }
        assert_eq!(services()?, "shop_old\n");

        shop.up(&writer("new", new), "--remove-orphans --accept")?.ok()?;
        assert_eq!(services()?, "shop_new\n");
    }
    Ok(())
}

#[test]
fn similar_services_from_other_files_share_a_volume() -> Result<()> {
    let files = [
        writer("blue", "image: 'app:1'"),
        writer("green", "image: 'app:2'"),
        writer("worker", "image: 'app:1', command: work"),
        writer("tenant", "image: 'app:1', working_dir: /data/tenant"),
        writer("orders", "image: postgres, environment: [PGDATA=/data/orders]"),
        writer("users", "image: postgres, environment: [PGDATA=/data/users]"),
    ];
    let shop = Shop::new(1)?;
    for file in &files {
        shop.up(file, "")?.ok()?;
    }

    assert_eq!(shop.run(0, "service ls -q")?.ok()?.lines().count(), files.len());
    Ok(())
}

#[test]
fn starting_a_project_does_not_run_a_migration_that_a_rollback_has_stopped() -> Result<()> {
    expect_problems(&[Problems::Tasks]);
    let shop = Shop::new(1)?;
    let runs = || anyhow::Ok(shop.run(0, "service ps -q shop_migrate")?.ok()?.lines().count());
    shop.up(&project("1", 1), "")?.ok()?;
    let failing = project("2", 1).replace("[sim.run-ms=1]", "[sim.run-ms=1, sim.exit-code=3]");
    assert_has(shop.up(&failing, "")?.err, "was rolled back");
    let runs_before = runs()?;

    shop.run(0, "compose -p shop stop")?.ok()?;
    shop.run(0, "compose -p shop start")?.ok()?;
    assert_eq!(runs()?, runs_before);

    let named = shop.run(0, "compose -p shop start migrate")?;
    assert_has(named.err, "starting service shop_migrate");
    Ok(())
}
