//! The keys `healthcheck`, `depends_on` and `links`.

use docker_cli::flags::lists::List;
use docker_cli::spec::container::HealthArgs;

use super::networks;
use super::service::Builder;
use crate::error::Result;
use crate::field::{Field, quoted};

const COMPLETED: &str = "service_completed_successfully";

pub(super) fn health(builder: &mut Builder<'_>, field: &Field<'_>) -> Result<()> {
    let test = &field.value["test"];
    if field.boolean_of("disable", false)? || test[0] == "NONE" {
        builder.flags.push("--no-healthcheck".to_owned());
        builder.args.health = HealthArgs { no_healthcheck: true, ..HealthArgs::default() };
        return Ok(());
    }

    for (key, value) in &field.map()? {
        let flag = &format!("health-{}", key.replace('_', "-"));
        match *key {
            "test" => command(builder, value)?,
            "interval" => builder.args.health.health_interval = builder.duration(flag, value)?,
            "timeout" => builder.args.health.health_timeout = builder.duration(flag, value)?,
            "retries" => builder.args.health.health_retries = builder.value(flag, value)?,
            "start_period" => {
                builder.args.health.health_start_period = builder.duration(flag, value)?
            }
            "start_interval" => {
                builder.args.health.health_start_interval = builder.duration(flag, value)?
            }
            _ if *key == "disable" || key.starts_with("x-") => {}
            _ => return value.fail("unknown key"),
        }
    }
    Ok(())
}

fn command(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let words = value.texts()?;
    let line = match words.split_first() {
        Some((line, _)) if value.value.is_string() => line.clone(),
        Some((kind, command)) if kind == "CMD-SHELL" => command.join(" "),
        Some((kind, command)) if kind == "CMD" => {
            builder.flag("health-exec", quoted(command));
            builder.args.health.health_exec = Some(quoted(command));
            return Ok(());
        }
        _ => return value.fail("the first word must be CMD, CMD-SHELL or NONE"),
    };
    builder.flag("health-cmd", &line);
    builder.args.health.health_cmd = Some(line);
    Ok(())
}

/// Returns the services whose successful completion `service` waits for.
pub(super) fn awaited_jobs(service: &Field<'_>) -> Result<Vec<String>> {
    let named = service.get("depends_on")?.map_or(Ok(Vec::new()), |list| list.named())?;
    let jobs = named.into_iter().filter(|(_, options)| options.value["condition"] == COMPLETED);
    Ok(jobs.map(|(name, _)| name).collect())
}

/// Converts `depends_on`. Unlike Docker Swarm, which starts all services at once, the cluster
/// delays a service until its dependencies meet their conditions.
pub(super) fn depends_on(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let context = builder.context;
    for (name, mut options) in value.named()? {
        if !options.value.is_object() {
            options.value = &serde_json::Value::Null;
        }

        let declared = context.declared("services", &name)?;
        let is_enabled = context.project.selection.enabled.contains(&name);
        let enabled = if is_enabled { declared } else { None };
        let Some(other) = enabled else {
            if !options.boolean_of("required", true)? {
                continue;
            }
            if context.is_compose() {
                context.warn(&options, "that service is not enabled, so it is not waited for");
            } else {
                context.ignore(format!("{} (this stack has no {name})", options.path));
            }
            continue;
        };

        if context.is_compose() && options.boolean_of("restart", false)? {
            context.warn_together(
                &options.path,
                "a deploy does not restart a service when its dependency is updated; if it cannot \
                 reconnect, run `compose restart` afterwards",
            );
        }

        let is_job = super::deploy::is_job(&other) || context.jobs.contains(&name);
        let until = match options.text_of("condition")?.as_str() {
            "" | "service_started" => "started",
            COMPLETED => "completed",
            "service_healthy" if !is_job => "healthy",
            "service_healthy" => {
                return options.fail(format!("{name} is a job; wait for {COMPLETED}"));
            }
            unknown => return options.fail(format!("there is no condition {unknown}")),
        };
        let name = context.project.service_name(&name);
        builder.add(List::DependsOn, [format!("{name}:{until}")]);
    }
    Ok(())
}

/// Adds a dependency on each linked service that `depends_on` does not already list.
pub(super) fn links(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let context = builder.context;
    let listed = builder.field.get("depends_on")?.map_or(Ok(Vec::new()), |list| list.named())?;

    for (name, _) in networks::links(&builder.field)? {
        // Only the Compose dialect refuses a link to a service that it does not deploy.
        if !context.is_compose() && !context.project.selection.enabled.contains(&name) {
            context.ignore(format!("{} (this stack has no {name})", value.path));
        } else if name != builder.name && listed.iter().all(|(other, _)| *other != name) {
            let name = context.project.service_name(&name);
            builder.add(List::DependsOn, [format!("{name}:started")]);
        }
    }
    Ok(())
}
