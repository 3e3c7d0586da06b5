//! When a container is well, and which others a service waits for.

use crate::field::{Field, Result, quoted};
use crate::service::{Context, Flags};

/// The `healthcheck` part of a service.
pub(crate) fn health(value: &Field<'_>, flags: &mut Flags) -> Result<()> {
    let mut checks = Flags::default();
    for (key, value) in value.map()? {
        match key {
            "test" if !test(&value, &mut checks)? => return none(flags),
            "disable" if value.truth()? => return none(flags),
            "test" | "disable" => {}
            "interval" | "timeout" | "retries" | "start_period" | "start_interval" => {
                checks.add(&format!("health-{}", key.replace('_', "-")), value.text()?);
            }
            _ => return value.fail("unknown key"),
        }
    }
    flags.0.extend(checks.0);
    Ok(())
}

/// Without a check nothing else is said about it.
fn none(flags: &mut Flags) -> Result<()> {
    flags.0.push("--no-healthcheck".to_owned());
    Ok(())
}

/// Reads a command; returns whether there is one.
fn test(value: &Field<'_>, flags: &mut Flags) -> Result<bool> {
    if value.value.is_string() {
        flags.add("health-cmd", value.text()?);
        return Ok(true);
    }
    let words = value.texts()?;
    match words.split_first() {
        Some((kind, _)) if kind == "NONE" => return Ok(false),
        Some((kind, command)) if kind == "CMD-SHELL" => flags.add("health-cmd", command.join(" ")),
        Some((kind, command)) if kind == "CMD" => flags.add("health-exec", quoted(command)),
        _ => return value.fail("the first word must be CMD, CMD-SHELL or NONE"),
    }
    Ok(true)
}

/// Docker's orchestrators start everything at once; here a service can wait for others.
pub(crate) fn depends_on(
    context: &Context<'_>,
    value: &Field<'_>,
    flags: &mut Flags,
    ignored: &mut Vec<String>,
) -> Result<()> {
    let dependencies = match value.value.is_object() {
        true => {
            let named = value.map()?.into_iter();
            named
                .map(|(name, options)| (name.to_owned(), options))
                .collect()
        }
        false => {
            let names = value.items().into_iter();
            let named = names.map(|name| Ok((name.text()?, name)));
            named.collect::<Result<Vec<_>>>()?
        }
    };
    for (name, options) in dependencies {
        let option = |key| match options.value.is_object() {
            true => options.get(key),
            false => Ok(None),
        };
        let Some(other) = context.declared("services", &name)? else {
            if option("required")?.map_or(Ok(true), |required| required.truth())? {
                ignored.push(format!("{} (this stack has no {name})", options.path));
            }
            continue;
        };
        let until = match option("condition")? {
            None => ":started",
            Some(condition) => until(&condition, &name, &other)?,
        };
        flags.add(
            "depends-on",
            format_args!("{}_{name}{until}", context.stack),
        );
    }
    Ok(())
}

fn until(condition: &Field<'_>, name: &str, other: &Field<'_>) -> Result<&'static str> {
    let deploy = other.get("deploy")?;
    let mode = deploy.map_or(Ok(None), |deploy| deploy.get("mode"))?;
    let mode = mode.map_or(Ok(String::new()), |mode| mode.text())?;
    match (condition.text()?.as_str(), mode.ends_with("-job")) {
        ("service_started", _) => Ok(":started"),
        ("service_healthy", false) => Ok(":healthy"),
        ("service_completed_successfully", true) => Ok(":completed"),
        ("service_healthy", true) => condition.fail(format!(
            "{name} is a job; wait for service_completed_successfully"
        )),
        ("service_completed_successfully", false) => condition.fail(format!(
            "{name} is started again whenever it ends; give it deploy.mode replicated-job"
        )),
        (unknown, _) => condition.fail(format!("there is no condition {unknown}")),
    }
}
