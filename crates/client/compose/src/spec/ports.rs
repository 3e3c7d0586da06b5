//! Published ports.

use std::collections::HashSet;

use docker_cli::flags::lists::List;
use docker_cli::parse::port;

use super::service::Builder;
use crate::error::Result;
use crate::field::{Field, keyed};

const ADDRESS_HINT: &str = "use another address, or remove it to open the port to everybody";

pub(super) fn publish(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    if builder.context.is_compose() && builder.field.value["network_mode"] == "host" {
        builder.context.warn(value, "ports have no effect with network_mode: host");
        return Ok(());
    }
    let mut known = HashSet::new();
    for item in value.items() {
        let text =
            if item.value.is_object() { long(builder, &item)? } else { short(builder, &item)? };
        port::publish(&text).or_else(|why| item.fail(why))?;
        // Skip duplicates, which arise when a file publishes a port on both 0.0.0.0 and [::].
        if known.insert(text.clone()) || !builder.context.is_compose() {
            builder.add(List::Publish, [text]);
        }
    }
    Ok(())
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
