//! The container-level keys of a service.

use std::collections::BTreeMap;

use docker_cli::flags::lists::List;
use docker_cli::parse::{env, resource, scalar};

use super::service::Builder;
use super::{AddedKey, Pull};
use crate::error::Result;
use crate::field::{Field, quoted};
use crate::load::environment::EnvFile;

/// Converts a container key that has a single value, such as `user` or `tty`.
pub(super) fn setting(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let flag = &value.key().replace('_', "-");
    match value.key() {
        "hostname" => {
            let name = builder.value::<String>(flag, value)?;
            warn_of_template(builder, value, "the host name", name.as_deref().unwrap_or_default());
            builder.args.container.hostname = name.map(|name| builder.context.literal(&name));
        }
        "user" => builder.args.container.user = builder.value(flag, value)?,
        "working_dir" => builder.args.container.workdir = builder.value("workdir", value)?,
        "stop_signal" => builder.args.container.stop_signal = builder.value(flag, value)?,
        "oom_score_adj" => builder.args.container.oom_score_adj = builder.value(flag, value)?,
        "init" => builder.args.container.init = builder.boolean(flag, value)?,
        "read_only" => builder.args.container.read_only = builder.boolean(flag, value)?,
        "stdin_open" => builder.args.container.stdin_open = builder.boolean(flag, value)?,
        "tty" => builder.args.container.tty = builder.boolean(flag, value)?,
        "isolation" => {
            builder.args.container.isolation =
                builder.one_of(flag, value, &["default", "process", "hyperv"])?;
        }
        "mem_swappiness" => {
            builder.args.resources.memory_swappiness = builder.value("memory-swappiness", value)?
        }
        _ => return value.fail("unknown key"),
    }
    Ok(())
}

/// Warns of a Swarm template that the Compose dialect treats as text. Other templates are meant
/// for the program in the container.
fn warn_of_template(builder: &Builder<'_>, field: &Field<'_>, subject: &str, text: &str) {
    let is_swarm_template = text.split("{{").skip(1).any(|action| {
        let action = action.trim_start_matches(['-', ' ']);
        [".Task.", ".Service.", ".Node."].iter().any(|object| action.starts_with(object))
    });

    if is_swarm_template && builder.context.is_compose() {
        builder.context.warn(
            field,
            format_args!(
                "`compose up` does not expand the template in {subject}; to number the replicas, \
                 set `x-members: true` and read SWARM_MEMBER, or use `stack deploy`"
            ),
        );
    }
}

pub(super) fn pull_policy(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    match value.text()?.as_str() {
        "missing" | "if_not_present" => builder.pull = Some(Pull::Changed),
        "always" | "refresh" | "daily" | "weekly" => builder.pull = Some(Pull::Always),
        policy if policy.starts_with("every_") => builder.pull = Some(Pull::Always),
        "never" => {
            builder.pull = Some(Pull::Never);
            builder.args.run.pull = builder.value("pull", value)?;
        }
        "build" if builder.field.get("build")?.is_none() => {
            return value.fail("`build` is missing");
        }
        "build" => {}
        _ => return value.fail("expected always, missing or never"),
    }
    Ok(())
}

pub(super) fn entrypoint(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let words = match (value.is_empty(), builder.context.is_compose()) {
        (false, _) => value.words()?,
        // For the engine, `[""]` clears the entrypoint and `[]` keeps that of the image.
        (true, true) => vec![String::new()],
        (true, false) => {
            let what = "an empty value keeps the entrypoint of the image, although `compose up` \
                        would clear it; write [\"\"] to clear it";
            builder.context.warn(value, what);
            return Ok(());
        }
    };
    builder.flag("entrypoint", quoted(&words));
    builder.args.container.entrypoint = Some(quoted(&words));
    Ok(())
}

pub(super) fn environment(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let context = builder.context;
    let variables = context.project.variables_at(&value.path);
    for pair in value.pairs()? {
        let variable = env::variable(&pair, |name| variables.get(name).cloned());
        let variable =
            variable.or_else(|why| value.fail(format!("\"{}\": {why}", env::name(&pair))))?;
        warn_of_template(builder, value, env::name(&variable), &variable);
        builder.flag("env", &pair);
        builder.container.env.push(context.literal(&variable));
    }
    Ok(())
}

/// Reads `env_file` in the stack dialect. In the Compose dialect, the loader has already merged
/// these files into `environment`.
pub(super) fn env_files(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let project = builder.context.project;
    let mut variables = Vec::new();
    for file in EnvFile::list(builder.context.host, project, value.items())? {
        builder.flag("env-file", file.path.display());
        variables.extend(file.raw(builder.context.host, project.variables_at(&value.path))?);
    }
    // Prepend the variables, so that those of `environment` override them.
    builder.container.env.splice(0..0, variables);
    Ok(())
}

/// Reads `label_file` in the stack dialect, like [`env_files`]. `labels` takes precedence.
pub(super) fn label_files(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let context = builder.context;
    let mut labels = BTreeMap::new();
    for file in EnvFile::list(context.host, context.project, value.items())? {
        let lines = file.raw(context.host, context.project.variables_at(&value.path))?;
        let pairs = lines.iter().filter_map(|line| line.split_once('='));
        labels.extend(pairs.map(|(name, text)| (name.to_owned(), text.to_owned())));
    }

    if let Some(inline) = builder.field.get("labels")? {
        for pair in inline.pairs()? {
            labels.remove(pair.split_once('=').map_or(pair.as_str(), |(name, _)| name));
        }
    }

    builder.add(List::ContainerLabel, labels.iter().map(|(name, text)| format!("{name}={text}")));
    builder.added_keys.push(AddedKey::Labels(labels.into_keys().collect()));
    Ok(())
}

pub(super) fn hosts(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    for host in value.pairs()? {
        resource::host(&host).or_else(|why| value.fail(format!("\"{host}\": {why}")))?;
        builder.add(List::Host, [host.replacen('=', ":", 1)]);
    }
    Ok(())
}

pub(super) fn ulimits(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    for (name, limit) in value.map()? {
        let part = |key| limit.get(key)?.map_or(Ok("-1".to_owned()), |part| part.text());
        let text = if limit.value.is_object() {
            format!("{name}={}:{}", part("soft")?, part("hard")?)
        } else {
            format!("{name}={}", limit.text()?)
        };
        resource::ulimit(&text).or_else(|why| limit.fail(why))?;
        builder.add(List::Ulimit, [text]);
    }
    Ok(())
}

pub(super) fn logging(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    // Options without a driver apply to the engine's default driver.
    let driver = value.text_of("driver")?;
    builder.flag("log-driver", &driver);
    builder.args.container.log_driver = Some(driver);
    for (key, value) in value.map()? {
        match key {
            "options" => {
                for option in value.pairs()? {
                    builder.flag("log-opt", &option);
                    builder.args.container.log_opts.push(option);
                }
            }
            _ if key == "driver" || key.starts_with("x-") => {}
            _ => return value.fail("unknown key"),
        }
    }
    Ok(())
}

/// Converts `memswap_limit`, which is the sum of memory and swap, to the spec's limit on swap
/// alone.
pub(super) fn swap(builder: &mut Builder<'_>) -> Result<()> {
    let value = builder.field.get("memswap_limit")?;
    let Some(value) = value.filter(|value| !value.is_empty()) else {
        return Ok(());
    };
    builder.args.resources.memory_swap = match value.text()?.as_str() {
        "0" => None,
        "-1" => Some(-1),
        text => {
            let total = scalar::size(text).or_else(|why| value.fail(why))?;
            match builder.args.resources.limit_memory.filter(|memory| *memory <= total) {
                Some(memory) => Some(total - memory),
                None => return value.fail("it needs a memory limit that is not larger"),
            }
        }
    };
    Ok(())
}
