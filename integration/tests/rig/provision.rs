//! `swarmctl machine` and `swarmctl context` against hosts with a real SSH server.

mod kit;
mod lifecycle;
mod several_places;
mod witness;

use std::io::Write;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use integration::{Binaries, Release, Rig, program_or_skip, rig_or_skip, wait_for};
use tempfile::TempDir;

use crate::support::SOON;

const SSHD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/rig/sshd.sh");
const PACKAGER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/build");

const INIT: &str = "machine init --name lab root@198.18.0.1";
const ADD: &str = "machine add root@198.18.0.2";
const CREATE: &str = "service create -q --timeout=3m --no-resolve-image --stop-signal=KILL";

/// Hosts without swarmd, and a user's machine beside them.
struct Lab {
    rig: Rig,
    dir: TempDir,
    swarmctl: String,
}

impl Lab {
    fn up(hosts: usize) -> Result<Option<Self>> {
        let Some(rig) = rig_or_skip(hosts)? else {
            return Ok(None);
        };
        let lab = Self {
            rig,
            dir: tempfile::tempdir()?,
            swarmctl: Binaries::built()?.swarmctl().display().to_string(),
        };
        lab.rig.client(&[SSHD, "keys", &lab.path("")])?;
        for host in 1..=hosts {
            lab.rig.on(host, &[SSHD, "serve", &lab.path("")])?;
        }
        Ok(Some(lab))
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// Runs a `swarmctl` command line in a shell. Returns its exit code and output.
    fn run(&self, variables: &str, line: &str) -> Result<(i32, String)> {
        let script = format!("{variables} timeout 600 \"$0\" {line} 2>&1; printf '\\n%s' $?");
        let dir = self.path("");
        let words = [SSHD, "client", &dir, "sh", "-c", &script, &self.swarmctl];
        let began = Instant::now();
        let output = self.rig.client(&words)?;
        let (output, code) = output.rsplit_once('\n').context("no exit code")?;
        eprintln!("$ swarmctl {line}  # {:.0?}\n{output}", began.elapsed());
        Ok((code.parse()?, output.to_owned()))
    }

    fn ok(&self, line: &str) -> Result<String> {
        let (code, output) = self.run("", line)?;
        ensure!(code == 0, "{line}: exit code {code}: {output}");
        Ok(output)
    }

    /// Runs a command that must fail with this cause and a hint.
    fn refused(&self, line: &str, cause: &str) -> Result<String> {
        let (code, output) = self.run("", line)?;
        let is_explained = output.contains(cause) && output.contains("\nhint: ");
        ensure!(code == 1 && is_explained, "{line}: exit code {code}: {output}");
        Ok(output)
    }

    fn sh(&self, host: usize, script: &str) -> Result<String> {
        Ok(self.rig.on(host, &["sh", "-c", script])?.trim().to_owned())
    }

    fn name(&self, host: usize) -> Result<String> {
        self.sh(host, "hostname")
    }

    /// Runs a script on each of the first `hosts` hosts, and returns the outputs.
    fn each(&self, hosts: usize, script: &str) -> Result<Vec<String>> {
        (1..=hosts).map(|host| self.sh(host, script)).collect()
    }

    /// Returns a directory with copies of the binaries that have different checksums.
    fn other_programs(&self) -> Result<String> {
        let dir = self.path("new programs");
        std::fs::create_dir(&dir)?;
        for name in ["swarmd", "swarmctl"] {
            let copy = Path::new(&dir).join(name);
            std::fs::copy(Binaries::built()?.dir().join(name), &copy)?;
            std::fs::File::options().append(true).open(copy)?.write_all(b"\0")?;
        }
        Ok(dir)
    }
}

/// Checks that the output contains a message fragment, and returns the commands in it.
pub(crate) fn advice(quote: &'static str, output: &str) -> Vec<&'static str> {
    assert!(output.contains(quote), "{output}");
    quote.split('`').skip(1).step_by(2).collect()
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn two_commands_make_a_cluster_that_is_upgraded_without_restarting_a_task() -> Result<()> {
    let Some(lab) = Lab::up(3)? else {
        return Ok(());
    };
    lab.ok("machine init --name lab deploy@198.18.0.1")?;
    let label = r#"--label "note=\$(touch /run/owned); 'a b'""#;
    let label = format!(r#"{label} --engine-label "rack=\$(id) b" --engine-label disk=ssd"#);
    lab.ok(&format!("machine add --manager {label} root@198.18.0.2 deploy@198.18.0.3"))?;
    let (second, third) = (lab.name(2)?, lab.name(3)?);
    let rack = "'{{.Description.Engine.Labels.rack}}/{{.Description.Engine.Labels.disk}}'";
    assert_eq!(lab.ok(&format!("node inspect --format {rack} {third}"))?.trim(), "$(id) b/ssd");
    let labels = lab.ok(&format!("node inspect --format '{{{{.Spec.Labels.note}}}}' {third}"))?;
    assert_eq!(labels.trim(), "$(touch /run/owned); 'a b'");
    let rows = lab.ok("machine ls --format '{{.Role}} {{.Status}} {{.Login}}'")?;
    assert_eq!(rows.matches("manager Ready ").count(), 3);
    assert!(rows.contains("deploy@198.18.0.3"));
    assert_eq!(lab.ok(&format!("machine ssh {third} id -un"))?.trim(), "deploy");
    assert_eq!(lab.run("", &format!("machine ssh {second} exit 7"))?.0, 7);

    lab.ok("cluster update --dispatcher-heartbeat 10s --autolock")?;
    let server = "busybox:latest httpd -f -h /etc";
    lab.ok(&format!("{CREATE} --name web --replicas 3 -p 8080:80 {server}"))?;
    wait_for("the published port", SOON, || {
        let url = "http://198.18.0.3:8080/passwd";
        Ok(lab.rig.client(&["curl", "-fsm5", "--noproxy", "*", url]).ok())
    })?;
    let containers = lab.each(3, "docker ps -q")?;
    let daemons = lab.each(3, "cat /var/lib/swarmd/lock")?;
    let upgrade = format!("machine upgrade --all --from '{}'", lab.other_programs()?);
    assert!(lab.ok(&format!("{upgrade} --dry-run"))?.contains("would restart"));
    assert_eq!(lab.each(3, "cat /var/lib/swarmd/lock")?, daemons);
    lab.ok(&upgrade)?;
    let restarted = lab.each(3, "cat /var/lib/swarmd/lock")?;
    assert!(daemons.iter().zip(&restarted).all(|(old, new)| old != new));
    assert_eq!(lab.each(3, "docker ps -q")?, containers);
    assert!(!lab.ok(&upgrade)?.contains("restart"));

    // The context's manager has handed over its leadership, so a follower serves this upgrade.
    let leaders = lab.ok("node ls --format '{{.Hostname}} {{.ManagerStatus}}'")?;
    assert!(leaders.contains(&format!("{} Reachable", lab.name(1)?)), "{leaders}");
    assert!(lab.ok("machine upgrade --all")?.contains("restart"));
    assert_eq!(lab.each(3, "docker ps -q")?, containers);

    // The context switches to another manager when its own is removed.
    let output = lab.ok(&format!("machine rm {}", lab.name(1)?))?;
    assert!(output.contains("Context lab now connects to") && output.contains("two managers"));
    assert_eq!(lab.ok("machine ls -q")?.lines().count(), 2);
    lab.sh(1, "test ! -e /var/lib/swarmd/cluster && test -z \"$(docker ps -q)\"")?;
    lab.refused(&format!("machine rm {second} {third}"), "the last manager")?;
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_context_outlasts_the_loss_of_its_manager() -> Result<()> {
    let Some(lab) = Lab::up(3)? else {
        return Ok(());
    };
    lab.ok(INIT)?;
    let verdict = lab.ok("cluster what-if")?;
    let add = advice("add two more with `swarmctl machine add --manager USER@HOST`", &verdict)[0];
    let add = add.replace("USER@HOST", "root@198.18.0.2 deploy@198.18.0.3");
    lab.ok(&add.replace("swarmctl ", ""))?;
    let first = lab.name(1)?;
    lab.sh(1, "kill -9 $(cat /run/sshd.pid) $(cat /var/lib/swarmd/lock)")?;
    let output = lab.ok("node ls")?;
    assert!(output.contains("ssh://root@198.18.0.1 is unreachable; using"));
    // The next command does not wait for the lost manager again.
    let output = lab.ok("node ls")?;
    assert!(output.contains("was unreachable a moment ago; using"));
    assert!(!output.contains("ssh: connect to host"), "{output}");
    // An explicit `--host` never fails over, and neither does unlocking.
    lab.refused("cluster unlock", "cannot reach")?;
    lab.refused("--host ssh://root@198.18.0.1 node ls", "cannot reach")?;
    let output = lab.ok(&format!("machine rm --force {first}"))?;
    assert!(output.contains("Context lab now connects to"));
    assert_eq!(lab.ok("node ls -q")?.lines().count(), 2);
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_machine_that_cannot_join_is_left_as_it_was() -> Result<()> {
    let Some(lab) = Lab::up(2)? else {
        return Ok(());
    };
    lab.ok(INIT)?;
    let untouched = || lab.sh(2, "! ls -A /usr/bin /etc/default | grep swarmd");
    for login in ["'root@198.18.0.2;touch /run/owned'", "-- -v", "'$(id)@198.18.0.2'"] {
        assert_eq!(lab.run("", &format!("machine add {login}"))?.0, 2);
    }
    lab.refused(&format!("{ADD} root@198.18.0.2:23"), "cannot log in")?;
    lab.refused("machine add guest@198.18.0.2", "a password is required")?;
    lab.sh(2, "mv /usr/bin/sudo /usr/bin/sudo.off")?;
    lab.refused("machine add deploy@198.18.0.2", "cannot run commands as root")?;
    lab.refused(&format!("{ADD} --from /etc/passwd"), "not a directory or")?;
    lab.sh(2, "mkdir /var/lib/swarmd && mount -t tmpfs -o size=1m none /var/lib/swarmd")?;
    lab.refused(ADD, "has 1 MiB free")?;
    lab.sh(2, "umount /var/lib/swarmd && docker swarm init")?;
    lab.refused(ADD, "in a Docker swarm")?;
    lab.sh(2, "docker swarm leave --force")?;
    assert!(lab.run("SSH_FAULT=cut", ADD)?.1.contains("copy is incomplete"));
    assert!(lab.ok(&format!("{ADD} --dry-run"))?.contains("would join"));
    untouched()?;
    lab.ok(ADD)?;
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_blocked_port_or_another_cluster_is_named_and_the_fix_lets_the_machine_join() -> Result<()> {
    let Some(lab) = Lab::up(2)? else {
        return Ok(());
    };
    lab.ok(INIT)?;
    lab.ok("ingress enable")?;
    for (host, rule, cause) in [
        (1, "tcp dport 2378 drop", "2378/tcp is blocked from 198.18.0.2"),
        (2, "tcp dport 2378 drop", "2378/tcp is blocked from 198.18.0.1"),
        (1, "tcp dport 2377 reject", "cannot connect to the manager"),
        (1, "udp dport 4790 drop", "4790/udp is blocked from 198.18.0.2"),
        (2, "udp dport 4790 drop", "4790/udp is blocked from 198.18.0.1"),
        (2, "tcp dport 2377 drop", "2377/tcp is blocked from 198.18.0.1"),
    ] {
        let chain = format!("chain c {{ type filter hook input priority 0; iif eth0 {rule}; }}");
        lab.sh(host, &format!("nft 'table inet wall {{ {chain}; }}'"))?;
        lab.refused(&format!("{ADD} --manager"), cause)?;
        lab.sh(host, "nft delete table inet wall && ! nft list tables | grep probe")?;
    }

    lab.ok("machine init --name other root@198.18.0.2")?;
    lab.refused("machine init --name other root@198.18.0.1", "already exists")?;
    let stderr = lab.refused("context use lba", "no such context")?;
    let list = advice("`swarmctl context ls` lists the contexts", &stderr)[0];
    assert!(lab.ok(&list.replace("swarmctl ", ""))?.contains("other *"));
    lab.ok("context use lab")?;
    let stderr = lab.refused(ADD, "in another cluster")?;
    let leave = advice("run `swarmd stop` and `swarmd leave --force` on the machine", &stderr);
    lab.sh(2, &leave.join(" && "))?;
    lab.ok(ADD)?;
    assert_eq!(lab.ok("node ls -q")?.lines().count(), 2);
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_command_whose_connection_is_lost_after_each_step_finishes_when_it_is_repeated() -> Result<()> {
    let Some(lab) = Lab::up(2)? else {
        return Ok(());
    };
    let repeat = |line: &str| {
        for interruptions in 0..30 {
            match lab.run("SSH_FAULT=lost", line)? {
                (0, _) => return Ok(interruptions),
                (_, output) => ensure!(output.contains("the connection was lost"), "{output}"),
            }
        }
        anyhow::bail!("{line} makes no progress")
    };
    assert!(repeat(INIT)? >= 7);
    assert!(repeat(ADD)? >= 9);
    assert_eq!(lab.ok("node ls -q")?.lines().count(), 2);
    let (name, before) = (lab.name(2)?, lab.sh(2, "cat /var/lib/swarmd/lock")?);
    assert!(repeat(&format!("machine upgrade --from '{}' {name}", lab.other_programs()?))? >= 3);
    assert_ne!(lab.sh(2, "cat /var/lib/swarmd/lock")?, before);
    assert!(repeat(&format!("machine rm {name}"))? >= 1);
    assert_eq!(lab.ok("node ls -q")?.lines().count(), 1);
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_node_is_not_removed_with_the_only_copy_of_a_volume_or_without_its_machine() -> Result<()> {
    let Some(lab) = Lab::up(2)? else {
        return Ok(());
    };
    lab.ok(INIT)?;
    lab.ok(ADD)?;
    let mount = "--constraint node.role==worker --mount source=data,target=/data";
    lab.ok(&format!("{CREATE} --name db {mount} busybox:latest sleep 900"))?;
    let name = lab.name(2)?;
    let remove = format!("machine rm {name}");
    lab.refused(&format!("{remove} --force"), "the only copy of volumes: data")?;
    assert!(!lab.ok("node ls")?.contains("Drain"));

    // Simulate a colleague who can access the cluster but has no recorded SSH logins.
    std::fs::remove_dir_all(lab.path("contexts"))?;
    lab.ok("context create lab ssh://root@198.18.0.1")?;
    lab.ok("context use lab")?;
    let remove = format!("{remove} --abandon-volumes");
    let stderr = lab.refused(&remove, "login of node")?;
    let add = advice("`swarmctl machine add USER@HOST` records the login", &stderr)[0];
    let add = add.replace("USER@HOST", "root@198.18.0.2");
    lab.ok(&add.replace("swarmctl ", ""))?;
    lab.ok(&remove)?;
    assert_eq!(lab.sh(2, "docker volume ls -q")?, "data");

    lab.ok(ADD)?;
    lab.sh(2, "kill $(cat /run/sshd.pid)")?;
    lab.refused(&remove, "cannot log in")?;
    lab.ok(&format!("{remove} --force"))?;
    assert_eq!(lab.ok("node ls -q")?.lines().count(), 1);
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_machine_that_leaves_names_the_removed_volumes_that_stay_on_it() -> Result<()> {
    let Some(lab) = Lab::up(2)? else {
        return Ok(());
    };
    lab.ok(INIT)?;
    let add_machine_with_removed_volume = || {
        lab.ok(ADD)?;
        let mount = "--constraint node.role==worker --mount source=data,target=/data";
        lab.ok(&format!("{CREATE} --name db {mount} busybox sh -c 'date >/data/rows; sleep 900'"))?;
        lab.ok("service rm db")?;
        wait_for("the removal", SOON, || lab.ok("volume rm data").map(Some))?;
        lab.sh(2, "docker volume ls -q")
    };

    let spare = add_machine_with_removed_volume()?;
    let output = lab.ok(&format!("machine rm {}", lab.name(2)?))?;
    assert!(output.contains(&spare), "{spare}");
    let delete = advice("`docker volume rm` on that machine deletes it", &output)[0];
    lab.sh(2, &format!("{delete} {spare}"))?;

    let spare = add_machine_with_removed_volume()?;
    let output = lab.sh(2, "swarmd stop && swarmd leave")?;
    assert!(output.contains(&spare), "{output}");
    let delete = advice("; `docker volume rm` deletes it", &output)[0];
    lab.sh(2, &format!("{delete} {spare}")).map(drop)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_package_upgrades_a_release_and_its_files_are_left_to_the_package_manager() -> Result<()> {
    let (Some(released), Some(lab)) = (Release::LAST.programs()?, Lab::up(1)?) else {
        return Ok(());
    };
    let (old, new) = (released.dir().display(), Binaries::built()?);
    lab.ok(&format!("{INIT} --from {old}"))?;
    let (programs, out) = (new.dir().display().to_string(), lab.path("packages"));
    let built = lab.rig.client(&[PACKAGER, &programs, &out])?;
    lab.sh(1, &format!("cd {out} && sha256sum --check SHA256SUMS"))?;
    let file = |part: &str| built.lines().find(|file| file.contains(part)).context("no file");

    lab.sh(1, &format!("tar -C {out} -xf {}", file(".tar.gz")?))?;
    let unpacked = file(".tar.gz")?.trim_end_matches(".tar.gz");
    lab.sh(1, "mkdir /srv/files && head -c 3000000 /dev/urandom >/srv/files/upload")?;
    let mounts =
        "--mount source=data,target=/data --mount type=bind,source=/srv/files,target=/files";
    lab.ok(&format!("{CREATE} --name db {mounts} busybox sleep 9999"))?;
    lab.ok(&format!("backup target add disk {}", lab.path("target")))?;
    let output = lab.ok(&format!("machine upgrade --all --from {unpacked}"))?;
    for expected in ["Join tokens expire", "The target disk backs up", "/srv/files: 2.8", "data: 4"]
    {
        assert!(output.contains(expected), "{expected}");
    }

    let downgrade = format!("machine upgrade --all --from {old}");
    lab.refused(&downgrade, "is older than the installed version")?;
    lab.ok(&format!("{downgrade} --allow-downgrade"))?;

    let too_new = lab.other_programs()?;
    let edit = format!("sed -i 's/GLIBC_2\\.2\\.5/GLIBC_9.9.9/' '{too_new}/swarmd'");
    lab.sh(1, &edit)?;
    let upgrade = format!("machine upgrade --all --from '{too_new}'");
    lab.refused(&upgrade, "need a newer glibc")?;

    lab.ok(&format!("machine upgrade --all --from {}", file("/swarmd_")?))?;
    let version = lab.ok("machine ls --format '{{.Version}}'")?;
    assert_eq!(version.trim(), env!("CARGO_PKG_VERSION"));
    lab.refused("machine upgrade --all", "belong to a package")?;
    lab.sh(1, "dpkg --purge swarmd && test -e /var/lib/swarmd/cluster")?;
    lab.sh(1, &format!("rpm -i --nodeps {out}/swarmd-[0-9]*.rpm && swarmd status"))?;
    lab.sh(1, "rpm -e swarmd && test ! -e /usr/bin/swarmd -a -e /var/lib/swarmd/cluster")?;
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_computer_with_only_the_client_installs_machines_from_its_release() -> Result<()> {
    const URL: &str = "http://198.18.0.2:8000";
    let (Some(_), Some(mut lab)) = (program_or_skip("restic")?, Lab::up(2)?) else {
        return Ok(());
    };
    let (dir, programs) = (lab.path(""), Binaries::built()?.dir().display().to_string());
    let package = format!(
        "cd {dir} && mkdir -p bundle/licenses && cp \"$(command -v restic)\" bundle && \
         PACKAGE_RESTIC=bundle {PACKAGER} {programs} release tar"
    );
    lab.rig.client(&["sh", "-c", &package])?;
    lab.sh(2, &format!("busybox httpd -p 8000 -h {dir}/release"))?;
    let install = format!("curl -fsSL {URL}/install.sh | sh -s -- {URL}");
    let client = format!("{install} --client --root {dir}/laptop");
    lab.rig.client(&["sh", "-c", &client])?;
    lab.swarmctl = lab.path("laptop/usr/local/bin/swarmctl");

    let output = lab.ok(INIT)?;
    assert!(output.contains(&format!("downloading {URL}/swarmd-")), "{output}");
    assert!(!lab.ok(INIT)?.contains("downloading"));
    lab.refused(&format!("{ADD} --from {URL}/absent"), "404")?;
    lab.sh(2, &format!("PATH=/usr/local/bin:/usr/sbin:/usr/bin; {install}"))?;
    let output = lab.ok(&format!("{ADD} --from {dir}/release"))?;
    assert!(!output.contains("copy the programs"), "{output}");
    for version in lab.each(2, "/usr/local/bin/restic version")? {
        assert!(version.starts_with("restic 0."), "{version}");
    }
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn missing_programs_come_from_the_distribution_unless_its_restic_is_too_old() -> Result<()> {
    let Some(lab) = Lab::up(2)? else {
        return Ok(());
    };
    let dir = lab.path("");
    for (host, version) in [(1, "0.18.0"), (2, "0.14.0")] {
        let script = format!(
            "cd /run && mv /usr/sbin/nft . && \
             printf '#!/bin/sh\\necho restic {version}' >restic && \
             {SSHD} offer {dir} nftables 99 nft && {SSHD} offer {dir} restic {version} restic"
        );
        lab.sh(host, &script)?;
    }
    let script = format!(
        "cd /run && rm -f /usr/sbin/drbdadm && cp /bin/true drbdadm && \
         {SSHD} offer {dir} drbd-utils 99 drbdadm"
    );
    lab.sh(2, &script)?;
    let from = lab.other_programs()?;
    std::fs::copy("/bin/true", Path::new(&from).join("restic"))?;
    let output = lab.ok(&format!("{INIT} --from '{from}'"))?;
    assert!(output.contains("install nftables"));
    assert!(output.contains("skipped: apt does not offer"), "{output}");
    lab.sh(1, "test -x /usr/bin/restic -a ! -e /usr/local/bin/restic")?;

    // On a manager, the command uses the local socket and checks the ports from there.
    let environment = format!("PATH={dir}/bin:$PATH SWARMCTL_CONFIG=/run/contexts");
    let add = format!("{environment} swarmctl {ADD} --from '{from}' 2>&1");
    let output = lab.sh(1, &add)?;
    let mut warnings = output.lines().filter(|line| line.contains("warning"));
    assert!(warnings.all(|line| line.contains("has no systemd")), "{output}");
    lab.sh(2, "nft -v && cmp /bin/true /usr/local/bin/restic")?;
    lab.sh(2, "test -x /usr/bin/drbdadm")?;

    lab.sh(1, "swarmd stop && SWARMD_LABELS=a=b swarmd run -d --max-absence 9")?;
    let upgrade = format!("machine upgrade {}", lab.name(1)?);
    lab.refused(&upgrade, "started with --max-absence, SWARMD_LABELS, which")?;
    Ok(())
}

/// A `cloud-init` that is running when it is first asked, and then ends with a recoverable error.
const CLOUD_INIT: &str = r#"printf '%s\n' '#!/bin/sh' \
    'if mkdir /run/asked; then echo "status: running"; else echo "status: done"; exit 2; fi' \
    >/usr/local/bin/cloud-init; chmod +x /usr/local/bin/cloud-init"#;

/// Restricts the key as cloud images do for root.
const FORBID_ROOT: &str =
    r#"sed -i 's/^/command="echo Please log in as debian.; exit 142" /' /etc/ssh/rig_keys"#;

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn cloud_init_is_awaited_and_a_cloud_image_names_its_user() -> Result<()> {
    let Some(lab) = Lab::up(1)? else {
        return Ok(());
    };
    let (preview, waiting) =
        (format!("{INIT} --dry-run"), "waiting up to five minutes for cloud-init");
    lab.sh(1, CLOUD_INIT)?;
    assert!(lab.ok(&preview)?.contains(waiting));
    assert!(!lab.ok(&preview)?.contains(waiting));
    lab.sh(1, FORBID_ROOT)?;
    lab.refused(&preview, "cannot log in: Please log in as debian.").map(drop)
}
