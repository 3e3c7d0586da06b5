//! Checks of one machine: clock, certificate, disks and engine.

use std::time::Duration;

use types::Timestamp;
use types::conditions::ENABLE_MEMORY_LIMITS;
use wire::swarm::v1::{EngineFacts, Examination, FileSystemFacts};

use super::name_of;
use crate::doctor::collect::Evidence;
use crate::doctor::report::{Check, DoctorReport, Recorder, Severity};
use crate::out::human;

/// The clock skew at which the check warns. NTP keeps clocks far closer than this.
const SKEW_WARNING_MS: u64 = 2_000;

/// The clock skew at which the check fails, because nodes cannot join and managers do not start.
const SKEW_ERROR_MS: u64 = 30 * 60 * 1_000;

/// The latency of a synchronous write at which the check warns about a manager's disk. Every change
/// to the cluster state waits for such a write on a majority of the managers.
const SYNC_WARNING: Duration = Duration::from_millis(50);
const SYNC_ERROR: Duration = Duration::from_millis(500);

/// A disk is nearly full if its free space is below both this percentage and `FREE_WARNING_BYTES`.
/// The second limit prevents early warnings about large disks.
const FREE_PERCENT_MIN: u64 = 10;
const FREE_WARNING_BYTES: u64 = 10 << 30;
const FREE_ERROR_BYTES: u64 = 256 << 20;

/// The percentage of a certificate's lifetime after which its renewal is overdue. Nodes begin to
/// renew at 80% at the latest.
const RENEWAL_OVERDUE_PERCENT: u64 = 90;

pub(super) fn evaluate(
    evidence: &Evidence,
    id: &str,
    node: &Examination,
    report: &mut DoctorReport,
) {
    let name = name_of(evidence, id);
    clock(name, node, report);
    certificate(name, node, report);
    let mut members = evidence.status.iter().flat_map(|status| &status.members);
    let is_manager = members.any(|member| member.node_id == id);
    disks(node, is_manager, &mut report.check(Check::Disks, name));

    if !node.kernel_without_drbd.is_empty() {
        let kernel = &node.kernel_without_drbd;
        let problem =
            format!("kernel {kernel} has no drbd module of version 8.4 for replicated volumes");
        let fix = format!(
            "before the next reboot, install linux-modules-extra-{kernel}, and a metapackage such \
             as linux-image-extra-virtual for later kernels; if the module has another version, \
             remove drbd-dkms or that kernel"
        );
        report.check(Check::Disks, name).fail(problem, &fix);
    }

    if !node.executor_error.is_empty() {
        let problem = format!("the engine does not answer: {}", node.executor_error);
        let fix = "start or restart Docker on this node, and read its log \
                   (`journalctl -u docker`)";
        report.check(Check::Engines, name).fail(problem, fix);
    }
    if let Some(facts) = &node.engine {
        check_engine(facts, &mut report.check(Check::Engines, name));
    }
    if evidence.survey.nodes.iter().any(|node| node.id == id && node.ignores_memory_limits) {
        let problem = "the kernel's memory controller is off, so memory limits have no effect";
        report.check(Check::Engines, name).warn(problem.into(), ENABLE_MEMORY_LIMITS);
    }
}

/// Compares a node's clock with the managers' clocks. Uses the median offset, so that one manager's
/// wrong clock is not reported on every node.
fn clock(name: &str, node: &Examination, report: &mut DoctorReport) {
    let answered = node.managers.iter().filter(|probe| probe.error.is_empty());
    let mut answered: Vec<_> = answered.collect();
    answered.sort_by_key(|probe| probe.clock_ahead_ms.unsigned_abs());
    let Some(median) = answered.get(answered.len() / 2) else {
        return;
    };
    let mut found = report.check(Check::Clocks, name);
    let skew = median.clock_ahead_ms.unsigned_abs();
    let severity = match skew {
        ..SKEW_WARNING_MS => return,
        SKEW_WARNING_MS..SKEW_ERROR_MS => Severity::Warning,
        _ => Severity::Error,
    };
    let side = if median.clock_ahead_ms > 0 { "ahead of" } else { "behind" };
    let skew = human::go_duration(Duration::from_secs((skew + 500) / 1_000));
    let problem = format!("the clock is {skew} {side} the manager at {}", median.addr);
    let fix = "synchronize both clocks, for example with `timedatectl set-ntp true`";
    found.add(severity, problem, fix);
}

fn certificate(name: &str, node: &Examination, report: &mut DoctorReport) {
    let begins = node.certificate_begins_ns;
    let expires = node.certificate_expires_ns;
    if node.time_ns > expires {
        return expired(name, expires, report);
    }
    // Certificates are valid from some time before they are issued.
    let issued = Timestamp(begins).plus(pki::node_cert::BACKDATE).0;
    let lifetime = expires.saturating_sub(issued);
    let mut found = report.check(Check::Certificates, name);
    if node.time_ns < begins {
        let problem = format!("the certificate is not valid before {}", Timestamp(begins));
        found.fail(problem, "correct the clock of this node");
    } else if node.time_ns.saturating_sub(issued) > lifetime / 100 * RENEWAL_OVERDUE_PERCENT {
        let at = Timestamp(expires);
        let fix = "restore the quorum and any external CA, then run \
                   `swarmctl node rotate-certificate NODE`";
        found.warn(format!("the certificate was not renewed, and expires at {at}"), fix);
    }
}

pub(super) fn expired(name: &str, at_ns: u64, report: &mut DoctorReport) {
    let problem = format!("the certificate expired at {}", Timestamp(at_ns));
    let fix = "check the node's clock and start its daemon; if it does not rejoin by itself, see \
               the manual's page on certificates";
    report.check(Check::Certificates, name).fail(problem, fix);
}

fn disks(node: &Examination, is_manager: bool, found: &mut Recorder<'_>) {
    let sync = Duration::from_micros(node.sync_micros);
    if !node.sync_error.is_empty() {
        let problem = format!("cannot write to the state directory: {}", node.sync_error);
        found.fail(problem, "free space there, or check the disk (`dmesg`)");
    } else if is_manager && sync >= SYNC_WARNING {
        let severity = if sync >= SYNC_ERROR { Severity::Error } else { Severity::Warning };
        let millis = sync.as_millis();
        let problem = format!("a synchronous write to the state directory takes {millis} ms");
        let fix = "move the state directory to an SSD, or move tasks that write much to workers";
        found.add(severity, problem, fix);
    }
    if let Some(disk) = &node.state_disk {
        space(disk, "free space there, or enlarge the file system", found);
    }
    if let Some(disk) = node.engine.as_ref().and_then(|engine| engine.disk.as_ref()) {
        let fix = "remove unused images and containers, or enlarge the file system";
        space(disk, fix, found);
    }
}

fn space(disk: &FileSystemFacts, fix: &str, found: &mut Recorder<'_>) {
    let is_low = |free: u64, total: u64| free < total / 100 * FREE_PERCENT_MIN;
    let path = &disk.path;
    if is_low(disk.free_bytes, disk.total_bytes) && disk.free_bytes < FREE_WARNING_BYTES {
        let severity =
            if disk.free_bytes < FREE_ERROR_BYTES { Severity::Error } else { Severity::Warning };
        let [free, total] = [disk.free_bytes, disk.total_bytes].map(human::bytes);
        found.add(severity, format!("{path} has {free} of {total} free"), fix);
    }
    if is_low(disk.free_inodes, disk.total_inodes) {
        let free = disk.free_inodes;
        let total = disk.total_inodes;
        found.warn(format!("{path} has {free} of {total} inodes free"), fix);
    }
}

fn check_engine(engine: &EngineFacts, recorder: &mut Recorder<'_>) {
    let version = &engine.version;
    if engine.is_podman {
        let problem = format!(
            "the engine is Podman {version}: overlay networks, the routing mesh and pinning of \
             image tags do not work with it"
        );
        return recorder.warn(problem, "install Docker Engine on this node");
    }

    if breaks_internal_dns(version) {
        let problem = format!(
            "Docker {version} may not resolve service names for containers that are only on \
             internal networks"
        );
        recorder.warn(problem, "upgrade Docker to 26.1.3 or newer");
    }
}

/// Debian's 20.10 has the same fault, but nodes are known to get around it there.
fn breaks_internal_dns(version: &str) -> bool {
    let mut numbers = version.split(['.', '+', '-']).map(str::parse::<u32>);
    let mut next = || numbers.next().and_then(Result::ok);
    matches!(
        (next(), next(), next()),
        (Some(23), Some(0), Some(11..))
            | (Some(25), Some(0), Some(5..))
            | (Some(26), Some(0), _)
            | (Some(26), Some(1), Some(..=2))
    )
}
