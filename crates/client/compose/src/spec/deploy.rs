//! The `deploy` section and related keys: mode, placement, resources, updates and restarts.

use docker_cli::flags::lists::List;
use docker_cli::flags::policy::Policy;
use docker_cli::parse::scalar;
use docker_cli::spec::mode;
use docker_cli::spec::options::NO_SCHEDULE;
use wire::api::Platform;

use super::keys::REMOVE_HINT;
use super::service::Builder;
use super::{AddedKey, PLATFORM_LABEL};
use crate::error::Result;
use crate::field::Field;

/// Returns the non-empty fields of a mapping, without `x-` extensions.
fn non_empty_fields<'a>(field: &Field<'a>) -> Result<Vec<(&'a str, Field<'a>)>> {
    let mut fields = field.map()?;
    fields.retain(|(key, value)| !value.is_empty() && !key.starts_with("x-"));
    Ok(fields)
}

pub(super) fn deploy(b: &mut Builder<'_>, field: &Field<'_>) -> Result<()> {
    for (key, value) in field.map()?.iter().filter(|(_, value)| !value.is_empty()) {
        match *key {
            "mode" => b.mode = b.one_of("mode", value, &mode::NAMES)?.unwrap_or_default(),
            "replicas" => b.args.replicas = b.value("replicas", value)?,
            "endpoint_mode" => {
                b.args.endpoint_mode = b.one_of("endpoint-mode", value, &["vip", "dnsrr"])?
            }
            "labels" => b.pairs(List::Label, value)?,
            "update_config" => {
                b.policies.update = policy(b, "update", value)?;
                update_extensions(b, value)?;
            }
            "rollback_config" => b.policies.rollback = policy(b, "rollback", value)?,
            "restart_policy" => restart_policy(b, value)?,
            "resources" => resources(b, value)?,
            "placement" => placement(b, value)?,
            "x-schedule" => {
                imply_job(b, value)?;
                schedule(b, value)?;
            }
            "x-job-deadline" => b.args.options.job_deadline = b.duration("job-deadline", value)?,
            _ if key.starts_with("x-") => {}
            _ => b.context.leave_out(value, REMOVE_HINT),
        }
    }
    Ok(())
}

/// Whether a service's `deploy` section makes it a job: by its mode, or by a schedule without one.
pub(super) fn is_job(service: &Field<'_>) -> bool {
    let deploy = &service.value["deploy"];
    match deploy["mode"].as_str().filter(|mode| !mode.is_empty()) {
        Some(mode) => mode.ends_with("-job"),
        None => {
            let schedule = Field::at("", &deploy["x-schedule"]);
            !schedule.is_empty() && *schedule.value != NO_SCHEDULE
        }
    }
}

/// Makes a scheduled service without a `mode` a job. Fails if its `mode` rules out a schedule.
fn imply_job(b: &mut Builder<'_>, schedule: &Field<'_>) -> Result<()> {
    let mode = b.field.value["deploy"]["mode"].as_str().unwrap_or_default();
    if mode.is_empty() && is_job(&b.field) {
        b.mode.push_str("-job");
        b.flag("mode", b.mode.clone());
    } else if matches!(mode, "replicated" | "global")
        && !b.context.jobs.contains(b.name)
        && *schedule.value != NO_SCHEDULE
    {
        return schedule.fail(format!("only a job has a schedule; write `mode: {mode}-job`"));
    }
    Ok(())
}

/// Converts `x-schedule`, which is a cron expression or a mapping with a `cron` key.
fn schedule(b: &mut Builder<'_>, field: &Field<'_>) -> Result<()> {
    if !field.value.is_object() {
        b.args.options.schedule = b.value("schedule", field)?;
        return Ok(());
    }
    for (key, value) in field.map()? {
        let flag = &format!("schedule-{key}");
        match key {
            "cron" => b.args.options.schedule = b.value("schedule", &value)?,
            "timezone" => b.args.options.schedule_timezone = b.value(flag, &value)?,
            "concurrency" => b.args.options.schedule_concurrency = b.value(flag, &value)?,
            "missed" => b.args.options.schedule_missed = b.value(flag, &value)?,
            "history" => b.args.options.schedule_history = b.value(flag, &value)?,
            _ => return value.fail("unknown key"),
        }
    }
    Ok(())
}

/// Converts `update_config` or `rollback_config`. `prefix` is `update` or `rollback`.
fn policy(builder: &mut Builder<'_>, prefix: &str, field: &Field<'_>) -> Result<Policy> {
    let actions: &[_] = match prefix {
        "update" => &["pause", "continue", "rollback"],
        _ => &["pause", "continue"],
    };

    let mut policy = Policy::default();
    for (key, value) in &non_empty_fields(field)? {
        let flag = &format!("{prefix}-{}", key.replace('_', "-"));
        match *key {
            "parallelism" => policy.parallelism = builder.value(flag, value)?,
            "delay" => policy.delay = builder.duration(flag, value)?,
            "monitor" => policy.monitor = builder.duration(flag, value)?,
            "failure_action" => policy.failure_action = builder.one_of(flag, value, actions)?,
            "max_failure_ratio" => {
                policy.max_failure_ratio = builder.parsed(flag, value, scalar::ratio)?
            }
            "order" => {
                policy.order = builder.one_of(flag, value, &["stop-first", "start-first"])?
            }
            _ => return value.fail("unknown key"),
        }
    }
    Ok(policy)
}

/// Reads the extensions of `update_config`.
fn update_extensions(b: &mut Builder<'_>, field: &Field<'_>) -> Result<()> {
    for (key, value) in field.map()?.iter().filter(|(_, value)| !value.is_empty()) {
        match *key {
            "x-canary" => b.args.options.canary = b.value("canary", value)?,
            "x-first-start-deadline" => {
                b.args.options.first_start_deadline = b.duration("first-start-deadline", value)?;
            }
            "x-snapshot" => b.args.options.update_snapshot = b.value("update-snapshot", value)?,
            "x-rollback-on-errors" => {
                let margin = b.parsed("rollback-on-errors", value, types::settings::percent)?;
                b.args.options.rollback_on_errors = margin;
            }
            _ => {}
        }
    }
    Ok(())
}

fn restart_policy(b: &mut Builder<'_>, field: &Field<'_>) -> Result<()> {
    for (key, value) in &non_empty_fields(field)? {
        let flag = &format!("restart-{}", key.replace('_', "-"));
        match *key {
            "condition" => match value.text()?.as_str() {
                "any" | "always" | "unless-stopped" => condition(b, "any"),
                "on-failure" => condition(b, "on-failure"),
                "none" | "no" => condition(b, "none"),
                _ => return value.fail("expected none, on-failure or any"),
            },
            "delay" => b.args.restart.restart_delay = b.duration(flag, value)?,
            "max_attempts" => b.args.restart.restart_max_attempts = b.value(flag, value)?,
            "window" => b.args.restart.restart_window = b.duration(flag, value)?,
            _ => return value.fail("unknown key"),
        }
    }
    Ok(())
}

fn condition(b: &mut Builder<'_>, condition: &str) {
    b.flag("restart-condition", condition);
    b.args.restart.restart_condition = Some(condition.to_owned());
}

fn has_restart_policy(b: &Builder<'_>) -> bool {
    b.field.value.pointer("/deploy/restart_policy").is_some()
}

/// `restart`, which `deploy.restart_policy` overrides.
pub(super) fn restart(b: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let text = value.text()?;
    match (text.split_once(':').unwrap_or((&text, "")), b.context.is_compose()) {
        (_, true) if has_restart_policy(b) => {}
        (_, false) if has_restart_policy(b) => b.context.ignore(value.path.clone()),
        // A service restarts on any exit by default, so there is nothing to set.
        (("always" | "unless-stopped", _), _) => {}
        (("on-failure", attempts), _) => {
            condition(b, "on-failure");
            if !attempts.is_empty() {
                let attempts = serde_json::Value::from(attempts);
                let attempts = Field::at(&value.path, &attempts);
                b.args.restart.restart_max_attempts = b.value("restart-max-attempts", &attempts)?;
            }
        }
        (("no" | "false", _), is_compose) => {
            b.added_keys.extend((!is_compose).then_some(AddedKey::Setting("restart")));
            condition(b, "none");
        }
        (_, true) => return value.fail("expected no, always, on-failure or unless-stopped"),
        (_, false) => b.context.ignore(value.path.clone()),
    }
    Ok(())
}

/// Applies the default mode and restart policy.
pub(super) fn defaults(b: &mut Builder<'_>) -> Result<()> {
    let is_implied_job = b.context.jobs.contains(b.name) && !b.mode.ends_with("-job");
    if is_implied_job {
        b.mode.push_str("-job");
        b.flag("mode", b.mode.clone());
    }
    let restart = b.field.text_of("restart")?;
    let is_unspecified = !has_restart_policy(b) && b.args.restart.restart_condition.is_none();
    match (b.context.is_compose(), b.mode.ends_with("-job")) {
        _ if !is_unspecified || ["always", "unless-stopped"].contains(&restart.as_str()) => {}
        (true, true) => condition(b, "none"),
        // By default, Compose never restarts a container. A cluster must replace failed tasks, or
        // the service would stay down after a node failure.
        (true, false) => condition(b, "on-failure"),
        (false, _) if is_implied_job => condition(b, "none"),
        (false, _) => {}
    }
    Ok(())
}

fn resources(b: &mut Builder<'_>, field: &Field<'_>) -> Result<()> {
    for (part, amounts) in non_empty_fields(field)? {
        let prefix = match part {
            "limits" => "limit",
            "reservations" => "reserve",
            _ => return amounts.fail("unknown key"),
        };
        for (key, value) in non_empty_fields(&amounts)? {
            amount(b, (prefix, key), &value)?;
        }
    }
    Ok(())
}

/// Converts one resource limit or reservation. `which` is `limit` or `reserve`, and the resource.
pub(super) fn amount(b: &mut Builder<'_>, which: (&str, &str), value: &Field<'_>) -> Result<()> {
    match which {
        ("limit", "cpus") => {
            b.args.resources.limit_cpu = b.parsed("limit-cpu", value, scalar::cpus)?
        }
        ("limit", "memory") => {
            b.args.resources.limit_memory = b.parsed("limit-memory", value, scalar::size)?
        }
        ("limit", "pids") => pids(b, value)?,
        ("reserve", "cpus") => {
            b.args.resources.reserve_cpu = b.parsed("reserve-cpu", value, scalar::cpus)?
        }
        ("reserve", "memory") => {
            b.args.resources.reserve_memory = b.parsed("reserve-memory", value, scalar::size)?
        }
        ("reserve", "generic_resources") => generic(b, value)?,
        ("reserve", "devices") => super::run::requests(b, value)?,
        _ => return value.fail("unknown key"),
    }
    Ok(())
}

/// Converts a key such as `mem_limit`. In a stack, its counterpart under `deploy` takes precedence,
/// because only that one has an effect under `docker stack`.
pub(super) fn short_amount(
    b: &mut Builder<'_>,
    which: (&str, &str),
    value: &Field<'_>,
) -> Result<()> {
    let section = if which.0 == "limit" { "limits" } else { "reservations" };
    let has_counterpart = !b.field.value["deploy"]["resources"][section][which.1].is_null();
    if has_counterpart && !b.context.is_compose() {
        b.added_keys.retain(|key| !matches!(key, AddedKey::Setting(name) if *name == value.key()));
        b.context.warn(value, format!("deploy.resources.{section}.{} takes precedence", which.1));
        return Ok(());
    }
    amount(b, which, value)
}

/// Converts a limit on the number of processes, where -1 means no limit.
pub(super) fn pids(b: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    if value.text()? != "-1" {
        b.args.resources.limit_pids = b.value("limit-pids", value)?;
    }
    Ok(())
}

fn generic(b: &mut Builder<'_>, field: &Field<'_>) -> Result<()> {
    for resource in field.items() {
        let Some(spec) = resource.get("discrete_resource_spec")? else {
            return resource.fail("expected discrete_resource_spec");
        };
        let wanted = format!("{}={}", spec.text_of("kind")?, spec.text_of("value")?);
        b.add(List::Generic, [wanted]);
    }
    Ok(())
}

fn placement(b: &mut Builder<'_>, field: &Field<'_>) -> Result<()> {
    for (key, value) in non_empty_fields(field)? {
        match key {
            "constraints" => b.texts(List::Constraint, &value)?,
            "max_replicas_per_node" => {
                b.args.resources.replicas_max_per_node =
                    b.value("replicas-max-per-node", &value)?;
            }
            "preferences" => {
                for preference in value.items() {
                    b.pairs(List::Preference, &preference)?;
                }
            }
            _ => return value.fail("unknown key"),
        }
    }
    Ok(())
}

/// Converts `platform`, which is `OS[/ARCHITECTURE[/VARIANT]]` or an architecture alone. Placement
/// ignores the variant, because nodes do not report theirs.
pub(super) fn platform(b: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let text = value.text()?.to_lowercase();
    let (os, architecture) = match text.split('/').collect::<Vec<_>>()[..] {
        [os @ ("linux" | "windows")] => (os, ""),
        [architecture] => ("linux", architecture),
        [os, architecture] | [os, architecture, _] => (os, architecture),
        _ => return value.fail("expected a platform such as linux/amd64"),
    };
    b.platform = Some(Platform { os: os.to_owned(), architecture: architecture.to_owned() });
    b.add(List::Label, [format!("{PLATFORM_LABEL}={text}")]);
    super::run::setting(b, value)
}
