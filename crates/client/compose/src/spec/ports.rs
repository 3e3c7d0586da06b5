//! Published ports.

use std::collections::HashSet;

use docker_cli::flags::lists::List;
use docker_cli::parse::port;
use types::port_scope::{Bind, PortScope};
use types::port_set::{OF_DATABASES_LABEL, PortSet, WITHOUT_ADDRESS_LABEL, WITHOUT_MODE_LABEL};
use types::service::PortConfig;

use super::service::Builder;
use crate::error::Result;
use crate::field::{Field, keyed};

const ADDRESS_HINT: &str = "use another address, or remove it to open the port to everybody";

pub(super) fn publish(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    if builder.field.value["network_mode"] == "host" {
        builder.context.warn(value, "ports have no effect with network_mode: host");
        return Ok(());
    }
    let mut known = HashSet::new();
    let mut defaults = Defaults::default();
    for item in value.items() {
        let text =
            if item.value.is_object() { long(builder, &item)? } else { short(builder, &item)? };
        for sent in port::publish(&text).or_else(|why| item.fail(why))? {
            defaults.add(&item, &PortConfig::try_from(sent).or_else(|why| item.fail(why))?);
        }

        // Skip duplicates, which arise when a file publishes a port on both 0.0.0.0 and [::].
        if known.insert(text.clone()) || !builder.context.is_compose() {
            builder.add(List::Publish, [text]);
        }
    }

    if builder.context.is_compose() {
        let modes = &builder.context.network_modes;
        let labels =
            defaults.labels(|port| modes.leads_to_database(builder.name, port.target_port));
        builder.add(List::Label, labels);
    }
    Ok(())
}

/// The ports for which the file leaves it to the leader where they are open.
#[derive(Default)]
struct Defaults {
    without_address: Vec<PortConfig>,
    without_mode: Vec<PortConfig>,
}

impl Defaults {
    /// `item` is the port's entry, which has the long syntax under `compose up`.
    fn add(&mut self, item: &Field<'_>, port: &PortConfig) {
        let PortScope { bind, constraints } = port.scope().unwrap_or_default();
        if bind != Bind::Any {
            return;
        }

        if item.value["host_ip"].is_null() {
            self.without_address.push(port.clone());
        }
        if item.value["mode"].is_null() && constraints.is_empty() {
            self.without_mode.push(port.clone());
        }
    }

    fn labels(self, leads_to_database: impl Fn(&PortConfig) -> bool) -> Vec<String> {
        let mut of_databases = self.without_address.clone();
        of_databases.retain(leads_to_database);

        let lists = [
            (OF_DATABASES_LABEL, of_databases),
            (WITHOUT_ADDRESS_LABEL, self.without_address),
            (WITHOUT_MODE_LABEL, self.without_mode),
        ];
        let label = |(key, ports): (&str, Vec<PortConfig>)| {
            let set: PortSet =
                ports.iter().map(|port| (port.protocol, port.published_port)).collect();
            (!set.is_empty()).then(|| format!("{key}={set}"))
        };
        lists.into_iter().filter_map(label).collect()
    }
}

/// Returns whether the address restricts the port, and records an unusable one as unsupported.
fn is_bound(builder: &Builder<'_>, field: &Field<'_>, address: &str) -> bool {
    port::is_bound(address).unwrap_or_else(|why| {
        builder.context.refuse_because(field, why, ADDRESS_HINT);
        false
    })
}

/// Converts the short syntax to a `--publish` value, without an address that restricts nothing.
fn short(builder: &Builder<'_>, field: &Field<'_>) -> Result<String> {
    let text = field.text()?;
    Ok(match text.rsplitn(3, ':').collect::<Vec<_>>()[..] {
        [target, published, address] if !is_bound(builder, field, address) => match published {
            "" => target.to_owned(),
            published => format!("{published}:{target}"),
        },
        _ => text,
    })
}

/// Converts the long syntax to a `--publish` value.
fn long(builder: &Builder<'_>, field: &Field<'_>) -> Result<String> {
    let mut pairs = Vec::new();
    for (key, value) in field.map()? {
        match key {
            // Compose publishes any one free port of a range. Use the first port.
            "published" if builder.context.is_compose() => {
                let text = value.text()?;
                pairs.push((key, text.split('-').next().unwrap_or_default().to_owned()));
            }
            "target" | "published" | "protocol" | "mode" => pairs.push((key, value.text()?)),
            "host_ip" if is_bound(builder, &value, &value.text()?) => {
                pairs.push((key, value.text()?))
            }
            "x-interface" => pairs.push(("interface", value.text()?)),
            "x-constraints" => {
                for constraint in value.items() {
                    pairs.push(("constraint", constraint.text()?));
                }
            }
            "name" | "app_protocol" | "host_ip" => {}
            _ if key.starts_with("x-") => {}
            _ => return value.fail("unknown key"),
        }
    }
    Ok(keyed(&pairs))
}
