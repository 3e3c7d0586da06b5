//! Lets a cluster reboot its nodes, without any way to reboot the machine that runs the tests.
//!
//! A node gets the permission only together with a simulated root directory. The daemon then runs
//! no `systemctl` but the script in there, which creates a file. The test answers that file with a
//! power cut.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;

use crate::{Cluster, Output, wait_for};

const BOOT_ID: &str = "proc/sys/kernel/random/boot_id";

const SYSTEMCTL: &str = "#!/bin/sh\n[ \"$*\" = reboot ] && : >\"${0%/bin/*}/run/ordered\"\n";

/// How long one node's turn may take on a busy machine.
const TURN_TIME_MAX: Duration = Duration::from_secs(300);

impl Cluster {
    /// Returns the directory that a node takes for `/` where reboots are concerned.
    pub fn simulated_root(&self, node: usize) -> PathBuf {
        self.dir().join(format!("{}.root", self.node(node).name))
    }

    /// Restarts a node's daemon with `--allow reboot`, unless it has that. `via` is a manager.
    ///
    /// # Errors
    /// If the node does not become ready, or does not report the permission.
    pub fn allow_reboots(&mut self, via: usize, node: usize) -> Result<()> {
        let root = self.simulated_root(node);
        if root.exists() {
            return Ok(());
        }
        for dir in ["bin", "run", "proc/sys/kernel/random"] {
            fs::create_dir_all(root.join(dir))?;
        }
        fs::write(root.join(BOOT_ID), "0")?;
        fs::write(root.join("bin/systemctl"), SYSTEMCTL)?;
        fs::set_permissions(root.join("bin/systemctl"), PermissionsExt::from_mode(0o755))?;

        self.stop(node)?;
        let flags = [format!("--simulated-root={}", root.display()), "--allow=reboot".to_owned()];
        self.node_mut(node).flags.extend(flags);
        self.resume(node)?;

        self.wait("the node to report its boot ID", TURN_TIME_MAX, |cluster| {
            let plan = cluster.ctl(via, &["node", "reboot", "--plan", &cluster.node(node).name])?;
            Ok((plan.code == 0 && !plan.out.contains("without --allow reboot")).then_some(()))
        })
    }

    /// Returns how often a node has been rebooted on the cluster's order.
    ///
    /// # Errors
    /// If the node does not allow reboots.
    pub fn reboots_of(&self, node: usize) -> Result<u32> {
        Ok(fs::read_to_string(self.simulated_root(node).join(BOOT_ID))?.parse()?)
    }

    /// Reboots the node that has called `systemctl reboot`, if there is one, and returns it.
    ///
    /// # Errors
    /// If that node does not become ready again.
    pub fn carry_out_reboot(&mut self) -> Result<Option<usize>> {
        let is_ordered = |node: &usize| self.simulated_root(*node).join("run/ordered").exists();
        let Some(node) = (0..self.nodes().len()).find(is_ordered) else {
            return Ok(None);
        };
        self.cut_power(node)?;

        let root = self.simulated_root(node);
        fs::remove_dir_all(root.join("run"))?;
        fs::create_dir(root.join("run"))?;
        fs::write(root.join(BOOT_ID), (self.reboots_of(node)? + 1).to_string())?;
        self.power_on(node)?;
        Ok(Some(node))
    }

    /// Runs `node reboot` with these arguments, and carries out the reboots until it ends.
    ///
    /// # Errors
    /// If a node does not come back. A nonzero exit code is not an error.
    pub fn reboot(&mut self, via: usize, args: &[&str]) -> Result<Output> {
        let limit = TURN_TIME_MAX * u32::try_from(self.nodes().len())?;
        let out = self.dir().join("reboot.out");
        let err = self.dir().join("reboot.err");
        let timeout = format!("--timeout={}s", limit.as_secs());
        let mut command = self.ctl_command(via, &["node", "reboot", &timeout]);
        let mut child =
            command.args(args).stdout(File::create(&out)?).stderr(File::create(&err)?).spawn()?;

        let ended =
            wait_for("the reboots", limit + TURN_TIME_MAX, || match self.carry_out_reboot() {
                Ok(_) => Ok(child.try_wait()?.map(Ok)),
                Err(error) => Ok(Some(Err(error))),
            });
        child.kill()?;
        child.wait()?;

        let code = ended??.code().unwrap_or(-1);
        Ok(Output { code, out: fs::read_to_string(out)?, err: fs::read_to_string(err)? })
    }

    /// Reboots all nodes in turn, and returns what the command has printed.
    ///
    /// # Errors
    /// If a node is skipped, or does not come back healthy.
    pub fn reboot_all(&mut self, via: usize) -> Result<String> {
        for node in 0..self.nodes().len() {
            self.allow_reboots(via, node)?;
        }
        self.reboot(via, &["--all"])?.ok()
    }
}
