//! The key `network_mode`: a network of the node, or the network namespace of another service.
//!
//! A service with `network_mode: service:NAME` is a *member*. The service whose namespace it ends
//! up in is its *owner*.

use std::collections::{BTreeMap, BTreeSet};

use docker_cli::flags::lists::List;
use types::network::NODE_NETWORKS;
use types::shared_network::{SERVICE_PREFIX, SHAREABLE};
use volume_claims::databases::possible_ports;
use wire::api::NetworkAttachmentConfig;

use super::networks;
use super::service::Builder;
use crate::error::Result;
use crate::field::Field;
use crate::load::Project;

/// The keys that belong to a network namespace. Docker rejects them for a container that joins one.
const KEYS_OF_OWNER: [&str; 5] = ["ports", "hostname", "dns", "extra_hosts", "x-routes"];

const OWNER_HINT: &str = "move the key to the service whose network namespace this one joins";

const CONTAINER_HINT: &str =
    "add the container to this project as a service, and write `service:NAME`";

const MODE_HINT: &str = "write host, bridge, none or service:NAME, or name a network in `networks`";

const LINK_HINT: &str = "remove `network_mode` to put both services on the project's network";

/// What the network modes of some services mean for others.
#[derive(Default)]
pub(super) struct Modes {
    /// The services whose network namespace another one joins, each with the ports on which a
    /// database among its members may listen.
    owners: BTreeMap<String, Vec<u16>>,
    /// The services on the default bridge that have a link to one another.
    linked: BTreeSet<String>,
}

impl Modes {
    pub(super) fn of(project: &Project) -> Result<Self> {
        let mut modes = Self::default();
        for (name, service) in project.part("services").map()? {
            // A member in a profile that is not in use must not restrict its owner.
            let is_in_use = project.selection.selected.contains(name)
                || project.selection.enabled.contains(name)
                || project.deployed.is_member(&project.service_name(name));
            if is_in_use && let Ok(Some(owner)) = owner(project, name) {
                modes.owners.entry(owner).or_default().extend(database_ports(&service)?);
            }
            for (other, _) in networks::links(&service)? {
                if is_on_bridge(project, name) && is_on_bridge(project, &other) {
                    modes.linked.extend([name.to_owned(), other]);
                }
            }
        }
        Ok(modes)
    }

    /// Returns whether a database in the network namespace of a service may listen on a port.
    pub(super) fn leads_to_database(&self, owner: &str, target_port: u32) -> bool {
        let mut ports = self.owners.get(owner).into_iter().flatten();
        ports.any(|port| u32::from(*port) == target_port)
    }
}

fn database_ports(service: &Field<'_>) -> Result<Vec<u16>> {
    let arguments = ["entrypoint", "command", "expose"].map(|key| service.value[key].to_string());
    let variables = match service.get("environment")? {
        Some(environment) => environment.pairs()?,
        None => Vec::new(),
    };
    Ok(possible_ports(&service.text_of("image")?, &arguments.join(" "), &variables))
}

fn is_on_bridge(project: &Project, service: &str) -> bool {
    let mode = &project.model["services"][service]["network_mode"];
    matches!(mode.as_str(), Some("bridge" | "default"))
}

/// Follows a chain of `service:` modes to the service that has the namespace. The error is a cycle.
fn owner(project: &Project, member: &str) -> std::result::Result<Option<String>, String> {
    let mut chain = vec![member];
    let mut last = member;
    while let Some(next) = crate::load::joined_service(&project.model["services"], last) {
        let is_cycle = chain.contains(&next);
        chain.push(next);
        if is_cycle {
            return Err(chain.join(" -> "));
        }
        last = next;
    }
    Ok((last != member).then(|| last.to_owned()))
}

/// Converts `network_mode`.
pub(super) fn convert(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let context = builder.context;
    let networks = builder.field.get("networks")?;
    if networks.is_some_and(|networks| !networks.is_empty()) {
        return value.fail("it cannot be combined with networks");
    }

    match owner(context.project, builder.name) {
        Ok(Some(owner)) => return join(builder, value, &owner),
        Ok(None) => {}
        Err(cycle) => return value.fail(format!("the services form a cycle: {cycle}")),
    }

    match value.text()?.as_str() {
        "default" | "bridge" => bridge(builder, value)?,
        mode if NODE_NETWORKS.contains(&mode) => attach(builder, mode),
        mode if mode.starts_with("container:") => {
            let why = "no service of the project has this container_name";
            context.refuse_because(value, why, CONTAINER_HINT);
        }
        _ => context.refuse(value, MODE_HINT),
    }
    Ok(())
}

fn attach(builder: &mut Builder<'_>, target: &str) {
    builder.flag("network", target);
    builder.networks.push(NetworkAttachmentConfig { target: target.to_owned(), ..<_>::default() });
}

/// Links do not work between the bridges of two nodes, so linked services get the default network.
fn bridge(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let context = builder.context;
    let links = networks::links(&builder.field)?;
    if let Some((other, _)) = links.iter().find(|l| !is_on_bridge(context.project, &l.0)) {
        let why = format!("`links` cannot reach {other}, which is not on the default bridge");
        context.refuse_because(value, why, LINK_HINT);
    }
    if context.network_modes.linked.contains(builder.name) {
        let what = "the service is put on the project's default network, so that `links` works";
        context.warn(value, what);
    } else {
        attach(builder, "bridge");
    }
    Ok(())
}

/// Makes the service a member of the namespace of `owner`, and lets it start after the owner.
fn join(builder: &mut Builder<'_>, value: &Field<'_>, owner: &str) -> Result<()> {
    let context = builder.context;
    let Some(declared) = context.declared("services", owner)? else {
        return value.fail(format!("service \"{owner}\" is not defined"));
    };
    for key in KEYS_OF_OWNER {
        if let Some(field) = builder.field.get(key)?.filter(|field| !field.is_empty()) {
            let why = format!("the service shares the network namespace of {owner}");
            context.refuse_because(&field, why, OWNER_HINT);
        }
    }

    let full_name = context.project.service_name(owner);
    set_network_mode(builder, format!("{SERVICE_PREFIX}{full_name}"));

    let dependency = &builder.field.value["depends_on"][owner];
    // The stack dialect keeps a list of dependencies as it is.
    let listed = builder.field.get("depends_on")?.map_or(Ok(Vec::new()), |list| list.named())?;
    let is_listed = listed.iter().any(|(name, _)| name == owner);
    let is_linked = networks::links(&builder.field)?.iter().any(|l| l.0 == owner);
    let is_tunnel = is_tunnel_with_check(&declared);
    if !is_listed && !is_linked {
        let until = if is_tunnel { "healthy" } else { "started" };
        builder.add(List::DependsOn, [format!("{full_name}:{until}")]);
    } else if is_tunnel && dependency["condition"] != "service_healthy" {
        // The file may have a reason, such as a check of the owner that calls this service.
        let what = format!(
            "{} can send traffic before {owner} is healthy; to prevent that, add {owner} to \
             depends_on with `condition: service_healthy`",
            builder.name
        );
        context.warn(value, what);
    }
    Ok(())
}

/// Whether a service looks like a VPN client: it may change its routes after it has started, and
/// has a health check that can tell when it is done.
fn is_tunnel_with_check(service: &Field<'_>) -> bool {
    let added = service.value["cap_add"].to_string().to_uppercase();
    let check = &service.value["healthcheck"];
    let may_route = added.contains("NET_ADMIN") || service.value["privileged"] == true;
    may_route && !check["test"].is_null() && check["disable"] != true
}

fn set_network_mode(builder: &mut Builder<'_>, mode: String) {
    builder.flag("network-mode", &mode);
    builder.args.run.network_mode = Some(mode);
}

/// Marks an owner as shareable.
pub(super) fn mark_owner(builder: &mut Builder<'_>) {
    if builder.context.network_modes.owners.contains_key(builder.name) {
        set_network_mode(builder, SHAREABLE.to_owned());
    }
}
