//! `x-routes` and `x-scale` of a service.

use docker_cli::flags::lists::List;
use docker_cli::parse::reference;
use ingress_routes::middleware::read_route;
use types::autoscale::Autoscale;
use types::route::middleware::{ERROR_PAGE, MIDDLEWARES, USERS_SECRET, kind};
use types::route::quote;
use wire::api::{config_reference, secret_reference};

use super::context::is_external;
use super::files::{FileKind, name_in_cluster, refer};
use super::service::Builder;
use crate::error::Result;
use crate::field::{Field, keyed};

/// Reads a list of routes, each a string or a mapping.
pub(super) fn convert(b: &mut Builder<'_>, field: &Field<'_>) -> Result<()> {
    for item in field.items() {
        let mut route = read_route(&text(&item)?).or_else(|why| item.fail(why))?;
        if let Some(name) = &route.certificate {
            route.certificate = Some(secret(b, name, &item)?);
        }
        for (key, value) in &mut route.middlewares {
            match key.as_str() {
                USERS_SECRET => *value = file_reference(b, FileKind::Secret, value, &item)?,
                ERROR_PAGE => *value = file_reference(b, FileKind::Config, value, &item)?,
                _ => {}
            }
        }
        b.add(List::Route, [route.to_string()]);
    }
    Ok(())
}

/// Reads the bounds and the targets of the autoscaler.
pub(super) fn scale(b: &mut Builder<'_>, field: &Field<'_>) -> Result<()> {
    let text = text(field)?;
    text.parse::<Autoscale>().or_else(|why| field.fail(why))?;
    b.flag("autoscale", &text);
    b.args.options.autoscale = Some(text);
    Ok(())
}

/// Returns whether `x-scale` is an autoscaling policy. Other tools use that key too.
pub(super) fn is_scale(b: &Builder<'_>, field: &Field<'_>) -> Result<bool> {
    let has = |key| field.value.get(key).is_some();
    let resembles_policy = has("max") && (has("cpu") || has("requests"));
    Ok(b.field.get("x-routes")?.is_some() || resembles_policy)
}

/// Converts a route or an autoscaling policy to the `key=value,…` syntax of its flag.
pub(super) fn text(item: &Field<'_>) -> Result<String> {
    if !item.value.is_object() {
        return item.text();
    }
    let mut pairs = Vec::new();
    for (key, value) in item.map()? {
        let values = match key {
            "strip" | "sticky" | "long-poll" => vec![value.boolean()?.to_string()],
            _ if MIDDLEWARES.contains(&key) && *value.value == false => Vec::new(),
            "request-header" | "response-header" => headers(&value)?,
            _ if value.is_null() && MIDDLEWARES.contains(&key) => vec![String::new()],
            _ if value.value.is_array() && MIDDLEWARES.contains(&kind(key)) => {
                vec![value.texts()?.join(" ")]
            }
            _ => vec![value.text()?.trim().to_owned()],
        };
        pairs.extend(values.iter().map(|text| format!("{key}={}", quote(text))));
    }
    Ok(pairs.join(","))
}

/// Reads headers from a mapping, or from a list of `NAME: VALUE`, which YAML takes for mappings
/// unless they are quoted.
fn headers(field: &Field<'_>) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    for item in field.items() {
        if !item.value.is_object() {
            lines.push(item.text()?);
            continue;
        }
        for (name, _) in item.map()? {
            lines.push(format!("{name}: {}", item.text_of(name)?).trim().to_owned());
        }
    }
    Ok(lines)
}

/// Returns the name in the cluster of a route's certificate secret. The secret must not
/// belong to the stack, because deployments replace and remove the stack's own secrets.
fn secret(b: &Builder<'_>, name: &str, item: &Field<'_>) -> Result<String> {
    match b.context.declared("secrets", name)? {
        None => Ok(name.to_owned()),
        Some(declared) if is_external(&declared)? => {
            name_in_cluster(b.context, FileKind::Secret, name, item)
        }
        Some(_) => item.fail(format!(
            "the certificate \"{name}\" must be an external secret; create it before you deploy"
        )),
    }
}

/// Returns how the cluster finds a secret or config that a route names. One of the project is
/// mounted and found by its path, because its name changes with its content.
fn file_reference(
    builder: &mut Builder<'_>,
    kind: FileKind,
    name: &str,
    item: &Field<'_>,
) -> Result<String> {
    let Some(declared) = builder.context.declared(&kind.key(), name)? else {
        return Ok(name.to_owned());
    };
    let source = name_in_cluster(builder.context, kind, name, item)?;
    if is_external(&declared)? {
        return Ok(source);
    }

    let path = format!("/run/{}/route.{name}", kind.key());
    let text = keyed(&[("source", source), ("target", path.clone()), ("mode", "0400".to_owned())]);
    let mount = reference::file(&text).or_else(|why| item.fail(why))?;

    // Several routes of a service may name the same file.
    let as_secret = Some(secret_reference::Target::File(mount.file.clone()));
    let as_config = Some(config_reference::Target::File(mount.file.clone()));
    let is_mounted = builder.container.secrets.iter().any(|secret| secret.target == as_secret)
        || builder.container.configs.iter().any(|config| config.target == as_config);
    if !is_mounted {
        builder.flag(kind.name(), &text);
        refer(builder, kind, mount.source, mount.file);
    }
    Ok(path)
}
