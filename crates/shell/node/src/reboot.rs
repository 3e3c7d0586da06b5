//! Tells the leader whether the machine needs a reboot, and reboots it when its turn has come.
//!
//! An order names the boot that it ends, so a node that comes back and still finds the order does
//! not reboot again. See `design/reboots.md`.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use rpc::v1::reboots_client::RebootsClient;
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};
use types::reboot::Report;
use wire::swarm::v1::RebootReport;

use crate::next_kernel::NextKernel;
use crate::session::{Session, with_each_session};

/// How often the machine is examined.
const IDLE_PERIOD: Duration = Duration::from_secs(5);

/// How often a node whose turn is near asks for its order.
const QUEUED_PERIOD: Duration = Duration::from_millis(500);

/// How long an answer may take. An older order may have been withdrawn.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(60);

/// How much of an error of `systemctl` is reported.
const ERROR_CHARS_MAX: usize = 200;

/// The files that dpkg and rpm lock while they change packages.
const PACKAGE_LOCKS: [&str; 4] = [
    "var/lib/dpkg/lock-frontend",
    "var/lib/dpkg/lock",
    "var/lib/rpm/.rpm.lock",
    "usr/lib/sysimage/rpm/.rpm.lock",
];

/// Whether the cluster may reboot this machine.
#[derive(Debug, Clone, Default)]
pub struct RebootOptions {
    /// Whether the node runs with `--allow reboot`.
    pub is_allowed: bool,
    /// For tests, a directory that replaces `/`. Only its own `bin/systemctl` is then run.
    pub simulated_root: Option<PathBuf>,
}

/// What the node has done about the current order.
#[derive(Debug, Default)]
enum Attempt {
    #[default]
    None,
    Accepted,
    Failed(String),
}

/// Reports to the leader and follows its orders, until the future is dropped.
pub(crate) async fn run(options: RebootOptions, session: Session) -> ! {
    let attempt = Mutex::default();
    with_each_session(session, |channel| follow_orders(channel, &options, &attempt)).await
}

async fn follow_orders(
    channel: Channel,
    options: &RebootOptions,
    attempt: &Mutex<Attempt>,
) -> Result<(), Status> {
    let mut client = RebootsClient::new(channel);
    let mut attempt = attempt.lock().await;
    let mut acknowledged = None;
    let mut next_kernel = NextKernel::default();

    loop {
        let mut report = options.examine_machine();
        // A kernel that is being installed has no modules yet.
        if options.is_allowed && !report.is_installing {
            let kernel = next_kernel.without_drbd(options.root()).await;
            report.kernel_without_drbd = kernel.unwrap_or_default();
        }
        if let Attempt::Failed(error) = &*attempt {
            report.error.clone_from(error);
        }
        if !options.is_allowed && acknowledged.as_ref() == Some(&report) {
            sleep(IDLE_PERIOD).await;
            continue;
        }

        let answer = timeout(CALL_TIMEOUT, client.report(RebootReport::from(report.clone()))).await;
        let order = match answer.map_err(|_| Status::deadline_exceeded("no answer"))? {
            Ok(order) => order.into_inner(),
            // The cluster's feature level cannot store the report yet.
            Err(status) if status.code() == Code::FailedPrecondition => {
                sleep(IDLE_PERIOD).await;
                continue;
            }
            Err(status) => return Err(status),
        };

        let is_ordered = !report.boot_id.is_empty() && order.boot_id == report.boot_id;
        if !is_ordered {
            *attempt = Attempt::None;
        } else if matches!(*attempt, Attempt::None) && !report.is_installing {
            *attempt = options.reboot(&report).await;
        }

        acknowledged = Some(report);
        let is_urgent = order.is_queued || acknowledged.iter().any(|sent| !sent.error.is_empty());
        sleep(if is_urgent { QUEUED_PERIOD } else { IDLE_PERIOD }).await;
    }
}

impl RebootOptions {
    fn root(&self) -> &Path {
        self.simulated_root.as_deref().unwrap_or(Path::new("/"))
    }

    fn examine_machine(&self) -> Report {
        let root = self.root();
        let mut report = Report {
            is_required: root.join("run/reboot-required").exists(),
            has_automatic_reboot: has_automatic_reboot(&root.join("etc/apt/apt.conf.d")),
            ..Report::default()
        };

        if self.is_allowed {
            let boot_id = fs::read_to_string(root.join("proc/sys/kernel/random/boot_id"));
            boot_id.unwrap_or_default().trim().clone_into(&mut report.boot_id);
            report.is_installing = PACKAGE_LOCKS.iter().any(|path| is_locked(&root.join(path)));
        }
        report
    }

    async fn reboot(&self, report: &Report) -> Attempt {
        // The order may be older than the kernel, or come from a leader that ignores kernels.
        if let Some(refusal) = report.kernel_refusal() {
            return Attempt::Failed(refusal.cause);
        }

        tracing::info!("rebooting the machine, as the cluster has ordered");
        let mut systemctl = match &self.simulated_root {
            Some(root) => Command::new(root.join("bin/systemctl")),
            None => Command::new("systemctl"),
        };
        systemctl.arg("reboot").stdin(Stdio::null());
        tracing::debug!(program = "systemctl", action = "reboot", "running a program");

        let cause = match timeout(SYSTEMCTL_TIMEOUT, systemctl.output()).await {
            Ok(Err(error)) => error.to_string(),
            Ok(Ok(output)) if output.status.code().is_some_and(|code| code != 0) => {
                let printed = String::from_utf8_lossy(&output.stderr);
                let line = printed.lines().next().unwrap_or("no message");
                line.chars().take(ERROR_CHARS_MAX).collect()
            }
            // The shutdown itself may kill the command, or keep it from returning.
            Ok(Ok(_)) | Err(_) => return Attempt::Accepted,
        };
        tracing::error!(cause, "cannot reboot the machine");
        Attempt::Failed(format!("systemctl reboot failed: {cause}"))
    }
}

/// Tests for a lock without taking it, which could make a package manager fail.
fn is_locked(path: &Path) -> bool {
    let mut lock = libc::flock {
        l_type: libc::F_WRLCK as libc::c_short,
        l_whence: 0,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    };
    File::open(path).is_ok_and(|file| fcntl(&file, FcntlArg::F_GETLK(&mut lock)).is_ok())
        && libc::c_int::from(lock.l_type) != libc::F_UNLCK
}

/// Reads `Automatic-Reboot` from apt's configuration, in which the last value counts.
fn has_automatic_reboot(dir: &Path) -> bool {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut paths: Vec<_> = entries.map(|entry| entry.path()).collect();
    paths.retain(|path| path.extension().is_none_or(|extension| extension == "conf"));
    paths.sort();

    let setting = |line: &str| {
        let mut parts = line.split('"');
        let is_key =
            parts.next()?.trim().eq_ignore_ascii_case("Unattended-Upgrade::Automatic-Reboot");
        is_key.then_some(matches!(parts.next()?, "true" | "True" | "yes" | "on" | "1"))
    };
    let mut texts = paths.iter().rev().filter_map(|path| fs::read_to_string(path).ok());
    texts.find_map(|text| text.lines().rev().find_map(setting)).unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_order_to_boot_a_kernel_without_drbd_is_not_followed() {
        let root = tempfile::tempdir().unwrap();
        let options = RebootOptions { is_allowed: true, simulated_root: Some(root.path().into()) };
        let report = Report { kernel_without_drbd: "7.1".into(), ..Report::default() };

        let attempt = options.reboot(&report).await;
        assert!(matches!(attempt, Attempt::Failed(cause) if cause.contains("lacks DRBD")));
    }

    #[test]
    fn only_the_last_active_setting_of_automatic_reboots_counts() {
        let dir = tempfile::tempdir().unwrap();
        for (file, text, expected) in [
            ("50a", "//Unattended-Upgrade::Automatic-Reboot \"true\";", false),
            ("51b", "Unattended-Upgrade::Automatic-Reboot-WithUsers \"true\";", false),
            ("52c.dpkg-old", "Unattended-Upgrade::Automatic-Reboot \"true\";", false),
            ("53d", "\tUnattended-Upgrade::Automatic-Reboot  \"true\";\r\n", true),
            ("99e.conf", "Unattended-Upgrade::Automatic-Reboot \"false\";", false),
        ] {
            fs::write(dir.path().join(file), text).unwrap();
            assert_eq!(has_automatic_reboot(dir.path()), expected, "{file}");
        }
    }
}
