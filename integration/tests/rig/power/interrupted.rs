//! Power cuts that lose all unflushed writes, in the middle of work on data and just after it.

use std::collections::BTreeSet;
use std::fs;
use std::process::{Child, Stdio};
use std::sync::mpsc;
use std::thread;

use anyhow::{Result, ensure};
use integration::{Cluster, program_or_skip, rig_with_disks_or_skip};

use crate::backups::SLOW;
use crate::support::{IMAGE, cluster_with_disks};

const PROJECT: &str = r#"
volumes: {data: {}}
services:
  db:
    image: db:VERSION
    environment: {RELEASE: "VERSION"}
    command: sleep 900
    stop_signal: SIGKILL
    deploy: {update_config: {monitor: 1ms}, rollback_config: {monitor: 1ms}}
    volumes: ["data:/data"]
"#;

/// Writes a file that takes a moment to copy, and its checksum.
const FILL: &str = "head -c 30000000 /dev/urandom > /data/table; md5sum /data/table > /data/sum";
const VERIFY: &str = "md5sum -c /data/sum";
const INTACT: &str = "/data/table: OK\n";

/// Replaces what [`FILL`] has written, durably.
const CHANGE: &str = "rm /data/table /data/sum; echo later > /data/later; sync -f /data";

/// The volume that a restore fills first, and that has the replaced data afterwards.
const SPARE_VOLUME: &str = "volumes/shop_data.before-*";

/// The directory in which a node records the images that it has not synced yet.
const MARKERS: &str = "/var/lib/docker/swarmd/worker/pulls";

/// One node with a disk of its own.
struct Host {
    cluster: Cluster,
}

impl Host {
    fn start() -> Result<Option<Self>> {
        Ok(cluster_with_disks(1, 0)?.map(|cluster| Self { cluster }))
    }

    fn ctl(&self, line: &str) -> Result<String> {
        self.cluster.ctl_ok(0, &line.split(' ').collect::<Vec<_>>())
    }

    fn docker(&self, line: &str) -> Result<String> {
        self.cluster.rig()?.docker(1, &line.split(' ').collect::<Vec<_>>())?.ok()
    }

    fn path(&self, name: &str) -> String {
        self.cluster.dir().join(name).display().to_string()
    }

    fn deploy(&self, version: &str) -> Result<()> {
        self.docker(&format!("tag {IMAGE} db:{version}"))?;
        self.cluster.rig()?.flush(1)?;

        let file = self.path("compose.yaml");
        fs::write(&file, PROJECT.replace("VERSION", version))?;
        self.ctl(&format!("compose -p shop -f {file} up -d --pull never")).map(drop)
    }

    /// Waits until a script in the task of `shop_db` prints this.
    fn sees(&self, script: &str, expected: &str) -> Result<()> {
        self.cluster.wait(script, SLOW, |cluster| {
            let seen = cluster.ctl(0, &["exec", "shop_db", "sh", "-ec", script])?.ok()?;
            ensure!(seen == expected, "{seen}");
            Ok(Some(()))
        })
    }

    /// Cuts the power, at once or when a file exists, and starts the node again.
    fn lose_power(&mut self, trigger: Option<&str>) -> Result<()> {
        self.cluster.cut_power_of(&[0], trigger)?;
        self.cluster.power_on(0)
    }

    /// Starts a command, and cuts the power when a file exists. The command is not repeated.
    fn interrupt(&mut self, line: &str, trigger: &str) -> Result<()> {
        let mut command = self.cluster.ctl_command(0, &line.split(' ').collect::<Vec<_>>());
        let client = command.stdout(Stdio::null()).spawn()?;
        let cut = self.cluster.cut_power_of(&[0], Some(trigger));
        end(client)?;
        cut?;
        self.cluster.power_on(0)
    }

    /// Runs a command that returns the volume to the time of [`FILL`]. The power is cut during the
    /// copy, at the exchange of the directories, and after the end.
    fn return_through_power_cuts(&mut self, line: &str) -> Result<()> {
        self.sees(CHANGE, "")?;
        self.interrupt(line, SPARE_VOLUME)?;
        self.lose_power(Some("volumes/shop_data/_data/sum"))?;
        self.sees(VERIFY, INTACT)?;
        self.lose_power(None)?;

        self.sees(VERIFY, INTACT)?;
        self.sees("ls /data", "sum\ntable\n")?;
        let replaced = format!("cat /var/lib/docker/{SPARE_VOLUME}/_data/later");
        assert_eq!(self.cluster.rig()?.on(1, &["sh", "-c", &replaced])?, "later\n");
        Ok(())
    }
}

fn end(mut client: Child) -> Result<()> {
    client.kill()?;
    client.wait()?;
    Ok(())
}

/// Without this, the other tests would pass whether or not the product syncs.
#[test]
#[ignore = "soak: boots a host with its own engine"]
fn a_power_cut_of_the_rig_loses_what_was_not_synced() -> Result<()> {
    let Some(rig) = rig_with_disks_or_skip(1)? else {
        return Ok(());
    };
    let write = "cd /var/lib/docker; echo kept > synced; sync synced .; echo lost > unsynced";
    rig.on(1, &["sh", "-ec", write])?;

    rig.cut_power(1)?;
    rig.boot(1)?;

    assert_eq!(rig.on(1, &["sh", "-c", "cat /var/lib/docker/*synced"])?, "kept\n");
    Ok(())
}

#[test]
#[ignore = "soak: boots a host twice"]
fn a_file_of_compose_cp_survives_a_power_cut() -> Result<()> {
    let Some(mut host) = Host::start()? else {
        return Ok(());
    };
    host.deploy("1")?;
    fs::write(host.path("note"), "rescued")?;

    host.ctl(&format!("compose -p shop cp {} db:/data/note", host.path("note")))?;
    host.lose_power(None)?;

    host.sees("cat /data/note", "rescued")
}

/// The images are on another file system than the volumes, as with Docker 29 and a `data-root` on
/// a second disk. Otherwise the kernel syncs both when the engine unmounts a new container.
#[test]
#[ignore = "soak: boots a host twice"]
fn the_files_that_an_image_gives_a_new_volume_survive_a_power_cut() -> Result<()> {
    let Some(rig) = rig_with_disks_or_skip(1)? else {
        return Ok(());
    };
    rig.kill_engine(1)?;
    let move_images =
        "cd /var/lib/docker; cp -a containerd /srv; mount -B /srv/containerd containerd";
    rig.on(1, &["sh", "-ec", move_images])?;
    rig.start_engine(1)?;

    let fill = "mkdir /data; echo initial > /data/settings";
    rig.docker(1, &["run", "--name=filled", "--network=none", IMAGE, "sh", "-ec", fill])?.ok()?;
    let mut host = Host { cluster: Cluster::on_rig(rig)? };
    host.docker("commit filled app:1")?;
    host.cluster.form(1, 0)?;

    let flags = "--no-resolve-image --mount type=volume,source=data,target=/data";
    host.ctl(&format!("service create -d --name app {flags} app:1 sleep 900"))?;
    host.cluster.wait_running(0, "app", 1, SLOW)?;
    host.cluster.cut_power(0)?;

    let rig = host.cluster.rig()?;
    rig.boot(1)?;
    assert_eq!(rig.on(1, &["cat", "/var/lib/docker/volumes/data/_data/settings"])?, "initial\n");
    Ok(())
}

#[test]
#[ignore = "soak: runs restic, and boots a host four times"]
fn a_restore_continues_after_power_cuts() -> Result<()> {
    let (Some(_), Some(mut host)) = (program_or_skip("restic")?, Host::start()?) else {
        return Ok(());
    };
    fs::create_dir(host.path("target"))?;
    host.ctl(&format!("backup target add disk {} --cluster-state=false", host.path("target")))?;
    host.deploy("1")?;
    host.sees(FILL, "")?;
    host.ctl("volume backup shop_data")?;

    host.return_through_power_cuts("volume restore shop_data")
}

#[test]
#[ignore = "soak: boots a host four times"]
fn an_undo_continues_after_power_cuts() -> Result<()> {
    let Some(mut host) = Host::start()? else {
        return Ok(());
    };
    host.deploy("1")?;
    host.sees(FILL, "")?;
    host.deploy("2")?;

    host.return_through_power_cuts("compose -p shop rollback --with-data --yes")?;
    host.sees("echo $RELEASE", "1\n")
}

#[test]
#[ignore = "soak: boots a host four times"]
fn an_image_is_intact_after_power_cuts_in_its_push_and_after_its_first_start() -> Result<()> {
    let Some(mut host) = Host::start()? else {
        return Ok(());
    };
    let fill = format!("mkdir /data; {FILL}");
    let run = ["run", "--name=filled", "--network=none", IMAGE, "sh", "-ec", &fill];
    host.cluster.rig()?.docker(1, &run)?.ok()?;
    let archive = host.path("image.tar");
    for line in
        ["commit filled app:1", &format!("save -o {archive} app:1"), "rm filled", "rmi app:1"]
    {
        host.docker(line)?;
    }
    host.cluster.rig()?.flush(1)?;

    let push = format!("image push --file {archive}");
    host.interrupt(&push, "swarmd/images/*")?;
    host.ctl(&push)?;
    host.lose_power(None)?;

    host.ctl("service create -d --name shop_db app:1 sleep 900")?;
    host.sees(VERIFY, INTACT)?;
    host.lose_power(None)?;
    host.sees(VERIFY, INTACT)
}

#[test]
#[ignore = "soak: boots a host with its own engine"]
fn a_node_removes_only_the_image_whose_pull_was_not_synced() -> Result<()> {
    let Some(mut host) = Host::start()? else {
        return Ok(());
    };
    host.cluster.kill(0)?;
    host.docker(&format!("create --name=base --network=none {IMAGE}"))?;
    let mut markers = format!("mkdir -p {MARKERS}; cd {MARKERS}");
    for name in ["pulled", "replaced", "used"] {
        host.docker(&format!("commit -m {name} base {name}"))?;
        let id = host.docker(&format!("image inspect --format={{{{.Id}}}} {name}"))?;
        let marker = serde_json::json!({"reference": name, "id": id.trim()});
        markers = format!("{markers}; echo '{marker}' > {name}");
    }
    host.docker("commit -m own base replaced")?;
    host.docker("create --network=none used")?;
    host.cluster.rig()?.on(1, &["sh", "-ec", &markers])?;

    host.cluster.resume(0)?;

    host.cluster.wait("the markers to go", SLOW, |cluster| {
        Ok(cluster.rig()?.on(1, &["ls", MARKERS])?.is_empty().then_some(()))
    })?;
    let listed = host.docker("images --filter=dangling=false --format={{.Repository}}")?;
    assert_eq!(listed.lines().collect::<BTreeSet<_>>(), ["busybox", "replaced", "used"].into());
    Ok(())
}

#[test]
#[ignore = "soak: boots three hosts twice"]
fn all_managers_lose_power_while_certificates_are_replaced_and_keep_every_write() -> Result<()> {
    let Some(mut cluster) = cluster_with_disks(3, 0)? else {
        return Ok(());
    };
    let first_root = cluster.ctl_ok(0, &["ca"])?;
    let content = cluster.dir().join("content").display().to_string();
    fs::write(&content, "content")?;

    // The client writes until its first error, which the power cut causes.
    let commands: Vec<_> = (0..2000)
        .map(|number| format!("write-{number}"))
        .map(|name| (cluster.ctl_command(1, &["config", "create", &name, &content]), name))
        .collect();
    let (acknowledge, acknowledged) = mpsc::channel();
    let client = thread::spawn(move || {
        for (mut command, name) in commands {
            let is_done = command.output().is_ok_and(|output| output.status.success());
            if !is_done || acknowledge.send(name).is_err() {
                break;
            }
        }
    });
    let first = acknowledged.recv_timeout(SLOW)?;

    cluster.ctl_ok(0, &["ca", "--rotate", "--detach"])?;
    cluster.cut_power_of(&[0, 1, 2], None)?;
    ensure!(client.join().is_ok());
    cluster.power_on_all(&[0, 1, 2])?;

    cluster.wait("the rotation to end", SLOW, |cluster| {
        let root = cluster.ctl(0, &["ca"])?;
        ensure!(root.err.is_empty(), "{}", root.err);
        Ok((root.ok()? != first_root).then_some(()))
    })?;
    let stored = cluster.ctl_ok(2, &["config", "ls", "--format={{.Name}}"])?;
    for name in acknowledged.iter().chain([first]) {
        assert!(stored.lines().any(|line| line == name), "{name} is lost");
    }
    Ok(())
}
