//! Parses `docker swarm init`, `join` and `leave`, and validates them before a node is started.

use std::net::SocketAddr;

use cluster_state::{Draft, State};
use control::{ControlError, crud};
use docker_json::read::{self, Json};
use serde_json::Value;
use types::cluster::CLUSTER_NAME;
use types::defaults::{self, LISTEN_PORT};
use types::entropy::SeededEntropy;
use types::{Annotations, Availability, Cluster, ClusterId, ClusterSpec, Timestamp};
use wire::api;

use crate::{ApiError, Result, find};

/// A command that changes the daemon's cluster membership.
pub enum Command {
    /// Create a cluster.
    Init {
        /// The node's options.
        node: NodeOptions,
        /// Keep the current cluster, with this node as its only manager.
        force_new_cluster: bool,
        /// Ranges that networks get their subnets from.
        address_pool: Vec<String>,
        /// The prefix length of those subnets, or 0 for the default.
        subnet_size: u32,
        /// The UDP port for traffic between tasks, or 0 for the default.
        data_path_port: u16,
        /// Whether managers are locked.
        autolock: bool,
        /// Whether the request's [`settings`] change the root CA that the new cluster generates.
        sets_root: bool,
    },
    /// Join a cluster.
    Join {
        /// The node's options.
        node: NodeOptions,
        /// Join token.
        token: String,
        /// The addresses of the managers to try, in order.
        managers: Vec<String>,
    },
    /// Leave the cluster.
    Leave {
        /// Leave even if this node is a manager.
        force: bool,
    },
}

/// Options that override the daemon's flags.
#[derive(Debug, PartialEq, Eq)]
pub struct NodeOptions {
    /// The address on which the manager listens.
    pub listen_addr: Option<SocketAddr>,
    /// The listen address, if it was given as `INTERFACE:PORT`.
    pub listen_interface: Option<String>,
    /// The address that is advertised to other nodes.
    pub advertise_addr: Option<String>,
    /// The address for traffic between tasks.
    pub data_path_addr: Option<String>,
    /// The node's initial availability.
    pub availability: Option<Availability>,
}

/// Reads the body of `POST /swarm/init`.
///
/// # Errors
/// Fails if the body is invalid or requests an unsupported feature.
pub fn init(body: &Value) -> Result<Command> {
    let json = Json::new(body);
    let port: u32 = json.get("DataPathPort")?;
    let is_allowed = |port: &u16| matches!(port, 0 | 1_024..=49_151);
    let data_path_port = u16::try_from(port).ok().filter(is_allowed).ok_or_else(|| {
        ApiError::invalid(format!("DataPathPort: {port} is not between 1024 and 49151"))
    })?;
    Ok(Command::Init {
        sets_root: validate_settings(body)?,
        node: node_options(&json)?,
        force_new_cluster: json.get("ForceNewCluster")?,
        address_pool: json.get("DefaultAddrPool")?,
        subnet_size: json.get("SubnetSize")?,
        data_path_port,
        autolock: json.get("AutoLockManagers")?,
    })
}

/// Reads the body of `POST /swarm/join`.
///
/// # Errors
/// Fails if the body is invalid or requests an unsupported feature.
pub fn join(body: &Value) -> Result<Command> {
    let json = Json::new(body);
    Ok(Command::Join {
        node: node_options(&json)?,
        token: json.get("JoinToken")?,
        managers: json.get("RemoteAddrs")?,
    })
}

/// Returns the request that applies the settings of an `init` body to the new cluster.
///
/// # Errors
/// Fails if the settings are invalid.
pub fn settings(state: &State, init: &Value) -> Result<api::UpdateClusterRequest> {
    let cluster = control::cluster::to_api(find::cluster(state)?);
    let json = Json::new(init);
    let current = cluster.spec.unwrap_or_default();
    // Clients send `false` by default, which must not disable autolock.
    let is_locked =
        current.encryption_config.is_some_and(|encryption| encryption.auto_lock_managers);
    let initial = current.task_defaults.clone();
    let mut spec = read::cluster_spec(&json.field("Spec")?, current)?;

    if let Some(ca) = &mut spec.ca_config
        && let Some(root) = external_root(&json, &cluster.root_ca.unwrap_or_default().ca_cert)?
        && ca.signing_ca_cert.is_empty()
    {
        ca.signing_ca_cert = root;
    }

    // Likewise they send empty `TaskDefaults`, which must not turn off the rotation of logs.
    let given = spec.task_defaults.take();
    spec.task_defaults = given.filter(|given| given.log_driver.is_some()).or(initial);
    let encryption = spec.encryption_config.get_or_insert_default();
    encryption.auto_lock_managers |= is_locked || json.get::<bool>("AutoLockManagers")?;

    Ok(api::UpdateClusterRequest {
        cluster_id: cluster.id,
        cluster_version: cluster.meta.and_then(|meta| meta.version),
        spec: Some(spec),
        rotation: None,
    })
}

/// Returns the root certificate of the first external CA in an `init` request that names one.
/// Returns `None` if any of the external CAs signs for the `current` root.
fn external_root(init: &Json<'_>, current: &[u8]) -> Result<Option<Vec<u8>>> {
    let config = init.field("Spec")?.field("CAConfig")?;
    let given: Vec<api::ExternalCa> = config.get("ExternalCAs")?;
    let mut roots: Vec<_> = given.into_iter().map(|ca| ca.ca_cert).collect();
    roots.retain(|root| !root.is_empty());
    let is_present = |root: &Vec<u8>| root.trim_ascii() == current.trim_ascii();
    let is_new = !roots.iter().any(is_present);
    Ok(roots.into_iter().next().filter(|_| is_new))
}

/// Applies [`settings`] in a dry run, so that invalid settings never create a cluster. Returns
/// whether they change the root CA, which only a running cluster can validate.
fn validate_settings(init: &Value) -> Result<bool> {
    let refused = |error| match error {
        ControlError::Unsupported(why) => ApiError::unsupported(why),
        other => ApiError::invalid(other),
    };

    let initial = ClusterSpec {
        annotations: Annotations::named(CLUSTER_NAME),
        raft: defaults::RAFT,
        ..ClusterSpec::default()
    };
    let mut draft = Draft::new(&State::default(), Timestamp::ZERO);
    let created = crud::create(
        &mut draft,
        Cluster { feature_level: types::level::NEWEST, ..Cluster::new(ClusterId::MAX, initial) },
        State::clusters,
    );
    let version = created.map_err(refused)?.meta.version;

    let spec: ClusterSpec = crud::spec(settings(draft.state(), init)?.spec).map_err(refused)?;
    let sets_root = control::ca::rotation::affects_root(&Default::default(), &spec.ca);
    if !spec.ca.external_cas.is_empty() && spec.ca.signing_ca_cert.is_empty() {
        return Err(ApiError::unsupported(
            "Spec.CAConfig.ExternalCAs: an external CA cannot sign for a root that the cluster \
             generates; add `cacert=FILE` with its root certificate to --external-ca",
        ));
    }

    let rotation = api::KeyRotation::default();
    let entropy = &mut SeededEntropy::new(0);
    control::cluster::update(&mut draft, CLUSTER_NAME, version, Some(spec), rotation, entropy)
        .map(|_| sets_root)
        .map_err(refused)
}

fn node_options(json: &Json<'_>) -> Result<NodeOptions> {
    let advertised: String = json.get("AdvertiseAddr")?;
    let data_path: String = json.get("DataPathAddr")?;
    // Treat a data path address that equals the advertised one as unset. That is the default
    // anyway, and an advertised address need not belong to a local interface.
    let host = advertised.rsplit_once(':').map_or("", |(host, _)| host);
    let is_same = ["", host, &advertised].contains(&data_path.as_str());

    let listen: String = json.get("ListenAddr")?;
    let listen_interface = interface(&listen);
    Ok(NodeOptions {
        data_path_addr: (!is_same).then_some(data_path),
        listen_addr: if listen_interface.is_some() { None } else { listen_addr(&listen)? },
        listen_interface,
        advertise_addr: Some(advertised).filter(|addr| !addr.is_empty()),
        availability: availability(&json.get::<String>("Availability")?)?,
    })
}

/// `NAME:PORT`, if an address begins with a name and not with an IP address.
fn interface(given: &str) -> Option<String> {
    let (name, port) = match given.split_once(':') {
        Some((name, port)) => (name, port.parse().ok()?),
        None => (given, LISTEN_PORT),
    };
    let is_name = name.starts_with(|first: char| first.is_ascii_alphabetic());
    is_name.then(|| format!("{name}:{port}"))
}

fn listen_addr(given: &str) -> Result<Option<SocketAddr>> {
    // Clients send `0.0.0.0:2377` by default, so it must not override the daemon's flag.
    if matches!(given, "" | "0.0.0.0:2377") {
        return Ok(None);
    }
    let without_port = || types::network::parse_host_ip(given).map(|ip| (ip, LISTEN_PORT).into());
    let addr = given.parse().ok().or_else(without_port).map(Some);
    let why = format!("ListenAddr: expected IP[:PORT] or INTERFACE[:PORT], not {given:?}");
    addr.ok_or_else(|| ApiError::invalid(why))
}

fn availability(given: &str) -> Result<Option<Availability>> {
    match api::node_spec::Availability::from_str_name(&given.to_uppercase()) {
        None if !given.is_empty() => Err(ApiError::invalid(format!(
            "Availability: {given:?} is not one of active, pause, drain"
        ))),
        known => Ok(known.map(Into::into)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinguishes_interfaces_from_ip_addresses() {
        assert_eq!(interface("eth0").unwrap(), "eth0:2377");
        assert_eq!(interface("eth0.5:99").unwrap(), "eth0.5:99");
        for given in ["", "10.0.0.1:99", "fd00::1", "[fd00::1]:99", "eth0:x"] {
            assert_eq!(interface(given), None, "{given}");
        }
    }

    #[test]
    fn init_keeps_the_rotation_of_logs_unless_it_names_a_driver() {
        let spec = ClusterSpec {
            annotations: Annotations::named(CLUSTER_NAME),
            default_log_driver: Some(defaults::log_rotation().into()),
            ..ClusterSpec::default()
        };
        let mut draft = Draft::new(&State::default(), Timestamp::ZERO);
        let cluster = Cluster::new(ClusterId::MAX, spec);
        crud::create(&mut draft, cluster, State::clusters).unwrap();
        let driver = |defaults: &str| {
            let init = format!(r#"{{"Spec": {{"TaskDefaults": {defaults}}}}}"#);
            let request = settings(draft.state(), &serde_json::from_str(&init).unwrap());
            let defaults = request.unwrap().spec.unwrap().task_defaults.unwrap();
            defaults.log_driver.unwrap().name
        };
        assert_eq!(driver("{}"), "json-file");
        assert_eq!(driver(r#"{"LogDriver": {"Name": "journald"}}"#), "journald");
    }
}
