//! The specs of secrets, configs, networks, nodes and the cluster.

use wire::api::{self, NodeRole, node_spec::Availability};

use super::{FromJson, Json, Result, from_json, unless_default};

from_json! {
    api::SecretSpec => |j| Self {
        annotations: FromJson::from_json(j)?,
        data: j.bytes("Data")?.into(),
        templating: j.nonempty("Templating")?,
        driver: j.nonempty("Driver")?,
    };
    api::ConfigSpec => |j| Self {
        annotations: FromJson::from_json(j)?,
        data: j.bytes("Data")?.into(),
        templating: j.nonempty("Templating")?,
    };
    api::NetworkSpec => |j| {
        j.refuse(j.get("ConfigOnly")?, "ConfigOnly", "config-only networks of a cluster")?;
        let from: String = j.field("ConfigFrom")?.get("Network")?;
        let ipv4: Option<bool> = j.get("EnableIPv4")?;
        j.refuse(ipv4 == Some(false), "EnableIPv4", "networks without IPv4")?;
        Self {
            annotations: FromJson::from_json(j)?,
            driver_config: Some(flat_driver(j)?),
            ipv6_enabled: j.get("EnableIPv6")?,
            internal: j.get("Internal")?,
            ipam: j.nonempty("IPAM")?,
            attachable: j.get("Attachable")?,
            ingress: j.get("Ingress")?,
            config_from: unless_default(from).map(api::network_spec::ConfigFrom::Network),
        }
    };
    api::IpamOptions => |j| Self {
        driver: unless_default(flat_driver(j)?),
        configs: j.get("Config")?,
    };
    api::IpamConfig => |j| Self {
        family: api::ipam_config::AddressFamily::Unknown.into(),
        subnet: j.get("Subnet")?,
        range: j.get("IPRange")?,
        gateway: j.get("Gateway")?,
        reserved: j.get("AuxiliaryAddresses")?,
    };
    api::ExternalCa => |j| Self {
        protocol: api::external_ca::CaProtocol::Cfssl.into(),
        url: j.get("URL")?,
        options: j.get("Options")?,
        ca_cert: j.get::<String>("CACert")?.into_bytes(),
    };
}

fn flat_driver(json: &Json<'_>) -> Result<api::Driver> {
    Ok(api::Driver { name: json.get("Driver")?, options: json.get("Options")? })
}

/// Parses the update of a node whose spec is `current`.
///
/// # Errors
/// Fails if a value has the wrong type, or if the spec is partial, which would drop the labels.
pub fn node_spec(json: &Json<'_>, current: &api::NodeSpec) -> Result<api::NodeSpec> {
    for name in ["Role", "Availability"] {
        if json.get::<String>(name)?.is_empty() {
            return Err(json.field(name)?.invalid("is required; send the whole spec"));
        }
    }
    Ok(api::NodeSpec {
        annotations: FromJson::from_json(json)?,
        desired_role: json.enum_value("Role", NodeRole::Worker, NodeRole::as_str_name)?,
        availability: json.enum_value(
            "Availability",
            Availability::Active,
            Availability::as_str_name,
        )?,
        membership: current.membership,
    })
}

/// Applies the settings in the body to `spec`, and keeps the others.
///
/// # Errors
/// Fails if a value has the wrong type.
pub fn cluster_spec(json: &Json<'_>, mut spec: api::ClusterSpec) -> Result<api::ClusterSpec> {
    let named = spec.annotations.get_or_insert_default();
    set(&mut named.name, json.nonempty("Name")?);
    set(&mut named.labels, json.get("Labels")?);

    let history = json.field("Orchestration")?.get("TaskHistoryRetentionLimit")?;
    let orchestration = spec.orchestration.get_or_insert_default();
    set(&mut orchestration.task_history_retention_limit, history);
    raft(&json.field("Raft")?, spec.raft.get_or_insert_default())?;
    if let Some(period) = json.field("Dispatcher")?.nonempty("HeartbeatPeriod")? {
        spec.dispatcher.get_or_insert_default().heartbeat_period = Some(period);
    }

    authority(&json.field("CAConfig")?, spec.ca_config.get_or_insert_default())?;
    if let Some(defaults) = json.object("TaskDefaults")? {
        spec.task_defaults.get_or_insert_default().log_driver = defaults.nonempty("LogDriver")?;
    }
    let locked = json.field("EncryptionConfig")?.get("AutoLockManagers")?;
    let encryption = spec.encryption_config.get_or_insert_default();
    set(&mut encryption.auto_lock_managers, locked);

    Ok(spec)
}

fn raft(json: &Json<'_>, raft: &mut api::RaftConfig) -> Result<()> {
    set(&mut raft.snapshot_interval, json.nonempty("SnapshotInterval")?);
    set(&mut raft.keep_old_snapshots, json.get("KeepOldSnapshots")?);
    let kept = json.nonempty("LogEntriesForSlowFollowers")?;
    set(&mut raft.log_entries_for_slow_followers, kept);
    set(&mut raft.election_tick, json.nonempty("ElectionTick")?);
    set(&mut raft.heartbeat_tick, json.nonempty("HeartbeatTick")?);
    Ok(())
}

fn authority(json: &Json<'_>, ca: &mut api::CaConfig) -> Result<()> {
    let pem = |name| json.nonempty(name).map(|text| text.map(String::into_bytes));
    ca.node_cert_expiry = json.nonempty("NodeCertExpiry")?.or(ca.node_cert_expiry);
    set(&mut ca.external_cas, json.get("ExternalCAs")?);
    set(&mut ca.signing_ca_cert, pem("SigningCACert")?);
    set(&mut ca.signing_ca_key, pem("SigningCAKey")?);
    set(&mut ca.force_rotate, json.nonempty("ForceRotate")?);
    Ok(())
}

fn set<T>(setting: &mut T, given: Option<T>) {
    if let Some(given) = given {
        *setting = given;
    }
}
