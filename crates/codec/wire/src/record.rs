//! The stored form of objects, used in the raft log and in snapshots.
//!
//! Unlike the API conversions, this form is lossless, and decoding rejects anything that this
//! version would not have written.

use std::sync::Arc;

use bytes::Bytes;
use store::{Key, Object};
use types::service::{CanaryPhase, Endpoint, ServiceSpec};
use types::task::{Eviction, Task, TaskStatus, message};
use types::{Annotations, Cluster, Driver, Meta, NodeId, TaskId, TaskState, Timestamp};

use crate::api;
use crate::claim;
use crate::convert::ConvertError;
use crate::operation;
use crate::reason;
use crate::swarm::v1::{self, ObjectKind, object_record};

/// The length of a binary ID.
pub(crate) const ID_BYTES: usize = 16;

/// Why a record cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// A field cannot be converted.
    #[error("{0}")]
    Convert(#[from] ConvertError),
    /// An ID is zero or not 16 bytes long, or a column of IDs is truncated.
    #[error("{0} does not hold ids of {ID_BYTES} bytes")]
    Id(&'static str),
    /// Columns of a run differ in length.
    #[error("{0} and the tasks of the same run differ in number")]
    Columns(&'static str),
    /// A kind, state or alternative that this version does not know.
    #[error("{0} holds something that this version does not know")]
    Unknown(&'static str),
    /// A task refers to a revision that does not precede it in the snapshot.
    #[error("task {0} names a spec that is not there")]
    NoSpec(TaskId),
}

pub(crate) type Result<T> = std::result::Result<T, RecordError>;

/// Reads a column of concatenated IDs.
pub(crate) fn ids<T>(
    field: &'static str,
    column: &[u8],
    read: fn(&[u8]) -> Option<T>,
) -> Result<Vec<T>> {
    if !column.len().is_multiple_of(ID_BYTES) {
        return Err(RecordError::Id(field));
    }
    let read = |bytes| read(bytes).ok_or(RecordError::Id(field));
    column.chunks_exact(ID_BYTES).map(read).collect()
}

/// Concatenates IDs into a column.
pub(crate) fn column(ids: impl Iterator<Item = [u8; ID_BYTES]>) -> Bytes {
    ids.flatten().collect::<Vec<u8>>().into()
}

/// Reads one id.
pub(crate) fn id<T>(field: &'static str, bytes: &[u8], read: fn(&[u8]) -> Option<T>) -> Result<T> {
    read(bytes).ok_or(RecordError::Id(field))
}

pub(crate) fn optional_id<T>(
    field: &'static str,
    bytes: &[u8],
    read: fn(&[u8]) -> Option<T>,
) -> Result<Option<T>> {
    if bytes.is_empty() {
        Ok(None)
    } else {
        id(field, bytes, read).map(Some)
    }
}

/// Writes one id.
pub(crate) fn id_bytes(id: [u8; ID_BYTES]) -> Bytes {
    Bytes::copy_from_slice(&id)
}

pub(crate) fn optional_id_bytes(id: Option<[u8; ID_BYTES]>) -> Bytes {
    id.map_or_else(Bytes::new, id_bytes)
}

/// Reads a task state.
pub(crate) fn task_state(field: &'static str, number: i32) -> Result<TaskState> {
    TaskState::from_number(number).ok_or(RecordError::Unknown(field))
}

/// Encodes an object. A task includes its full spec.
pub(crate) fn object(object: &Object) -> v1::ObjectRecord {
    object_with(object, |_| false)
}

/// Encodes an object. A task omits its spec if `known` returns true for it.
pub(crate) fn object_with(object: &Object, known: impl Fn(&Task) -> bool) -> v1::ObjectRecord {
    use object_record::Object as Record;

    let record = match object {
        Object::Cluster(row) => Record::Cluster(cluster(row).into()),
        Object::Node(row) => node(row),
        Object::Service(row) => Record::Service(Box::new((&**row).into())),
        Object::Task(row) => Record::Task(task(row, known(row)).into()),
        Object::Network(row) => Record::Network(Box::new((&**row).into())),
        Object::Secret(row) => Record::Secret((&**row).into()),
        Object::Config(row) => Record::Config((&**row).into()),
        Object::Volume(row) => Record::Volume(Box::new((&**row).into())),
        Object::Extension(row) => Record::Extension((&**row).into()),
        Object::Resource(row) => Record::Resource((&**row).into()),
        Object::User(row) => Record::User(crate::access::user(row)),
        Object::Stack(row) => Record::Stack(crate::access::stack(row)),
        Object::UserAuthority(row) => Record::UserAuthority(crate::access::authority(row)),
        Object::Webhook(row) => Record::Webhook(crate::access::webhook(row)),
        Object::Claim(row) => Record::Claim(claim::claim(row)),
        Object::Inventory(row) => Record::Inventory(claim::inventory(row)),
        Object::Ingress(row) => Record::Ingress(crate::ingress::ingress(row)),
        Object::Proxy(row) => Record::Proxy(crate::ingress::proxy(row)),
        Object::HostCertificate(row) => Record::HostCertificate(crate::ingress::certificate(row)),
        Object::StoredImage(row) => Record::Image(crate::image::record(row)),
        Object::Target(row) => Record::Target(operation::target(row)),
        Object::Operation(row) => Record::Operation((&**row).into()),
    };
    let update = match object {
        Object::Service(row) => row.update_status.as_ref(),
        _ => None,
    };
    let origin = update.and_then(|status| status.stated_origin);
    let canary = match update.map(|status| status.canary).unwrap_or_default() {
        CanaryPhase::Starting => v1::CanaryPhase::Starting,
        CanaryPhase::Held => v1::CanaryPhase::Held,
        CanaryPhase::Promoted => v1::CanaryPhase::Promoted,
    };
    v1::ObjectRecord {
        object: Some(record),
        update_origin: origin.map(reason::origin).unwrap_or_default().into(),
        canary_phase: canary.into(),
    }
}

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

/// Reads an object.
pub(crate) fn read_object(record: v1::ObjectRecord, shared: &mut dyn Shared) -> Result<Object> {
    use object_record::Object as Record;

    let origin = known(
        "update_origin",
        record.update_origin,
        reason::origin_of_number,
    )?;
    let canary = known("canary_phase", record.canary_phase, canary_of_number)?;
    Ok(match record.object.ok_or(RecordError::Unknown("object"))? {
        Record::Service(row) => read_service(*row, origin, canary)?.into(),
        _ if canary.is_some() => return Err(RecordError::Unknown("canary_phase")),
        _ if origin.is_some() => return Err(RecordError::Unknown("update_origin")),
        Record::Cluster(row) => read_cluster(*row)?.into(),
        Record::Node(row) => types::Node::try_from(*row)?.into(),
        Record::NodeRecord(row) => read_node(*row)?.into(),
        Record::Task(row) => read_task(*row, shared)?.into(),
        Record::Network(row) => types::Network::try_from(*row)?.into(),
        Record::Secret(row) => types::Secret::try_from(row)?.into(),
        Record::Config(row) => types::Config::try_from(row)?.into(),
        Record::Volume(row) => types::Volume::try_from(*row)?.into(),
        Record::Extension(row) => types::Extension::try_from(row)?.into(),
        Record::Resource(row) => types::Resource::try_from(row)?.into(),
        Record::User(row) => crate::access::read_user(row)?.into(),
        Record::Stack(row) => crate::access::read_stack(row)?.into(),
        Record::UserAuthority(row) => crate::access::read_authority(row)?.into(),
        Record::Webhook(row) => crate::access::read_webhook(row)?.into(),
        Record::Claim(row) => claim::read_claim(row)?.into(),
        Record::Inventory(row) => claim::read_inventory(row)?.into(),
        Record::Ingress(row) => crate::ingress::read_ingress(row)?.into(),
        Record::Proxy(row) => crate::ingress::read_proxy(row)?.into(),
        Record::HostCertificate(row) => crate::ingress::read_certificate(row)?.into(),
        Record::Image(row) => crate::image::read(row)?.into(),
        Record::Target(row) => operation::read_target(row)?.into(),
        Record::Operation(row) => types::Operation::try_from(row)?.into(),
    })
}

/// Reads the value of an enum whose 0 means none.
fn known<T>(field: &'static str, number: i32, read: fn(i32) -> Option<T>) -> Result<Option<T>> {
    let value = || read(number).ok_or(RecordError::Unknown(field));
    (number != 0).then(value).transpose()
}

fn canary_of_number(number: i32) -> Option<CanaryPhase> {
    Some(match v1::CanaryPhase::try_from(number).ok()? {
        v1::CanaryPhase::Starting => CanaryPhase::Starting,
        v1::CanaryPhase::Held => CanaryPhase::Held,
        v1::CanaryPhase::Promoted => CanaryPhase::Promoted,
    })
}

fn read_service(
    row: api::Service,
    origin: Option<types::UpdateOrigin>,
    canary: Option<CanaryPhase>,
) -> Result<types::Service> {
    let mut service = types::Service::try_from(row)?;
    match &mut service.update_status {
        Some(status) => {
            (status.stated_origin, status.canary) = (origin, canary.unwrap_or_default())
        }
        None if canary.is_some() => return Err(RecordError::Unknown("canary_phase")),
        None if origin.is_some() => return Err(RecordError::Unknown("update_origin")),
        None => {}
    }
    Ok(service)
}

fn cluster(cluster: &Cluster) -> v1::ClusterRecord {
    v1::ClusterRecord {
        cluster: Some(cluster.into()),
        feature_level: cluster.feature_level,
        volume_policy: v1::VolumePolicy::from(cluster.volume_policy).into(),
        keep_images: cluster.keep_images,
        remove_down_nodes_after_secs: cluster.remove_down_nodes_after.map_or(0, |d| d.as_secs()),
        traffic_encryption: v1::TrafficEncryption::from(cluster.traffic_encryption).into(),
        traffic_key_generation: cluster.traffic_key_generation,
    }
}

fn read_cluster(record: v1::ClusterRecord) -> Result<Cluster> {
    let cluster = record.cluster.ok_or(RecordError::Unknown("cluster"))?;
    let policy = v1::VolumePolicy::try_from(record.volume_policy);
    let policy = policy.map_err(|_| RecordError::Unknown("volume_policy"))?;
    let encryption = v1::TrafficEncryption::try_from(record.traffic_encryption);
    let encryption = encryption.map_err(|_| RecordError::Unknown("traffic_encryption"))?;
    Ok(Cluster {
        traffic_encryption: encryption.into(),
        traffic_key_generation: record.traffic_key_generation,
        feature_level: record.feature_level,
        volume_policy: policy.into(),
        keep_images: record.keep_images,
        remove_down_nodes_after: Some(record.remove_down_nodes_after_secs)
            .filter(|secs| *secs > 0)
            .map(std::time::Duration::from_secs),
        ..Cluster::try_from(cluster)?
    })
}

fn node(node: &types::Node) -> object_record::Object {
    let data_path = Some(&node.data_path).filter(|path| **path != Default::default());
    match &node.certificate.previous_key[..] {
        [] if data_path.is_none() => object_record::Object::Node(Box::new(node.into())),
        key => object_record::Object::NodeRecord(Box::new(v1::NodeRecord {
            node: Some(node.into()),
            previous_key: Bytes::copy_from_slice(key),
            data_path: data_path.map(Into::into),
        })),
    }
}

fn read_node(record: v1::NodeRecord) -> Result<types::Node> {
    let mut node = types::Node::try_from(record.node.ok_or(RecordError::Unknown("node"))?)?;
    node.certificate.previous_key = record.previous_key.into();
    node.data_path = record.data_path.unwrap_or_default().try_into()?;
    Ok(node)
}

/// Writes an id with its kind.
pub(crate) fn key(key: Key) -> v1::ObjectKey {
    let (kind, id) = match key {
        Key::Cluster(id) => (ObjectKind::Cluster, id.to_bytes()),
        Key::Node(id) => (ObjectKind::Node, id.to_bytes()),
        Key::Service(id) => (ObjectKind::Service, id.to_bytes()),
        Key::Task(id) => (ObjectKind::Task, id.to_bytes()),
        Key::Network(id) => (ObjectKind::Network, id.to_bytes()),
        Key::Secret(id) => (ObjectKind::Secret, id.to_bytes()),
        Key::Config(id) => (ObjectKind::Config, id.to_bytes()),
        Key::Volume(id) => (ObjectKind::Volume, id.to_bytes()),
        Key::Extension(id) => (ObjectKind::Extension, id.to_bytes()),
        Key::Resource(id) => (ObjectKind::Resource, id.to_bytes()),
        Key::User(id) => (ObjectKind::User, id.to_bytes()),
        Key::Stack(id) => (ObjectKind::Stack, id.to_bytes()),
        Key::UserAuthority(id) => (ObjectKind::UserAuthority, id.to_bytes()),
        Key::Webhook(id) => (ObjectKind::Webhook, id.to_bytes()),
        Key::Claim(id) => (ObjectKind::Claim, id.to_bytes()),
        Key::Inventory(id) => (ObjectKind::Inventory, id.to_bytes()),
        Key::Ingress(id) => (ObjectKind::Ingress, id.to_bytes()),
        Key::Proxy(id) => (ObjectKind::Proxy, id.to_bytes()),
        Key::HostCertificate(id) => (ObjectKind::HostCertificate, id.to_bytes()),
        Key::StoredImage(id) => (ObjectKind::Image, id.to_bytes()),
        Key::Target(id) => (ObjectKind::Target, id.to_bytes()),
        Key::Operation(id) => (ObjectKind::Operation, id.to_bytes()),
    };
    v1::ObjectKey {
        kind: kind.into(),
        id: id_bytes(id),
    }
}

/// Reads an id with its kind.
pub(crate) fn read_key(key: &v1::ObjectKey) -> Result<Key> {
    let kind = ObjectKind::try_from(key.kind).unwrap_or(ObjectKind::Unspecified);
    let bytes = &key.id[..];
    Ok(match kind {
        ObjectKind::Unspecified => return Err(RecordError::Unknown("kind")),
        ObjectKind::Cluster => Key::Cluster(id("id", bytes, types::ClusterId::from_bytes)?),
        ObjectKind::Node => Key::Node(id("id", bytes, NodeId::from_bytes)?),
        ObjectKind::Service => Key::Service(id("id", bytes, types::ServiceId::from_bytes)?),
        ObjectKind::Task => Key::Task(id("id", bytes, TaskId::from_bytes)?),
        ObjectKind::Network => Key::Network(id("id", bytes, types::NetworkId::from_bytes)?),
        ObjectKind::Secret => Key::Secret(id("id", bytes, types::SecretId::from_bytes)?),
        ObjectKind::Config => Key::Config(id("id", bytes, types::ConfigId::from_bytes)?),
        ObjectKind::Volume => Key::Volume(id("id", bytes, types::VolumeId::from_bytes)?),
        ObjectKind::Extension => Key::Extension(id("id", bytes, types::ExtensionId::from_bytes)?),
        ObjectKind::Resource => Key::Resource(id("id", bytes, types::ResourceId::from_bytes)?),
        ObjectKind::User => Key::User(id("id", bytes, types::id::UserId::from_bytes)?),
        ObjectKind::Stack => Key::Stack(id("id", bytes, types::id::StackId::from_bytes)?),
        ObjectKind::UserAuthority => {
            Key::UserAuthority(id("id", bytes, types::id::AuthorityId::from_bytes)?)
        }
        ObjectKind::Webhook => Key::Webhook(id("id", bytes, types::id::WebhookId::from_bytes)?),
        ObjectKind::Claim => Key::Claim(id("id", bytes, types::ClaimId::from_bytes)?),
        ObjectKind::Inventory => Key::Inventory(id("id", bytes, NodeId::from_bytes)?),
        ObjectKind::Ingress => Key::Ingress(id("id", bytes, types::IngressId::from_bytes)?),
        ObjectKind::Proxy => Key::Proxy(id("id", bytes, NodeId::from_bytes)?),
        ObjectKind::HostCertificate => {
            Key::HostCertificate(id("id", bytes, types::CertificateId::from_bytes)?)
        }
        ObjectKind::Image => Key::StoredImage(id("id", bytes, types::ImageId::from_bytes)?),
        ObjectKind::Target => Key::Target(id("id", bytes, types::TargetId::from_bytes)?),
        ObjectKind::Operation => Key::Operation(id("id", bytes, types::OperationId::from_bytes)?),
    })
}

fn task(task: &Task, spec_known: bool) -> v1::TaskRecord {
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

/// Reads a list of API messages.
pub(crate) fn list<A, D>(items: Vec<A>) -> Result<Vec<D>>
where
    D: TryFrom<A, Error = ConvertError>,
{
    let items: std::result::Result<_, _> = items.into_iter().map(D::try_from).collect();
    Ok(items?)
}

fn read_task(mut record: v1::TaskRecord, shared: &mut dyn Shared) -> Result<Task> {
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
        service_id: optional_id(
            "service_id",
            &record.service_id,
            types::ServiceId::from_bytes,
        )?,
        slot: record.slot,
        node_id: optional_id("node_id", &record.node_id, NodeId::from_bytes)?,
        annotations: record.annotations.map(|a| Box::new(Annotations::from(a))),
        status: read_status(record.status.unwrap_or_default())?,
        desired_state: task_state("desired_state", record.desired_state)?,
        networks: list(record.networks)?.into(),
        endpoint: endpoint.map(Arc::new),
        log_driver: record
            .log_driver
            .map(|driver| Arc::new(Driver::from(driver))),
        assigned_generic_resources: list(record.assigned_generic_resources)?,
        job_iteration: record.job_iteration,
        volumes: list(record.volumes)?,
        eviction: record
            .eviction
            .map(read_eviction)
            .transpose()?
            .map(Box::new),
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
