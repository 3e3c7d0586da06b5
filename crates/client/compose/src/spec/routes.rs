//! `x-routes` and `x-scale` of a service.

use docker_cli::flags::lists::List;
use types::autoscale::Autoscale;
use types::route::Route;

use super::context::is_external;
use super::files::{FileKind, name_in_cluster};
use super::service::Builder;
use crate::error::Result;
use crate::field::Field;

/// Reads a list of routes, each a string or a mapping.
pub(super) fn convert(b: &mut Builder<'_>, field: &Field<'_>) -> Result<()> {
    for item in field.items() {
        let mut route: Route = text(&item)?.parse().or_else(|why: String| item.fail(why))?;
        if let Some(name) = &route.certificate {
            route.certificate = Some(secret(b, name, &item)?);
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

/// Returns whether `x-scale` is an autoscaling policy. Earlier releases ignored the key, so
/// existing files may use it for another purpose.
pub(super) fn is_scale(b: &Builder<'_>, field: &Field<'_>) -> Result<bool> {
    let has = |key| field.value.get(key).is_some();
    Ok(b.field.get("x-routes")?.is_some() || (has("max") && (has("cpu") || has("requests"))))
}

fn text(item: &Field<'_>) -> Result<String> {
    if !item.value.is_object() {
        return item.text();
    }
    let mut pairs = Vec::new();
    for (key, value) in item.map()? {
        let text = match key {
            "strip" | "sticky" => value.boolean()?.to_string(),
            _ => value.text()?,
        };
        if text.contains(',') {
            return value.fail("the value must not contain a comma");
        }
        pairs.push(format!("{key}={text}"));
    }
    Ok(pairs.join(","))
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
