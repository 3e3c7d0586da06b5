//! The stored form of tasks and their statuses.

use std::sync::Arc;

use bytes::Bytes;
use types::service::{Endpoint, ServiceSpec};
use types::task::{Eviction, Task, TaskStatus, message};
use types::{Annotations, Driver, Meta, NodeId, TaskId, TaskState, Timestamp};

use super::field::{
    RecordError, Result, id, id_bytes, known, list, optional_id, optional_id_bytes,
};
use crate::swarm::v1;
use crate::{api, reason};

/// Resolves and deduplicates the data that tasks share in memory.
pub(crate) trait Shared {
    /// Returns the spec that the record refers to.
    fn spec(&self, record: &v1::TaskRecord) -> Option<Arc<ServiceSpec>>;

    /// Replaces parts of the task with equal values that were decoded earlier.
    fn share(&mut self, task: &mut Task);
}

/// Nothing is shared: every record carries its spec.
pub(crate) struct NothingShared;

impl Shared for NothingShared {
    fn spec(&self, _: &v1::TaskRecord) -> Option<Arc<ServiceSpec>> {
        None
    }

    fn share(&mut self, _: &mut Task) {}
}

/// Reads a task state.
pub(crate) fn task_state(field: &'static str, number: i32) -> Result<TaskState> {
    TaskState::from_number(number).ok_or(RecordError::Unknown(field))
}

pub(super) fn task(task: &Task, spec_known: bool) -> v1::TaskRecord {
    v1::TaskRecord {
        id: id_bytes(task.id.to_bytes()),
        version: task.meta.version,
        created_at_ns: task.meta.created_at.0,
        updated_at_ns: task.meta.updated_at.0,
        service_id: optional_id_bytes(task.service_id.map(|id| id.to_bytes())),
        spec_version: task.spec_version,
        slot: task.slot,
        node_id: optional_id_bytes(task.node_id.map(|id| id.to_bytes())),
        annotations: task.annotations.as_deref().map(Into::into),
        status: Some(status(&task.status)),
        desired_state: task.desired_state.number(),
        networks: task.networks.iter().map(Into::into).collect(),
        endpoint: task.endpoint.as_deref().map(Into::into),
        log_driver: task.log_driver.as_deref().map(Into::into),
        assigned_generic_resources: generic(&task.assigned_generic_resources),
        job_iteration: task.job_iteration,
        volumes: task.volumes.iter().map(Into::into).collect(),
        service_spec: (!spec_known).then(|| Box::new((&*task.service_spec).into())),
        eviction: task.eviction.as_deref().map(eviction),
    }
}

pub(crate) fn eviction(cause: &Eviction) -> v1::EvictionRecord {
    let preempted_by = match cause {
        Eviction::PreemptedBy(task) => id_bytes(task.to_bytes()),
        Eviction::NodeUnfit => Bytes::new(),
    };
    v1::EvictionRecord { preempted_by }
}

pub(crate) fn read_eviction(record: v1::EvictionRecord) -> Result<Eviction> {
    let by = optional_id("preempted_by", &record.preempted_by, TaskId::from_bytes)?;
    Ok(by.map_or(Eviction::NodeUnfit, Eviction::PreemptedBy))
}

/// Writes generic resources.
pub(crate) fn generic(resources: &[types::GenericResource]) -> Vec<api::GenericResource> {
    resources.iter().map(Into::into).collect()
}

pub(super) fn read_task(mut record: v1::TaskRecord, shared: &mut dyn Shared) -> Result<Task> {
    let id = id("id", &record.id, TaskId::from_bytes)?;
    let service_spec = match record.service_spec.take() {
        Some(spec) => Arc::new(ServiceSpec::try_from(*spec)?),
        None => shared.spec(&record).ok_or(RecordError::NoSpec(id))?,
    };
    let endpoint = record.endpoint.map(Endpoint::try_from).transpose()?;

    let mut task = Task {
        id,
        meta: Meta {
            version: record.version,
            created_at: Timestamp(record.created_at_ns),
            updated_at: Timestamp(record.updated_at_ns),
        },
        service_spec,
        spec_version: record.spec_version,
        service_id: optional_id("service_id", &record.service_id, types::ServiceId::from_bytes)?,
        slot: record.slot,
        node_id: optional_id("node_id", &record.node_id, NodeId::from_bytes)?,
        annotations: record.annotations.map(|a| Box::new(Annotations::from(a))),
        status: read_status(record.status.unwrap_or_default())?,
        desired_state: task_state("desired_state", record.desired_state)?,
        networks: list(record.networks)?.into(),
        endpoint: endpoint.map(Arc::new),
        log_driver: record.log_driver.map(|driver| Arc::new(Driver::from(driver))),
        assigned_generic_resources: list(record.assigned_generic_resources)?,
        job_iteration: record.job_iteration,
        volumes: list(record.volumes)?,
        eviction: record.eviction.map(read_eviction).transpose()?.map(Box::new),
    };

    shared.share(&mut task);
    Ok(task)
}

/// Writes a status.
pub(crate) fn status(status: &TaskStatus) -> v1::TaskStatusRecord {
    v1::TaskStatusRecord {
        timestamp_ns: status.timestamp.0,
        state: status.state.number(),
        message: status.message.to_string(),
        err: status.err.to_string(),
        reason: reason::number(status.stated_reason),
        container: status.container.as_deref().map(Into::into),
        ports: status.ports.iter().map(Into::into).collect(),
        applied_by: optional_id_bytes(status.applied_by.map(|id| id.to_bytes())),
        applied_at_ns: status.applied_at.0,
    }
}

/// Reads a status.
pub(crate) fn read_status(record: v1::TaskStatusRecord) -> Result<TaskStatus> {
    Ok(TaskStatus {
        timestamp: Timestamp(record.timestamp_ns),
        state: task_state("status.state", record.state)?,
        message: message(record.message),
        err: record.err.into(),
        stated_reason: known("status.reason", record.reason, reason::of_number)?,
        container: record.container.map(|container| Box::new(container.into())),
        ports: list(record.ports)?,
        applied_by: read_applied_by(&record.applied_by)?,
        applied_at: Timestamp(record.applied_at_ns),
    })
}

/// Reads the manager that recorded a status.
pub(crate) fn read_applied_by(bytes: &[u8]) -> Result<Option<NodeId>> {
    optional_id("applied_by", bytes, NodeId::from_bytes)
}

/// Writes the manager that recorded a status.
pub(crate) fn applied_by(status: &TaskStatus) -> Bytes {
    optional_id_bytes(status.applied_by.map(|id| id.to_bytes()))
}
