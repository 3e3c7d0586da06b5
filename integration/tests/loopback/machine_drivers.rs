//! `machine create` and its drivers, up to the first login. Their `ssh` connects nowhere.

mod hetzner;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};
use integration::{Binaries, program_or_skip, wait_for};
use serde_json::json;
use tempfile::TempDir;

use self::hetzner::Hetzner;
use crate::advice::advice;
use crate::support::SOON;

const CREATE: &str = "create --name lab --from programs";

/// A user's computer without any cluster.
struct Laptop {
    dir: TempDir,
    hetzner: Hetzner,
}

impl Laptop {
    fn new() -> Result<Self> {
        let laptop = Self { dir: tempfile::tempdir()?, hetzner: Hetzner::start()? };
        laptop.install("ssh", "echo 'Host key verification failed.' >&2; exit 255")?;

        // The programs are read, but never installed.
        let programs = laptop.dir.path().join("programs");
        fs::create_dir(&programs)?;
        for name in ["swarmd", "swarmctl"] {
            fs::copy("/bin/true", programs.join(name))?;
        }
        Ok(laptop)
    }

    fn install(&self, name: &str, script: &str) -> Result<()> {
        let path = self.dir.path().join(name);
        fs::write(&path, format!("#!/bin/sh\n{script}\n"))?;
        Ok(fs::set_permissions(path, PermissionsExt::from_mode(0o755))?)
    }

    /// Installs the driver `files`, whose machines are files. `then` runs after each creation.
    fn install_driver(&self, then: &str) -> Result<()> {
        let script = format!(
            r#"case $1 in
            create) echo $MACHINE_NAME >>orders; echo id=1 >$MACHINE_TAG; {then} ;;
            inspect) cat $MACHINE_TAG && printf 'state=running\nlogin=127.0.0.1\n' ||
                echo state=absent ;;
            destroy) echo $MACHINE_ID >destroyed; rm $MACHINE_TAG ;;
            esac"#
        );
        self.install("swarmctl-driver-files", &script)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.dir.path().join(name)).unwrap_or_default()
    }

    fn command(&self, line: &str) -> Result<Command> {
        let dir = self.dir.path();
        let mut command = Command::new(Binaries::built()?.swarmctl());
        command.args(["--socket", "none.sock", "machine"]).args(line.split(' '));
        command.current_dir(dir).stdin(Stdio::null()).env_clear().env("HOME", dir);
        command.env("PATH", format!("{}:{}", dir.display(), std::env::var("PATH")?));
        command.env("HCLOUD_ENDPOINT", &self.hetzner.url).env("HCLOUD_TOKEN", "x".repeat(64));
        Ok(command)
    }

    /// Runs a `machine` command that must have this exit code and print this text.
    fn expect(&self, line: &str, code: i32, text: &str) -> Result<()> {
        let output = self.command(line)?.output()?;
        let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(output.status.code() == Some(code) && printed.contains(text), "{line}: {printed}");
        Ok(())
    }

    fn listed(&self) -> Result<String> {
        Ok(String::from_utf8(self.command("ls -q")?.output()?.stdout)?)
    }
}

#[test]
fn an_interrupted_create_leaves_a_listed_machine_and_no_driver() -> Result<()> {
    let laptop = Laptop::new()?;
    laptop.install_driver("sleep 300 & echo $! >pid; wait")?;
    let create = format!("{CREATE} -d files w1");
    let mut child = laptop.command(&create)?.stdout(Stdio::null()).spawn()?;
    let pid: u32 = wait_for("the driver", SOON, || Ok(laptop.read("pid").trim().parse().ok()))?;
    laptop.expect(&create, 1, "another command is changing machine w1")?;

    child.kill()?;
    child.wait()?;
    wait_for("the driver's child to end", SOON, || {
        Ok(fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default().is_empty().then_some(()))
    })?;
    assert_eq!(laptop.listed()?, "w1\n");

    laptop.expect(&create, 1, "ssh-keygen -R")?;
    assert_eq!(laptop.read("orders"), "w1\n");

    laptop.expect("rm --destroy w1", 1, "nothing was destroyed")?;
    laptop.expect("rm --destroy --abandon-volumes -y w1", 2, "cannot be used with")?;
    laptop.expect("rm --destroy -y w1", 0, "w1: destroyed")?;
    assert_eq!([laptop.read("destroyed"), laptop.listed()?], ["1\n", ""]);
    Ok(())
}

#[test]
fn no_witness_is_created_without_a_cluster() -> Result<()> {
    let laptop = Laptop::new()?;
    laptop.install_driver("true")?;

    laptop.expect(&format!("{CREATE} --witness -d files w1"), 2, "cannot be used with")?;
    laptop.expect("create --from programs --witness -d files w1", 1, "")?;
    assert_eq!(laptop.read("orders"), "");
    Ok(())
}

#[test]
fn a_broken_driver_is_reported_with_its_cause() -> Result<()> {
    let laptop = Laptop::new()?;
    let create = format!("{CREATE} -d files w1");
    laptop.expect(&create, 1, "swarmctl-driver-NAME")?;

    for (script, cause) in [
        ("echo '<html>'", "\"<html>\" is not KEY=VALUE"),
        ("head -c 2000000 /dev/zero", "more than 1 MiB"),
        ("exit 3", "it failed without a message"),
        ("echo state=stopped; echo id=7", "before it is created"),
    ] {
        laptop.install("swarmctl-driver-files", script)?;
        laptop.expect(&create, 1, cause)?;
    }
    laptop.install("swarmctl-driver-files", "sleep 300")?;
    laptop.expect(&format!("{create} --driver-timeout 200ms"), 1, "did not finish within")?;
    assert_eq!(laptop.listed()?, "");

    laptop.install_driver("exit 1")?;
    laptop.expect(&create, 1, "may exist, and remains listed")?;
    laptop.install("swarmctl-driver-files", "echo state=stopped; echo id=7")?;
    laptop.expect("rm --destroy --force -y w1", 1, "but it was created with ID 1")
}

#[test]
fn hcloud_manages_only_the_servers_that_it_has_created() -> Result<()> {
    if program_or_skip("hcloud")?.is_none() {
        return Ok(());
    }
    let laptop = Laptop::new()?;
    let project = || laptop.hetzner.project();
    project().limit = 2;
    project().create(json!({"name": "foreign"}));

    laptop.expect(&format!("{CREATE} -d hcloud w1"), 1, "--opt type=NAME")?;
    let create = format!("{CREATE} -d hcloud -o type=cx23 -o ssh-key=me -o network=lan");
    laptop.expect(&format!("{create} -o size=2 w1"), 1, "unknown option size")?;
    laptop.expect(&format!("{create} foreign"), 1, "another server of this name")?;
    laptop.expect(&format!("{create} w1 w2"), 1, "ask Hetzner for a higher limit")?;
    assert_eq!(laptop.listed()?, "w1\n");
    let order = project().orders[1].clone();
    assert_eq!([&order["ssh_keys"], &order["networks"]], [&json!([7]); 2]);

    laptop.expect("stop w1", 0, "w1: stopped")?;
    assert_eq!(project().servers["101"]["status"], "off");
    laptop.install("ssh", "case $* in *accept-new*) ;; *) exit 255 ;; esac")?;
    laptop.expect("start w1", 0, "w1: running")?;
    laptop.expect("ip w1", 0, "127.0.0.101\n")?;
    laptop.expect("inspect -f {{.Driver.ID}}/{{.Driver.State}} w1", 0, "101/running")?;

    laptop.expect("kill w1", 0, "w1: stopped")?;
    assert_eq!(project().servers["101"]["status"], "off");

    // In another project, the machine seems to be gone, and must stay listed.
    let servers = std::mem::take(&mut project().servers);
    laptop.expect("rm --destroy -y w1", 1, "does not find machine w1")?;
    project().servers = servers;

    laptop.expect("rm --destroy -y w1", 0, "w1: destroyed")?;
    assert_eq!(Vec::from_iter(project().servers.keys()), ["100"]);
    Ok(())
}

#[test]
fn env_points_a_shell_at_a_machine_and_active_names_it() -> Result<()> {
    let laptop = Laptop::new()?;
    laptop.install_driver("true")?;
    laptop.expect(&format!("{CREATE} -d files w1"), 1, "ssh-keygen -R")?;
    laptop.expect("active", 1, "no machine is active")?;

    let error = String::from_utf8(laptop.command("active")?.output()?.stderr)?;
    let select = advice("a machine, evaluate the output of `swarmctl machine env MACHINE`");
    let line = select.printed_in(&error)?.with(&["w1"]).lines()?.concat().join(" ");
    laptop.expect(line.trim_start_matches("swarmctl machine "), 0, "DOCKER_MACHINE_NAME='w1'")?;

    laptop.expect("env --shell fish w1", 0, "set -gx DOCKER_HOST 'ssh://127.0.0.1';")?;
    laptop.expect("env w1';id;'", 2, "is not a host name")?;

    let session = r#"
        machine() { "$0" --socket none.sock machine "$@"; }
        export DOCKER_TLS_VERIFY=1
        eval $(machine env --swarm w1); echo "$DOCKER_HOST ${DOCKER_TLS_VERIFY-plain}"
        machine active
        (export DOCKER_HOST=ssh://other; machine active || echo moved)
        eval "$(machine env -u)"; echo "${DOCKER_HOST-none}"
    "#;
    let dir = laptop.dir.path();
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", session]).arg(Binaries::built()?.swarmctl());
    let output = shell.current_dir(dir).env_clear().env("HOME", dir).output()?;
    let expected = "ssh://127.0.0.1/run/swarmd/docker.sock plain\nw1\nmoved\nnone\n";
    assert_eq!(String::from_utf8(output.stdout)?, expected);
    Ok(())
}

#[test]
fn a_label_that_would_fail_later_is_refused_before_a_machine_is_ordered() -> Result<()> {
    let laptop = Laptop::new()?;
    laptop.install_driver("true")?;
    for (flag, cause) in [
        ("--label containerslots=many", "expected a number of tasks"),
        ("--engine-label containerslots=-1", "expected a number of tasks"),
        ("--engine-label zone=a,b", "cannot contain a comma"),
        ("--engine-label owner=o'clock", "an apostrophe"),
    ] {
        laptop.expect(&format!("{CREATE} -d files {flag} w1"), 2, cause)?;
    }
    assert_eq!(laptop.read("orders"), "");
    Ok(())
}

/// A mock of QEMU. It notes its first accelerator, and reports the file of that name as its status.
const MOCK_QEMU: &str = r#"
    echo "$2" >>accelerators
    status=$(cat "$2")
    cd .local/share/swarmctl/qemu/"$MACHINE_TAG" && rm -f pid
    cp seed/network-config "$HOME/network-$MACHINE_NAME"
    monitor='echo $$ >pid; while read -r _; do echo "VM status: $1"; done'
    setsid -f sh -c "$monitor" "$MACHINE_TAG" "$status" <>monitor.in 1<>monitor.out
    until [ -s pid ]; do sleep 0.1; done"#;

/// Creates machines on the mock of QEMU, one after another, and then destroys them.
fn create_with_mock_qemu(names: &[&str], kvm: bool, status_with_kvm: &str) -> Result<Laptop> {
    let laptop = Laptop::new()?;
    laptop.install("qemu-system-x86_64", MOCK_QEMU)?;
    laptop.install("qemu-img", "true")?;
    let dir = laptop.dir.path();
    fs::write(dir.join("key.pub"), "ssh-ed25519 AAAA\n")?;
    fs::write(dir.join("kvm"), status_with_kvm)?;
    fs::write(dir.join("tcg"), "running")?;

    let create = format!("{CREATE} -d qemu -o image=/bin/true -o ssh-key=key.pub -o kvm={kvm}");
    let created = names
        .iter()
        .try_for_each(|name| laptop.expect(&format!("{create} {name}"), 1, "keygen -R"));
    let destroyed = laptop.expect(&format!("rm --destroy -y {}", names.join(" ")), 0, "destroyed");
    created.and(destroyed)?;
    Ok(laptop)
}

#[test]
fn qemu_emulates_the_processor_only_if_kvm_fails_or_is_declined() -> Result<()> {
    let accelerators = |kvm, status| -> Result<String> {
        Ok(create_with_mock_qemu(&["w1"], kvm, status)?.read("accelerators"))
    };

    assert_eq!(accelerators(true, "running")?, "kvm\n");
    assert_eq!(accelerators(true, "paused (internal-error)")?, "kvm\ntcg\n");
    assert_eq!(accelerators(false, "running")?, "tcg\n");
    Ok(())
}

#[test]
fn qemu_gives_each_machine_its_own_address_on_the_shared_network() -> Result<()> {
    let laptop = create_with_mock_qemu(&["w1", "w2"], false, "running")?;

    for (name, number) in [("w1", 2), ("w2", 3)] {
        let network = laptop.read(&format!("network-{name}"));
        assert!(network.contains(&format!("\"52:54:00:93:00:0{number}\"")), "{network}");
        assert!(network.contains(&format!("[192.168.147.{number}/24]")), "{network}");
    }
    Ok(())
}

/// The disk is empty, so this covers the emulator's process and files, but not the system in it.
#[test]
#[ignore = "soak: needs QEMU, which the gate does not install"]
fn qemu_starts_kills_and_destroys_a_local_machine() -> Result<()> {
    if program_or_skip("qemu-system-x86_64")?.is_none() {
        return Ok(());
    }
    let laptop = Laptop::new()?;
    let dir = laptop.dir.path();
    let create = format!("{CREATE} -d qemu -o memory=64 -o disk=1");
    laptop.expect(&format!("{create} w1"), 1, "there is no public SSH key")?;
    fs::create_dir(dir.join(".ssh"))?;
    fs::write(dir.join(".ssh/id_ed25519.pub"), "ssh-ed25519 AAAA \"me\": laptop\r\n")?;
    laptop.expect(&format!("{create} w1"), 1, "--opt image=FILE")?;
    laptop.expect(&format!("{create} -o forward=80 w1"), 1, "is not LOCAL_PORT:PORT")?;
    laptop.expect(&format!("{create} -o kvm=no w1"), 1, "kvm is not true or false")?;

    fs::write(dir.join("empty,disk.raw"), vec![0; 1 << 20])?;
    let created = laptop.expect(&format!("{create} -o image=empty,disk.raw w1"), 1, "ssh-keygen");
    let state = "inspect -f {{.Driver.State}} w1";
    let was_running = laptop.expect(state, 0, "running");
    laptop.expect("kill w1", 0, "w1: stopped")?;
    created.and(was_running)?;

    laptop.expect(state, 0, "stopped")?;
    laptop.expect("rm --destroy -y w1", 0, "w1: destroyed")?;
    let left = fs::read_dir(dir.join(".local/share/swarmctl/qemu"))?;
    assert_eq!(left.flatten().filter(|entry| entry.path().is_dir()).count(), 0);
    Ok(())
}
