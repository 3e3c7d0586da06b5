//! The `deploy` part of a service.

use crate::field::{Field, Result};
use crate::service::Flags;

/// Adds what it asks for; notes what is of no use here.
pub(crate) fn deploy(
    field: &Field<'_>,
    flags: &mut Flags,
    ignored: &mut Vec<String>,
) -> Result<()> {
    for (key, value) in field
        .map()?
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
    {
        match key {
            "mode" | "replicas" | "endpoint_mode" => {
                flags.add(&key.replace('_', "-"), value.text()?);
            }
            "labels" => flags.each("label", value.pairs()?),
            "update_config" => policy("update", &value, flags)?,
            "rollback_config" => policy("rollback", &value, flags)?,
            "restart_policy" => policy("restart", &value, flags)?,
            "resources" => resources(&value, flags)?,
            "placement" => placement(&value, flags)?,
            "x-schedule" => schedule(&value, flags)?,
            _ if key.starts_with("x-") => {}
            _ => ignored.push(value.path),
        }
    }
    Ok(())
}

/// When a job runs: a cron expression, or a mapping with one.
fn schedule(field: &Field<'_>, flags: &mut Flags) -> Result<()> {
    if !field.value.is_object() {
        flags.add("schedule", field.text()?);
        return Ok(());
    }
    for (key, value) in field.map()? {
        match key {
            "cron" => flags.add("schedule", value.text()?),
            "timezone" | "concurrency" | "missed" | "history" => {
                flags.add(&format!("schedule-{key}"), value.text()?)
            }
            _ => return value.fail("unknown key"),
        }
    }
    Ok(())
}

/// The keys of policies are those of the flags.
fn policy(prefix: &str, field: &Field<'_>, flags: &mut Flags) -> Result<()> {
    for (key, value) in field.map()? {
        let flag = format!("{prefix}-{}", key.replace('_', "-"));
        match key {
            "condition" | "delay" | "max_attempts" | "window" if prefix == "restart" => {
                flags.add(&flag, value.text()?);
            }
            "parallelism" | "delay" | "failure_action" | "monitor" | "max_failure_ratio"
            | "order"
                if prefix != "restart" =>
            {
                flags.add(&flag, value.text()?);
            }
            _ => return value.fail("unknown key"),
        }
    }
    Ok(())
}

fn resources(field: &Field<'_>, flags: &mut Flags) -> Result<()> {
    for (part, amounts) in field.map()? {
        let prefix = match part {
            "limits" => "limit",
            "reservations" => "reserve",
            _ => return amounts.fail("unknown key"),
        };
        for (key, value) in amounts
            .map()?
            .into_iter()
            .filter(|(_, value)| !value.is_empty())
        {
            match (prefix, key) {
                (_, "cpus") => flags.add(&format!("{prefix}-cpu"), value.text()?),
                (_, "memory") => flags.add(&format!("{prefix}-memory"), value.text()?),
                ("limit", "pids") => flags.add("limit-pids", value.text()?),
                ("reserve", "generic_resources") => generic(&value, flags)?,
                _ => return value.fail("unknown key"),
            }
        }
    }
    Ok(())
}

fn generic(field: &Field<'_>, flags: &mut Flags) -> Result<()> {
    for resource in field.items() {
        let Some(spec) = resource.get("discrete_resource_spec")? else {
            return resource.fail("expected discrete_resource_spec");
        };
        let part = |key| spec.get(key)?.map_or(Ok(String::new()), |part| part.text());
        flags.add(
            "generic-resource",
            format_args!("{}={}", part("kind")?, part("value")?),
        );
    }
    Ok(())
}

fn placement(field: &Field<'_>, flags: &mut Flags) -> Result<()> {
    for (key, value) in field.map()? {
        match key {
            "constraints" => flags.each("constraint", value.texts()?),
            "max_replicas_per_node" => flags.add("replicas-max-per-node", value.text()?),
            "preferences" => {
                for preference in value.items() {
                    flags.each("placement-pref", preference.pairs()?);
                }
            }
            _ => return value.fail("unknown key"),
        }
    }
    Ok(())
}
