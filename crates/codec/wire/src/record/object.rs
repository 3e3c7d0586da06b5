//! Encodes an object or a key of any kind, and the extra fields of clusters, nodes and services.

use bytes::Bytes;
use cluster_state::{Key, Object};
use types::service::CanaryPhase;
use types::{Cluster, NodeId, Task, TaskId};

use super::field::{RecordError, Result, id, id_bytes, known};
use super::guards::{guards, read_guards};
use super::task::{Shared, read_task, task};
use super::volumes::{claim, operation};
use super::{access, image, ingress, reboot, token_expiry};
use crate::swarm::v1::{self, ObjectKind, object_record};
use crate::{api, reason};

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
        Object::User(row) => Record::User(access::user(row)),
        Object::Stack(row) => Record::Stack(access::stack(row)),
        Object::UserAuthority(row) => Record::UserAuthority(access::authority(row)),
        Object::ProjectVariables(row) => Record::Variables(super::variables::write(row)),
        Object::Webhook(row) => Record::Webhook(access::webhook(row)),
        Object::Release(row) => Record::Release(super::release::release(row)),
        Object::GitSource(row) => Record::GitSource(super::git::source(row).into()),
        Object::ReplicationGroup(row) => {
            Record::Mirror(super::volumes::replication::replication_group(row))
        }
        Object::Claim(row) => Record::Claim(claim::claim(row)),
        Object::Inventory(row) => Record::Inventory(claim::inventory(row)),
        Object::Ingress(row) => Record::Ingress(ingress::ingress(row)),
        Object::Proxy(row) => Record::Proxy(ingress::proxy(row)),
        Object::HostCertificate(row) => Record::HostCertificate(ingress::certificate(row)),
        Object::StoredImage(row) => Record::Image(image::record(row)),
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
        guards: match object {
            Object::Service(row) if !row.guards.is_empty() => Some(guards(&row.guards)),
            _ => None,
        },
    }
}

/// Reads an object.
pub(crate) fn read_object(record: v1::ObjectRecord, shared: &mut dyn Shared) -> Result<Object> {
    use object_record::Object as Record;

    let origin = known("update_origin", record.update_origin, reason::origin_of_number)?;
    let canary = known("canary_phase", record.canary_phase, canary_of_number)?;
    // Only a service may have guards, a canary phase or an update origin.
    Ok(match record.object.ok_or(RecordError::Unknown("object"))? {
        Record::Service(row) => read_service(*row, origin, canary, record.guards)?.into(),
        _ if record.guards.is_some() => return Err(RecordError::Unknown("guards")),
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
        Record::User(row) => access::read_user(row)?.into(),
        Record::Stack(row) => access::read_stack(row)?.into(),
        Record::UserAuthority(row) => access::read_authority(row)?.into(),
        Record::Variables(row) => super::variables::read(row)?.into(),
        Record::Webhook(row) => access::read_webhook(row)?.into(),
        Record::Release(row) => super::release::read_release(row)?.into(),
        Record::GitSource(row) => super::git::read_source(*row)?.into(),
        Record::Mirror(row) => super::volumes::replication::read_group(row)?.into(),
        Record::Claim(row) => claim::read_claim(row)?.into(),
        Record::Inventory(row) => claim::read_inventory(row)?.into(),
        Record::Ingress(row) => ingress::read_ingress(row)?.into(),
        Record::Proxy(row) => ingress::read_proxy(row)?.into(),
        Record::HostCertificate(row) => ingress::read_certificate(row)?.into(),
        Record::Image(row) => image::read(row)?.into(),
        Record::Target(row) => operation::read_target(row)?.into(),
        Record::Operation(row) => types::Operation::try_from(row)?.into(),
    })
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
    guards: Option<v1::GuardsRecord>,
) -> Result<types::Service> {
    let mut service = types::Service::try_from(row)?;
    service.guards = read_guards(guards.unwrap_or_default())?;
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
        mutes: cluster.mutes.iter().map(access::mute).collect(),
        clock_leads: cluster.clock_leads.iter().map(clock_lead).collect(),
        keep_logs_secs: cluster.kept_logs.age.as_secs(),
        keep_logs_bytes: cluster.kept_logs.bytes,
        log_keepers: cluster.kept_logs.keepers.iter().map(ToString::to_string).collect(),
        feature_level: cluster.feature_level,
        volume_policy: v1::VolumePolicy::from(cluster.volume_policy).into(),
        recoveries: cluster.recoveries,
        reboot_window: cluster.reboots.window.as_ref().map(reboot::window),
        reboot_run: cluster.reboots.run.as_ref().map(reboot::run),
        keep_images: cluster.keep_images,
        keep_removed_secs: cluster.keep_removed.map(|period| period.as_secs()),
        remove_down_nodes_after_secs: cluster.remove_down_nodes_after.map_or(0, |d| d.as_secs()),
        traffic_encryption: v1::TrafficEncryption::from(cluster.traffic_encryption).into(),
        traffic_key_generation: cluster.traffic_key_generation,
        wants_encryption: cluster.wants_encryption,
        worker_token: token_expiry::age(&cluster.token_ages.worker),
        manager_token: token_expiry::age(&cluster.token_ages.manager),
        refused_joins: cluster.refused_joins.iter().map(token_expiry::refusal).collect(),
    }
}

fn clock_lead(period: &types::clock::ClockLead) -> v1::ClockLeadRecord {
    v1::ClockLeadRecord {
        since_ns: period.since.0,
        measured_at_ns: period.measured_at.0,
        lead_nanos: u64::try_from(period.lead.as_nanos()).unwrap_or(u64::MAX),
    }
}

fn read_clock_lead(record: &v1::ClockLeadRecord) -> types::clock::ClockLead {
    types::clock::ClockLead {
        since: types::Timestamp(record.since_ns),
        measured_at: types::Timestamp(record.measured_at_ns),
        lead: std::time::Duration::from_nanos(record.lead_nanos),
    }
}

fn read_cluster(record: v1::ClusterRecord) -> Result<Cluster> {
    let cluster = record.cluster.ok_or(RecordError::Unknown("cluster"))?;
    let policy = v1::VolumePolicy::try_from(record.volume_policy);
    let policy = policy.map_err(|_| RecordError::Unknown("volume_policy"))?;
    let encryption = v1::TrafficEncryption::try_from(record.traffic_encryption);
    let encryption = encryption.map_err(|_| RecordError::Unknown("traffic_encryption"))?;
    let keeper = |id: &String| id.parse().map_err(|_| RecordError::Unknown("log_keepers"));
    let refused_joins = record.refused_joins.iter().map(token_expiry::read_refusal);
    Ok(Cluster {
        refused_joins: refused_joins.collect::<Result<_>>()?,
        token_ages: types::token_expiry::TokenAges {
            worker: token_expiry::read_age(record.worker_token),
            manager: token_expiry::read_age(record.manager_token),
        },
        mutes: record.mutes.iter().map(access::read_mute).collect(),
        clock_leads: record.clock_leads.iter().map(read_clock_lead).collect(),
        kept_logs: types::kept_logs::KeptLogs {
            age: std::time::Duration::from_secs(record.keep_logs_secs),
            bytes: record.keep_logs_bytes,
            keepers: record.log_keepers.iter().map(keeper).collect::<Result<_>>()?,
        },
        traffic_encryption: encryption.into(),
        traffic_key_generation: record.traffic_key_generation,
        wants_encryption: record.wants_encryption,
        feature_level: record.feature_level,
        volume_policy: policy.into(),
        recoveries: record.recoveries,
        reboots: types::reboot::Reboots {
            window: record.reboot_window.map(reboot::read_window),
            run: record.reboot_run.map(reboot::read_run).transpose()?,
        },
        keep_images: record.keep_images,
        keep_removed: record.keep_removed_secs.map(std::time::Duration::from_secs),
        remove_down_nodes_after: Some(record.remove_down_nodes_after_secs)
            .filter(|secs| *secs > 0)
            .map(std::time::Duration::from_secs),
        ..Cluster::try_from(cluster)?
    })
}

/// Encodes a node as SwarmKit's plain message, unless it has data for which that has no fields.
fn node(node: &types::Node) -> object_record::Object {
    let data_path = Some(&node.data_path).filter(|path| **path != Default::default());
    let reboot = reboot::node(&node.reboot);
    let has_history = node.spec_since.is_some() || node.outages != Default::default();
    match &node.certificate.previous_key[..] {
        [] if data_path.is_none() && reboot.is_none() && !has_history => {
            object_record::Object::Node(Box::new(node.into()))
        }
        key => object_record::Object::NodeRecord(Box::new(v1::NodeRecord {
            node: Some(node.into()),
            previous_key: Bytes::copy_from_slice(key),
            data_path: data_path.map(Into::into),
            reboot,
            spec_since: node.spec_since.map_or(0, std::num::NonZeroU64::get),
            outages_ns: node.outages.began_at.iter().map(|time| time.0).collect(),
            flapping_since_ns: node.outages.flapping_since.map(|time| time.0),
        })),
    }
}

fn read_node(record: v1::NodeRecord) -> Result<types::Node> {
    let mut node = types::Node::try_from(record.node.ok_or(RecordError::Unknown("node"))?)?;
    node.certificate.previous_key = record.previous_key.into();
    node.data_path = record.data_path.unwrap_or_default().try_into()?;
    node.reboot = reboot::read_node(record.reboot.unwrap_or_default())?;
    node.spec_since = std::num::NonZeroU64::new(record.spec_since);
    node.outages = types::impairment::Outages {
        began_at: record.outages_ns.into_iter().map(types::Timestamp).collect(),
        flapping_since: record.flapping_since_ns.map(types::Timestamp),
    };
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
        Key::ProjectVariables(id) => (ObjectKind::Variables, id.to_bytes()),
        Key::Webhook(id) => (ObjectKind::Webhook, id.to_bytes()),
        Key::Release(id) => (ObjectKind::Release, id.to_bytes()),
        Key::GitSource(id) => (ObjectKind::GitSource, id.to_bytes()),
        Key::ReplicationGroup(id) => (ObjectKind::Mirror, id.to_bytes()),
        Key::Claim(id) => (ObjectKind::Claim, id.to_bytes()),
        Key::Inventory(id) => (ObjectKind::Inventory, id.to_bytes()),
        Key::Ingress(id) => (ObjectKind::Ingress, id.to_bytes()),
        Key::Proxy(id) => (ObjectKind::Proxy, id.to_bytes()),
        Key::HostCertificate(id) => (ObjectKind::HostCertificate, id.to_bytes()),
        Key::StoredImage(id) => (ObjectKind::Image, id.to_bytes()),
        Key::Target(id) => (ObjectKind::Target, id.to_bytes()),
        Key::Operation(id) => (ObjectKind::Operation, id.to_bytes()),
    };
    v1::ObjectKey { kind: kind.into(), id: id_bytes(id) }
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
        ObjectKind::Variables => {
            Key::ProjectVariables(id("id", bytes, types::id::VariablesId::from_bytes)?)
        }
        ObjectKind::UserAuthority => {
            Key::UserAuthority(id("id", bytes, types::id::AuthorityId::from_bytes)?)
        }
        ObjectKind::Webhook => Key::Webhook(id("id", bytes, types::id::WebhookId::from_bytes)?),
        ObjectKind::Release => Key::Release(id("id", bytes, types::id::ReleaseId::from_bytes)?),
        ObjectKind::GitSource => {
            Key::GitSource(id("id", bytes, types::id::GitSourceId::from_bytes)?)
        }
        ObjectKind::Mirror => {
            Key::ReplicationGroup(id("id", bytes, types::id::ReplicationGroupId::from_bytes)?)
        }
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
