//! Reads placement requirements from `HostConfig`: ports, resources, mounts and other containers.

use std::collections::BTreeSet;

use docker_json::read::{FromJson, Json, ReadError};
use types::Resources;
use types::service::{EndpointSpec, PortConfig, Protocol, PublishMode};

use super::PlacementRequest;

type Result<T> = std::result::Result<T, ReadError>;

/// The prefix of a mode that shares a namespace with another container.
pub(super) const CONTAINER_MODE_PREFIX: &str = "container:";

/// The period of an engine's CPU quota, in microseconds, unless another is given.
const CPU_PERIOD_DEFAULT: i64 = 100_000;

const NANOS: i64 = 1_000_000_000;

/// The host port of a port binding.
struct Binding(String);

impl FromJson for Binding {
    fn from_json(json: &Json<'_>) -> Result<Self> {
        json.get("HostPort").map(Self)
    }
}

/// An entry of `Mounts` or `Binds`.
struct Mount {
    kind: String,
    source: String,
    target: String,
    is_read_only: bool,
}

impl FromJson for Mount {
    fn from_json(json: &Json<'_>) -> Result<Self> {
        Ok(Self {
            kind: json.get("Type")?,
            source: json.get("Source")?,
            target: json.get("Target")?,
            is_read_only: json.get("ReadOnly")?,
        })
    }
}

pub(super) fn read(placement: &mut PlacementRequest, container: &Json<'_>) -> Result<()> {
    let host = container.field("HostConfig")?;
    read_ports(placement, container, &host)?;
    read_reservations(placement, &host)?;
    read_mounts(placement, &host)?;
    let anonymous = container.field("Volumes")?;
    placement.writes.extend(anonymous.keys().map(|target| format!(":{target}")));
    read_neighbours(placement, &host)
}

fn read_ports(
    placement: &mut PlacementRequest,
    container: &Json<'_>,
    host: &Json<'_>,
) -> Result<()> {
    let mut fixed = BTreeSet::new();
    if host.get::<String>("NetworkMode")? == "host" {
        let exposed = container.field("ExposedPorts")?;
        fixed.extend(exposed.keys().filter_map(|key| port(key.split('/').next()?, key)));
    }
    let bindings = host.field("PortBindings")?;
    for key in bindings.keys() {
        let given: Vec<Binding> = bindings.get(key)?;
        fixed.extend(given.iter().filter_map(|Binding(number)| port(number, key)));
    }

    let named = |(number, protocol): &(u16, Protocol)| format!("port {number}/{}", protocol.name());
    placement.requirements.extend(fixed.iter().take(3).map(named));
    let config = |(number, protocol): (u16, _)| PortConfig {
        name: String::new(),
        protocol,
        target_port: number.into(),
        published_port: number.into(),
        publish_mode: PublishMode::Host,
    };
    placement.spec.endpoint = (!fixed.is_empty()).then(|| EndpointSpec {
        ports: fixed.into_iter().map(config).collect(),
        ..EndpointSpec::default()
    });
    Ok(())
}

/// Parses the host port for a container port such as `80/udp`. Returns `None` for a dynamic port.
fn port(number: &str, of_container: &str) -> Option<(u16, Protocol)> {
    let mut protocols = [Protocol::Udp, Protocol::Sctp].into_iter();
    let protocol = protocols.find(|protocol| of_container.ends_with(protocol.name()));
    let number = number.parse().ok().filter(|number| *number != 0)?;
    Some((number, protocol.unwrap_or_default()))
}

/// Reads the CPU and memory reservations. `docker run` cannot reserve CPUs, so the limit is used as
/// the reservation, as in classic Swarm.
fn read_reservations(placement: &mut PlacementRequest, host: &Json<'_>) -> Result<()> {
    let given = |key| Ok::<_, ReadError>(Some(host.get::<i64>(key)?).filter(|value| *value > 0));
    let period = given("CpuPeriod")?.unwrap_or(CPU_PERIOD_DEFAULT);
    let quota = given("CpuQuota")?.map(|quota| quota.saturating_mul(NANOS) / period);
    let cpus = given("NanoCpus")?.or(quota);
    let memory = given("MemoryReservation")?.or(given("Memory")?);
    let requirements = &mut placement.requirements;
    requirements.extend(cpus.map(|nanos| format!("{} CPUs", nanos as f64 / NANOS as f64)));
    requirements.extend(memory.map(|bytes| format!("{} MiB", bytes >> 20)));
    placement.spec.task.resources.reservations = cpus.or(memory).map(|_| Resources {
        nano_cpus: cpus.unwrap_or(0),
        memory_bytes: memory.unwrap_or(0),
        generic: Vec::new(),
    });
    Ok(())
}

fn read_mounts(placement: &mut PlacementRequest, host: &Json<'_>) -> Result<()> {
    let bind = |text: &String| {
        let (source, rest) = text.split_once(':')?;
        let (target, options) = rest.split_once(':').unwrap_or((rest, ""));
        let kind = if source.starts_with('/') { "bind" } else { "volume" };
        Some(Mount {
            kind: kind.to_owned(),
            source: source.to_owned(),
            target: target.to_owned(),
            is_read_only: options.split(',').any(|option| option == "ro"),
        })
    };
    let binds: Vec<String> = host.get("Binds")?;
    let mounts: Vec<Mount> = host.get("Mounts")?;

    for Mount { kind, source, target, is_read_only } in binds.iter().filter_map(bind).chain(mounts)
    {
        let list = match kind.as_str() {
            "bind" => &mut placement.paths,
            "volume" => &mut placement.volumes,
            _ => continue,
        };
        if !is_read_only {
            placement.writes.push(format!("{source}:{target}"));
        }
        if !source.is_empty() {
            list.push(source);
        }
    }

    placement.volumes.sort();
    placement.volumes.dedup();
    Ok(())
}

fn read_neighbours(placement: &mut PlacementRequest, host: &Json<'_>) -> Result<()> {
    let mut named: Vec<String> = host.get("VolumesFrom")?;
    // Linked containers must share a node only on the default bridge. On any other network, a link
    // is just a DNS alias.
    if ["", "default", "bridge"].contains(&host.get::<String>("NetworkMode")?.as_str()) {
        named.extend(host.get::<Vec<String>>("Links")?);
    }
    for key in ["NetworkMode", "PidMode", "IpcMode"] {
        let mode: String = host.get(key)?;
        named.extend(mode.strip_prefix(CONTAINER_MODE_PREFIX).map(str::to_owned));
    }
    let names = named.iter().filter_map(|text| text.split(':').next());
    placement.colocate_with.extend(names.map(|name| name.trim_start_matches('/').to_owned()));
    Ok(())
}
