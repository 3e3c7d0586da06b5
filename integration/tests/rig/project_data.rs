//! A project's data on real engines: image volumes, its own files, and coming from Docker Compose.

mod edits;
mod owners;
mod protection;

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Cluster, Engine, Output, Release, program_or_skip, rig_with_or_skip};

use crate::support::{IMAGE, cluster, empty_cluster};

const SLOW: Duration = Duration::from_secs(180);

/// What every service has. Its image declares `/var/db`.
const BASE: &str = "x-base: &base
  image: withvolume
  init: true
  stop_signal: SIGKILL
  deploy: {update_config: {monitor: 3s}, restart_policy: {condition: any, delay: 100ms}}
";

/// A project named `shop`.
struct Shop {
    cluster: Cluster,
    dir: PathBuf,
}

impl Shop {
    fn new(cluster: Cluster, services: &str) -> Result<Self> {
        for host in 1..=cluster.nodes().len() {
            let docker = |line: &[&str]| cluster.rig()?.docker(host, line)?.ok();
            docker(&["create", "--name=base", "--network=none", IMAGE])?;
            docker(&["commit", "--change=VOLUME /var/db", "base", "withvolume"])?;
        }
        let dir = cluster.dir().join("shop");
        let shop = Self { cluster, dir };
        shop.write("compose.yaml", format!("{BASE}{services}"))?;
        Ok(shop)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) -> Result<()> {
        let path = self.dir.join(name);
        path.parent().into_iter().try_for_each(fs::create_dir_all)?;
        Ok(fs::write(path, content)?)
    }

    fn ctl(&self, line: &str) -> Result<Output> {
        self.cluster.ctl(0, &line.split(' ').collect::<Vec<_>>())
    }

    fn compose(&self, line: &str) -> Result<Output> {
        let dir = self.dir.display();
        self.ctl(&format!("compose --project-directory {dir} {line}"))
    }

    /// Deploys the project, and returns all output.
    fn up(&self, flags: &str) -> Result<String> {
        let output = self.compose(format!("up -d --pull never {flags}").trim_end())?;
        Ok(output.err.clone() + &output.ok()?)
    }

    /// Deploys [`COUNTS_STARTS`] as a stack, with `keys` in place of its volumes.
    fn deploy_stack(&self, stack: &str, keys: &str) -> Result<Output> {
        let services = COUNTS_STARTS.replace("volumes: []", keys);
        self.write("compose.yaml", format!("{BASE}{services}\nvolumes: {{logs: }}"))?;

        let file = self.dir.join("compose.yaml");
        self.ctl(&format!("stack deploy --resolve-image=never -c {} {stack}", file.display()))
    }

    fn docker(&self, host: usize, line: &str) -> Result<String> {
        let words: Vec<_> = line.split(' ').collect();
        self.cluster.rig()?.docker(host, &words)?.ok()
    }

    /// Waits until a script in a task prints this.
    fn sees(&self, service: &str, script: &str, expected: &str) -> Result<()> {
        self.cluster.wait(&format!("{service} to see {expected:?}"), SLOW, |cluster| {
            let seen = cluster.ctl(0, &["exec", service, "sh", "-c", script])?.ok()?;
            ensure!(seen == expected, "{seen}");
            Ok(Some(()))
        })
    }

    fn says(&self, line: &str, part: &str) -> Result<()> {
        self.cluster.wait(&format!("{line} to say {part}"), SLOW, |_| {
            let output = self.ctl(line)?;
            ensure!(output.out.contains(part) || output.err.contains(part), "{output:?}");
            Ok(Some(()))
        })
    }
}

fn has(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in:\n{text}");
}

const COUNTS_STARTS: &str = "services:
  db: {<<: *base, command: sh -c 'echo row >> /var/db/rows; exec sleep 900', volumes: []}";

const ROWS: &str = "wc -l < /var/db/rows";

#[test]
#[ignore = "soak: deploys a project six times, and loses a node"]
fn an_image_volume_is_kept_and_waited_for() -> Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    let mut shop = Shop::new(cluster, COUNTS_STARTS)?;
    shop.ctl("node update --availability pause n1")?.ok()?;
    shop.up("")?;
    shop.ctl("node update --availability active n1")?.ok()?;
    shop.up("--force-recreate")?;
    shop.sees("shop_db", ROWS, "2\n")?;
    let container = shop.cluster.rig()?.containers(2, "shop_db")?.remove(0);
    shop.docker(2, &format!("kill {container}"))?;
    shop.sees("shop_db", ROWS, "3\n")?;
    shop.compose("down")?.ok()?;
    shop.up("")?;
    shop.sees("shop_db", ROWS, "4\n")?;

    shop.cluster.cut_power(1)?;
    shop.says("volume ls", "which is down and holds volume")?;
    shop.cluster.power_on(1)?;
    shop.sees("shop_db", ROWS, "5\n")?;

    // An anonymous volume of the file continues with the data.
    let declared = COUNTS_STARTS.replace("volumes: []", "volumes: [/var/db]");
    shop.write("compose.yaml", format!("{BASE}{declared}"))?;
    shop.up("")?;
    shop.sees("shop_db", ROWS, "6\n")?;
    shop.compose("down -v")?.ok()?;
    for host in [1, 2] {
        let left = shop.docker(host, "volume ls -q")?;
        assert!(left.lines().all(types::removal::is_spare), "{left}");
    }
    Ok(())
}

/// Stored by 0.3.0, a service has no name for the volume that only its image declares.
#[test]
#[ignore = "soak: deploys a project three times"]
fn a_service_of_an_earlier_release_keeps_its_image_volume_when_it_is_replaced() -> Result<()> {
    let (Some(old), Some(mut cluster)) = (Release::V0_3_0.programs()?, empty_cluster(1)?) else {
        return Ok(());
    };
    cluster.install(&old);
    cluster.form(1, 0)?;
    let mut shop = Shop::new(cluster, COUNTS_STARTS)?;
    shop.up("")?;
    shop.cluster.upgrade_at_once()?;
    shop.sees("shop_db", ROWS, "1\n")?;

    has(&shop.up("")?, "unchanged service shop_db");
    shop.up("--force-recreate")?;
    shop.sees("shop_db", ROWS, "2\n")
}

#[test]
#[ignore = "soak: updates a service twice"]
fn a_service_gets_the_files_of_its_next_image_until_it_has_written() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    let shop = Shop::new(cluster, "")?;
    for version in ["1", "2", "3"] {
        let script = format!("mkdir /app; echo {version} > /app/code");
        let name = format!("--name=build{version}");
        let docker = |line: &[&str]| shop.cluster.rig()?.docker(1, line)?.ok();
        docker(&["run", &name, "--network=none", IMAGE, "sh", "-c", &script])?;
        docker(&["commit", "--change=VOLUME /app", &name[7..], &format!("app:{version}")])?;
    }
    let update = |image: &str| {
        let flags = "--no-resolve-image --update-monitor=1s";
        shop.ctl(&format!("service update {flags} --image={image} app"))?.ok()
    };

    shop.ctl("service create --name=app --no-resolve-image --stop-signal=SIGKILL app:1 sleep 900")?
        .ok()?;
    update("app:2")?;
    shop.sees("app", "cat /app/*", "2\n")?;

    shop.sees("app", "echo row > /app/rows", "")?;
    update("app:3")?;
    shop.sees("app", "cat /app/*", "2\nrow\n")
}

#[test]
#[ignore = "soak: deploys two stacks three times"]
fn a_service_of_a_stack_keeps_its_image_volume_when_it_joins_a_set() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    let shop = Shop::new(cluster, "")?;
    let deploy = |stack: &str, keys: &str| shop.deploy_stack(stack, keys)?.ok();

    for (stack, volumes) in [("plain", "volumes: []"), ("named", "volumes: ['logs:/logs']")] {
        let service = format!("{stack}_db");
        deploy(stack, volumes)?;
        shop.sees(&service, ROWS, "1\n")?;

        let as_member = format!("{volumes}, x-members: true");
        deploy(stack, &as_member)?;
        shop.sees(&service, ROWS, "2\n")?;
        has(&deploy(stack, &as_member)?, "unchanged service");
    }
    Ok(())
}

#[test]
#[ignore = "soak: deploys two stacks several times"]
fn no_service_joins_a_set_without_its_image_volume() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    let shop = Shop::new(cluster, "")?;
    let is_refused = |output: Output, cause: &str| {
        has(&output.err, cause);
        assert!(output.ok().is_err());
    };
    shop.deploy_stack("shop", "volumes: ['logs:/logs']")?.ok()?;
    shop.sees("shop_db", ROWS, "1\n")?;

    for flags in ["", "--container-label-add=swarm.volume.image=true "] {
        let update = shop.ctl(&format!("service update --members=true {flags}shop_db"))?;
        is_refused(update, "in anonymous volumes");
    }

    let as_member = "x-members: true, volumes: ['logs:/logs']";
    shop.deploy_stack("shop", as_member)?.ok()?;
    shop.sees("shop_db", ROWS, "2\n")?;

    shop.deploy_stack("cache", "labels: [swarm.volume.image=false]")?.ok()?;
    shop.sees("cache_db", ROWS, "1\n")?;
    shop.deploy_stack("cache", "x-members: true")?.ok()?;
    shop.sees("cache_db", ROWS, "2\n")
}

const FILES: &str = "services:
  app:
    <<: *base
    user: '1000'
    command: sh -c 'echo row >> /app.db; touch /empty/written; exec sleep 900'
    volumes: [./app.db:/app.db:rw, ./empty:/empty, ./large:/large, './site:/site:ro']
";

const NESTED: &str = "  admin:
    <<: *base
    command: sh -c 'echo new > /config/app.conf; exec sleep 900'
    volumes: [./config:/config]
  reader: {<<: *base, command: sleep 900, volumes: ['./config/app.conf:/app.conf:ro']}
";

fn sources_travel(engine: Engine, more: &str) -> Result<Option<Shop>> {
    let Some(rig) = rig_with_or_skip(&[engine])? else {
        return Ok(None);
    };
    let mut cluster = Cluster::on_rig(rig)?;
    cluster.form(1, 0)?;
    let shop = Shop::new(cluster, &format!("{FILES}{more}"))?;
    shop.write("app.db", "first\n")?;
    shop.write("config/app.conf", "old\n")?;
    shop.write("empty/.gitkeep", "")?;
    shop.write("large/base", vec![b'x'; 20 << 20])?;
    (0..300).try_for_each(|n| shop.write(&format!("site/{n}"), "one\n"))?;
    for (name, mode) in [("app.db", 0o600), ("empty", 0o750)] {
        chown(shop.dir.join(name), Some(1000), Some(50))?;
        fs::set_permissions(shop.dir.join(name), PermissionsExt::from_mode(mode))?;
    }
    let check = "cat /app.db /site/299; stat -c '%u:%g %a' /empty; ls /empty; wc -c < /large/base";
    let rest = "1000:50 750\nwritten\n20971520\n";
    shop.up("")?;
    shop.sees("shop_app", check, &format!("first\nrow\none\n{rest}"))?;
    shop.write("site/299", "two\n")?;
    shop.write("app.db", "edited\n")?;
    has(&shop.up("--accept")?, "./app.db has changed, but the change is not");
    shop.sees("shop_app", check, &format!("first\nrow\nrow\ntwo\n{rest}"))?;
    Ok(Some(shop))
}

#[test]
#[ignore = "soak: sends 20 MiB to a host"]
fn files_and_directories_of_any_size_travel() -> Result<()> {
    let Some(shop) = sources_travel(Engine::Docker28Containerd, NESTED)? else {
        return Ok(());
    };
    shop.sees("shop_reader", "cat /app.conf", "new\n")?;
    shop.compose("down")?.ok()?;
    shop.cluster.wait("the read-only copies to go", SLOW, |_| {
        let left = shop.docker(1, "volume ls -q --filter name=shop_site")?;
        Ok(left.is_empty().then_some(()))
    })
}

#[test]
#[ignore = "soak: sends 20 MiB to a host"]
fn a_file_is_writable_on_an_engine_without_subpaths() -> Result<()> {
    sources_travel(Engine::System, "").map(drop)
}

const PLACES: [&str; 6] = ["/named/f", "/anonymous/f", "/var/db/f", "/dir/f", "/file", "/host/f"];

/// Starts a project under Docker Compose on the worker. Each start adds a row to every place, and
/// with `FAIL` it then fails.
fn under_docker_compose() -> Result<Option<Shop>> {
    let (Some(_), Some(cluster)) = (program_or_skip("docker-compose-5")?, cluster(1, 1)?) else {
        return Ok(None);
    };
    let places = PLACES.join(" ");
    let services = format!(
        "services:
  db:
    <<: *base
    network_mode: none
    command: sh -c 'echo row | tee -a {places}; exec ${{RUN:-sleep 900}}'
    volumes: [data:/named, /anonymous, ./dir:/dir, ./file:/file:rw, /srv/db:/host,
              './db.conf:/db.conf:ro']
    secrets: [password]
secrets: {{password: {{file: ./password}}}}
volumes: {{data: }}"
    );
    let shop = Shop::new(cluster, &services)?;
    shop.write("file", "")?;
    shop.write("db.conf", "settings\n")?;
    shop.write("password", "secret\n")?;
    let line = format!("docker-compose-5 --project-directory {} up -d", shop.dir.display());
    shop.cluster.rig()?.engine(2)?.ok(&line)?;
    Ok(Some(shop))
}

/// A script that prints each distinct number of rows in the places.
fn count_rows() -> String {
    format!("for f in {}; do wc -l < $f; done | sort -u", PLACES.join(" "))
}

#[test]
#[ignore = "soak: runs Docker Compose on a host"]
fn the_first_task_waits_for_docker_compose_and_a_take_over_keeps_all_data() -> Result<()> {
    let Some(shop) = under_docker_compose()? else {
        return Ok(());
    };
    shop.says("volume ls", "shop_data")?;
    has(&shop.up("--no-wait")?, "also runs under Docker Compose on node n2");
    shop.says("service ps --no-trunc shop_db", "waiting for container shop-db-1")?;
    has(&shop.up("--take-over --dry-run")?, "- container shop-db-1");

    has(&shop.up("--take-over")?, "took over project shop on node n2");
    shop.sees("shop_db", &count_rows(), "2\n")?;
    let old = "inspect --format {{.State.Status}}/{{.HostConfig.RestartPolicy.Name}} shop-db-1";
    assert_eq!(shop.docker(2, old)?, "exited/no\n");
    assert_eq!(fs::read_to_string(shop.dir.join("dir/f"))?, "row\nrow\n");
    has(&shop.up("--take-over")?, "unchanged service shop_db");

    shop.docker(2, "rm --volumes shop-db-1")?;
    shop.compose("down")?.ok()?;
    shop.up("")?;
    shop.sees("shop_db", &count_rows(), "3\n")?;

    let declared = shop.ctl("service inspect shop_db")?.ok()?;
    has(&declared, &shop.dir.join("dir").display().to_string());

    // A container that comes after the service holds no task back.
    shop.docker(2, "run -d --network=none -v shop_data:/d busybox sleep 900")?;
    shop.up("--force-recreate")?;
    shop.sees("shop_db", &count_rows(), "4\n")
}

#[test]
#[ignore = "soak: runs Docker Compose on a host"]
fn a_failed_take_over_starts_the_old_project_again_with_its_data() -> Result<()> {
    let Some(shop) = under_docker_compose()? else {
        return Ok(());
    };
    shop.write(".env", "RUN=false")?;
    let failed = shop.compose("up -d --pull never --take-over --wait-timeout 20")?;
    assert_ne!(failed.code, 0);
    has(&failed.err, "project shop is back under Docker Compose on node n2");
    assert!(shop.cluster.list_services(0)?.is_empty());
    let old = "inspect --format {{.State.Status}}/{{.HostConfig.RestartPolicy.Name}} shop-db-1";
    assert_eq!(shop.docker(2, old)?, "running/always\n");
    // The old container has its own rows and those of the failed tasks, in every place.
    let line = ["exec", "shop-db-1", "sh", "-c", &count_rows()];
    let rows = shop.cluster.rig()?.docker(2, &line)?.ok()?;
    let rows = rows.lines().map(str::parse).collect::<Result<Vec<u32>, _>>()?;
    assert!(!rows.is_empty() && rows.iter().all(|n| *n >= 2), "{rows:?}");

    shop.write(".env", "")?;
    has(&shop.up("--take-over")?, "took over project shop on node n2");
    Ok(())
}

#[test]
#[ignore = "soak: deploys a project four times"]
fn files_outlive_a_new_parent_directory_and_a_rollback() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    let db = "services:\n  db: {<<: *base, command: sleep 900, volumes: ['./data/db:/db']}";
    let shop = Shop::new(cluster, db)?;
    shop.up("")?;
    shop.sees("shop_db", "echo row | tee /db/rows", "row\n")?;

    let with_uploads = db.replace("']", "', './uploads:/uploads']");
    let backup = "  backup: {<<: *base, command: sleep 900, volumes: ['./data:/backup']}";
    shop.write("compose.yaml", format!("{BASE}{with_uploads}\n{backup}"))?;
    shop.up("")?;
    shop.sees("shop_backup", "cat /backup/db/rows", "row\n")?;
    shop.sees("shop_db", "echo photo | tee /uploads/file", "photo\n")?;

    shop.compose("rollback --accept")?.ok()?;
    shop.sees("shop_db", "cat /db/rows /uploads/file", "row\nphoto\n")?;

    shop.compose("down")?.ok()?;
    shop.up("")?;
    shop.sees("shop_db", "cat /db/rows /uploads/file", "row\nphoto\n")?;
    shop.sees("shop_backup", "cat /backup/db/rows", "row\n")?;
    Ok(())
}

#[test]
#[ignore = "soak: runs containers on a host"]
fn rm_keeps_a_volume_without_a_name_and_kill_ends_a_slow_stop() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    let services = "services:
  db: {<<: *base, command: sleep 900}
  slow: {image: busybox, command: sleep 900, stop_grace_period: 15m}";
    let shop = Shop::new(cluster, services)?;
    let file = shop.dir.join("compose.yaml");
    shop.ctl(&format!("stack deploy --resolve-image never -c {} shop", file.display()))?.ok()?;
    shop.sees("shop_db", "true", "")?;
    shop.sees("shop_slow", "true", "")?;

    has(&shop.compose("rm --stop --force db")?.refused(1)?, "would lose its data in /var/db");
    shop.compose("rm --stop --force --volumes db")?.ok()?;

    let words = ["compose", "-p", "shop", "stop", "slow"];
    let mut stop = shop.cluster.ctl_command(0, &words).spawn()?;
    shop.says("service ps shop_slow", "Shutdown")?;
    shop.compose("kill slow")?.ok()?;
    assert!(stop.wait()?.success());
    Ok(())
}

#[test]
#[ignore = "soak: runs containers on a host"]
fn rm_empties_anonymous_volumes_only_on_request_and_named_ones_never() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    let services = "services:
  db:
    <<: *base
    command: sh -c 'printf x | tee -a /named/f /dir/f /anonymous/f /var/db/f; exec sleep 900'
    volumes: [data:/named, ./dir:/dir, /anonymous]
volumes: {data: }";
    let shop = Shop::new(cluster, services)?;
    let starts = "awk 1 /named/f /dir/f /anonymous/f /var/db/f | xargs";
    shop.up("")?;

    for (flags, expected) in [("-sf", "xx xx xx xx\n"), ("-sfv", "xxx xxx x x\n")] {
        shop.compose(&format!("rm {flags}"))?.ok()?;
        shop.up("")?;
        shop.sees("shop_db", starts, expected)?;
    }
    Ok(())
}
