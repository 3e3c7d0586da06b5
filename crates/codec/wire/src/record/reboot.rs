//! The stored form of rolling reboots.

use types::reboot::{Finished, NodeReboot, Options, Report, Run, Step, Turn, Window};
use types::{NodeId, ServiceId, Timestamp};

use super::field::{RecordError, Result, column, id, id_bytes, ids, known};
use crate::swarm::v1;

impl From<Step> for v1::RebootStep {
    fn from(step: Step) -> Self {
        match step {
            Step::Wait => Self::Wait,
            Step::HandOver => Self::HandOver,
            Step::Evacuate => Self::Evacuate,
            Step::Stop => Self::Stop,
            Step::Patch => Self::Patch,
            Step::Reboot => Self::Reboot,
            Step::Return => Self::Return,
        }
    }
}

impl v1::RebootStep {
    /// Returns the step with this number, if there is one.
    pub fn read(number: i32) -> Option<Step> {
        Step::ALL.into_iter().find(|step| i32::from(Self::from(*step)) == number)
    }
}

impl From<Report> for v1::RebootReport {
    fn from(report: Report) -> Self {
        let Report {
            boot_id,
            is_required,
            is_installing,
            has_automatic_reboot,
            error,
            kernel_without_drbd,
        } = report;
        Self {
            boot_id,
            is_required,
            is_installing,
            has_automatic_reboot,
            error,
            kernel_without_drbd,
        }
    }
}

impl From<v1::RebootReport> for Report {
    fn from(report: v1::RebootReport) -> Self {
        let v1::RebootReport {
            boot_id,
            is_required,
            is_installing,
            has_automatic_reboot,
            error,
            kernel_without_drbd,
        } = report;
        Self {
            boot_id,
            is_required,
            is_installing,
            has_automatic_reboot,
            error,
            kernel_without_drbd,
        }
    }
}

impl From<v1::RebootOptions> for Options {
    fn from(options: v1::RebootOptions) -> Self {
        let v1::RebootOptions { only_if_needed, allows_downtime, allows_locked, ignores_members } =
            options;
        Self { only_if_needed, allows_downtime, allows_locked, ignores_members }
    }
}

/// Returns `None` for the default, which every feature level can store.
pub(super) fn node(reboot: &NodeReboot) -> Option<v1::NodeRebootRecord> {
    (*reboot != NodeReboot::default()).then(|| v1::NodeRebootRecord {
        report: Some(reboot.report.clone().into()),
        required_since_ns: reboot.required_since.0,
        is_still_required: reboot.is_still_required,
        maintenance: reboot.maintenance.map(v1::RebootStep::from).unwrap_or_default().into(),
    })
}

pub(super) fn read_node(record: v1::NodeRebootRecord) -> Result<NodeReboot> {
    Ok(NodeReboot {
        report: record.report.unwrap_or_default().into(),
        required_since: Timestamp(record.required_since_ns),
        is_still_required: record.is_still_required,
        maintenance: known("maintenance", record.maintenance, v1::RebootStep::read)?,
    })
}

pub(super) fn window(window: &Window) -> v1::RebootWindowRecord {
    v1::RebootWindowRecord {
        schedule: window.schedule.clone(),
        allows_downtime: window.allows_downtime,
        used_until_ns: window.used_until.0,
    }
}

pub(super) fn read_window(record: v1::RebootWindowRecord) -> Window {
    Window {
        schedule: record.schedule,
        allows_downtime: record.allows_downtime,
        used_until: Timestamp(record.used_until_ns),
    }
}

pub(super) fn run(run: &Run) -> v1::RebootRunRecord {
    let Options { only_if_needed, allows_downtime, allows_locked, ignores_members } = run.options;
    let finished = run.finished.iter().map(|finished| v1::FinishedRebootRecord {
        node: id_bytes(finished.node.to_bytes()),
        skipped: finished.skipped.clone(),
        is_rebooted: finished.is_rebooted,
    });
    let missing = run.missing_at_start.iter().map(|(service, count)| v1::MissingTasksRecord {
        service: id_bytes(service.to_bytes()),
        count: *count,
    });

    v1::RebootRunRecord {
        started_at_ns: run.started_at.0,
        options: Some(v1::RebootOptions {
            only_if_needed,
            allows_downtime,
            allows_locked,
            ignores_members,
        }),
        window_ends_at_ns: run.window_ends_at.0,
        patch_lease_ns: run.patch_lease.0,
        recoveries: run.recoveries,
        finished: finished.collect(),
        turn: run.turn.as_ref().map(turn),
        queue: column(run.queue.iter().map(|node| node.to_bytes())),
        missing_at_start: missing.collect(),
        affected: column(run.affected.iter().map(|service| service.to_bytes())),
    }
}

pub(super) fn read_run(record: v1::RebootRunRecord) -> Result<Run> {
    let finished = record.finished.into_iter().map(|finished| {
        Ok(Finished {
            node: id("node", &finished.node, NodeId::from_bytes)?,
            skipped: finished.skipped,
            is_rebooted: finished.is_rebooted,
        })
    });
    let missing = record.missing_at_start.into_iter().map(|missing| {
        Ok((id("service", &missing.service, ServiceId::from_bytes)?, missing.count))
    });

    Ok(Run {
        started_at: Timestamp(record.started_at_ns),
        options: record.options.unwrap_or_default().into(),
        window_ends_at: Timestamp(record.window_ends_at_ns),
        patch_lease: Timestamp(record.patch_lease_ns),
        recoveries: record.recoveries,
        finished: finished.collect::<Result<_>>()?,
        turn: record.turn.map(read_turn).transpose()?,
        queue: ids("queue", &record.queue, NodeId::from_bytes)?,
        missing_at_start: missing.collect::<Result<_>>()?,
        affected: ids("affected", &record.affected, ServiceId::from_bytes)?.into_iter().collect(),
    })
}

fn turn(turn: &Turn) -> v1::RebootTurnRecord {
    v1::RebootTurnRecord {
        node: id_bytes(turn.node.to_bytes()),
        step: v1::RebootStep::from(turn.step).into(),
        since_ns: turn.since.0,
        boot_id: turn.boot_id.clone(),
        obstacle: turn.obstacle.clone(),
        is_stalled: turn.is_stalled,
    }
}

fn read_turn(record: v1::RebootTurnRecord) -> Result<Turn> {
    Ok(Turn {
        node: id("node", &record.node, NodeId::from_bytes)?,
        step: v1::RebootStep::read(record.step).ok_or(RecordError::Unknown("step"))?,
        since: Timestamp(record.since_ns),
        boot_id: record.boot_id,
        obstacle: record.obstacle,
        is_stalled: record.is_stalled,
    })
}
