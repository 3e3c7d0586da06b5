//! Networks, and the names that services have on them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;

use docker_cli::parse::keyed::labels;
use serde_json::Value;
use types::local_network::{self, BRIDGE};
use types::network::{MTU_OPTION, NODE_NETWORKS, OVERLAY};
use types::static_address::PREFERRED_OPTION;
use wire::api::network_spec::ConfigFrom;
use wire::api::{
    Annotations, Driver, IpamConfig, IpamOptions, NetworkAttachmentConfig, NetworkSpec,
};

use super::context::{Context, is_external};
use super::keys::REMOVE_HINT;
use super::service::Builder;
use super::{AddedKey, Network, STACK_LABEL, Service, names, network_options};
use crate::error::Result;
use crate::field::{Field, keyed};

/// The options of the overlay driver.
const OPTIONS: [&str; 2] = [MTU_OPTION, types::network::ENCRYPTED_OPTION];

/// The key that names the config-only network of each node.
const CONFIG_FROM: &str = "x-config-from";

const IPV4_ONLY: &str = "without enable_ipv6, the network has IPv4 addresses only";

const IPV6_FOLLOWS: &str = "has no effect, because IPv6 addresses follow from the IPv4 addresses";

/// Returns the name and alias of each linked service.
pub(super) fn links(service: &Field<'_>) -> Result<Vec<(String, String)>> {
    let link = |item: &Field<'_>| {
        let text = item.text()?;
        let (name, alias) = text.split_once(':').unwrap_or((&text, &text));
        Ok((name.to_owned(), alias.to_owned()))
    };
    service.items_of("links")?.iter().map(link).collect()
}

pub(super) fn attach_all(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let mut named = value.named()?.into_iter();
    named.try_for_each(|(name, options)| attach(builder, &name, &options))
}

/// Attaches the service to the project's default network if it has no other network, and joins no
/// other service's.
pub(super) fn attach_default(builder: &mut Builder<'_>) -> Result<()> {
    if builder.networks.is_empty() && builder.args.run.network_mode.is_none() {
        attach(builder, "default", &Field::at(&builder.field.path, &Value::Null))
    } else {
        Ok(())
    }
}

fn name_in_cluster(context: &Context<'_>, name: &str, declared: &Field<'_>) -> Result<String> {
    let full = context.project.full_name(name, declared)?;
    Ok(if is_external(declared)? { full } else { names::valid_name(&full) })
}

/// Attaches a service to a network, with its name in the file as an alias.
fn attach(builder: &mut Builder<'_>, name: &str, options: &Field<'_>) -> Result<()> {
    let context = builder.context;
    let target = match context.declared("networks", name)? {
        Some(declared) => name_in_cluster(context, name, &declared)?,
        None if name == "default" => name_in_cluster(context, name, &Field::at("", &Value::Null))?,
        None => return options.fail(format!("network \"{name}\" is not declared under networks")),
    };

    let mut attachment = NetworkAttachmentConfig { target, ..NetworkAttachmentConfig::default() };
    if NODE_NETWORKS.contains(&attachment.target.as_str()) {
        builder.flag("network", &attachment.target);
    } else {
        attachment.aliases = aliases(builder, options)?;
        add_static_addresses(context, options, &mut attachment)?;
        if let Some(declared) = context.declared("networks", name)? {
            drop_unrelated_ipv6(context, &declared, options, &mut attachment.addresses)?;
        }
        builder.flag("network", network_flag(&attachment));
    }

    builder.networks.retain(|known| known.target != attachment.target);
    builder.networks.push(attachment);
    Ok(())
}

/// Returns the value of `--network` for an attachment.
fn network_flag(attachment: &NetworkAttachmentConfig) -> String {
    let mut pairs = vec![("name", attachment.target.clone())];
    pairs.extend(attachment.aliases.iter().map(|alias| ("alias", alias.clone())));
    for address in &attachment.addresses {
        pairs.push((if address.contains(':') { "ip6" } else { "ip" }, address.clone()));
    }
    for (key, value) in &attachment.driver_attachment_opts {
        pairs.push(("driver-opt", format!("{key}={value}")));
    }
    keyed(&pairs)
}

/// Adds the [static addresses](types::static_address). A stack file deploys even if they are wrong.
fn add_static_addresses(
    context: &Context<'_>,
    options: &Field<'_>,
    attachment: &mut NetworkAttachmentConfig,
) -> Result<()> {
    let mut addresses = Vec::new();
    for (key, value) in options.map().unwrap_or_default() {
        if !["ipv4_address", "ipv6_address"].contains(&key) || value.is_empty() {
            continue;
        }
        match value.text() {
            Ok(text) => addresses.push(text.trim().to_owned()),
            Err(error) if context.is_compose() => return Err(error),
            Err(_) => context.warn(&value, "it is not an IP address, and has no effect"),
        }
    }
    addresses.retain(|address| !address.is_empty());
    addresses.sort_by_key(|address| address.contains(':'));

    if context.is_compose() {
        attachment.addresses = addresses;
    } else if !addresses.is_empty() {
        attachment.driver_attachment_opts.insert(PREFERRED_OPTION.to_owned(), addresses.join(" "));
    }
    Ok(())
}

/// Keeps only the IPv4 address if the file names an IPv6 address that does not follow from it, such
/// as `::42` beside `.42`.
fn drop_unrelated_ipv6(
    context: &Context<'_>,
    network: &Field<'_>,
    options: &Field<'_>,
    addresses: &mut Vec<String>,
) -> Result<()> {
    let [ipv4, ipv6] = &addresses[..] else {
        return Ok(());
    };
    let Ok(chosen) = ipv6.parse::<Ipv6Addr>() else {
        return Ok(());
    };

    if driver_name(network)? == OVERLAY
        && let Some(derived) = network_options::derived_ipv6(network, ipv4)?
        && derived != chosen
    {
        let what = format!(
            "the task gets {derived} instead of {chosen}, because that follows from {ipv4}; \
             change the address wherever it is used"
        );
        context.warn(options, what);
        addresses.truncate(1);
    }
    Ok(())
}

fn aliases(builder: &mut Builder<'_>, options: &Field<'_>) -> Result<Vec<String>> {
    let mut aliases = vec![builder.name.to_owned()];
    for (key, value) in options.map().unwrap_or_default() {
        match key {
            "aliases" => aliases.extend(value.texts()?),
            "ipv4_address" | "ipv6_address" => {}
            "driver_opts" | "gw_priority" | "interface_name" | "link_local_ips" | "mac_address" => {
                builder.context.leave_out(&value, REMOVE_HINT);
            }
            "priority" if builder.context.is_compose() => {
                builder.context.warn(&value, "it has no effect")
            }
            _ if key == "priority" || key.starts_with("x-") => {}
            _ => return value.fail("unknown key"),
        }
    }

    let container_name = builder.field.text_of("container_name")?;
    let of_links = builder.context.link_aliases.get(builder.name).into_iter().flatten().cloned();
    if builder.context.is_compose() {
        aliases.extend([container_name, builder.field.text_of("hostname")?]);
        aliases.extend(of_links);
        let mut known = BTreeSet::new();
        aliases.retain(|alias| !alias.is_empty() && known.insert(alias.clone()));
        return Ok(aliases);
    }

    for alias in std::iter::once(container_name).chain(of_links) {
        if alias.is_empty() || aliases.contains(&alias) {
            continue;
        }

        let added = AddedKey::Alias(alias.clone());
        if !builder.added_keys.contains(&added) {
            builder.added_keys.push(added);
        }
        aliases.push(alias);
    }
    Ok(aliases)
}

/// The networks that services are on and that are not external.
pub(super) fn declared(context: &Context<'_>, services: &[Service]) -> Result<Vec<Network>> {
    let tasks = services.iter().flat_map(|service| &service.spec.task);
    let mut used: BTreeSet<_> = tasks.flat_map(|task| &task.networks).map(|n| &n.target).collect();
    let mut declared = context.project.part("networks").map()?;
    if !declared.iter().any(|(name, _)| *name == "default") {
        declared.insert(0, ("default", Field::at("networks.default", &Value::Null)));
    }

    let mut networks = Vec::new();
    let mut full_names = BTreeMap::new();
    for (name, field) in declared {
        let full_name = context.project.full_name(name, &field)?;
        let name = name_in_cluster(context, name, &field)?;
        if full_names
            .insert(name.clone(), full_name.clone())
            .is_some_and(|other| other != full_name)
        {
            return field.fail(format!("another network is also named {name} in the cluster"));
        }
        // Removing the name from `used` ensures that a network with two declarations is created
        // once.
        if !is_external(&field)? && !NODE_NETWORKS.contains(&name.as_str()) && used.remove(&name) {
            networks.push(network(context, name, &field)?);
        }
    }
    Ok(networks)
}

/// Returns where each external network is declared, by its name in the cluster.
pub(super) fn external(context: &Context<'_>) -> Result<BTreeMap<String, String>> {
    let mut places = BTreeMap::new();
    for (name, field) in context.project.part("networks").map()? {
        if is_external(&field)? {
            let place = format!("{}: {}", context.project.origins.find(&field.path), field.path);
            places.insert(name_in_cluster(context, name, &field)?, place);
        }
    }
    Ok(places)
}

fn network(context: &Context<'_>, name: String, field: &Field<'_>) -> Result<Network> {
    let mut spec = NetworkSpec::default();
    let mut flags = Vec::new();
    let mut annotations = Annotations { name: name.clone(), ..Annotations::default() };
    let mut driver = Driver { name: driver_name(field)?, ..Driver::default() };
    let is_local = local_network::is_driver(&driver.name);

    let pairs = |flag: &str, value: &Field<'_>, flags: &mut Vec<String>| {
        let pairs = value.pairs()?;
        flags.extend(pairs.iter().map(|pair| format!("--{flag}={pair}")));
        labels(&pairs).or_else(|why| value.fail(why))
    };
    let mut enabled = field.map()?.into_iter().filter(|(key, _)| *key == "enable_ipv6");
    let enable_ipv6 = enabled.next().map(|(_, value)| value.boolean()).transpose()?;

    for (key, value) in field.map()? {
        match key {
            "driver" if is_local => flags.push(format!("--driver={}", driver.name)),
            "driver" => match value.text()?.as_str() {
                "" | BRIDGE => {}
                OVERLAY => flags.push(format!("--driver={OVERLAY}")),
                _ => context.refuse(&value, "remove the driver to get an overlay network"),
            },
            CONFIG_FROM => {
                flags.push(format!("--config-from={}", value.text()?));
                spec.config_from = Some(ConfigFrom::Network(value.text()?));
            }
            "driver_opts" if is_local => driver.options = pairs("opt", &value, &mut flags)?,
            "driver_opts" => driver.options = overlay_options(context, &value, &mut flags)?,
            "labels" => annotations.labels = pairs("label", &value, &mut flags)?,
            "internal" | "attachable" | "enable_ipv6" if value.boolean()? => {
                flags.push(format!("--{}", key.trim_start_matches("enable_")));
                spec.internal |= key == "internal";
                spec.attachable |= key == "attachable";
                spec.ipv6_enabled |= key == "enable_ipv6";
            }
            "enable_ipv4" if !value.boolean()? => context.refuse(&value, REMOVE_HINT),
            "ipam" => spec.ipam = ipam(context, &value, enable_ipv6, &mut flags)?,
            "name" | "external" | "internal" | "attachable" | "enable_ipv4" | "enable_ipv6" => {}
            _ if key.starts_with("x-") => {}
            _ => return value.fail("unknown key"),
        }
    }

    let stack = &context.project.name;
    flags.push(format!("--label={STACK_LABEL}={stack}"));
    annotations.labels.insert(STACK_LABEL.to_owned(), stack.clone());
    spec.annotations = Some(annotations);
    spec.driver_config = Some(driver);
    Ok(Network { name, spec, flags })
}

/// Returns the driver options of an overlay network, without those that it can ignore.
fn overlay_options(
    context: &Context<'_>,
    field: &Field<'_>,
    flags: &mut Vec<String>,
) -> Result<BTreeMap<String, String>> {
    let mut kept = Vec::new();
    for pair in field.pairs()? {
        let (option, value) = pair.split_once('=').unwrap_or((&pair, ""));
        if network_options::is_harmless(option, value) {
            network_options::warn_of_ignored(context, option);
        } else {
            flags.push(format!("--opt={pair}"));
            kept.push(pair);
        }
    }

    let options = labels(&kept).or_else(|why| field.fail(why))?;
    for (option, value) in field.named()? {
        let is_unknown = options.contains_key(&option) && !OPTIONS.contains(&option.as_str());
        if context.is_compose() && is_unknown {
            context.refuse(&value, REMOVE_HINT);
        }
    }
    Ok(options)
}

/// Returns the driver of a network. A plain `bridge` network becomes an overlay network, because
/// its services expect to reach each other.
fn driver_name(network: &Field<'_>) -> Result<String> {
    let named = network.text_of("driver")?;
    let is_plain_bridge = named == BRIDGE && network.get(CONFIG_FROM)?.is_none();
    Ok(if local_network::is_driver(&named) && !is_plain_bridge { named } else { OVERLAY.into() })
}

fn is_ipv6(config: &Value) -> bool {
    config["subnet"].as_str().is_some_and(|subnet| subnet.contains(':'))
}

fn ipam(
    context: &Context<'_>,
    field: &Field<'_>,
    enable_ipv6: Option<bool>,
    flags: &mut Vec<String>,
) -> Result<Option<IpamOptions>> {
    for (key, value) in field.map()? {
        if key != "config" && !value.is_empty() && *value.value != "default" {
            context.leave_out(&value, REMOVE_HINT);
        }
    }

    let mut configs = Vec::new();
    for item in field.items_of("config")? {
        if is_ipv6(item.value) && enable_ipv6 != Some(true) {
            // With `enable_ipv6: false`, the user has decided.
            if enable_ipv6.is_none() {
                context.warn(&item, IPV4_ONLY);
            }
            continue;
        }

        let mut config = IpamConfig::default();
        for (key, value) in item.map()? {
            if is_ipv6(item.value) && ["gateway", "ip_range", "aux_addresses"].contains(&key) {
                context.warn(&value, IPV6_FOLLOWS);
                continue;
            }

            let (flag, texts) = match key {
                "aux_addresses" => ("aux-address".to_owned(), value.pairs()?),
                _ => (key.replace('_', "-"), vec![value.text()?]),
            };
            flags.extend(texts.iter().map(|text| format!("--{flag}={text}")));

            match key {
                "subnet" => config.subnet = value.text()?,
                "gateway" => config.gateway = value.text()?,
                "ip_range" => config.range = value.text()?,
                "aux_addresses" => {
                    config.reserved = labels(&texts).or_else(|why| value.fail(why))?
                }
                _ => return value.fail("unknown key"),
            }
        }

        if config != IpamConfig::default() {
            configs.push(config);
        }
    }
    Ok((!configs.is_empty()).then_some(IpamOptions { driver: None, configs }))
}
